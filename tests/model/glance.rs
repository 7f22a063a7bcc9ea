//! What is said of a file at once is what is said of it after a closer look: that, each lookup and each look at attributes of this
//! suite shows (`Lab::call`). Here is what is seen so at all.

use std::io::IoSliceMut;
use std::os::unix::fs::{PermissionsExt as _, chown, symlink};
use std::process::Command;
use std::sync::atomic::Ordering::Relaxed;

use mfs::export::{Abilities, Opens};
use mfs::types::op::{
    GetAttr, GetXattr, Lookup, MakeDir, Open, Operation, Outcome, ReadLink, StatFsOf,
};
use mfs::types::{Access, Caller, Errno, OpenFlags, XattrName};
use rustix::fs::{CWD, Mode, XattrFlags, mkfifoat, setxattr, statvfs};

use crate::lab::{Lab, as_glanced, name, needs_root, open_id};

fn glance(lab: &Lab, operation: impl Into<Operation>) -> Option<Result<Outcome, Errno>> {
    lab.export.glance(&operation.into(), &lab.opens)
}

#[test]
fn names_attributes_and_links_that_are_in_memory_are_seen_at_once() {
    needs_root();
    let lab = Lab::new();
    let root = lab.root();
    std::fs::write(lab.path("file"), b"text").unwrap();
    symlink("file", lab.path("link")).unwrap();
    let file = lab.walk("file").unwrap();
    let link = lab.walk("link").unwrap();
    let lookup = |child: &str, keep| Lookup { parent: root.clone(), name: name(child), keep };
    let seen = glance(&lab, lookup("file", false));
    assert_eq!(seen, Some(Ok(as_glanced(Outcome::Entry(file.clone())))));
    assert_eq!(glance(&lab, lookup("file", true)), None, "what is kept takes more than a look");
    let get = GetAttr { file: file.file.clone(), open: None };
    assert_eq!(glance(&lab, get), Some(Ok(as_glanced(Outcome::Attr(file.attr.clone())))));
    let target = glance(&lab, ReadLink { file: link.file.clone() });
    assert_eq!(target, Some(Ok(Outcome::Target((&b"file"[..]).into()))));
    assert_eq!(glance(&lab, ReadLink { file: file.file.clone() }), None);
    // A name that is not there, once somebody has looked.
    assert_eq!(lab.walk("absent"), Err(Errno::NoEnt));
    assert_eq!(glance(&lab, lookup("absent", false)), Some(Err(Errno::NoEnt)));
    assert!(lab.glances.load(Relaxed) > 0);
    // What is open is seen through its descriptor, also when it has no name any more.
    lab.open(&Caller::root(), &file.file, 1, Access::Read, OpenFlags::empty()).unwrap();
    std::fs::remove_file(lab.path("file")).unwrap();
    let get = |open| GetAttr { file: file.file.clone(), open };
    let Some(Ok(Outcome::Attr(attr))) = glance(&lab, get(Some(open_id(1)))) else {
        panic!("it is not seen")
    };
    assert_eq!((attr.nlink, attr.size), (0, 4));
    assert_eq!(glance(&lab, get(Some(open_id(2)))), None);
}

#[test]
fn so_are_the_figures_of_a_file_system_and_that_an_extended_attribute_is_missing() {
    needs_root();
    let lab = Lab::new();
    std::fs::write(lab.path("file"), b"text").unwrap();
    let file = lab.walk("file").unwrap().file;
    let Some(Ok(Outcome::StatFs(seen))) = glance(&lab, StatFsOf { file: file.clone() }) else {
        panic!("they are not seen")
    };
    assert_eq!(seen.blocks, statvfs(lab.path("file")).unwrap().f_blocks);
    let get = GetXattr { file, name: XattrName::parse(b"trusted.a".to_vec()).unwrap() };
    assert_eq!(glance(&lab, get.clone()), Some(Err(Errno::NoData)));
    setxattr(lab.path("file"), "trusted.a", b"", XattrFlags::empty()).unwrap();
    assert_eq!(glance(&lab, get), None, "not everybody may see what is there");
}

#[test]
fn nothing_hidden_is_seen_and_nothing_is_changed() {
    needs_root();
    let lab = Lab::with(Abilities::ALL, |mut settings| {
        let state = settings.path.join("state");
        std::fs::create_dir(&state).unwrap();
        std::fs::write(state.join("key"), b"secret").unwrap();
        settings.hidden_paths.push(settings.path.join("shadow"));
        settings.hidden_dirs.push(state);
        settings
    });
    let root = lab.root();
    std::fs::write(lab.path("shadow"), b"hidden").unwrap();
    std::fs::hard_link(lab.path("state/key"), lab.path("way in")).unwrap();
    std::fs::create_dir(lab.path("d")).unwrap();
    let moved = lab.walk("d").unwrap().file;
    for child in ["state", "shadow", "way in"] {
        let lookup = Lookup { parent: root.clone(), name: name(child), keep: false };
        assert!(!matches!(glance(&lab, lookup), Some(Ok(_))), "{child}");
    }
    std::fs::rename(lab.path("d"), lab.path("state/d")).unwrap();
    // What is known of the hidden directories may be some milliseconds old.
    while lab.attr(&moved) != Err(Errno::NoEnt) {
        std::thread::yield_now();
    }
    assert_eq!(glance(&lab, GetAttr { file: moved, open: None }), None);
    let make = MakeDir { parent: root, name: name("new"), mode: 0o755 };
    assert_eq!(glance(&lab, make), None);
    assert!(!lab.path("new").exists());
}

#[test]
fn a_file_is_opened_at_once_for_who_may_read_it_and_for_nothing_else() {
    needs_root();
    let lab = Lab::new();
    let mode = |mode| std::fs::Permissions::from_mode(mode);
    for (child, bits) in
        [("open", 0o644), ("own", 0o600), ("shared", 0o640), ("listed", 0o644), ("shut", 0o044)]
    {
        std::fs::write(lab.path(child), b"text").unwrap();
        std::fs::set_permissions(lab.path(child), mode(bits)).unwrap();
    }
    chown(lab.path("own"), Some(1_000), Some(1_000)).unwrap();
    chown(lab.path("shut"), Some(1_000), Some(1_000)).unwrap();
    let listed =
        Command::new("setfacl").args(["-m", "u:1000:---"]).arg(lab.path("listed")).status();
    assert!(listed.unwrap().success());
    mkfifoat(CWD, lab.path("fifo"), Mode::RUSR).unwrap();
    let open = |uid, child: &str, access, flags| {
        let file = lab.walk(child).unwrap().file;
        let open = Open::new(file, open_id(1), access, flags);
        let opened = lab.export.open_at_once(&Caller::user(uid, uid, &[]), &open, &lab.opens);
        assert_eq!(opened, lab.opens.find(open_id(1)).is_some());
        lab.opens.forget(open_id(1));
        opened
    };
    let (read, plain) = (Access::Read, OpenFlags::empty());
    assert!(open(1_000, "open", read, plain));
    assert!(open(1_000, "own", read, OpenFlags::NONBLOCK));
    assert!(!open(1_001, "own", read, plain), "it is another's");
    assert!(!open(1_000, "shared", read, plain), "its groups are not known here");
    assert!(open(1_001, "listed", read, plain) && open(1_001, "shut", read, plain));
    assert!(!open(1_000, "listed", read, plain), "its list takes from him what all may");
    assert!(!open(1_000, "shut", read, plain), "for its owner only the owner's bits count");
    assert!(!open(0, "fifo", read, plain));
    assert!(!open(0, "open", Access::ReadWrite, plain));
    for flags in [OpenFlags::TRUNCATE, OpenFlags::EXECUTE, OpenFlags::NOATIME] {
        assert!(!open(0, "open", read, flags), "{flags:?}");
    }
}

#[test]
fn what_was_read_is_closed_at_once_unless_the_file_goes_with_it() {
    needs_root();
    let lab = Lab::new();
    std::fs::write(lab.path("file"), b"text").unwrap();
    let file = lab.walk("file").unwrap().file;
    let (read, plain) = (Access::Read, OpenFlags::empty());
    for (number, access) in [(1, read), (2, Access::ReadWrite), (3, read)] {
        lab.open(&Caller::root(), &file, number, access, plain).unwrap();
    }
    let release = |number| lab.export.release_at_once(open_id(number), &lab.opens);
    assert!(release(1) && lab.opens.find(open_id(1)).is_none());
    assert!(release(1), "it is closed already");
    assert!(!release(2) && lab.opens.find(open_id(2)).is_some(), "it was written");
    std::fs::remove_file(lab.path("file")).unwrap();
    assert!(!release(3) && lab.opens.find(open_id(3)).is_some(), "its blocks go with it");
}

#[test]
fn what_is_read_at_once_is_all_that_was_asked_for_or_nothing() {
    needs_root();
    let lab = Lab::new();
    let bytes: Vec<u8> = (0..100_000_u32).map(|n| n as u8).collect();
    std::fs::write(lab.path("file"), &bytes).unwrap();
    let file = lab.walk("file").unwrap().file;
    lab.open(&Caller::root(), &file, 1, Access::Read, OpenFlags::empty()).unwrap();
    let open = lab.opens.find(open_id(1)).unwrap();
    let (fd, at_once) = (open.as_fd().unwrap(), rustix::io::ReadWriteFlags::NOWAIT);
    // Not every file system can say whether it would have to wait.
    let can_tell = rustix::io::preadv2(fd, &mut [IoSliceMut::new(&mut [0])], 0, at_once).is_ok();
    for (offset, size) in [(0, 4_096), (99_000, 4_096), (100_000, 1), (1 << 40, 1), (0, 128 << 10)]
    {
        let expected = can_tell.then(|| lab.read(1, offset, size).unwrap());
        assert_eq!(open.read_at_once(offset, size).map(|read| read.data), expected, "at {offset}");
    }
    assert_eq!(open.read_at_once(u64::MAX, 1), None, "that is no offset");
    // Its beginning alone is in memory: that must not look like its end.
    rustix::fs::fsync(fd).unwrap();
    rustix::fs::fadvise(fd, 65_536, None, rustix::fs::Advice::DontNeed).unwrap();
    assert!(open.read_at_once(0, 100_000).is_none_or(|read| read.data == bytes));
}
