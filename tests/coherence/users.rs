//! Ordinary users, and files with groups, access control lists and labels: they take no more messages than root's own, and nothing
//! that is remembered for that lets anybody in.

use std::time::Duration;

use mfs_tests::eventually;
use rustix::io::Errno;

use super::quiet::Quiet;
use super::stage::{Two, cases};
use super::sweeps::{PREFETCHES, REQUESTS, at_home};

cases! {
    REMOTE:
        a_users_path_takes_no_request_of_the_kernel,
        directories_of_the_own_node_that_he_may_not_list_are_remembered,
        lists_and_labels_come_with_a_listing,
        files_of_others_are_fetched_ahead_and_read_again_without_a_message,
        what_the_home_withholds_opens_nothing_that_is_remembered;
    EVERYWHERE:
        a_list_that_has_come_with_the_attributes_is_as_new_as_they;
}

const USER: &str = "setpriv --reuid 1000 --regid 1000";

fn a_users_path_takes_no_request_of_the_kernel(two: &Two<'_>) {
    two.given("f", b"");
    let line = format!("{USER} --clear-groups stat -c %s $(yes $PWD/f | head -n 1000)");
    let [requests] = Quiet::mount(two).raised_by(&line, [REQUESTS]);
    assert!(requests < 500, "1,000 looks took {requests} requests");
}

fn directories_of_the_own_node_that_he_may_not_list_are_remembered(two: &Two<'_>) {
    at_home(two, "mkdir -p a/b/c && touch a/b/c/f && chmod 711 a a/b");
    let quiet = Quiet::mount_at(two.home().0, two);
    let line = format!("{USER} --clear-groups stat -c %s $(yes a/b/c/f | head -n 1000)");
    eventually("the kernel finds the file by itself", Duration::from_secs(60), || {
        quiet.raised_by(&line, [REQUESTS])[0] < 500
    });
    quiet.run(&format!(
        "mv {0}/a/b {0}/a/moved && test ! -e a/b/c/f",
        two.through("/mfs").display()
    ));
}

/// One list is too long for that, and one file has a name that root alone sees.
fn lists_and_labels_come_with_a_listing(two: &Two<'_>) {
    at_home(
        two,
        "seq 200 | xargs touch && mkdir d && setfacl -m d:g:50:rx d && setfacl -m g:50:r * \
         && setfattr -n security.selinux -v system_u:object_r:tmp_t:s0 * \
         && setfacl -m $(seq -s , -f u:%g:r 40) 1 && setfattr -n trusted.a -v 1 2 && setfattr -n user.a -v 1 3",
    );
    let quiet = Quiet::mount(two);
    for who in [&format!("{USER} --clear-groups"), ""] {
        let line = format!(
            "{who} sh -c 'ls -lnZ && getfacl -n * && getfattr -m - * && getfattr -d -m - *'"
        );
        let sent = quiet.sent_by(|| assert_eq!(quiet.run(&line), at_home(two, &line)));
        assert!(sent.values().sum::<u64>() < 50, "200 files took {sent:?}");
    }
}

fn files_of_others_are_fetched_ahead_and_read_again_without_a_message(two: &Two<'_>) {
    let member = format!("{USER} --groups 50");
    for (name, grant, who) in [
        ("group", "chgrp -R 50 . && chmod -R g+rX .", member.as_str()),
        ("list", "setfacl -R -m g:50:rX .", &member),
        ("root", ":", ""),
    ] {
        let make =
            "for n in $(seq 200); do echo $n >$n; done && touch -a -d tomorrow * && chown -R 7:7 .";
        at_home(two, &format!("umask 077 && mkdir {name} && cd {name} && {make} && {grant}"));
        let quiet = Quiet::mount(two);
        let line = format!("cd {name} && test $({who} cat $(ls -U) | sort -u | wc -l) = 200");
        let [_, used] = quiet.raised_by(&line, PREFETCHES);
        assert!(used > 0, "{name}");
        let sent = quiet.sent_by(|| drop(quiet.run(&line)));
        assert!(!sent.contains_key("Open"), "{name}: {sent:?}");
    }
}

/// The kernel lets a user with a capability pass; the home lets root alone have any.
fn what_the_home_withholds_opens_nothing_that_is_remembered(two: &Two<'_>) {
    at_home(two, "echo text >f && chown 7:50 f && chmod 640 f");
    let quiet = Quiet::mount(two);
    assert_eq!(quiet.run(&format!("{USER} --groups 50 cat f f")), "text\ntext");
    let capable =
        format!("{USER} --clear-groups --inh-caps +dac_override --ambient-caps +dac_override");
    assert_eq!(at_home(two, &format!("{capable} cat f")), "text");
    assert_eq!(quiet.run(&format!("! {capable} cat f 2>&1")), "cat: f: Permission denied");
}

fn a_list_that_has_come_with_the_attributes_is_as_new_as_they(two: &Two<'_>) {
    let user = two.beside_a();
    user.as_user(1_000);
    two.maker().shell("echo text >f && chmod 600 f");
    for closer in [&two.b, &two.a] {
        for close in ["setfacl -m u:1000:-,u:7:r f", "setfacl -b f", "chmod g= f"] {
            closer.shell("setfacl -m u:1000:r f");
            (0..2).for_each(|_| user.sees(Ok(5), |user| user.get("f").map(|text| text.len())));
            let list = closer.shell(&format!("{close} && getfacl -n f"));
            user.sees(Err(Errno::ACCESS), |user| user.get("f"));
            two.a.sees(list, |a| a.shell("getfacl -n f"));
        }
    }
    user.as_root();
}
