//! Directories in which others change names all the time: what is remembered of them in spite of that is never old.

use libc::{O_CREAT, O_EXCL, O_WRONLY, RENAME_EXCHANGE};
use rustix::io::Errno;

use super::actor::Actor;
use super::stage::{Two, cases};

cases! {
    EVERYWHERE:
        names_that_outlast_a_change_beside_them_follow_their_own,
        so_do_those_that_outlast_a_change_in_them,
        so_does_one_that_was_just_made_and_written,
        a_busy_directory_is_closed_at_once,
        a_busy_directory_is_not_found_where_it_was,
        a_busy_directory_tells_its_own_attributes_exactly;
}

const USER: u32 = 1_000;

/// Has the lease of `a` on the directory `d` recalled so often that it gets none for a while.
fn stir(two: &Two<'_>) {
    for _ in 0..3 {
        two.b.put("d/beside", b"").unwrap();
        two.a.sees(Ok(0), |a| a.size("d/beside"));
        two.b.unlink("d/beside").unwrap();
        two.a.sees(Err(Errno::NOENT), |a| a.size("d/beside"));
    }
}

fn names_that_outlast_a_change_beside_them_follow_their_own(two: &Two<'_>) {
    two.maker().mkdir("d").unwrap();
    // The numbers of files are not the same in a mount and beside it, so each is known by its time.
    let look = |actor: &Actor| actor.try_shell("cd d; stat -c '%n %Y' x y z 2>/dev/null; ls").1;
    for make in ["touch x y", "mkdir x y", "ln -s a x && ln -s b y"] {
        for changer in [&two.b, &two.a] {
            two.maker().shell(&format!("cd d && {make} && touch -hd @1 x && touch -hd @2 y"));
            let changes: [&dyn Fn(); 4] = [
                &|| changer.rename_with("d/x", "d/y", RENAME_EXCHANGE).unwrap(),
                &|| changer.rename("d/x", "d/z").unwrap(),
                &|| changer.rename("d/z", "d/y").unwrap(),
                &|| drop(changer.shell("rm -d d/y")),
            ];
            let states = ["x 2 y 1 x y", "y 1 z 2 y z", "y 2 y", ""];
            for (change, state) in changes.into_iter().zip(states) {
                look(&two.a);
                stir(two);
                change();
                for observer in [&two.a, &two.b] {
                    observer.sees(state.to_owned(), |actor| {
                        look(actor).split_whitespace().collect::<Vec<_>>().join(" ")
                    });
                }
            }
        }
    }
}

fn so_do_those_that_outlast_a_change_in_them(two: &Two<'_>) {
    two.maker().mkdir("d").unwrap();
    for (worker, mover) in [(&two.a, &two.b), (&two.b, &two.a), (&two.a, &two.a), (&two.b, &two.b)]
    {
        worker.shell("mkdir d/x && echo old >d/x/f && ls -l d d/x");
        stir(two);
        worker.shell(": >d/x/new && chmod +x d/x/f && test -f d/x/f");
        mover.rename("d/x", "d/y").unwrap();
        // By its new name first: that brings leases on it.
        worker.sees(Ok(4), |worker| worker.size("d/y/f"));
        worker.sees(Err(Errno::NOENT), |worker| worker.size("d/x/f"));
        worker.put("d/y/newer", b"").unwrap();
        mover.rename("d/y", "d/z").unwrap();
        worker.sees(Err(Errno::NOENT), |worker| worker.size("d/y/f"));
        worker.sees(Ok(3), |worker| worker.list("d/z").map(|names| names.len()));
        worker.shell("rm -r d/z");
        mover.sees(Ok(Vec::new()), |mover| mover.list("d"));
    }
}

fn so_does_one_that_was_just_made_and_written(two: &Two<'_>) {
    two.maker().mkdir("d").unwrap();
    for changer in [&two.b, &two.a] {
        for is_open in [false, true] {
            stir(two);
            two.a.put("d/next", b"next").unwrap();
            let file = two.a.open("d/f", O_CREAT | O_EXCL | O_WRONLY).unwrap();
            two.a.write(file, b"the first").unwrap();
            if !is_open {
                two.a.close(file).unwrap();
            }
            changer.rename("d/f", "d/g").unwrap();
            if is_open {
                // The answer brings a new lease on the file.
                two.a.write(file, b"!").and(two.a.close(file)).unwrap();
            }
            two.a.sees(Err(Errno::NOENT), |a| a.size("d/f"));
            changer.rename("d/next", "d/g").unwrap();
            two.a.sees((Err(Errno::NOENT), Ok(4)), |a| (a.size("d/next"), a.size("d/g")));
            two.a.unlink("d/g").unwrap();
        }
    }
}

/// The file is opened without a message, so nothing but what is known of the directory keeps the user out. He tries once: trying
/// again and again would have the home asked anyway.
fn a_busy_directory_is_closed_at_once(two: &Two<'_>) {
    let user = two.beside_a();
    user.as_user(USER);
    for closer in [&two.b, &two.a] {
        for close in ["chmod 700 d", "chown 0:0 d", "setfacl -m u:1000:- d"] {
            two.maker().shell("mkdir -m 750 d && chown 0:1000 d && echo open > d/f && : > signal");
            user.sees(Ok(5), |user| user.get("d/f").map(|text| text.len()));
            assert_eq!(two.a.size("signal"), Ok(0));
            stir(two);
            user.get("d/f").unwrap();
            // Who is late hears of changes in their order.
            closer.shell(&format!("{close} && truncate -s 1 signal"));
            two.a.sees(Ok(1), |a| a.size("signal"));
            assert_eq!(user.get("d/f"), Err(Errno::ACCESS), "{close}");
            two.maker().shell("rm -r d");
        }
    }
    user.as_root();
}

fn a_busy_directory_is_not_found_where_it_was(two: &Two<'_>) {
    for mover in [&two.b, &two.a] {
        two.maker().mkdir("d").unwrap();
        stir(two);
        two.a.put("d/f", b"").unwrap();
        mover.rename("d", "e").unwrap();
        two.a.sees(Err(Errno::NOENT), |a| a.size("d/f"));
        assert_eq!(two.a.put("d/g", b""), Err(Errno::NOENT));
        two.a.shell("rm -r e");
    }
}

fn a_busy_directory_tells_its_own_attributes_exactly(two: &Two<'_>) {
    two.maker().mkdir("d").unwrap();
    two.given("d/f", b"");
    let look = |actor: &Actor| actor.shell("stat -c '%h %y' d");
    for number in 0..4 {
        stir(two);
        // After a change of his own its permissions are good for longer.
        if number % 2 == 1 {
            two.a.put(&format!("d/own{number}"), b"").unwrap();
        }
        two.b.mkdir(&format!("d/{number}")).unwrap();
        two.a.get("d/f").unwrap();
        two.a.sees(look(&two.b), look);
    }
}
