//! Everything works where the kernel offers less.

use mfs::export::{Abilities, ExportSettings, OpenMap};
use mfs::types::{Access, Caller, Errno, FileId, OpenFlags};

use crate::lab::{Lab, needs_root, open_export};

/// What may be missing.
pub(crate) const LESS: [Abilities; 3] = [
    Abilities { handles: false, ..Abilities::ALL },
    Abilities { openat2: false, ..Abilities::ALL },
    Abilities {
        handles: false,
        openat2: false,
        fanotify: false,
        leases: false,
        passthrough: false,
    },
];

#[test]
fn this_kernel_has_what_the_tests_rest_on() {
    needs_root();
    assert_eq!(Abilities::probe(), Abilities::ALL);
    assert!(Abilities::probe().missing().is_empty());
    assert_eq!(LESS[2].missing().len(), 5);
}

#[test]
fn files_are_made_found_and_read_without() {
    needs_root();
    for abilities in LESS {
        let lab = Lab::with(abilities, |settings| settings);
        let (root, caller) = (lab.root(), Caller::root());
        let directory = lab.make_dir(&caller, &root, "d").unwrap();
        let made = lab.create(&caller, &directory.file, "f", 1, OpenFlags::EXCLUSIVE).unwrap();
        lab.write(1, 0, b"text").unwrap();
        let found = lab.walk("d/f").unwrap();
        assert_eq!((&found.file, found.attr.ino), (&made.file, made.attr.ino));
        assert_eq!(found.attr.size, 4);
        assert_eq!(lab.names(&directory.file), ["f"]);
        assert_ne!(directory.attr.ino, made.attr.ino);
        std::fs::hard_link(lab.path("d/f"), lab.path("again")).unwrap();
        assert_eq!(lab.walk("again").unwrap().attr.ino, made.attr.ino);
        std::fs::remove_file(lab.path("again")).unwrap();
        std::fs::remove_file(lab.path("d/f")).unwrap();
        assert_eq!(lab.attr(&made.file).unwrap().nlink, 0, "open, though unlinked");
        std::os::unix::fs::symlink("/etc", lab.path("link")).unwrap();
        assert_eq!(lab.walk("link/passwd"), Err(Errno::NotDir));
    }
}

#[test]
fn a_pinned_file_is_stale_after_a_restart_and_after_too_many_others() {
    needs_root();
    let lab = Lab::with(LESS[0], |settings| settings);
    let root = lab.root();
    for i in 0..400 {
        std::fs::write(lab.path(&format!("f{i}")), b"x").unwrap();
    }
    let first = lab.walk("f0").unwrap().file;
    assert_eq!(lab.walk("f0").unwrap().file, first, "the same file, the same id");
    for i in 1..400 {
        lab.walk(&format!("f{i}")).unwrap();
    }
    assert_eq!(lab.attr(&first), Err(Errno::Stale), "a quarter of 1000 are pinned");
    assert!(lab.export.budget().taken() <= 250);
    let last = lab.walk("f399").unwrap();
    assert_eq!(lab.attr(&last.file).unwrap().ino, last.attr.ino);

    let restarted = Lab {
        export: open_export(&ExportSettings::of(lab.dir.path()), LESS[0]),
        opens: OpenMap::new(lab.export.budget(), 10),
        dir: tempfile::tempdir().unwrap(),
        glances: Default::default(),
    };
    assert_eq!(restarted.attr(&last.file), Err(Errno::Stale));
    assert!(
        lab.attr(&root).is_ok() && restarted.attr(&root).is_ok(),
        "the root is never forgotten"
    );
    assert_eq!(restarted.walk("f399").unwrap().attr.ino, last.attr.ino, "the number stays");
    let open = lab.open(&Caller::root(), &last.file, 1, Access::Read, OpenFlags::empty());
    assert!(open.is_ok());
}

#[test]
fn a_pinned_directory_that_was_used_outlasts_any_number_of_files_and_a_walk_below_it() {
    needs_root();
    let lab = Lab::with(LESS[0], |settings| settings);
    std::fs::create_dir(lab.path("idle")).unwrap();
    for i in 0..400 {
        std::fs::write(lab.path(&format!("f{i}")), b"x").unwrap();
        std::fs::create_dir_all(lab.path(&format!("top/middle/low/d{i}"))).unwrap();
    }
    let idle = enter(&lab, "idle");
    for i in 0..400 {
        enter(&lab, &format!("f{i}"));
    }
    assert!(lab.attr(&idle).is_ok(), "files take the place of files");

    let [top, low] = ["top", "top/middle/low"].map(|path| enter(&lab, path));
    for i in 0..400 {
        let below = lab.lookup(&low, &format!("d{i}")).unwrap();
        lab.attr(&below.file).unwrap();
    }
    assert!(lab.attr(&top).is_ok(), "a walk comes back to it");
    assert_eq!(lab.attr(&idle), Err(Errno::Stale), "directories are bounded too");
    let files = ["f0", "f1"].map(|name| lab.walk(name).unwrap().file);
    assert!(files.iter().all(|file| lab.attr(file).is_ok()), "and leave room for files");
}

#[test]
fn pinned_directories_are_found_after_they_have_changed_places() {
    needs_root();
    let lab = Lab::with(LESS[0], |settings| settings);
    std::fs::create_dir_all(lab.path("a/b")).unwrap();
    let both = ["a", "a/b"].map(|path| enter(&lab, path));
    std::fs::rename(lab.path("a/b"), lab.path("b")).unwrap();
    std::fs::rename(lab.path("a"), lab.path("b/a")).unwrap();
    assert!(both.iter().all(|directory| lab.attr(directory).is_ok()));
}

/// Uses a file by its id, as chdir(2) does.
fn enter(lab: &Lab, path: &str) -> FileId {
    let file = lab.walk(path).unwrap().file;
    lab.attr(&file).unwrap();
    file
}
