//! The order of what is chosen, its leads and its patience. Files are their numbers; 1 is the root.

use mfs::client::Answered;
use mfs::types::op::{Entry, Listing};
use mfs::types::{Caller, FileName, Leases};

use super::*;
use crate::fs::cache::tests::{NOW, entry, node_with};
use crate::fs::cache::{Changing, Collecting};

/// Bytes of a file that comes whole only if that is asked for.
const MEDIUM: u64 = 100_000;

/// What a mount remembers of a node, and its room for fetching.
struct Tree {
    cache: Arc<NodeCache>,
    room: Arc<Semaphore>,
}

fn file(number: u64) -> Entry {
    entry(number, 1)
}

fn large_file(number: u64) -> Entry {
    entry(number, 1 << 30)
}

fn directory(number: u64) -> Entry {
    directory_of(number, FAR_DIRECTORY)
}

fn directory_of(number: u64, size: u64) -> Entry {
    let Entry { file, attr } = entry(number, size);
    Entry { file, attr: Attr { kind: FileKind::Directory, mode: 0o755, ..attr } }
}

fn place(number: u64) -> (FileId, InodeNo) {
    let Entry { file, attr } = directory(number);
    (file, attr.ino)
}

// === impl Tree ===

impl Tree {
    fn new() -> Self {
        let cache =
            node_with(features::BRIEF | features::LISTS | features::ACCESSES | features::WHOLE);
        Self { cache, room: Arc::new(Semaphore::new(100)) }
    }

    fn list(&self, directory: u64, entries: impl IntoIterator<Item = Entry>) -> &Self {
        let listed = |(entry, cookie): (Entry, u64)| {
            let Attr { kind, ino, .. } = entry.attr;
            let name = FileName::parse(ino.get().to_string().into_bytes()).unwrap();
            DirEntry { name, kind, ino, cookie, entry: Some(entry), unleased: false, target: None }
        };
        let entries = entries.into_iter().zip(1..).map(listed).collect();
        let (file, home) = place(directory);
        self.cache.note_listing(
            NOW,
            self.cache.stamp(),
            Reached { home, file: &file },
            &Listing { entries, end: true },
            Leases::ATTRIBUTES | Leases::DIRECTORY,
            &mut Some(Collecting::default()),
        );
        self
    }

    /// The mount makes these, whereby the directory has no listing any more.
    fn make(&self, directory: u64, entries: impl IntoIterator<Item = Entry>) -> &Self {
        let (file, home) = place(directory);
        for entry in entries {
            let name = FileName::parse(entry.attr.ino.get().to_string()).unwrap();
            let at = Reached { home, file: &file };
            let change = Changing::begin_name(Arc::clone(&self.cache), at, &name);
            let leases = Leases::ATTRIBUTES | Leases::DIRECTORY;
            change.end_made(NOW, home, &name, &Answered { leases, ..Answered::without(Ok(entry)) });
        }
        self
    }

    /// So many of a kind were fetched elsewhere, and are unused.
    fn lead(&self, kind: FileKind, count: usize) {
        let fetched: Vec<_> =
            (10_000..).take(count).map(|n| Attr { kind, ..file(n).attr }).collect();
        self.cache.note_prefetched(&fetched);
    }

    /// For what is used in `directory`, which is the root or lies in it.
    fn choose(&self, directory: u64, used: &Entry, most: usize) -> Vec<u64> {
        let (reader, Self { cache, room }) = (&Request::unawaited(Caller::root()), self);
        let medium = Allowance { files: 9, bytes: 2 * MEDIUM };
        let choice = Choice { reader, cache, room, now: NOW, used: &used.attr, most, medium };
        let wanted = choice.make(place(directory), (directory != 1).then(|| place(1)));
        wanted.iter().map(|wanted| wanted.attr.ino.get()).collect()
    }
}

#[test]
fn files_are_taken_once_round_from_the_one_that_is_used() {
    let tree = Tree::new();
    tree.list(1, [file(2), file(3), large_file(4), file(5), file(6), file(7)]);
    let batches = [2, 9, 9].map(|most| tree.choose(1, &large_file(4), most));
    assert_eq!(batches, [vec![5, 6], vec![7, 2, 3], vec![]]);
}

#[test]
fn without_a_listing_they_are_taken_by_their_numbers_until_there_is_one() {
    let tree = Tree::new();
    tree.list(1, [file(6), large_file(3), file(2)]).make(1, [file(5), file(4)]);
    assert_eq!([1, 1].map(|most| tree.choose(1, &large_file(3), most)), [[4], [5]]);
    tree.list(1, [file(5), file(4), large_file(3), file(2), file(6)]);
    assert_eq!(tree.choose(1, &large_file(3), 9), [2, 6, 5, 4]);
}

#[test]
fn nothing_is_taken_of_a_directory_that_may_have_other_names() {
    let tree = Tree::new();
    tree.make(1, [large_file(2), file(3)]);
    assert!(tree.choose(1, &large_file(2), 9).is_empty());
}

#[test]
fn nothing_is_taken_above_the_reader_unless_that_is_listed() {
    let above = || [directory(2), directory(3), file(4)];
    for (is_listed, expected) in [(true, vec![4]), (false, vec![])] {
        let tree = Tree::new();
        tree.list(1, []).make(1, above());
        if is_listed {
            tree.list(1, above());
        }
        tree.list(2, [large_file(20)]).list(3, [large_file(30)]);
        assert!(tree.choose(2, &large_file(20), 9).is_empty());
        assert_eq!(tree.choose(3, &large_file(30), 9), expected);
    }
}

#[test]
fn what_found_no_room_is_taken_next_time() {
    let tree = Tree { room: Arc::new(Semaphore::new(2)), ..Tree::new() };
    tree.list(1, [large_file(2), file(3), file(4), file(5)]);
    assert_eq!([9, 9].map(|most| tree.choose(1, &large_file(2), most)), [vec![3, 4], vec![5]]);
}

#[test]
fn medium_files_wait_for_room_unless_small_ones_are_read() {
    for (size, expected) in [(MEDIUM, [vec![3, 4], vec![5, 6]]), (1, [vec![3, 4, 6], vec![]])] {
        let tree = Tree::new();
        let medium = (3..=5).map(|number| entry(number, MEDIUM));
        tree.list(1, [large_file(2)].into_iter().chain(medium).chain([file(6)]));
        assert_eq!([9, 9].map(|most| tree.choose(1, &entry(2, size), most)), expected);
    }
}

#[test]
fn directories_below_follow_depth_first_while_the_lead_is_short() {
    for (lead, expected) in [(FAR_LEAD - 1, vec![5, 31, 300, 40]), (FAR_LEAD, vec![5])] {
        let tree = Tree::new();
        tree.list(1, [large_file(2), directory(3), directory(4), file(5)]);
        tree.list(3, [directory(30), file(31)]).list(30, [file(300)]).list(4, [file(40)]);
        tree.lead(FileKind::Regular, lead);
        assert_eq!(tree.choose(1, &large_file(2), 9), expected);
    }
}

#[test]
fn a_directory_whose_listing_is_under_way_is_not_passed_over() {
    let tree = Tree::new();
    tree.list(1, [large_file(2), directory(3), directory(4)]).list(4, [file(40)]);
    tree.cache.note_prefetched([&directory(3).attr]);
    assert!(tree.choose(1, &large_file(2), 9).is_empty());
    assert_eq!(tree.list(3, [file(30)]).choose(1, &large_file(2), 9), [30, 40]);
}

#[test]
fn directories_beside_are_for_who_has_used_two_and_have_a_lead_of_their_own() {
    for (lead, expected) in [(0, vec![4]), (WIDE_LEAD - 1, vec![4]), (WIDE_LEAD, vec![])] {
        let tree = Tree::new();
        tree.list(
            1,
            [directory(2), directory(3), directory(4), directory_of(5, FAR_DIRECTORY + 1)],
        );
        tree.list(2, [file(20)]).list(3, [file(30)]).lead(FileKind::Directory, lead);
        assert!(tree.choose(2, &directory(2), 9).is_empty());
        assert_eq!(tree.choose(3, &directory(3), 9), expected, "with a lead of {lead}");
    }
}

#[test]
fn a_tree_of_large_files_is_searched_a_little_at_a_time() {
    let tree = Tree::new();
    tree.list(1, [large_file(2), directory(3)]);
    tree.list(3, (100..).take(2 * PATIENCE.0).map(large_file).chain([file(30)]));
    let batches = [9; 3].map(|most| tree.choose(1, &large_file(2), most));
    assert_eq!(batches, [vec![], vec![], vec![30]]);
}
