//! `Untold`: an open for reading that was made here, and what its home gets to know of it.
//!
//! The processes of a parallel program each hold the same libraries open. Those that were opened alike while the home knew of none are
//! one open there: it is told once, holds one descriptor, and who wants to change the file waits for one message.
//!
//! Who opens the file after its home was told begins anew. So an open that is made under a lease never depends on one that is
//! older at the home, and may be lost.

use std::sync::OnceLock;

use mfs::types::{Errno, OpenId};

use super::share::{Share, ShareId};
use super::told::Told;

/// One open's.
#[derive(Debug)]
pub(super) struct Untold {
    share: Share<Told>,
    /// Whether it tells the home for all of them, once it has needed that.
    tells_for_all: OnceLock<bool>,
}

/// Why a home is told of an open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// A program waits for what any open of the file can do.
    Any,
    /// It wants a lock, or to hear of errors, which belong to one open.
    Own,
    /// The lease goes that all of them were opened under.
    All,
}

// === impl Untold ===

impl Default for Untold {
    fn default() -> Self {
        Self::of(Share::new(Told::default()))
    }
}

impl Untold {
    const fn of(share: Share<Told>) -> Self {
        Self { share, tells_for_all: OnceLock::new() }
    }

    /// That of one more open like it, which must be [ended](Self::end); `None` once the home was to be told.
    pub(super) fn join(&self) -> Option<Self> {
        self.share.join().map(Self::of)
    }

    /// Equal for those that are one at the home.
    pub(super) fn id(&self) -> ShareId {
        self.share.id()
    }

    /// By which numbers the home knows it: its own first.
    pub(super) fn numbers(&self) -> impl Iterator<Item = OpenId> + use<> {
        self.share.apart.number().into_iter().chain(self.share.common().number())
    }

    /// Whether the home knows what it has in common with the others.
    pub(super) fn is_told_for_all(&self) -> bool {
        self.share.common().number().is_some()
    }

    /// Has the home told by `tell`, which says by which number, unless it knows what is needed.
    ///
    /// # Errors
    /// Those of [`Told::tell`].
    pub(super) async fn tell(
        &self,
        need: Need,
        tell: impl AsyncFnOnce() -> Result<OpenId, Errno>,
    ) -> Result<OpenId, Errno> {
        let share = &self.share;
        let is_common = match (need, self.numbers().next()) {
            (Need::Any, Some(number)) => return Ok(number),
            // No program waits for another's message: it could not be interrupted, and would time out after him.
            (Need::Any, None) => {
                *self.tells_for_all.get_or_init(|| share.close() || !share.is_used_by_others())
            }
            (Need::Own, _) => share.is_alone(),
            (Need::All, _) => {
                share.close();
                true
            }
        };
        if is_common { share.common() } else { &share.apart }.tell(tell).await
    }

    /// The open is over. Whether its home may have to be told: then [`Self::left`] says.
    #[must_use = "the home may have to be told"]
    pub(super) fn end(&self) -> bool {
        self.share.end()
            && (self.share.apart.end() | (self.share.was_last() && self.share.common().end()))
    }

    /// What its home is to close, now that it is over. Waits if that is just being told.
    pub(super) async fn left(&self) -> Vec<OpenId> {
        let common = if self.share.was_last() { self.share.common().known().await } else { None };
        self.share.left(common).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn number(number: u64) -> OpenId {
        OpenId::new(number).unwrap()
    }

    /// By which number it is known, where a message would give it this one.
    async fn tell(open: &Untold, need: Need, next: u64) -> OpenId {
        open.tell(need, async || Ok(number(next))).await.unwrap()
    }

    async fn end(open: &Untold) -> Vec<OpenId> {
        if open.end() { open.left().await } else { Vec::new() }
    }

    fn pair() -> (Untold, Untold) {
        let first = Untold::default();
        (first.join().unwrap(), first)
    }

    #[tokio::test]
    async fn the_home_is_told_once_and_the_last_closes_it() {
        for need in [Need::Any, Need::All] {
            let (first, second) = pair();
            assert_eq!(tell(&first, need, 1).await, number(1));
            assert_eq!(tell(&second, Need::Any, 2).await, number(1));
            assert!(second.join().is_none(), "that one may be lost");
            assert_eq!((end(&first).await, end(&second).await), (vec![], vec![number(1)]));
        }
    }

    #[tokio::test]
    async fn what_the_home_never_knew_it_is_not_told_of() {
        let (first, second) = pair();
        assert!(!first.end() && !second.end());
        assert_eq!(first.tell(Need::All, async || Ok(number(1))).await, Err(Errno::BadF));
    }

    #[tokio::test]
    async fn one_that_is_over_still_tells_for_the_others() {
        let (first, second) = pair();
        assert!(!first.end());
        assert_eq!(tell(&first, Need::All, 1).await, number(1));
        assert_eq!(end(&second).await, [number(1)]);
    }

    #[tokio::test]
    async fn who_locks_has_one_that_goes_with_him() {
        let (first, second) = pair();
        assert_eq!(tell(&first, Need::Own, 1).await, number(1));
        assert!(!second.is_told_for_all());
        assert_eq!(end(&first).await, [number(1)]);
        assert_eq!(tell(&second, Need::Any, 2).await, number(2));
        assert_eq!(tell(&second, Need::Own, 3).await, number(2), "he is alone by now");
        let single = Untold::default();
        tell(&single, Need::Own, 4).await;
        assert!(single.join().is_none(), "its lock is not another's");
    }

    #[tokio::test]
    async fn no_program_waits_for_the_message_of_another() {
        let (first, second) = pair();
        let slow = async || {
            assert_eq!(tell(&second, Need::Any, 2).await, number(2));
            Ok(number(1))
        };
        let told =
            tokio::time::timeout(std::time::Duration::from_secs(60), first.tell(Need::Any, slow));
        assert_eq!(told.await, Ok(Ok(number(1))));
        assert_eq!((end(&first).await, end(&second).await), (vec![], vec![number(2), number(1)]));
    }
}
