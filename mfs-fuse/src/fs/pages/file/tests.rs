//! Stories of one file's pages.

use mfs::types::Timestamp;

use super::*;

const FIRST: Range = 0..4096;
const NONE: Bytes = Bytes::new();
const LATE: Duration = Duration::from_secs(1);

fn begun(file: &mut FilePages, range: Range) -> Fill {
    match file.begin(InodeNo::FIRST, &range) {
        Start::Now(fill) => fill,
        Start::After(_) => panic!("it waits"),
    }
}

/// A file with a page under a lease.
fn held() -> FilePages {
    let mut file = FilePages::default();
    let began = begun(&mut file, FIRST);
    assert!(!file.end(Duration::ZERO, &began, Leases::DATA_READ, &NONE));
    file
}

#[test]
fn what_comes_without_a_lease_is_dropped() {
    let mut file = FilePages::default();
    let began = begun(&mut file, FIRST);
    assert!(file.end(Duration::ZERO, &began, Leases::empty(), &NONE));
    assert!(matches!(file.next(LATE), Step::Drop(_, ranges) if ranges == [FIRST]));
    assert!(matches!(file.next(LATE), Step::Return(returned) if returned.is_empty()));
    assert!(file.is_idle());
}

/// The home may have read before it wrote, and the kernel have dropped the page before that was read.
#[test]
fn what_is_read_while_it_is_written_here_is_dropped() {
    let mut file = held();
    let before = begun(&mut file, FIRST);
    file.begin_write(&FIRST);
    assert!(file.end(LATE, &before, Leases::DATA_READ, &NONE));
    assert!(matches!(file.next(LATE), Step::Drop(_, ranges) if ranges == [FIRST]));
    assert!(matches!(file.next(LATE), Step::Return(_)));
    let meanwhile = begun(&mut file, FIRST);
    file.end_write();
    assert!(file.end(LATE, &meanwhile, Leases::DATA_READ, &NONE));
    assert!(matches!(file.next(LATE), Step::Drop(..)));
    assert!(matches!(file.next(LATE), Step::Return(_)));
    let after = begun(&mut file, FIRST);
    assert!(!file.end(LATE, &after, Leases::DATA_READ, &NONE));
    assert!(file.is_leased());
}

#[test]
fn a_lease_is_kept_for_a_moment_and_returned_when_all_is_dropped() {
    let (mut file, (returns, _)) = (held(), Returns::new());
    assert!(file.recall(7, Leases::DATA_READ, &returns));
    assert!(matches!(file.next(Duration::ZERO), Step::Sleep(LEAST)));
    assert!(matches!(file.next(LATE), Step::Drop(_, ranges) if ranges == [WHOLE]));
    // What comes meanwhile is answered, and dropped before the return.
    let began = begun(&mut file, FIRST);
    assert!(matches!(file.next(LATE), Step::Wait));
    assert!(matches!(file.begin(InodeNo::FIRST, &FIRST), Start::After(_)));
    assert!(file.end(LATE, &began, Leases::DATA_READ, &NONE), "a grant that was overtaken");
    assert!(matches!(file.next(LATE), Step::Drop(_, ranges) if ranges == [FIRST]));
    // A page that is being dropped must not wait for its own return.
    let again = begun(&mut file, FIRST);
    assert!(!file.end(LATE, &again, Leases::empty(), &NONE));
    assert!(matches!(file.next(LATE), Step::Drop(..)));
    assert!(matches!(file.next(LATE), Step::Return(given) if given.len() == 1));
    assert!(file.is_idle() && !file.is_leased());
}

#[test]
fn what_is_lost_is_dropped_and_holds_nobody_up() {
    let (mut file, (returns, _)) = (held(), Returns::new());
    let began = begun(&mut file, FIRST);
    file.recall(7, Leases::DATA_READ, &returns);
    while !matches!(file.next(LATE), Step::Wait) {}
    let Start::After(mut waits) = file.begin(InodeNo::FIRST, &(8192..9000)) else { panic!() };
    assert!(file.lost());
    assert!(waits.try_recv().is_err_and(|e| e == oneshot::error::TryRecvError::Closed));
    assert!(matches!(file.next(LATE), Step::Return(given) if given.is_empty()));
    // Its answer is of a time before.
    assert!(file.end(LATE, &began, Leases::DATA_READ, &NONE));
    assert!(!file.is_leased());
}

#[test]
fn what_was_read_without_a_lease_is_settled_when_it_is_dropped() {
    let mut file = FilePages::default();
    assert!(file.settle().is_none());
    let (first, second) = (begun(&mut file, FIRST), begun(&mut file, 4096..8192));
    let mut both = file.settle().expect("two are under way");
    assert!(file.end(LATE, &first, Leases::empty(), &NONE));
    assert!(matches!(file.next(LATE), Step::Drop(..)));
    // Not waited for: it is as new as whoever waits wants it.
    let third = begun(&mut file, FIRST);
    file.end(LATE, &second, Leases::empty(), &NONE);
    assert!(matches!(file.next(LATE), Step::Drop(..)));
    assert!(both.try_recv().is_err_and(|e| e == oneshot::error::TryRecvError::Empty));
    file.end(LATE, &third, Leases::empty(), &NONE);
    assert!(matches!(file.next(LATE), Step::Drop(..)));
    assert!(both.try_recv().is_err_and(|e| e == oneshot::error::TryRecvError::Closed));
    let _third = file.settle().expect("it is being dropped");
}

/// The first byte of each piece that was stored, and that behind it.
fn stored(file: &mut FilePages, offset: u64, data: &Bytes) -> Vec<(usize, usize)> {
    let pieces = file.stored(offset, data);
    pieces.into_iter().map(|stored| (stored.piece.start, stored.piece.end)).collect()
}

fn version(seconds: i64) -> Option<DataVersion> {
    let time = Timestamp { seconds, nanos: 0 };
    Some(DataVersion { ctime: time, mtime: time, size: 1 })
}

fn known(file: &mut FilePages) -> Option<DataVersion> {
    let all = file.stored(0, &Bytes::from_static(b"x"));
    assert_eq!((all.len(), &all[0].piece), (1, &(0..1)));
    all[0].known
}

/// A file with a page under a lease to store.
fn stored_into() -> FilePages {
    let mut file = FilePages::default();
    let began = begun(&mut file, FIRST);
    file.end(Duration::ZERO, &began, Leases::DATA_WRITE, &NONE);
    file.knows(version(1));
    file
}

#[test]
fn what_is_stored_under_a_lease_goes_with_the_latest_version_also_when_it_is_lost() {
    let mut file = stored_into();
    assert_eq!(known(&mut file), version(1));
    file.knows(version(3));
    file.knows(version(2));
    file.knows(None);
    assert_eq!(known(&mut file), version(3), "answers overtake each other");
    assert!(file.lost());
    file.knows(version(4));
    assert_eq!(known(&mut file), version(3), "others may have made that");
    file.wrote_back(version(4));
    assert!(matches!(file.next(LATE), Step::Drop(_, ranges) if ranges == [WHOLE]));
    assert_eq!(known(&mut file), version(4), "it is being written back");
    assert!(matches!(file.next(LATE), Step::Return(..)));
    file.wrote_back(version(5));
    assert_eq!(known(&mut file), None, "all of it is written");
}

#[test]
fn what_was_read_after_the_loss_is_told_from_what_was_stored_before() {
    let mut file = stored_into();
    file.lost();
    let second = begun(&mut file, 4096..8192);
    file.end(LATE, &second, Leases::empty(), &Bytes::from(vec![b'.'; 4096]));
    let mut pages = vec![b'.'; 8192];
    pages[4100] = b'x';
    let all = file.stored(0, &pages.into());
    let before = Stored { piece: 0..4096, known: version(1) };
    assert_eq!(all, [before, Stored { piece: 4100..4101, known: None }]);
}

#[test]
fn the_version_stays_as_long_as_the_lease() {
    let mut file = stored_into();
    assert!(file.empty().0);
    assert!(matches!(file.next(LATE), Step::Drop(..)));
    assert!(matches!(file.next(LATE), Step::Return(..)));
    assert_eq!(known(&mut file), version(1));
}

#[test]
fn without_a_lease_to_store_there_is_no_version() {
    let mut file = held();
    file.knows(version(1));
    assert_eq!(known(&mut file), None);
}

#[test]
fn only_what_was_stored_is_written_back() {
    let mut file = FilePages::default();
    let read = begun(&mut file, 0..8192);
    file.end(LATE, &read, Leases::empty(), &Bytes::from(vec![b'.'; 4100]));
    let mut page = vec![b'.'; 4096];
    page[7..9].copy_from_slice(b"ab");
    assert_eq!(stored(&mut file, 0, &page.clone().into()), [(7, 9)]);
    assert!(matches!(file.next(LATE), Step::Drop(..)));
    page[20] = b'c';
    assert_eq!(stored(&mut file, 0, &page.clone().into()), [(20, 21)], "the rest is written");
    // Behind the end there was nothing.
    assert_eq!(stored(&mut file, 4096, &Bytes::from_static(b"....\0\0x")), [(6, 7)]);
    assert!(matches!(file.next(LATE), Step::Return(..)));
    assert_eq!(stored(&mut file, 0, &page.into()), [(0, 4096)]);
}

#[test]
fn what_is_leased_need_not_be_settled() {
    let mut file = held();
    begun(&mut file, FIRST);
    assert!(file.settle().is_none());
}

#[test]
fn ranges_are_merged() {
    assert_eq!(merged(vec![8..12, 0..4, 4..6, 9..10]), [0..6, 8..12]);
}

#[test]
fn what_was_read_unasked_goes_with_the_lease_to_open() {
    let (mut file, opens) = (FilePages::default(), Leases::HANDLE);
    file.open(InodeNo::FIRST);
    let began = begun(&mut file, FIRST);
    assert!(!file.end(Duration::ZERO, &began, opens, &NONE), "it stays");
    assert!(file.is_settled() && !file.is_leased());
    file.close();
    assert!(!file.is_idle(), "the kernel has it, though nobody has it open");
    let Forgone::Pages(true, mut over) = file.forgo() else { panic!("it is to go") };
    assert!(!file.is_settled());
    assert!(matches!(file.next(LATE), Step::Drop(_, ranges) if ranges == [WHOLE]));
    assert!(over.try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Empty));
    assert!(matches!(file.next(LATE), Step::Return(returned) if returned.is_empty()));
    assert!(over.try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Closed));
    assert!(file.is_idle() && matches!(file.forgo(), Forgone::Nothing));
    let began = begun(&mut file, FIRST);
    assert!(!file.end(LATE, &began, opens, &NONE) && !file.is_idle());
    file.forgotten();
    assert!(file.is_idle(), "the kernel has forgotten the file");
}

#[test]
fn what_is_leased_besides_stays_when_the_lease_to_open_goes() {
    let mut file = held();
    file.open(InodeNo::FIRST);
    let began = begun(&mut file, FIRST);
    assert!(!file.end(Duration::ZERO, &began, Leases::HANDLE, &NONE));
    assert!(matches!(file.forgo(), Forgone::Unasked(numbers) if numbers == [InodeNo::FIRST]));
    assert!(file.is_settled() && file.is_leased());
}

/// The kernel has passed the page when the READ locks it, so the dropping ends before the READ does.
#[test]
fn a_reading_that_a_return_waits_for_is_not_asked_again() {
    let mut file = FilePages::default();
    file.open(InodeNo::FIRST);
    let _emptied = file.empty();
    assert!(matches!(file.next(LATE), Step::Drop(..)));
    let began = begun(&mut file, FIRST);
    let Forgone::Pages(_, mut over) = file.forgo() else { panic!("nothing is waited for") };
    assert!(matches!(file.next(LATE), Step::Wait));
    assert_eq!(over.try_recv(), Err(oneshot::error::TryRecvError::Empty));
    assert!(!file.is_unprotected(&began));
    assert!(matches!(file.begin(InodeNo::FIRST, &(4096..8192)), Start::After(_)));
    assert!(file.end(LATE, &began, Leases::empty(), &NONE));
    assert!(matches!(file.next(LATE), Step::Drop(_, ranges) if ranges == [FIRST]));
    assert!(matches!(file.next(LATE), Step::Return(_)));
    assert_eq!(over.try_recv(), Err(oneshot::error::TryRecvError::Closed));
}

/// The program finds its page gone and reads it again, before that is dropped which its first READ has brought.
#[test]
fn a_reading_that_holds_up_the_dropping_for_a_return_is_not_asked_again() {
    let mut file = FilePages::default();
    file.open(InodeNo::FIRST);
    let first = begun(&mut file, FIRST);
    let Forgone::Pages(_, mut over) = file.forgo() else { panic!("nothing is waited for") };
    assert!(matches!(file.next(LATE), Step::Drop(_, ranges) if ranges == [WHOLE]));
    file.end(LATE, &first, Leases::empty(), &NONE);
    assert!(matches!(file.next(LATE), Step::Drop(_, ranges) if ranges == [FIRST]));
    let again = begun(&mut file, FIRST);
    assert!(!file.is_unprotected(&again), "it has locked the page, and no lease can come");
    file.end(LATE, &again, Leases::empty(), &NONE);
    assert!(matches!(file.next(LATE), Step::Drop(_, ranges) if ranges == [FIRST]));
    assert_eq!(over.try_recv(), Err(oneshot::error::TryRecvError::Empty), "its page is there");
    assert!(matches!(file.next(LATE), Step::Return(_)));
    assert_eq!(over.try_recv(), Err(oneshot::error::TryRecvError::Closed));
    assert!(file.is_settled() && !file.is_asked_back());
}

fn abandoned() -> FilePages {
    let mut file = FilePages::default();
    let began = begun(&mut file, FIRST);
    assert!(!file.abandon(), "it is being read");
    assert!(!file.end(Duration::ZERO, &began, Leases::HANDLE, &NONE));
    assert!(file.abandon() && !file.is_settled() && !file.is_protected());
    file
}

#[test]
fn what_is_abandoned_and_forgotten_takes_no_work() {
    let mut file = abandoned();
    file.forgotten();
    assert!(file.is_idle() && !file.take_up());
    assert!(!held().abandon(), "its home would ask for it");
}

#[test]
fn what_is_abandoned_is_dropped_for_whoever_comes_first() {
    let comers: [fn(&mut FilePages) -> bool; 5] = [
        FilePages::take_up,
        FilePages::lost,
        |file| file.empty().0,
        |file| matches!(file.forgo(), Forgone::Pages(true, _)),
        |file| {
            let began = begun(file, FIRST);
            file.end(LATE, &began, Leases::HANDLE, &NONE)
        },
    ];
    for works in comers {
        let mut file = abandoned();
        assert!(works(&mut file) && !file.take_up());
        assert!(matches!(file.next(LATE), Step::Drop(_, ranges) if ranges == [WHOLE]));
    }
}

#[test]
fn pages_that_are_passed_by_go_unless_they_may_be_mapped() {
    let mut file = held();
    let goes = |file: &mut FilePages| (0..1_000).filter(|_| file.pass()).count();
    file.open(InodeNo::FIRST);
    assert_eq!(goes(&mut file), 0);
    file.close();
    assert!(!file.pass());
    assert_eq!(goes(&mut file), 1);
}

/// Whether a page that is written is given back from memory, if this happens `meanwhile` and `afterwards`.
fn is_refilled(meanwhile: fn(&mut FilePages), afterwards: fn(&mut FilePages)) -> bool {
    let mut file = FilePages::default();
    file.open(InodeNo::FIRST);
    let began = begun(&mut file, FIRST);
    file.end(LATE, &began, Leases::DATA, &NONE);
    let (write, _) = file.begin_write(&(0..5000));
    meanwhile(&mut file);
    file.has_written(&write, &[7; 5000]);
    file.end_write();
    afterwards(&mut file);
    assert_eq!(file.refill(InodeNo::FIRST, &(0..8192)), None, "the second was written in part");
    file.refill(InodeNo::FIRST, &FIRST)
        .inspect(|pages| assert_eq!(pages.concat(), [7; PAGE]))
        .is_some()
}

#[test]
fn what_was_written_is_given_back_once_unless_anything_came_between() {
    assert!(is_refilled(|_| {}, |_| {}));
    assert!(!is_refilled(|_| {}, |file| drop(file.refill(InodeNo::FIRST, &FIRST))));
    let events: [fn(&mut FilePages); 5] = [
        |file| _ = begun(file, FIRST),
        |file| _ = file.lost(),
        |file| file.resize(9, Timestamp::default()),
        |file| {
            file.begin_write(&(9..10));
            file.end_write();
        },
        |file| {
            drop(file.empty());
            while !matches!(file.next(LATE), Step::Return(_)) {}
        },
    ];
    for (number, event) in events.into_iter().enumerate() {
        assert!(!is_refilled(event, |_| {}) && !is_refilled(|_| {}, event), "{number}");
    }
}

#[test]
fn a_version_is_made_here_only_while_the_lease_is_held_and_the_file_is_open() {
    let has_made = |file: &FilePages, seconds| file.has_made(version(seconds).unwrap());
    let mut file = stored_into();
    assert!(!has_made(&file, 1), "nobody uses its pages");
    file.open(InodeNo::FIRST);
    file.knows(version(2));
    assert!(has_made(&file, 2));
    assert!(!has_made(&file, 3), "a local process of the home may have made that");
    file.lost();
    assert!(!has_made(&file, 2));
}
