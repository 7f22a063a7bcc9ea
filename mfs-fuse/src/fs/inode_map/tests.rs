//! Which numbers subjects get, and for how long.

use super::*;

fn file(bytes: &'static [u8]) -> Subject {
    Subject::File {
        node: NodeId::from_digest([7; 32]),
        file: FileId::from_bytes(bytes.into()).unwrap(),
        home: number(50),
    }
}

fn number(number: u64) -> InodeNo {
    InodeNo::new(number).unwrap()
}

#[test]
fn a_number_lives_as_long_as_its_lookup_count() {
    let map = InodeMap::new();
    assert_eq!(map.admit(&file(b"a"), number(50)), number(50));
    assert_eq!(map.admit(&file(b"a"), number(50)), number(50));
    map.forget(number(50), 1);
    assert_eq!(map.find(number(50)), Some(file(b"a")));
    map.forget(number(50), 1);
    assert_eq!(map.find(number(50)), None);
    assert_eq!(map.number_of(&file(b"a")), None);
}

#[test]
fn a_collision_takes_the_next_free_number() {
    let map = InodeMap::new();
    assert_eq!(map.admit(&file(b"a"), number(50)), number(50));
    assert_eq!(map.admit(&file(b"b"), number(50)), number(51));
    assert_eq!(map.admit(&file(b"c"), number(50)), number(52));
    assert_eq!(map.admit(&file(b"b"), number(50)), number(51), "it keeps the number it has");
    map.forget(number(51), 9);
    assert_eq!(map.find(number(51)), None);
    assert_eq!(map.find(number(52)), Some(file(b"c")));
}

#[test]
fn programs_see_one_number_of_a_file_at_two_places_and_others_of_other_files() {
    let map = InodeMap::new();
    let of = |node: u8, home: u64, place: &'static [u8]| Subject::File {
        node: NodeId::from_digest([node; 32]),
        file: FileId::from_bytes(place.into()).unwrap(),
        home: number(home),
    };
    let admit = |subject: &Subject, wanted| {
        let here = map.admit(subject, number(wanted));
        (here.get(), map.shown(here).get())
    };
    assert_eq!(admit(&of(1, 50, b"a"), 50), (50, 50));
    assert_eq!(admit(&of(1, 50, b"b"), 50), (51, 50));
    assert_eq!(admit(&of(2, 50, b"c"), 50), (52, 52), "of another node");
    assert_eq!(admit(&of(1, 51, b"d"), 51), (53, 53), "another file");
    map.forget(number(50), 1);
    assert_eq!(admit(&of(2, 50, b"e"), 50), (54, 52), "50 is still to be seen");
    assert_eq!(admit(&of(1, 50, b"a"), 50), (55, 50));
    for known in [51, 55] {
        map.forget(number(known), 1);
    }
    assert_eq!(admit(&of(3, 50, b"f"), 50), (50, 50), "nobody sees it any more");
    assert_eq!(map.shown(number(51)), number(51), "it is forgotten");
}

#[test]
fn who_gives_all_files_one_number_makes_nobody_wait() {
    let map = InodeMap::new();
    let subject = |index: u64| Subject::File {
        node: NodeId::from_digest([7; 32]),
        file: FileId::from_bytes(index.to_le_bytes().to_vec().into()).unwrap(),
        home: number(50),
    };
    let near = (0..50_000).filter(|index| map.admit(&subject(*index), number(50)).get() < 1_000);
    assert_eq!(near.count(), NEAR);
    assert_eq!(map.inner.lock().by_number.len(), 50_000, "each has its own");
}

#[test]
fn a_directory_is_where_it_was_found_or_moved_to_last() {
    let map = InodeMap::new();
    let name = |name: &'static str| FileName::parse(name.as_bytes()).unwrap();
    let (a, b) = (file(b"a"), file(b"b"));
    let [one, two] = [&a, &b].map(|subject| map.admit(subject, number(50)));
    let at = |parent, called| Some((number(parent), name(called)));
    assert_eq!(map.place_of(&a), None);
    map.place(one, number(2), &name("x"));
    map.place(two, number(3), &name("y"));
    assert_eq!(map.place_of(&a), at(2, "x"));
    map.renamed((number(2), &name("x")), (number(3), &name("y")), true);
    assert_eq!([&a, &b].map(|it| map.place_of(it)), [at(3, "y"), at(2, "x")]);
    map.renamed((number(3), &name("y")), (number(2), &name("y")), false);
    assert_eq!(map.place_of(&a), at(2, "y"));
    let beside = map.admit_beside(&a, one);
    assert_eq!(map.find(beside), Some(a.clone()));
    assert!(map.is_beside(beside) && !map.is_beside(one));
    assert_eq!(map.forget(beside, 1), None, "the kernel has it yet");
    assert_eq!(map.number_of(&a), Some(one));
}

#[test]
fn a_file_that_has_another_id_keeps_its_number() {
    let map = InodeMap::new();
    let name = FileName::parse(b"x".as_slice()).unwrap();
    assert_eq!(map.admit(&file(b"a"), number(50)), number(50));
    map.place(number(50), number(2), &name);
    assert_eq!(map.old_place(number(50)), None);
    map.outdate(NodeId::from_digest([8; 32]), None);
    assert!(map.is_current(&file(b"a")), "that is another node");
    map.outdate(NodeId::from_digest([7; 32]), None);
    assert!(!map.is_current(&file(b"a")));
    assert_eq!(map.old_place(number(50)), Some((number(2), name)));
    assert_eq!(map.admit(&file(b"b"), number(50)), number(50));
    assert!(map.is_current(&file(b"b")) && !map.is_current(&file(b"a")));
    assert_eq!(map.admit(&file(b"c"), number(50)), number(51), "that is another file");
    map.forget(number(50), 1);
    assert_eq!(map.find(number(50)), Some(file(b"b")), "it was looked up twice");
    map.forget(number(50), 1);
    assert_eq!(map.number_of(&file(b"b")), None);
}

#[test]
fn the_root_is_never_given_away_and_never_forgotten() {
    let map = InodeMap::new();
    assert_eq!(map.admit(&file(b"a"), InodeNo::ROOT), number(2));
    let last = number(u64::MAX >> 1);
    assert_eq!(map.admit(&file(b"b"), last), last);
    assert_eq!(map.admit(&file(b"c"), last), number(3), "wraps past the root");
    map.forget(InodeNo::ROOT, 5);
    assert_eq!(map.find(InodeNo::ROOT), Some(Subject::Top));
}

#[test]
fn links_have_one_inode_for_each_target() {
    let link = |target: &str| Subject::Link { name: "here".to_owned(), target: target.to_owned() };
    assert_ne!(link("n1").number(), link("n2").number());
    assert_eq!(link("n1").number(), link("n1").number());
    assert!(link("n1").number().get() <= u64::MAX >> 1);
}

#[test]
fn an_id_does_not_keep_the_message_that_it_came_in() {
    let message = bytes::Bytes::from(vec![7; 1 << 20]);
    let (node, home) = (NodeId::from_digest([1; 32]), InodeNo::FIRST);
    let inodes = InodeMap::new();
    let file = FileId::from_bytes(message.slice(..40)).unwrap();
    let number = inodes.admit(&Subject::File { node, file, home }, home);
    assert!(message.is_unique() && inodes.find(number).is_some());
}
