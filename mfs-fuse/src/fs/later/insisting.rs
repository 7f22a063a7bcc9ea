//! `Insisting`: waiting for a home as with `hard`, for a change that is not to be given up since its program was answered.
//!
//! Programs that wait for that change meanwhile hear what they would if they asked the home themselves.

use std::convert::Infallible;

use mfs::client::Answered;
use mfs::types::FileId;
use mfs::types::op::{self, Call};

use super::UnderWay;
use crate::fs::backing::Origin;
use crate::fs::remote::Remote;
use crate::fs::write_back::{RETRY, is_away};

/// For whom, and on what.
#[derive(Debug)]
pub(super) struct Insisting<'a> {
    remote: &'a Remote,
    origin: Origin<'a>,
    /// What the home is asked about, to hear whether it is there.
    directory: &'a FileId,
    under_way: &'a [UnderWay],
}

// === impl Insisting ===

impl<'a> Insisting<'a> {
    pub(super) const fn new(
        remote: &'a Remote,
        origin: Origin<'a>,
        directory: &'a FileId,
        under_way: &'a [UnderWay],
    ) -> Self {
        Self { remote, origin, directory, under_way }
    }

    /// Waits for the answer however long the home is away.
    pub(super) async fn call<C: Call>(&self, call: C) -> Answered<C::Output> {
        self.on(self.remote.without_time_limit().call_leased(&self.origin, call)).await
    }

    /// Waits for something else that needs the home.
    pub(super) async fn on<T>(&self, work: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            done = work => done,
            never = self.tell_while_away() => match never {},
        }
    }

    async fn tell_while_away(&self) -> Infallible {
        loop {
            tokio::time::sleep(RETRY).await;
            let look = op::StatFsOf { file: self.directory.clone() };
            if let Err(errno) = self.remote.call(&self.origin, look).await
                && is_away(errno)
            {
                self.under_way.iter().for_each(|change| _ = change.failed.send_replace(errno));
            }
        }
    }
}
