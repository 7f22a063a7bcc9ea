//! What is remembered, when it may be used, and what own changes and recalls leave of it.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use mfs::client::{Answered, Returns, SessionLeases};
use mfs::types::op::{DirEntry, Entry, Listing, Opened};
use mfs::types::{
    Attr, Errno, FileId, FileKind, FileName, InodeNo, Leases, OpenFlags, OpenProof, RenameFlags,
    Timestamp, XattrName, Xattrs,
};
use mfs::wire::features;

use super::super::pages::{PageCache, Pages, Taken};
use super::{Changing, Collecting, NamedAt, NodeCache, Reached};

const BOTH: Leases = Leases::ATTRIBUTES.union(Leases::DIRECTORY);
pub(in crate::fs) const NOW: Duration = Duration::from_secs(100);
const USER: u32 = 1_000;

fn ino(number: u64) -> InodeNo {
    InodeNo::new(number).expect("not 0")
}

/// A directory as it is reached at its first place, or at its second.
fn place(number: u64, is_second: bool) -> Reached<'static> {
    static PLACES: LazyLock<[FileId; 2]> = LazyLock::new(|| {
        ["first", "second"].map(|id| FileId::from_bytes(id.into()).expect("an id"))
    });
    Reached { home: ino(number), file: &PLACES[usize::from(is_second)] }
}

pub(super) fn at(number: u64) -> Reached<'static> {
    place(number, false)
}

pub(super) fn name(text: &str) -> FileName {
    FileName::parse(text.as_bytes().to_vec()).expect("a name")
}

fn xattr(text: &str) -> XattrName {
    XattrName::parse(text.as_bytes().to_vec()).expect("a name")
}

pub(in crate::fs) fn entry(number: u64, size: u64) -> Entry {
    let file = FileId::from_bytes(Bytes::from(format!("file {number}"))).expect("an id");
    let time = Timestamp::default();
    let attr = Attr {
        ino: ino(number),
        kind: FileKind::Regular,
        mode: 0o644,
        nlink: 1,
        uid: 0,
        gid: 0,
        size,
        blocks: 0,
        block_size: 4_096,
        rdev: (0, 0),
        atime: time,
        mtime: time,
        ctime: time,
        btime: None,
        xattrs: Xattrs::Unknown,
        noatime: false,
        owns_name: true,
    };
    Entry { file, attr }
}

pub(super) fn answer<T>(result: Result<T, Errno>, leases: Leases) -> Answered<T> {
    Answered { leases, ..Answered::without(result) }
}

/// A node with which a session has just begun.
fn node(trusts_root: bool) -> Arc<NodeCache> {
    let node = Arc::new(NodeCache::default());
    begin(&node, trusts_root, false);
    node
}

/// One that trusts root and has these features, too.
pub(in crate::fs) fn node_with(more: u64) -> Arc<NodeCache> {
    let node = Arc::new(NodeCache::default());
    begin_with(&node, more, true, false);
    node
}

pub(super) fn begin(node: &NodeCache, trusts_root: bool, is_resumed: bool) {
    begin_with(node, 0, trusts_root, is_resumed);
}

fn begin_with(node: &NodeCache, more: u64, trusts_root: bool, is_resumed: bool) {
    let term = Duration::from_secs(10);
    let (returns, _) = Returns::new();
    node.began(&SessionLeases {
        term,
        trusts_root,
        is_resumed,
        features: features::PLACES | more,
        root: entry(1, 0),
        returns,
    });
    node.extended(NOW, NOW);
}

fn look_up(node: &NodeCache, text: &str, result: Result<Entry, Errno>) {
    let stamp = node.stamp();
    node.note_lookup(NOW, stamp, at(1), &name(text), &answer(result, BOTH));
}

pub(super) fn found(node: &NodeCache, text: &str) -> Option<Result<u64, Errno>> {
    let found = node.entry(NOW, USER, at(1), &name(text))?;
    Some(found.map(|entry| entry.attr.ino.get()))
}

/// Lists the root in two stretches, as files 10, 11, ...
fn list(node: &NodeCache, names: &[&str]) {
    let mut collecting = None;
    fetch(node, names, 0..names.len() / 2, &mut collecting);
    fetch(node, names, names.len() / 2..names.len(), &mut collecting);
}

fn fetch(
    node: &NodeCache,
    names: &[&str],
    range: std::ops::Range<usize>,
    collecting: &mut Option<Collecting>,
) {
    let of = |index: usize| {
        let entry = entry(10 + index as u64, 0);
        let (kind, ino, cookie) = (FileKind::Regular, entry.attr.ino, index as u64 + 1);
        DirEntry {
            name: name(names[index]),
            kind,
            ino,
            cookie,
            entry: Some(entry),
            unleased: false,
            target: None,
        }
    };
    let end = range.end == names.len();
    if range.start == 0 {
        *collecting = Some(Collecting::default());
    }
    let listing = Listing { entries: range.map(of).collect(), end };
    let stamp = node.stamp();
    node.note_listing(NOW, stamp, at(1), &listing, BOTH, collecting);
}

#[test]
fn attributes_of_a_listing_are_known_but_those_that_were_not_granted() {
    let node = node(true);
    let listed = |number, unleased| {
        let entry = Some(entry(number, 0));
        let (name, kind) = (name(&format!("f{number}")), FileKind::Regular);
        DirEntry { name, kind, ino: ino(number), cookie: number, entry, unleased, target: None }
    };
    let listing = Listing { entries: vec![listed(10, false), listed(11, true)], end: true };
    let (stamp, mut collecting) = (node.stamp(), Some(Collecting::default()));
    node.note_listing(NOW, stamp, at(1), &listing, BOTH, &mut collecting);
    assert!(node.attr(NOW, ino(10)).is_some());
    assert!(node.attr(NOW, ino(11)).is_none());
    assert_eq!(node.listing(NOW, 0, at(1)).map(|listing| listing.len()), Some(2));
}

#[test]
fn what_was_granted_is_known_until_it_is_recalled() {
    let node = node(true);
    look_up(&node, "a", Ok(entry(2, 7)));
    look_up(&node, "b", Err(Errno::NoEnt));
    assert_eq!(found(&node, "a"), Some(Ok(2)));
    assert_eq!(found(&node, "b"), Some(Err(Errno::NoEnt)));
    assert_eq!(found(&node, "c"), None);
    node.recall(NOW, &[(ino(2), Leases::ATTRIBUTES)]);
    assert_eq!(found(&node, "a"), None);
    assert_eq!(found(&node, "b"), Some(Err(Errno::NoEnt)));
    node.recall(NOW, &[(ino(1), Leases::DIRECTORY)]);
    assert_eq!(found(&node, "b"), None);
}

#[test]
fn an_answer_without_a_lease_or_from_before_a_recall_is_not_remembered() {
    let node = node(true);
    let stamp = node.stamp();
    node.note_attr(NOW, stamp, &answer(Ok(entry(2, 7).attr), Leases::empty()));
    assert_eq!(node.attr(NOW, ino(2)), None);
    let stamp = node.stamp();
    node.recall(NOW, &[(ino(2), BOTH)]);
    node.note_attr(NOW, stamp, &answer(Ok(entry(2, 7).attr), BOTH));
    assert_eq!(node.attr(NOW, ino(2)), None);
}

#[test]
fn after_the_term_and_without_a_connection_nothing_is_known() {
    let node = node(true);
    look_up(&node, "a", Ok(entry(2, 7)));
    let late = NOW + Duration::from_secs(10);
    assert_eq!(node.attr(late, ino(2)), None);
    node.extended(late, late);
    assert_eq!(node.attr(late, ino(2)), None, "a new term does not bring back old values");
    begin(&node, true, true);
    look_up(&node, "a", Ok(entry(2, 7)));
    node.lost();
    assert_eq!(found(&node, "a"), None);
    begin(&node, true, true);
    assert_eq!(found(&node, "a"), None);
}

#[test]
fn root_is_told_only_where_it_is_root() {
    for trusted in [true, false] {
        let node = node(trusted);
        look_up(&node, "a", Ok(entry(2, 7)));
        assert_eq!(node.entry(NOW, 0, at(1), &name("a")).is_some(), trusted);
        assert!(found(&node, "a").is_some());
    }
}

#[test]
fn who_was_let_open_a_file_may_open_it_again_until_that_is_recalled() {
    let node = node(true);
    let leases = Leases::ATTRIBUTES | Leases::HANDLE;
    let proof = OpenProof::from_bytes(Bytes::from_static(b"proof"));
    let opened = |number| Opened {
        entry: entry(number, 7),
        proof: proof.clone(),
        data: Bytes::new(),
        closed: false,
        filled: false,
        locked: false,
    };
    let open = |number, uid, proven, leases| {
        let opened = Opened { proof: opened(number).proof.filter(|_| proven), ..opened(number) };
        let asked = (uid, OpenFlags::SYNC);
        node.note_open(NOW, node.stamp(), asked, &answer(Ok(opened), leases));
    };
    let known = |number, uid| node.openable(NOW, uid, ino(number), false).map(|(_, known)| known);
    open(2, USER, true, leases);
    let Some(proven) = known(2, USER) else { panic!("it was let open it") };
    assert_eq!((Some(proven.proof), proven.flags), (proof.clone(), OpenFlags::SYNC));
    assert_eq!(known(2, USER + 1), None, "another was not asked for");
    open(3, USER, false, leases);
    assert_eq!(known(3, USER), None, "nothing would show it");
    open(4, USER, true, Leases::ATTRIBUTES);
    assert_eq!(known(4, USER), None, "the home wants to know");
    node.recall(NOW, &[(ino(2), Leases::HANDLE)]);
    open(2, USER + 1, true, leases);
    assert_eq!(known(2, USER), None, "it was let open it under another lease");
    assert!(known(2, USER + 1).is_some());
}

#[test]
fn a_listing_makes_absence_known() {
    let node = node(true);
    list(&node, &["a", "b", "c", "d"]);
    assert_eq!(found(&node, "a"), Some(Ok(10)));
    assert_eq!(found(&node, "z"), Some(Err(Errno::NoEnt)));
    let listing = node.listing(NOW, USER, at(1)).unwrap();
    assert_eq!(listing.iter().map(|entry| entry.cookie).collect::<Vec<_>>(), [1, 2, 3, 4]);
}

#[test]
fn a_listing_during_which_names_changed_is_not_whole() {
    for recalled in [true, false] {
        let node = node(true);
        let names = ["a", "b", "c", "d"];
        let mut collecting = None;
        fetch(&node, &names, 0..2, &mut collecting);
        if recalled {
            node.recall(NOW, &[(ino(1), Leases::DIRECTORY)]);
        } else {
            let change = Changing::begin_name(node.clone(), at(1), &name("new"));
            change.end_made(NOW, ino(1), &name("new"), &answer(Ok(entry(9, 0)), BOTH));
        }
        fetch(&node, &names, 2..4, &mut collecting);
        assert!(node.listing(NOW, USER, at(1)).is_none());
        assert_eq!(found(&node, "z"), None);
        assert_eq!(found(&node, "d"), Some(Ok(13)), "what came is known by itself");
    }
}

#[test]
fn own_changes_are_not_seen_half_done_and_correct_the_names() {
    let node = node(true);
    list(&node, &["a", "b"]);
    let change = Changing::begin_name(node.clone(), at(1), &name("new"));
    assert_eq!(found(&node, "a"), None, "while it is under way nothing of the directory is used");
    change.end_made(NOW, ino(1), &name("new"), &answer(Ok(entry(9, 0)), BOTH));
    assert_eq!(found(&node, "new"), Some(Ok(9)));
    assert_eq!(found(&node, "a"), Some(Ok(10)));
    assert_eq!(found(&node, "z"), Some(Err(Errno::NoEnt)), "all names are still known");
    assert!(node.listing(NOW, USER, at(1)).is_none(), "their order is not");
    let change = Changing::begin_name(node.clone(), at(1), &name("a"));
    change.end_removed(NOW, ino(1), &name("a"), &answer(Ok(()), BOTH));
    assert_eq!(found(&node, "a"), Some(Err(Errno::NoEnt)));
    assert_eq!(node.attr(NOW, ino(10)), None, "it may have other names, and is another now");
    let change = Changing::begin_name(node.clone(), at(1), &name("b"));
    change.end_removed(NOW, ino(1), &name("b"), &answer(Err(Errno::Perm), Leases::empty()));
    assert!(matches!(node.file_of(ino(1), &name("b")), Some((_, number)) if number == ino(11)));
}

/// As a bind mount shows it: what is mounted below is another file, and what may be done with one is another thing.
#[test]
fn a_directory_that_is_shown_at_two_places_has_its_names_at_each() {
    let node = node(true);
    list(&node, &["a", "b"]);
    let second = place(1, true);
    assert!(node.entry(NOW, USER, second, &name("a")).is_none());
    assert!(node.entry(NOW, USER, second, &name("z")).is_none(), "it may be there");
    assert!(node.listing(NOW, USER, second).is_none());
    // A change through the one is known of the other no more.
    let change = Changing::begin_name(node.clone(), second, &name("new"));
    change.end_made(NOW, ino(1), &name("new"), &answer(Ok(entry(9, 0)), BOTH));
    assert!(matches!(node.entry(NOW, USER, second, &name("new")), Some(Ok(_))));
    assert_eq!((found(&node, "new"), found(&node, "a")), (None, None));
    look_up(&node, "a", Ok(entry(10, 0)));
    assert_eq!(found(&node, "a"), Some(Ok(10)));
    assert!(node.entry(NOW, USER, second, &name("new")).is_none());
}

#[test]
fn a_renaming_moves_what_is_known() {
    let rename = |names: &[&str], from: &str, to: &str, flags| {
        let node = node(true);
        list(&node, names);
        let (from, to) = (name(from), name(to));
        let (from, to) = ((ino(1), &from), (ino(1), &to));
        let change = Changing::begin_rename(node.clone(), (at(1), from.1), (at(1), to.1));
        change.end_renamed(NOW, from, to, flags, &answer(Ok(()), BOTH));
        let number = |text: &str| node.file_of(ino(1), &name(text)).map(|(_, ino)| ino.get());
        (number("a"), number("b"), number("c"), found(&node, "a"))
    };
    let none = RenameFlags::empty();
    let gone = Some(Err(Errno::NoEnt));
    assert_eq!(rename(&["a", "b"], "a", "c", none), (None, Some(11), Some(10), gone));
    assert_eq!(rename(&["a", "b"], "a", "b", none), (None, Some(10), None, gone));
    let exchanged = rename(&["a", "b"], "a", "b", RenameFlags::EXCHANGE);
    assert_eq!((exchanged.0, exchanged.1), (Some(11), Some(10)));
}

#[test]
fn a_change_of_which_nothing_is_heard_keeps_its_file_out_until_the_session_is_over() {
    let node = node(true);
    look_up(&node, "a", Ok(entry(2, 7)));
    drop(Changing::begin(node.clone(), &[(ino(2), Leases::ATTRIBUTES)]));
    look_up(&node, "a", Ok(entry(2, 8)));
    assert_eq!(node.attr(NOW, ino(2)), None);
    begin(&node, true, true);
    look_up(&node, "a", Ok(entry(2, 8)));
    assert_eq!(node.attr(NOW, ino(2)), None, "the same session may still carry it out");
    begin(&node, true, false);
    look_up(&node, "a", Ok(entry(2, 8)));
    assert_eq!(node.attr(NOW, ino(2)).map(|attr| attr.size), Some(8));
}

#[test]
fn attributes_after_an_own_change_are_those_of_its_answer() {
    let node = node(true);
    look_up(&node, "a", Ok(entry(2, 7)));
    let change = Changing::begin(node.clone(), &[(ino(2), Leases::ATTRIBUTES)]);
    assert_eq!(node.attr(NOW, ino(2)), None);
    change.end_attr(NOW, &answer(Ok(entry(2, 9).attr), BOTH));
    assert_eq!(node.attr(NOW, ino(2)).map(|attr| attr.size), Some(9));
    let change = Changing::begin(node.clone(), &[(ino(2), Leases::ATTRIBUTES)]);
    change.end_attr(NOW, &answer(Ok(entry(2, 10).attr), Leases::empty()));
    assert_eq!(node.attr(NOW, ino(2)), None);
}

#[test]
fn extended_attributes_are_known_also_where_there_are_none() {
    let node = node(true);
    let acl = xattr("system.posix_acl_access");
    let note = |name: &XattrName, result| {
        let stamp = node.stamp();
        node.note_xattr(NOW, stamp, ino(2), name, &answer(result, BOTH));
    };
    note(&acl, Err(Errno::NoData));
    assert_eq!(node.xattr(NOW, USER, ino(2), &acl), Some(Err(Errno::NoData)));
    let secret = xattr("trusted.secret");
    note(&secret, Ok(Bytes::from_static(b"x")));
    assert_eq!(node.xattr(NOW, USER, ino(2), &secret), None);
    let big = xattr("user.big");
    note(&big, Ok(Bytes::from(vec![0; 2_000])));
    assert_eq!(node.xattr(NOW, USER, ino(2), &big), None);
}

#[test]
fn the_oldest_is_evicted_and_what_is_used_stays() {
    let node = node(true);
    for number in 2..6 {
        let stamp = node.stamp();
        node.note_attr(NOW, stamp, &answer(Ok(entry(number, 0).attr), BOTH));
    }
    assert!(node.attr(NOW, ino(2)).is_some());
    let full = node.bytes.load(std::sync::atomic::Ordering::Relaxed);
    assert!(node.evict(1));
    assert_eq!(node.attr(NOW, ino(2)), None, "the others may have been fetched ahead");
    assert!(node.attr(NOW, ino(3)).is_some());
    assert!(node.evict(1));
    assert!(node.attr(NOW, ino(3)).is_some());
    assert_eq!(node.attr(NOW, ino(4)), None);
    assert!(node.bytes.load(std::sync::atomic::Ordering::Relaxed) < full);
    while node.evict(1) {}
    assert_eq!(node.bytes.load(std::sync::atomic::Ordering::Relaxed), 0);
}

/// Notes which files it is to ask for again. Of the first so many it says that it does not have the file yet.
#[derive(Debug, Default)]
struct Kernel(Arc<mfs::sync::Mutex<Vec<InodeNo>>>, usize);

impl PageCache for Kernel {
    fn drop_pages(&self, _: InodeNo, _: u64, _: u64) {}

    fn expire(&self, _: InodeNo, _: &FileName) {}

    fn list(&self, _: InodeNo, _: &mut (dyn FnMut(u32) + Send)) {}

    fn advise(
        &self,
        _: InodeNo,
        _: (rustix::fs::Advice, &[std::ops::Range<u64>]),
        _: &mut (dyn FnMut(u32) + Send),
    ) {
    }

    fn see_length(&self, _: InodeNo) -> Option<u64> {
        None
    }

    fn taken(&self, _: InodeNo) -> Option<Taken> {
        None
    }

    fn ask_again(&self, ino: InodeNo) -> bool {
        let mut asked = self.0.lock();
        asked.push(ino);
        asked.len() > self.1
    }

    fn keeps(&self, _: InodeNo, _: bool) {}
}

#[test]
fn what_the_kernel_is_just_taking_in_it_is_told_of_until_it_has_it() {
    let (kernel, pages) = (Kernel(Arc::default(), 3), Arc::new(Pages::default()));
    let asked = Arc::clone(&kernel.0);
    pages.serve(Box::new(kernel));
    let (sender, told) = std::sync::mpsc::channel();
    pages.ask_again(vec![ino(2)], move || sender.send(asked.lock().len()).expect("it is awaited"));
    assert_eq!(
        told.recv(),
        Ok(5),
        "and once more: it may have it, and not know yet what it is like"
    );
}

/// So it is while the program that has looked it up gets no processor.
#[test]
fn the_home_does_not_wait_for_ever_until_the_kernel_has_a_file() {
    const REFUSALS: usize = 600;
    let (kernel, pages) = (Kernel(Arc::default(), REFUSALS), Arc::new(Pages::default()));
    let (asked, by_then) = (Arc::clone(&kernel.0), Arc::clone(&kernel.0));
    pages.serve(Box::new(kernel));
    let (sender, told) = std::sync::mpsc::channel();
    pages
        .ask_again(vec![ino(2)], move || sender.send(by_then.lock().len()).expect("it is awaited"));
    assert!(told.recv().unwrap() < REFUSALS, "the lease goes back first");
    while Arc::strong_count(&pages) > 1 {
        std::thread::yield_now();
    }
    assert!(asked.lock().len() > REFUSALS, "it is told until it has it");
}

#[test]
fn what_the_kernel_believes_it_asks_for_again_before_it_is_changed_or_given_back() {
    let (kernel, pages) = (Kernel::default(), Arc::new(Pages::default()));
    let asked = Arc::clone(&kernel.0);
    let asked = || std::mem::take(&mut *asked.lock());
    pages.serve(Box::new(kernel));
    let node = Arc::new(NodeCache::new(pages));
    begin(&node, true, false);
    look_up(&node, "a", Ok(entry(2, 7)));
    assert_eq!(node.lend(NOW, ino(3), ino(30)), None, "it is not known");
    let (attr, time) = node.lend(NOW, ino(2), ino(20)).expect("it is known");
    assert_eq!((attr.size, time), (7, Duration::from_secs(9)), "no longer than the lease");
    let own = Changing::begin(node.clone(), &[(ino(2), Leases::ATTRIBUTES)]);
    assert_eq!(asked(), [ino(20)]);
    assert_eq!(node.lend(NOW, ino(2), ino(20)), None, "it is being changed");
    own.end_attr(NOW, &answer(Ok(entry(2, 8).attr), Leases::ATTRIBUTES));
    assert!(node.lend(NOW, ino(2), ino(20)).is_some());
    node.drop_attr(ino(2));
    assert_eq!(asked(), [ino(20)]);
    look_up(&node, "a", Ok(entry(2, 7)));
    assert!(node.lend(NOW, ino(2), ino(21)).is_some());
    let other = Leases::HANDLE;
    assert_eq!(node.recall(NOW, &[(ino(2), other), (ino(1), BOTH)]).lent, []);
    let recalled = node.recall(NOW, &[(ino(2), Leases::ATTRIBUTES)]);
    assert_eq!(recalled.lent, [(ino(2), vec![ino(21)])]);
    assert_eq!(node.lend(NOW, ino(2), ino(21)), None);
}

#[test]
fn root_that_is_not_trusted_finds_what_anybody_may() {
    for (mode, plain, is_found) in
        [(0o711, true, true), (0o750, true, false), (0o705, true, false), (0o755, false, false)]
    {
        let node = node(false);
        let xattrs = if plain { Xattrs::None } else { Xattrs::Unknown };
        node.note_changed(NOW, node.stamp(), &Attr { mode, xattrs, gid: 50, ..entry(1, 0).attr });
        look_up(&node, "a", Ok(entry(2, 7)));
        assert_eq!(found(&node, "a"), Some(Ok(2)));
        assert!(node.lend(NOW, ino(2), ino(2)).is_some(), "attributes need no permission");
        assert_eq!(node.entry(NOW, 0, at(1), &name("a")).is_some(), is_found, "{mode:o}");
        let named = NamedAt { parent: ino(1), home: ino(1), name: name("a") };
        assert_eq!(!node.let_find(NOW, ino(2), named).is_zero(), is_found, "{mode:o}");
        assert_eq!(!node.follow(NOW, ino(1), ino(2)).is_zero(), is_found, "{mode:o}");
    }
}

#[test]
fn names_that_the_kernel_believes_are_doubted_after_the_machine_has_slept() {
    let node = node(true);
    look_up(&node, "a", Ok(entry(2, 7)));
    let named = NamedAt { parent: ino(1), home: ino(1), name: name("a") };
    assert!(!node.let_find(NOW, ino(2), named.clone()).is_zero());
    assert_eq!(node.doubts(NOW, ino(2), Duration::ZERO), []);
    assert_eq!(node.doubts(NOW + Duration::from_secs(3_600), ino(2), Duration::ZERO), [named]);
}

#[test]
fn a_node_that_is_met_between_two_looks_has_its_room_at_once() {
    let cache = super::Cache::default();
    cache.room.lock().0 = 4 << 30;
    let met = cache.node(mfs::types::NodeId::from_digest([1; 32]));
    assert_eq!(met.room.load(std::sync::atomic::Ordering::Relaxed), 2 << 30);
}

#[test]
fn a_name_outlasts_the_lease_of_its_directory_but_not_that_of_its_file() {
    let node = node(true);
    let lease = |number| {
        node.note_attr(NOW, node.stamp(), &answer(Ok(entry(number, 0).attr), Leases::ATTRIBUTES));
    };
    list(&node, &["a", "b"]);
    node.recall(NOW, &[(ino(1), BOTH), (ino(11), Leases::ATTRIBUTES)]);
    assert_eq!(found(&node, "a"), None, "another node may have put off its removal");
    lease(1);
    lease(11);
    let all = || ["a", "b", "c"].map(|name| found(&node, name));
    assert_eq!(all(), [Some(Ok(10)), None, None]);
    look_up(&node, "d", Err(Errno::NoEnt));
    assert_eq!(all(), [Some(Ok(10)), None, None], "a new lease brings nothing back");
}

#[test]
fn attributes_are_not_lent_while_a_name_is_in_doubt() {
    let node = node(true);
    look_up(&node, "a", Ok(entry(2, 7)));
    node.let_find(NOW, ino(2), NamedAt { parent: ino(1), home: ino(1), name: name("a") });
    node.recall(NOW, &[(ino(1), BOTH), (ino(2), Leases::ATTRIBUTES)]);
    look_up(&node, "b", Ok(entry(2, 7)));
    assert!(node.attr(NOW, ino(2)).is_some());
    assert_eq!(node.lend(NOW, ino(2), ino(20)), None);
}

#[test]
fn the_name_of_a_directory_is_in_no_doubt_while_its_place_is_kept() {
    let moved = Leases::ATTRIBUTES | Leases::PLACE;
    for (kind, more, recalled, doubts) in [
        (FileKind::Directory, features::WHOLE, Leases::ATTRIBUTES, 0),
        (FileKind::Directory, features::WHOLE, moved, 1),
        (FileKind::Directory, 0, Leases::ATTRIBUTES, 1),
        (FileKind::Regular, features::WHOLE, Leases::ATTRIBUTES, 1),
    ] {
        let (node, attr) = (node_with(more), Attr { kind, ..entry(2, 0).attr });
        look_up(&node, "a", Ok(Entry { attr: attr.clone(), ..entry(2, 0) }));
        node.let_find(NOW, ino(2), NamedAt { parent: ino(1), home: ino(1), name: name("a") });
        node.recall(NOW, &[(ino(1), BOTH), (ino(2), recalled)]);
        node.note_changed(NOW, node.stamp(), &attr);
        assert_eq!(node.doubts(NOW, ino(2), Duration::ZERO).len(), doubts, "{kind:?} {recalled:?}");
    }
}

#[test]
fn it_outlasts_an_own_change_in_there_unless_a_recall_crosses_that() {
    for (recalled, expected) in [(1, Some(Ok(2))), (2, None)] {
        let node = node_with(features::UNDEFERRED);
        look_up(&node, "a", Ok(entry(2, 0)));
        let change = Changing::begin_name(Arc::clone(&node), at(2), &name("f"));
        node.recall(NOW, &[(ino(1), BOTH), (ino(recalled), BOTH)]);
        let removed = Answered { changed: vec![entry(2, 0).attr], ..answer(Ok(()), BOTH) };
        change.end_removed(NOW, ino(2), &name("f"), &removed);
        node.note_changed(NOW, node.stamp(), &entry(2, 0).attr);
        assert_eq!(found(&node, "a"), expected);
    }
}
