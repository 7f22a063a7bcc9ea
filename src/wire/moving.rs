//! Conversion of what nodes say to each other when a job moves.

use bytes::Bytes;
use mfs_proto::v1;
use mfs_proto::v1::pages_request::Kind;

use super::cluster::{node_id, node_id_bytes};
use super::error::{Malformed, Problem};
use super::field;
use super::job::StartJob;
use crate::jobs::{ImagesToken, Streams};
use crate::types::NodeId;

/// Most bytes of input that a job may leave unread: what a host holds for it, and a pipe of the largest size.
pub const MAX_UNREAD: usize = 2 << 20;

/// Most bytes of each stream that a host keeps until they have arrived. More are not read from the job.
pub const MAX_UNHEARD: usize = 256 << 10;

/// The same with what lay in its pipe when it stopped, ended or was frozen.
pub const MAX_KEPT: usize = 768 << 10;

/// Most pages that are asked for at once: a mebibyte, and as many as CRIU asks for by itself.
pub const MAX_PAGES: u32 = 256;

/// A node is to make images of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FreezeJob {
    /// Names the images.
    pub token: ImagesToken,
    /// Who may fetch them.
    pub target: NodeId,
    /// It can have a large memory follow.
    pub post_copy: bool,
    /// What they are for.
    pub purpose: Purpose,
}

/// What images of a job are for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// It moves: it stands still until it is told to run on, or is ended.
    Move,
    /// Its home keeps them: it runs on as soon as they are made.
    Checkpoint,
}

/// There are images of a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobFrozen {
    /// All of them, bytes.
    pub bytes: u64,
    /// Its streams as the images name them.
    pub streams: Streams,
    /// Input that it had not taken.
    pub unread: Bytes,
    /// Bytes of its memory that are not in the images.
    pub following: u64,
    /// How far its streams were.
    pub flows: Flows,
    /// The time of processors that it has used until now, microseconds.
    pub cpu_us: u64,
    /// How often it has moved until now, as far as it is known where it runs.
    pub migrations: u32,
}

/// How far the streams of a job are.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Flows {
    /// How many bytes of its input have come.
    pub received: u64,
    /// What it has written last and nobody has said to have heard, with the position of its first byte.
    pub output: (u64, Bytes),
    /// The same of standard error.
    pub error: (u64, Bytes),
}

/// A node is to bring a job from another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreJob {
    /// What was run, as it was begun.
    pub start: StartJob,
    /// Who has the images.
    pub source: NodeId,
    /// Names them.
    pub token: ImagesToken,
    /// What the source said.
    pub frozen: JobFrozen,
}

/// A piece of the memory of a job's process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PageRange {
    /// The process, as the job itself numbers it.
    pub process: u32,
    /// Where it begins.
    pub address: u64,
    /// Pages; at most [`MAX_PAGES`], and at least one.
    pub pages: u32,
}

/// Something that is asked of a node that has the memory of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PagesAsked {
    /// At first: whose.
    Of(ImagesToken),
    /// A piece.
    Range(PageRange),
}

fn token(field: &'static str, bytes: &Bytes) -> Result<ImagesToken, Malformed> {
    let exact: Result<[u8; 16], _> = bytes[..].try_into();
    let wrong = Problem::TooLong { length: bytes.len(), limit: 16 };
    exact.map(ImagesToken).map_err(|_| Malformed::new(field, wrong))
}

impl From<FreezeJob> for v1::FreezeJob {
    fn from(freeze: FreezeJob) -> Self {
        let token = Bytes::copy_from_slice(&freeze.token.0);
        let purpose = match freeze.purpose {
            Purpose::Move => v1::FreezePurpose::Unspecified,
            Purpose::Checkpoint => v1::FreezePurpose::Checkpoint,
        };
        let target = node_id_bytes(freeze.target);
        Self { token, target, post_copy: freeze.post_copy, purpose: purpose.into() }
    }
}

impl TryFrom<v1::FreezeJob> for FreezeJob {
    type Error = Malformed;

    fn try_from(freeze: v1::FreezeJob) -> Result<Self, Malformed> {
        Ok(Self {
            token: token("FreezeJob.token", &freeze.token)?,
            target: node_id("FreezeJob.target", &freeze.target)?,
            post_copy: freeze.post_copy,
            purpose: match freeze.purpose() {
                v1::FreezePurpose::Unspecified => Purpose::Move,
                v1::FreezePurpose::Checkpoint => Purpose::Checkpoint,
            },
        })
    }
}

impl TryFrom<v1::ImagesRequest> for ImagesToken {
    type Error = Malformed;

    fn try_from(request: v1::ImagesRequest) -> Result<Self, Malformed> {
        token("ImagesRequest.token", &request.token)
    }
}

// === impl JobFrozen ===

impl JobFrozen {
    /// All is in its images, and nothing else is known of it.
    pub fn of_images(bytes: u64, streams: Streams) -> Self {
        let (unread, flows) = (Bytes::new(), Flows::default());
        Self { bytes, streams, unread, following: 0, flows, cpu_us: 0, migrations: 0 }
    }
}

impl From<JobFrozen> for v1::JobFrozen {
    fn from(frozen: JobFrozen) -> Self {
        let Streams { input, output, error, orders, reports } = frozen.streams;
        let streams = vec![input, output, error, orders, reports];
        let kept = |(at, bytes)| Some(v1::JobBytes { at, bytes });
        let JobFrozen { bytes, unread, following, flows, cpu_us, migrations, .. } = frozen;
        let Flows { received, output, error } = flows;
        let (output, error, token) = (kept(output), kept(error), Bytes::new());
        Self {
            bytes,
            streams,
            unread,
            following,
            received,
            output,
            error,
            cpu_us,
            migrations,
            token,
        }
    }
}

impl JobFrozen {
    /// As the home is told of the images that this token names.
    pub fn told(self, token: ImagesToken) -> v1::JobFrozen {
        v1::JobFrozen { token: Bytes::copy_from_slice(&token.0), ..self.into() }
    }
}

/// Whether this is told of the images that a token names, as far as the node says of which.
pub fn is_told_of(frozen: &v1::JobFrozen, token: ImagesToken) -> bool {
    frozen.token.is_empty() || frozen.token == token.0[..]
}

impl TryFrom<v1::JobFrozen> for JobFrozen {
    type Error = Malformed;

    fn try_from(frozen: v1::JobFrozen) -> Result<Self, Malformed> {
        field::length_at_most("JobFrozen.unread", frozen.unread.len(), MAX_UNREAD)?;
        let streams: Result<[u64; 5], _> = frozen.streams[..].try_into();
        let [input, output, error, orders, reports] =
            streams.map_err(|_| Malformed::missing("JobFrozen.streams"))?;
        let streams = Streams { input, output, error, orders, reports };
        let kept = |field, kept: Option<v1::JobBytes>| {
            let v1::JobBytes { at, bytes } = kept.unwrap_or_default();
            field::length_at_most(field, bytes.len(), MAX_KEPT)?;
            Ok((at, bytes))
        };
        let v1::JobFrozen { bytes, unread, following, received, cpu_us, migrations, .. } = frozen;
        let flows = Flows {
            received,
            output: kept("JobFrozen.output", frozen.output)?,
            error: kept("JobFrozen.error", frozen.error)?,
        };
        Ok(Self { bytes, streams, unread, following, flows, cpu_us, migrations })
    }
}

impl From<RestoreJob> for v1::RestoreJob {
    fn from(restore: RestoreJob) -> Self {
        Self {
            start: Some(restore.start.into()),
            source: node_id_bytes(restore.source),
            token: Bytes::copy_from_slice(&restore.token.0),
            frozen: Some(restore.frozen.into()),
        }
    }
}

impl TryFrom<v1::RestoreJob> for RestoreJob {
    type Error = Malformed;

    fn try_from(restore: v1::RestoreJob) -> Result<Self, Malformed> {
        let start = restore.start.ok_or(Malformed::missing("RestoreJob.start"))?;
        let frozen = restore.frozen.ok_or(Malformed::missing("RestoreJob.frozen"))?;
        Ok(Self {
            start: start.try_into()?,
            source: node_id("RestoreJob.source", &restore.source)?,
            token: token("RestoreJob.token", &restore.token)?,
            frozen: frozen.try_into()?,
        })
    }
}

impl From<PagesAsked> for v1::PagesRequest {
    fn from(asked: PagesAsked) -> Self {
        let kind = match asked {
            PagesAsked::Of(token) => Kind::Token(Bytes::copy_from_slice(&token.0)),
            PagesAsked::Range(PageRange { process, address, pages }) => {
                Kind::Range(v1::PageRange { process, address, pages })
            }
        };
        Self { kind: Some(kind) }
    }
}

impl TryFrom<v1::PagesRequest> for PagesAsked {
    type Error = Malformed;

    fn try_from(request: v1::PagesRequest) -> Result<Self, Malformed> {
        match request.kind.ok_or(Malformed::missing("PagesRequest.kind"))? {
            Kind::Token(bytes) => Ok(Self::Of(token("PagesRequest.token", &bytes)?)),
            Kind::Range(v1::PageRange { process, address, pages }) => {
                let length = usize::try_from(pages).unwrap_or(usize::MAX);
                field::length_at_most("PageRange.pages", length, MAX_PAGES as usize)?;
                if pages == 0 {
                    return Err(Malformed::missing("PageRange.pages"));
                }
                Ok(Self::Range(PageRange { process, address, pages }))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frozen() -> JobFrozen {
        let streams = Streams { input: 1, output: 2, error: 3, orders: 4, reports: u64::MAX };
        let flows = Flows { received: 9, output: (8, "o".into()), error: (0, Bytes::new()) };
        let unread = Bytes::from_static(b"rest");
        JobFrozen { bytes: 7, streams, unread, following: 9, flows, cpu_us: 5, migrations: 3 }
    }

    #[test]
    fn what_is_said_arrives_as_it_was_sent() {
        let (token, target) = (ImagesToken([9; 16]), NodeId::from_digest([8; 32]));
        for purpose in [Purpose::Move, Purpose::Checkpoint] {
            let freeze = FreezeJob { token, target, post_copy: true, purpose };
            assert_eq!(FreezeJob::try_from(v1::FreezeJob::from(freeze)), Ok(freeze));
        }
        assert_eq!(JobFrozen::try_from(v1::JobFrozen::from(frozen())), Ok(frozen()));
        let told = frozen().told(token);
        assert!(is_told_of(&told, token) && !is_told_of(&told, ImagesToken([8; 16])));
        assert!(is_told_of(&frozen().into(), token), "by a node that does not say");
        let range = PageRange { process: 1, address: 4096, pages: MAX_PAGES };
        for asked in [PagesAsked::Of(token), PagesAsked::Range(range)] {
            assert_eq!(PagesAsked::try_from(v1::PagesRequest::from(asked)), Ok(asked));
        }
    }

    #[test]
    fn what_has_another_shape_is_refused() {
        let mut few = v1::JobFrozen::from(frozen());
        few.streams.pop();
        assert!(JobFrozen::try_from(few).is_err());
        let much = JobFrozen { unread: vec![0; MAX_UNREAD + 1].into(), ..frozen() };
        assert!(JobFrozen::try_from(v1::JobFrozen::from(much)).is_err());
        let kept = (0, vec![0; MAX_KEPT + 1].into());
        let flows = Flows { output: kept, ..Flows::default() };
        let much = v1::JobFrozen::from(JobFrozen { flows, ..frozen() });
        assert!(JobFrozen::try_from(much).is_err());
        let short = v1::ImagesRequest { token: Bytes::from_static(b"short") };
        assert!(ImagesToken::try_from(short).is_err());
        assert!(RestoreJob::try_from(v1::RestoreJob::default()).is_err());
        for pages in [0, MAX_PAGES + 1] {
            let range = PagesAsked::Range(PageRange { process: 1, address: 0, pages });
            assert!(PagesAsked::try_from(v1::PagesRequest::from(range)).is_err());
        }
        assert!(PagesAsked::try_from(v1::PagesRequest::default()).is_err());
    }
}
