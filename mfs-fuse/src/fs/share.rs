//! `Share`: the part that one open of this mount has in an open at the home of its file, which several may use.
//!
//! The last who uses it has it closed. Locks belong to an open, and go with it: who wants one is alone with what he has, or opens
//! the file once more, apart from the others.
//!
//! Lock order: `Common::users` is a leaf; it may be taken under `HandleMap::inner`.

use std::sync::{Arc, OnceLock};

use mfs::sync::Mutex;
use mfs::types::OpenId;

use super::told::Told;

/// One open's; `T` is what is known of the open at the home.
#[derive(Debug)]
pub(super) struct Share<T> {
    common: Arc<Common<T>>,
    /// Of an open that is over: whether it was the last.
    was_last: OnceLock<bool>,
    /// Of an open that has locked the file, or may have: whether nobody else uses what its home has open, nor will.
    is_alone: OnceLock<bool>,
    /// What it has open for itself else.
    pub(super) apart: Told,
}

#[derive(Debug)]
struct Common<T> {
    open: T,
    users: Mutex<Users>,
}

#[derive(Debug)]
struct Users {
    count: usize,
    /// No others come.
    is_closed: bool,
}

/// Equal for those who use the same, and for no others as long as one of them is there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ShareId(usize);

// === impl Share ===

impl<T> Share<T> {
    /// Of the first who uses it.
    pub(super) fn new(open: T) -> Self {
        let users = Mutex::new(Users { count: 1, is_closed: false });
        Self::of(Arc::new(Common { open, users }))
    }

    fn of(common: Arc<Common<T>>) -> Self {
        let (was_last, is_alone) = (OnceLock::new(), OnceLock::new());
        Self { common, was_last, is_alone, apart: Told::default() }
    }

    /// What they have in common.
    pub(super) fn common(&self) -> &T {
        &self.common.open
    }

    /// Tells it from the others.
    pub(super) fn id(&self) -> ShareId {
        ShareId(Arc::as_ptr(&self.common).addr())
    }

    /// Whether others use it, too.
    pub(super) fn is_used_by_others(&self) -> bool {
        self.common.users.lock().count > 1
    }

    /// Whether nobody else uses it, nor will: found out when it is asked first, by who is about to lock the file.
    pub(super) fn is_alone(&self) -> bool {
        *self.is_alone.get_or_init(|| {
            let mut users = self.common.users.lock();
            users.is_closed |= users.count == 1;
            users.count == 1
        })
    }

    /// The share of one more, which must be [ended](Self::end); `None` if no others come.
    pub(super) fn join(&self) -> Option<Self> {
        let mut users = self.common.users.lock();
        if users.is_closed || users.count == 0 {
            return None;
        }
        users.count += 1;
        drop(users);
        Some(Self::of(Arc::clone(&self.common)))
    }

    /// No others come from now on. Whether that is news.
    pub(super) fn close(&self) -> bool {
        !std::mem::replace(&mut self.common.users.lock().is_closed, true)
    }

    /// The open is over. Whether its home may have to be told: nobody uses what is common any more, or it has one apart.
    #[must_use = "the home may have to be told"]
    pub(super) fn end(&self) -> bool {
        let was_last = self.was_last.get_or_init(|| {
            let mut users = self.common.users.lock();
            users.count -= 1;
            users.count == 0
        });
        self.apart.end() | was_last
    }

    /// Of an open that is over: whether nobody uses what is common.
    pub(super) fn was_last(&self) -> bool {
        self.was_last.get() == Some(&true)
    }

    /// What its home is to close, now that it is over; `common` is the number of that, if it has one.
    pub(super) async fn left(&self, common: Option<OpenId>) -> Vec<OpenId> {
        let apart = if self.apart.end() { self.apart.known().await } else { None };
        apart.into_iter().chain(common.filter(|_| self.was_last())).collect()
    }
}
