//! What a mount answers before the home has heard of it (`local = "mfs-only"`): whoever looks sees it done.

use libc::{O_CREAT, O_EXCL, O_RDONLY, O_RDWR, O_WRONLY};
use rustix::io::Errno;

use super::actor::Actor;
use super::stage::{Two, cases};

cases! {
    LATER:
        a_new_file_is_there_for_whoever_looks,
        a_new_file_has_one_number_for_everybody,
        a_new_file_is_used_like_any_other,
        a_new_file_gets_what_its_directory_and_its_maker_say,
        what_both_make_is_made_once,
        a_removed_file_is_gone_for_whoever_looks,
        a_removed_directory_is_gone_for_whoever_looks,
        a_name_that_another_kernel_knows_is_gone_at_once,
        a_directory_has_its_new_time_at_once,
        what_is_set_of_a_directory_holds_at_once_and_in_its_order,
        who_syncs_a_directory_syncs_what_others_have_made_there,
        a_name_is_free_as_soon_as_it_is_removed,
        a_closed_file_is_whole_for_whoever_opens_it,
        a_file_is_closed_to_others_as_soon_as_its_mode_says,
        what_both_remove_is_removed_once;
}

/// More files than are removed at a time, in a directory that is listed for it.
fn names() -> Vec<String> {
    (0..100).map(|number| format!("f{number:02}")).collect()
}

/// Each in a new directory: who has looked into one has ended what is kept back there.
fn a_new_file_is_there_for_whoever_looks(two: &Two<'_>) {
    for look in 0..12 {
        let (directory, is_closed) = (format!("d{look}"), look < 6);
        let (first, name) = (format!("{directory}/e"), format!("{directory}/f"));
        two.a.mkdir(&directory).unwrap();
        two.a.put(&first, b"").unwrap();
        let before = (look % 6 == 5).then(|| two.a.stat(&directory).unwrap().modified);
        let fd = two.a.open(&name, O_WRONLY | O_CREAT | O_EXCL).unwrap();
        two.a.write(fd, b"text").unwrap();
        if is_closed {
            two.a.close(fd).unwrap();
        }
        match look % 6 {
            0 => two.b.sees(Ok("text".to_owned()), |b| b.text(&name)),
            1 => two.b.sees(Ok(4), |b| b.size(&name)),
            2 => two.b.sees(Ok(vec!["e".to_owned(), "f".to_owned()]), |b| b.list(&directory)),
            3 => assert_eq!(two.b.rmdir(&directory), Err(Errno::NOTEMPTY)),
            4 => assert_eq!(two.a.list(&directory), Ok(vec!["e".to_owned(), "f".to_owned()])),
            _ => {
                let own = two.a.stat(&directory).unwrap().modified;
                assert!(Some(own) >= before && own == two.b.stat(&directory).unwrap().modified);
            }
        }
    }
}

/// Whether it is asked for by its descriptor, by its name while it is open, or afterwards.
fn a_new_file_has_one_number_for_everybody(two: &Two<'_>) {
    two.a.mkdir("d").unwrap();
    let mut numbers = Vec::new();
    for (way, name) in ["d/f", "d/g", "d/h"].into_iter().enumerate() {
        let fd = two.a.open(name, O_WRONLY | O_CREAT | O_EXCL).unwrap();
        let first = match way {
            0 => Some(two.a.fstat(fd)),
            1 => Some(two.a.stat(name)),
            _ => None,
        };
        two.a.close(fd).unwrap();
        let number = two.a.stat(name).unwrap().ino;
        assert!(first.is_none_or(|first| first.unwrap().ino == number), "{name}");
        numbers.push((name, number));
    }
    for (name, number) in numbers {
        assert_eq!([&two.a, &two.b].map(|actor| actor.stat(name).unwrap().ino), [number; 2]);
    }
}

/// Each use is the first that its home has to know of.
fn a_new_file_is_used_like_any_other(two: &Two<'_>) {
    two.a.mkdir("d").unwrap();
    let (a, large) = (&two.a, vec![b'x'; 100_000]);
    let new = |name: &str| {
        let fd = a.open(name, O_RDWR | O_CREAT | O_EXCL).unwrap();
        a.write(fd, b"text").unwrap();
        fd
    };
    assert_eq!(a.pread(new("d/read"), 9, 0).unwrap(), b"text");
    a.pwrite(new("d/changed"), b"n", 0).unwrap();
    a.write(new("d/large"), &large).unwrap();
    a.ftruncate(new("d/cut"), 2).unwrap();
    a.fsync(new("d/synced")).unwrap();
    a.store(a.map(new("d/mapped"), 4).unwrap(), b"ne", 0);
    let (removed, moved) = (new("d/removed"), new("d/old"));
    a.unlink("d/removed").unwrap();
    assert_eq!((a.all(removed).unwrap(), a.fstat(removed).unwrap().links), (b"text".to_vec(), 0));
    a.rename("d/old", "d/moved").unwrap();
    a.write(moved, b"s").unwrap();
    a.close(new("d/linked")).unwrap();
    a.link("d/linked", "d/second").unwrap();
    assert_eq!(a.open("d/second", O_RDWR | O_CREAT | O_EXCL), Err(Errno::EXIST));
    two.b.sees(Ok(100_004), |b| b.size("d/large"));
    for (name, text) in [
        ("changed", "next"),
        ("cut", "te"),
        ("synced", "text"),
        ("moved", "texts"),
        ("second", "text"),
    ] {
        two.b.sees(Ok(text.to_owned()), |b| b.text(&format!("d/{name}")));
    }
    assert_eq!(a.text("d/mapped").unwrap(), "next");
}

/// The default access control list is `u::rwx,g::rwx,o::rx` (linux/posix_acl_xattr.h).
fn a_new_file_gets_what_its_directory_and_its_maker_say(two: &Two<'_>) {
    let line = "mkdir plain group listed && chmod 777 plain listed && chown :50 group && chmod 2777 group
        setfattr -n system.posix_acl_default -v 0x0200000001000700ffffffff04000700ffffffff20000500ffffffff listed
        setpriv --reuid 1000 --regid 1000 --clear-groups sh -c '
          umask 027; for d in plain group listed; do mkdir $d/d; echo >$d/d/f; done'";
    two.a.shell(line);
    let said = two.b.shell("stat -c '%u:%g %a' plain/d/f group/d/f listed/d/f | xargs");
    assert_eq!(said.trim(), "1000:1000 640 1000:50 640 1000:1000 664");
}

fn what_both_make_is_made_once(two: &Two<'_>) {
    two.a.mkdir("d").unwrap();
    let names = names();
    let make = |actor: &Actor| {
        let open =
            |name: &String| actor.open(&format!("d/{name}"), O_WRONLY | O_CREAT | O_EXCL).ok();
        names.iter().filter_map(open).filter(|fd| actor.close(*fd).is_ok()).count()
    };
    let (first, second) = two.together(make, make);
    assert_eq!(first + second, names.len());
    two.b.sees(Ok(names.clone()), |b| b.list("d"));
}

fn a_removed_file_is_gone_for_whoever_looks(two: &Two<'_>) {
    two.a.mkdir("d").unwrap();
    let names = names();
    for name in &names {
        two.a.put(&format!("d/{name}"), name.as_bytes()).unwrap();
    }
    let held = two.b.open("d/f50", O_RDONLY).unwrap();
    for (number, name) in names.iter().enumerate() {
        two.a.unlink(&format!("d/{name}")).unwrap();
        match number % 10 {
            3 => two.b.sees(Err(Errno::NOENT), |b| b.stat(&format!("d/{name}")).map(drop)),
            6 => two.b.sees(Ok(names[number + 1..].to_vec()), |b| b.list("d")),
            9 => two.b.sees(Err(Errno::NOENT), |b| b.text(&format!("d/{name}"))),
            _ => {}
        }
    }
    assert_eq!(two.b.pread(held, 3, 0).unwrap(), b"f50", "it is open");
    two.b.rmdir("d").unwrap();
}

/// Also for who stands in it, and has had it open from before.
fn a_removed_directory_is_gone_for_whoever_looks(two: &Two<'_>) {
    for look in 0..16 {
        let (remover, other) = if look < 8 { (&two.a, &two.b) } else { (&two.b, &two.a) };
        let [top, outer, inner, file] =
            ["", "/o", "/o/i", "/o/i/f"].map(|rest| format!("d{look}{rest}"));
        [&top, &outer, &inner].into_iter().for_each(|name| remover.mkdir(name).unwrap());
        let held = (look % 8 == 7).then(|| other.open(&inner, O_RDONLY).unwrap());
        remover.put(&file, b"text").unwrap();
        [&top, &outer, &inner].into_iter().for_each(|name| drop(remover.list(name).unwrap()));
        remover.unlink(&file).unwrap();
        remover.rmdir(&inner).unwrap();
        remover.rmdir(&outer).unwrap();
        match look % 8 {
            0 => assert_eq!(other.stat(&inner).map(drop), Err(Errno::NOENT)),
            1 => assert_eq!(other.list(&top), Ok(Vec::new())),
            2 => assert_eq!(other.stat(&top).unwrap().links, 2),
            3 => assert_eq!(remover.stat(&top).unwrap().links, 2),
            4 => other.mkdir(&outer).unwrap(),
            5 => remover.mkdir(&outer).unwrap(),
            6 => other.rmdir(&top).unwrap(),
            _ => assert_eq!(other.fstat(held.unwrap()).unwrap().links, 0),
        }
    }
}

fn a_name_that_another_kernel_knows_is_gone_at_once(two: &Two<'_>) {
    for (directory, remover, other) in [("d", &two.a, &two.b), ("e", &two.b, &two.a)] {
        let name = format!("{directory}/f");
        // What is not changed for a second is leased.
        other.shell(&format!(
            "mkdir {directory}; : >{name}; sleep 1.2; ls -l {directory}; stat {name} {name}"
        ));
        remover.put(&format!("{directory}/new"), b"").unwrap();
        remover.list(directory).unwrap();
        remover.unlink(&name).unwrap();
        assert_eq!(other.stat(&name).map(drop), Err(Errno::NOENT));
    }
}

fn a_directory_has_its_new_time_at_once(two: &Two<'_>) {
    for (directory, maker, other) in [("d", &two.a, &two.b), ("e", &two.b, &two.a)] {
        maker.shell(&format!("mkdir {directory}; touch -d @5 {directory}; ls {directory}"));
        let before = maker.stat(directory).unwrap().modified;
        maker.open(&format!("{directory}/f"), O_WRONLY | O_CREAT).unwrap();
        assert!(other.stat(directory).unwrap().modified > before);
    }
}

fn what_is_set_of_a_directory_holds_at_once_and_in_its_order(two: &Two<'_>) {
    for look in 0..10 {
        let (setter, other) = if look < 5 { (&two.a, &two.b) } else { (&two.b, &two.a) };
        let [directory, first, next] = ["", "/first", "/next"].map(|rest| format!("d{look}{rest}"));
        setter.mkdir(&directory).unwrap();
        setter.put(&first, b"").unwrap();
        setter.set_times(&directory, (5, 0)).unwrap();
        setter.chmod(&directory, 0o777).unwrap();
        let looker = match look % 5 {
            0 => setter,
            1 => other,
            2 => other.list(".").map(|_| other).unwrap(),
            3 => setter.put(&next, b"").map(|()| other).unwrap(),
            _ => other.put(&next, b"").map(|()| setter).unwrap(),
        };
        let found = looker.stat(&directory).unwrap();
        assert_eq!((found.mode & 0o777, found.modified == (5, 0)), (0o777, look % 5 < 3), "{look}");
    }
}

fn who_syncs_a_directory_syncs_what_others_have_made_there(two: &Two<'_>) {
    let beside = two.at_home();
    for (directory, maker, other) in [("d", &two.a, &two.b), ("e", &two.b, &two.a)] {
        maker.mkdir(directory).unwrap();
        let held = other.open(directory, O_RDONLY).unwrap();
        maker.put(&format!("{directory}/first"), b"").unwrap();
        maker.list(directory).unwrap();
        let name = format!("{directory}/f");
        maker.open(&name, O_WRONLY | O_CREAT).unwrap();
        other.fsync(held).unwrap();
        assert_eq!(beside.size(&name), Ok(0));
    }
}

fn a_name_is_free_as_soon_as_it_is_removed(two: &Two<'_>) {
    two.a.mkdir("d").unwrap();
    for round in 0..40 {
        let (maker, other) = if round % 4 == 3 { (&two.b, &two.a) } else { (&two.a, &two.b) };
        let fd = maker.open("d/lock", O_RDWR | O_CREAT | O_EXCL).unwrap();
        maker.close(fd).unwrap();
        assert_eq!(other.open("d/lock", O_RDWR | O_CREAT | O_EXCL), Err(Errno::EXIST));
        maker.unlink("d/lock").unwrap();
    }
}

fn a_closed_file_is_whole_for_whoever_opens_it(two: &Two<'_>) {
    for number in 0..50 {
        let (name, text) = (format!("f{number}"), "text ".repeat(number * 100));
        two.a.put(&name, text.as_bytes()).unwrap();
        two.b.sees(Ok(text.clone()), |b| b.text(&name));
        two.a.put(&name, b"again").unwrap();
        two.a.rename(&name, "last").unwrap();
        two.b.sees(Ok("again".to_owned()), |b| b.text("last"));
    }
}

fn a_file_is_closed_to_others_as_soon_as_its_mode_says(two: &Two<'_>) {
    two.b.as_user(1000);
    for number in 0..20 {
        let name = format!("f{number}");
        let fd = two.a.open(&name, O_RDWR | O_CREAT | O_EXCL).unwrap();
        two.a.pwrite(fd, b"secret", 0).unwrap();
        two.a.chmod(&name, 0o600).unwrap();
        if number % 2 == 1 {
            two.a.close(fd).unwrap();
        }
        two.b.sees(Err(Errno::ACCESS), |b| b.open(&name, O_RDONLY));
        two.a.chmod(&name, 0o644).unwrap();
        two.b.sees(Ok("secret".to_owned()), |b| b.text(&name));
    }
}

fn what_both_remove_is_removed_once(two: &Two<'_>) {
    two.a.mkdir("d").unwrap();
    let names = names();
    for name in &names {
        two.a.put(&format!("d/{name}"), b"").unwrap();
    }
    let remove = |actor: &Actor| {
        names.iter().filter(|name| actor.unlink(&format!("d/{name}")).is_ok()).count()
    };
    let (first, second) = two.together(remove, remove);
    assert_eq!(first + second, names.len());
    two.b.sees(Ok(Vec::new()), |b| b.list("d"));
}
