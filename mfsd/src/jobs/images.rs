//! The images of jobs that move: a directory for each, taken away when nobody needs it any more, and the way
//! from one node to the other.

use std::collections::HashMap;
use std::io::Read;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, io};

use anyhow::{Context, ensure};
use mfs::jobs::ImagesToken;
use mfs::sync::Mutex;
use mfs::types::NodeId;
use mfs_proto::v1;
use mfs_proto::v1::image_piece::Kind;
use rand::Rng;
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;
use tokio_stream::{Stream, StreamExt};
use tonic::Status;

use crate::cluster::dial;

/// Most bytes of a piece.
const PIECE: usize = 1 << 20;

/// Pieces on their way.
const IN_FLIGHT: usize = 4;

/// Most files of one job: three for each process, and some more.
const MAX_FILES: usize = 100_000;

/// Most bytes of an image that is read whole, here or by CRIU; what a job has in its memory and in files that go with it
/// is not.
const MOST_OF_ONE: u64 = 64 << 20;
const LARGE: [&str; 3] = ["pages-", "ghost-file-", "tmpfs-"];

/// What images leave free where they lie, bytes: the daemon keeps more there, and often the whole system does. Of a small
/// file system a tenth.
const RESERVE: u64 = 1 << 30;

/// A directory of images; gone with this, unless they are to stay.
#[derive(Debug)]
pub(super) struct Images {
    path: PathBuf,
    token: ImagesToken,
    /// They outlive this.
    stays: AtomicBool,
}

/// Images that wait to be fetched, by whom they may be.
///
/// Lock order: a leaf.
#[derive(Debug, Default)]
pub(super) struct Offers(Mutex<HashMap<ImagesToken, (NodeId, Arc<Images>)>>);

// === impl Images ===

impl Images {
    /// A new, empty directory in the daemon's own.
    pub(super) fn new(below: &Path, token: ImagesToken) -> anyhow::Result<Self> {
        let path = below.join(token.to_string());
        // Memory of users' programs: for root alone.
        let builder = |is_below| {
            let mut builder = fs::DirBuilder::new();
            builder.mode(0o700).recursive(is_below);
            builder
        };
        builder(true).create(below).context("there is no place for images")?;
        builder(false).create(&path).context("there is no place for images")?;
        Ok(Self { path, token, stays: AtomicBool::new(false) })
    }

    /// Those that an earlier run of this daemon has left.
    ///
    /// # Errors
    /// There are none.
    pub(super) fn left(below: &Path, token: ImagesToken) -> io::Result<Self> {
        let path = below.join(token.to_string());
        fs::metadata(&path)?;
        Ok(Self { path, token, stays: AtomicBool::new(true) })
    }

    /// Removes all that an earlier run has left, but these.
    pub(super) fn remove_others(below: &Path, these: &[ImagesToken]) {
        let these: Vec<_> = these.iter().map(ToString::to_string).collect();
        for entry in fs::read_dir(below).into_iter().flatten().flatten() {
            let path = entry.path();
            if !these.iter().any(|name| entry.file_name() == name.as_str())
                && let Err(error) = fs::remove_dir_all(&path)
            {
                tracing::warn!("old images stay in {}: {error}", path.display());
            }
        }
    }

    /// What names them.
    pub(super) const fn token(&self) -> ImagesToken {
        self.token
    }

    /// Whether they are there yet when this daemon has ended.
    pub(super) fn stay(&self, stays: bool) {
        self.stays.store(stays, Ordering::Relaxed);
    }

    /// Nobody is to have them any more, whoever else holds them, and whatever becomes of this daemon.
    pub(super) fn remove(&self) {
        self.stay(false);
        if let Err(error) = fs::remove_dir_all(&self.path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!("images stay in {}: {error}", self.path.display());
        }
    }

    /// Where they are.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The same in another directory. From a thread that may block.
    pub(super) fn copied(&self, below: &Path, token: ImagesToken) -> anyhow::Result<Self> {
        let copy = Self::new(below, token)?;
        copy.find_room(self.bytes()?)?;
        for name in self.names()? {
            fs::copy(self.path.join(&name), copy.path.join(&name))?;
        }
        Ok(copy)
    }

    /// Refuses so many bytes more if they do not fit where these images lie.
    ///
    /// # Errors
    /// A sentence.
    pub(super) fn find_room(&self, bytes: u64) -> anyhow::Result<()> {
        let place = rustix::fs::statvfs(&self.path)?;
        let size = |blocks: u64| blocks.saturating_mul(place.f_frsize);
        let room = room(size(place.f_bavail), size(place.f_blocks));
        ensure!(
            bytes <= room,
            "there is no room for its images: {} MiB more, and {} MiB may be taken",
            bytes.div_ceil(1 << 20),
            room >> 20
        );
        Ok(())
    }

    /// All of them, bytes.
    pub(super) fn bytes(&self) -> io::Result<u64> {
        let lengths =
            self.names()?.into_iter().map(|name| Ok(fs::metadata(self.path.join(name))?.len()));
        lengths.sum()
    }

    /// Names of all images, and of nothing else that lies beside them.
    fn names(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            let name = entry.file_name().into_string().unwrap_or_default();
            if entry.file_type()?.is_file() && is_image(&name) {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    /// Sends all of them, from a thread that may block.
    fn send(&self, to: &mpsc::Sender<Result<v1::ImagePiece, Status>>) -> io::Result<()> {
        let gone = |_| io::Error::from(io::ErrorKind::BrokenPipe);
        let piece = |kind| Ok(v1::ImagePiece { kind: Some(kind) });
        for name in self.names()? {
            let mut file = fs::File::open(self.path.join(&name))?;
            to.blocking_send(piece(Kind::Name(name))).map_err(gone)?;
            loop {
                let mut bytes = Vec::with_capacity(PIECE);
                (&mut file).take(PIECE as u64).read_to_end(&mut bytes)?;
                if bytes.is_empty() {
                    break;
                }
                to.blocking_send(piece(Kind::Data(bytes.into()))).map_err(gone)?;
            }
        }
        Ok(())
    }

    /// Takes what a node sends; `fetched` is told the bytes as they come. Refuses more than was announced.
    pub(super) async fn take(
        &self,
        mut pieces: impl Stream<Item = Result<v1::ImagePiece, Status>> + Unpin,
        announced: u64,
        mut fetched: impl FnMut(u64),
    ) -> anyhow::Result<()> {
        let mut file: Option<tokio::fs::File> = None;
        let (mut bytes, mut files) = (0, 0);
        // Of this image: how many more bytes it may have.
        let mut left = 0;
        while let Some(piece) = pieces.next().await {
            match piece.map_err(dial::plain)?.kind {
                Some(Kind::Name(name)) => {
                    ensure!(is_image(&name), "{name:?} is no name of an image");
                    files += 1;
                    ensure!(files <= MAX_FILES, "no job has so many images");
                    close(file.take()).await?;
                    left = most_of(&name);
                    let path = self.path.join(name);
                    let options = fs::File::options().write(true).create_new(true).to_owned();
                    file = Some(tokio::fs::OpenOptions::from(options).open(path).await?);
                }
                Some(Kind::Data(data)) => {
                    bytes += data.len() as u64;
                    ensure!(bytes <= announced, "there are more images than were announced");
                    let file = file.as_mut().context("an image has no name")?;
                    let more = left.checked_sub(data.len() as u64);
                    left = more.context("one of its images is larger than any job's (64 MiB)")?;
                    // Other images come at the same time.
                    self.find_room(data.len() as u64)?;
                    file.write_all(&data).await?;
                    fetched(bytes);
                }
                None => {}
            }
        }
        close(file).await?;
        ensure!(bytes == announced, "{bytes} of {announced} bytes of images came");
        Ok(())
    }
}

impl Drop for Images {
    fn drop(&mut self) {
        if !*self.stays.get_mut() {
            self.remove();
        }
    }
}

/// A name for images that nobody can guess.
pub(super) fn new_token() -> ImagesToken {
    let mut token = [0; 16];
    rand::rng().fill_bytes(&mut token);
    ImagesToken(token)
}

/// A plain name of a file of CRIU's.
fn is_image(name: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    name.len() <= 64 && name.chars().all(plain) && !name.starts_with('.') && name.ends_with(".img")
}

/// Most bytes that an image of this name may have.
fn most_of(name: &str) -> u64 {
    if LARGE.iter().any(|large| name.starts_with(large)) { u64::MAX } else { MOST_OF_ONE }
}

/// How much images may take of a file system, of which so much is free.
fn room(free: u64, all: u64) -> u64 {
    free.saturating_sub(RESERVE.min(all / 10))
}

async fn close(file: Option<tokio::fs::File>) -> io::Result<()> {
    match file {
        // Its last write may still be under way.
        Some(mut file) => file.flush().await,
        None => Ok(()),
    }
}

// === impl Offers ===

impl Offers {
    /// Has these images wait for that node.
    pub(super) fn put(&self, token: ImagesToken, target: NodeId, images: Arc<Images>) {
        self.0.lock().insert(token, (target, images));
    }

    /// They are not to be had any more.
    pub(super) fn withdraw(&self, token: ImagesToken) {
        self.0.lock().remove(&token);
    }

    /// Gives them to the node that may have them, once.
    pub(super) fn take(&self, token: ImagesToken, to: NodeId) -> Option<Arc<Images>> {
        let mut offers = self.0.lock();
        match offers.get(&token) {
            Some((target, _)) if *target == to => offers.remove(&token).map(|(_, images)| images),
            _ => None,
        }
    }

    /// Sends them to the node that may have them, once.
    pub(super) fn send(
        &self,
        token: ImagesToken,
        to: NodeId,
    ) -> Result<mpsc::Receiver<Result<v1::ImagePiece, Status>>, Status> {
        // Whoever guesses learns nothing of what there is.
        let none = || Status::not_found("no images of this name wait for this node");
        let images = self.take(token, to).ok_or_else(none)?;
        let (sender, receiver) = mpsc::channel(IN_FLIGHT);
        tokio::task::spawn_blocking(move || {
            if let Err(error) = images.send(&sender) {
                let _ = sender.blocking_send(Err(Status::aborted(format!("{error}")))); // or it is gone
            }
        });
        Ok(receiver)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    const TOKEN: ImagesToken = ImagesToken([1; 16]);

    fn node(number: u8) -> NodeId {
        NodeId::from_digest([number; 32])
    }

    fn some(below: &Path) -> Images {
        let images = Images::new(below, TOKEN).unwrap();
        fs::write(images.path().join("core-1.img"), vec![7; 3 << 20]).unwrap();
        fs::write(images.path().join("empty.img"), b"").unwrap();
        fs::write(images.path().join("dump.log"), b"what was done").unwrap();
        images
    }

    #[tokio::test]
    async fn images_arrive_as_they_were_and_once() {
        let [there, here] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let offers = Offers::default();
        let images = Arc::new(some(there.path()));
        let bytes = images.bytes().unwrap();
        offers.put(TOKEN, node(2), images);
        assert!(offers.send(TOKEN, node(3)).is_err());
        let pieces = offers.send(TOKEN, node(2)).unwrap();
        assert!(offers.send(TOKEN, node(2)).is_err());
        let taken = Images::new(here.path(), TOKEN).unwrap();
        let mut seen = 0;
        let pieces = tokio_stream::wrappers::ReceiverStream::new(pieces);
        taken.take(pieces, bytes, |bytes| seen = bytes).await.unwrap();
        assert_eq!(
            (seen, taken.names().unwrap()),
            (3 << 20, vec!["core-1.img".to_owned(), "empty.img".to_owned()])
        );
        let path = taken.path().to_owned();
        drop(taken);
        assert!(!path.exists());
    }

    #[tokio::test]
    async fn only_memory_and_files_of_a_job_may_be_large() {
        let here = tempfile::tempdir().unwrap();
        let whole = Bytes::from(vec![0; 1 << 20]);
        for (number, (name, more, is_fine)) in [
            ("files.img", 0, true),
            ("files.img", 1, false),
            ("core-1.img", 1, false),
            ("pagemap-1.img", 1, false),
            ("pages-1.img", 1, true),
            ("ghost-file-1f.img", 1, true),
            ("tmpfs-dev-75.tar.gz.img", 1, true),
        ]
        .into_iter()
        .enumerate()
        {
            let images = Images::new(here.path(), ImagesToken([number as u8; 16])).unwrap();
            let data = std::iter::repeat_n(whole.clone(), 64).chain([whole.slice(..more)]);
            // Each has its own measure.
            let names = ["ids-1.img", name].map(|name| Kind::Name(name.to_owned()));
            let [first, second] = names;
            let kinds = [first, Kind::Data(whole.clone()), second];
            let kinds = kinds.into_iter().chain(data.map(Kind::Data));
            let pieces = kinds.map(|kind| Ok(v1::ImagePiece { kind: Some(kind) }));
            let announced = (65 << 20) + more as u64;
            let taken = images.take(tokio_stream::iter(pieces), announced, |_| {}).await;
            assert_eq!(taken.is_ok(), is_fine, "{name} {more}: {taken:?}");
            if let Err(refused) = taken {
                assert!(refused.to_string().contains("larger than any job's"), "{refused}");
            }
        }
    }

    #[test]
    fn images_that_are_to_stay_are_there_for_the_next_run() {
        let here = tempfile::tempdir().unwrap();
        let other = ImagesToken([2; 16]);
        let path = Images::new(here.path(), other).unwrap().path().to_owned();
        assert!(!path.exists());
        some(here.path()).stay(true);
        fs::create_dir(path).unwrap();
        Images::remove_others(here.path(), &[TOKEN]);
        assert!(Images::left(here.path(), other).is_err());
        let left = Images::left(here.path(), TOKEN).unwrap();
        assert_eq!(left.names().unwrap().len(), 2);
        left.stay(false);
        drop(left);
        assert!(Images::left(here.path(), TOKEN).is_err());
    }

    #[test]
    fn images_leave_room_for_others() {
        const GIB: u64 = 1 << 30;
        assert_eq!(room(50 * GIB, 100 * GIB), 49 * GIB);
        assert_eq!(room(GIB / 2, 100 * GIB), 0);
        assert_eq!(room(GIB, GIB), GIB - GIB / 10);
        let here = tempfile::tempdir().unwrap();
        let images = Images::new(here.path(), TOKEN).unwrap();
        images.find_room(0).unwrap();
        let refused = images.find_room(u64::MAX).unwrap_err().to_string();
        assert!(refused.contains("there is no room for its images"), "{refused}");
    }

    #[tokio::test]
    async fn what_is_not_an_image_is_refused() {
        let here = tempfile::tempdir().unwrap();
        let piece = |kind| Ok(v1::ImagePiece { kind: Some(kind) });
        let data = |length| Kind::Data(Bytes::from(vec![0; length]));
        let name = |name: &str| Kind::Name(name.to_owned());
        for (number, pieces) in [
            vec![name("../x.img")],
            vec![name(".img")],
            vec![name("x")],
            vec![data(1)],
            vec![name("a.img"), data(5)],
            vec![name("a.img"), data(3)],
            vec![name("a.img"), data(2), name("a.img"), data(2)],
        ]
        .into_iter()
        .enumerate()
        {
            let images = Images::new(here.path(), ImagesToken([number as u8; 16])).unwrap();
            let pieces = tokio_stream::iter(pieces.into_iter().map(piece).collect::<Vec<_>>());
            assert!(images.take(pieces, 4, |_| {}).await.is_err(), "{number}");
        }
    }
}
