//! What the server and the mount of mfs share.
//!
//! Modules from the lowest layer up; one may use those above it in this list, never below
//! (ARCHITECTURE.md; `tests/tidy` holds it).

pub mod types;

pub mod clock;
pub mod eager;
pub mod ebb;
pub mod proc_stat;
pub mod procfs;

pub mod cgroup;
pub mod process;
pub mod scheduling;
pub mod sync;

pub mod words;

pub mod failpoint;

pub mod telemetry;

pub mod config;

pub mod membership;

pub mod load;

pub mod identity;

pub mod lease;

pub mod unwritten;

pub mod consent;

pub mod jobs;

pub mod wire;

pub mod net;

pub mod export;

pub mod client;
