//! `Order`: in which order somebody takes the entries of directories, so that those are fetched ahead that he comes to next (`sweep`).
//!
//! find(1), grep(1) and tar(1) take them as they are listed. Shells sort them by name, as do git(1) and rsync(1), and cp(1) sorts them
//! by number (gnulib, `SAVEDIR_SORT_FASTREAD`). Most file systems list by a hash, so that each of these is at random for the others.
//!
//! An order is kept as long as it serves: a listing may be nearly sorted, and is the better guess then.

use std::sync::Arc;

use foldhash::HashMap;
use mfs::types::op::DirEntry;
use mfs::types::{FileKind, FileName, InodeNo};

/// So many of the last 32 uses were missed before another order is tried.
const MISSED: u32 = 4;

/// So many of the last 32 steps ascend by what is sorted by. Of 32 throws of a coin as many are heads three times in 10,000.
const SORTED: u32 = 26;

/// With fewer he does not sort by it.
const UNSORTED: u32 = 22;

/// Of so many directories the last use is remembered, and the entries in their order: more than a trail has.
const DIRECTORIES: usize = 256;

/// How the entries of each directory are taken.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Order {
    #[default]
    Listed,
    /// By their bytes. Collations of other locales differ little within a directory.
    Names,
    Numbers,
}

/// Which order it is, by the last uses. Each number has a bit for each of them, the lowest for the latest.
#[derive(Debug, Default)]
pub(super) struct Guess {
    order: Order,
    /// It had not been fetched ahead.
    missed: u32,
    /// Its name came after that of the one before it in its directory.
    by_name: u32,
    /// Its number did.
    by_number: u32,
    /// Another entry of its directory was used before it.
    revisited: u32,
    /// By directory and kind: many take the files first.
    last: HashMap<(InodeNo, FileKind), (FileName, InodeNo)>,
    /// By directory, as they were when they were sorted: places in them stay the same while he removes what he has read.
    sorted: HashMap<InodeNo, Entries>,
}

/// Those of a directory, in some order.
#[derive(Debug, Clone, Default)]
pub(in crate::fs) struct Entries {
    listed: Arc<Vec<DirEntry>>,
    /// Indices into those; `None` if they are taken as they are.
    sorted: Option<Arc<[usize]>>,
    /// They are of no listing, but gathered from the names that are remembered.
    pub(super) are_gathered: bool,
}

// === impl Guess ===

impl Guess {
    pub(super) const fn order(&self) -> Order {
        self.order
    }

    /// An entry of a directory is used. Whether the order is another one from now on.
    pub(super) fn note(
        &mut self,
        directory: (InodeNo, FileKind),
        (name, number): (&FileName, InodeNo),
        was_missed: bool,
    ) -> bool {
        let add = |bits: &mut u32, bit: bool| *bits = *bits << 1 | u32::from(bit);
        add(&mut self.missed, was_missed);
        if self.last.len() >= DIRECTORIES {
            self.last.clear();
        }
        let before = self.last.insert(directory, (name.clone(), number));
        add(&mut self.revisited, before.is_some());
        if let Some(before) = before {
            add(&mut self.by_name, before.0 < *name);
            add(&mut self.by_number, before.1 < number);
        }
        let order = match (self.by_name.count_ones(), self.by_number.count_ones()) {
            _ if self.missed.count_ones() < MISSED => self.order,
            (SORTED.., _) => Order::Names,
            (_, SORTED..) => Order::Numbers,
            (..UNSORTED, ..UNSORTED) => Order::Listed,
            _ => self.order,
        };
        let is_other = order != self.order;
        if is_other {
            (self.order, self.missed) = (order, 0);
            self.forget_sorted();
        }
        is_other
    }

    /// Whether none of the last 32 uses was missed.
    pub(super) const fn serves(&self) -> bool {
        self.missed == 0
    }

    /// Whether he keeps to the same directories and yet misses many, as who shuffles his samples does: the entries that follow
    /// his are no likelier than any others.
    pub(super) const fn is_shuffled(&self) -> bool {
        self.revisited == u32::MAX && self.missed.count_ones() >= MISSED
    }

    /// Whether an entry of that kind was used there lately.
    pub(super) fn has_seen(&self, directory: (InodeNo, FileKind)) -> bool {
        self.last.contains_key(&directory)
    }

    /// What was kept of a directory.
    pub(super) fn sorted(&self, directory: InodeNo) -> Option<&Entries> {
        self.sorted.get(&directory)
    }

    /// Keeps entries that were brought into an order, if that is still the one.
    pub(super) fn keep(&mut self, directory: InodeNo, order: Order, entries: &Entries) {
        if self.sorted.len() >= DIRECTORIES {
            self.sorted.clear();
        }
        if order == self.order && entries.sorted.is_some() {
            self.sorted.insert(directory, entries.clone());
        } else {
            self.sorted.remove(&directory);
        }
    }

    /// Lets go of their listings, which may be remembered nowhere else by now.
    pub(super) fn forget_sorted(&mut self) {
        self.sorted.clear();
    }
}

// === impl Entries ===

impl Entries {
    /// To be called without locks: a large directory takes milliseconds.
    pub(super) fn new(listed: Arc<Vec<DirEntry>>, order: Order) -> Self {
        let sorted = match order {
            Order::Listed => None,
            Order::Names => Some(sorted_by(&listed, |entry| &entry.name)),
            Order::Numbers => Some(sorted_by(&listed, |entry| entry.ino)),
        };
        Self { listed, sorted, are_gathered: false }
    }

    /// The same of entries that are in no order. For that of a listing stands the one by numbers, in which most files were made.
    pub(super) fn gathered(entries: Vec<DirEntry>, order: Order) -> Self {
        let order = if order == Order::Listed { Order::Numbers } else { order };
        Self { are_gathered: true, ..Self::new(Arc::new(entries), order) }
    }

    /// Whether they are those of this very listing.
    pub(super) fn are_of(&self, listed: &Arc<Vec<DirEntry>>) -> bool {
        Arc::ptr_eq(&self.listed, listed)
    }

    /// How many they are.
    pub(in crate::fs) fn len(&self) -> usize {
        self.listed.len()
    }

    /// The one at this place in their order.
    pub(in crate::fs) fn get(&self, at: usize) -> Option<&DirEntry> {
        self.listed.get(self.sorted.as_ref().map_or(Some(&at), |sorted| sorted.get(at)).copied()?)
    }

    /// The first from a place on that is wanted, with its own place.
    pub(in crate::fs) fn find(
        &self,
        from: usize,
        is_wanted: impl Fn(&DirEntry) -> bool,
    ) -> Option<(usize, &DirEntry)> {
        (from..).map_while(|at| Some((at, self.get(at)?))).find(|(_, entry)| is_wanted(entry))
    }
}

fn sorted_by<'e, K: Ord>(listed: &'e [DirEntry], key: impl Fn(&'e DirEntry) -> K) -> Arc<[usize]> {
    let mut keys: Vec<_> = listed.iter().map(key).zip(0..).collect();
    keys.sort_unstable();
    keys.into_iter().map(|(_, at)| at).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scrambled(step: u64) -> u64 {
        let bits = step.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (bits ^ bits >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 40 | 1
    }

    /// Uses files whose names and numbers are these of each step. The orders that were taken up.
    fn orders(
        guess: &mut Guess,
        [name, number]: [fn(u64) -> u64; 2],
        is_missed: impl Fn(u64) -> bool,
    ) -> Vec<Order> {
        let take = |step| {
            let name = FileName::parse(format!("{:09}", name(step)).into_bytes()).unwrap();
            let used = (&name, InodeNo::new(number(step)).unwrap());
            let is_other = guess.note((InodeNo::FIRST, FileKind::Regular), used, is_missed(step));
            is_other.then(|| guess.order())
        };
        (1..200).filter_map(take).collect()
    }

    #[test]
    fn it_follows_who_misses() {
        let (mut guess, all) = (Guess::default(), |_| true);
        assert_eq!(orders(&mut guess, [scrambled, scrambled], all), []);
        assert_eq!(orders(&mut guess, [|step| step, scrambled], all), [Order::Names]);
        assert_eq!(orders(&mut guess, [scrambled, scrambled], all), [Order::Listed]);
        assert_eq!(orders(&mut guess, [scrambled, |step| step], all), [Order::Numbers]);
    }

    #[test]
    fn an_order_that_serves_is_kept() {
        let seldom = |step| step % 16 == 0;
        assert_eq!(orders(&mut Guess::default(), [|step| step, scrambled], seldom), []);
    }
}
