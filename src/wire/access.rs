//! `NoteAccess` and its answer.

use mfs_proto::v1;

use super::error::Malformed;
use super::field;
use crate::types::Timestamp;
use crate::types::op::{Accessed, NoteAccess};

pub(super) fn encode_note(note: NoteAccess) -> v1::NoteAccess {
    let encode = |Accessed { file, ctime }| v1::Accessed {
        file: file.as_bytes().clone(),
        ctime: Some(encode_time(ctime)),
    };
    v1::NoteAccess { files: note.files.into_iter().map(encode).collect() }
}

pub(super) fn decode_note(note: v1::NoteAccess) -> Result<NoteAccess, Malformed> {
    field::length_at_most("note_access.files", note.files.len(), Accessed::MOST)?;
    let decode = |v1::Accessed { file, ctime }| {
        Ok(Accessed {
            file: field::file("accessed.file", &file)?,
            ctime: decode_time("accessed.ctime", ctime.unwrap_or_default())?,
        })
    };
    Ok(NoteAccess { files: note.files.into_iter().map(decode).collect::<Result<_, Malformed>>()? })
}

pub(super) fn encode_times(times: Vec<Timestamp>) -> v1::Times {
    v1::Times { times: times.into_iter().map(encode_time).collect() }
}

pub(super) fn decode_times(v1::Times { times }: v1::Times) -> Result<Vec<Timestamp>, Malformed> {
    field::length_at_most("times.times", times.len(), Accessed::MOST)?;
    times.into_iter().map(|time| decode_time("times.times", time)).collect()
}

const fn encode_time(Timestamp { seconds, nanos }: Timestamp) -> v1::Time {
    v1::Time { seconds, nanos }
}

fn decode_time(name: &'static str, time: v1::Time) -> Result<Timestamp, Malformed> {
    field::timestamp(name, time.seconds, time.nanos)
}
