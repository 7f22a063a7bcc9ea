//! Conversion between the generated protocol types and `types`; refuses what is malformed.
//!
//! Everything a peer sends passes here once. What comes out is valid by construction; what does not is
//! refused with the name of the field. Encoding never fails. Not here: sessions, sequence, limits that
//! depend on state (`mfsd::rpc`), and any I/O.

mod access;
pub mod cluster;
mod error;
mod field;
pub mod framing;
mod greeting;
pub mod job;
mod lease;
pub mod load;
pub mod locks;
mod message;
pub mod moving;
mod operation;
mod outcome;
mod value;
mod xattrs;

pub use error::{Malformed, Problem, Undecodable};
pub use greeting::{Hello, Purpose, VersionMismatch, Versions, Welcome, features};
pub use lease::{Leased, MAX_LEASED, Recall, ReturnLease};
pub use message::{
    ClientMessage, Failure, MAX_RELEASED, Origin, ProtocolCode, Refusal, Reply, Request,
    ServerMessage,
};

pub use crate::types::op::{MAX_IO, MAX_OPENED, MAX_PIECES};

/// Most bytes of a file that go with the answer to an opening with `WHOLE`. Small answers wait behind it.
pub const MAX_WHOLE: u32 = 256 << 10;

/// Most bytes of one message, 2 MiB: `MAX_IO` or a full listing, and what is around it.
pub const MAX_MESSAGE: usize = 2 << 20;
