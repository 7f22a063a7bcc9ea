//! What symbolic links cost, by the mount's own counters.
//!
//! Not here: that they lead where they do at home (`links`, `rivals`).

use super::quiet::Quiet;
use super::stage::{Two, cases};
use super::sweeps::at_home;

cases! {
    REMOTE:
        a_link_is_followed_by_one_request,
        links_come_with_their_listing_unless_their_time_of_access_would_tell;
}

fn a_link_is_followed_by_one_request(two: &Two<'_>) {
    two.a.shell("touch f && ln -s f link");
    let line = "python3 -c \"import os; [os.stat('link') for _ in range(1000)]\"";
    let [asked] = Quiet::mount(two).raised_by(line, ["mfs_mount_requests_total"]);
    assert!((1_000..1_500).contains(&asked), "{asked} requests for 1000 paths");
}

/// The long ones are more than a message holds.
fn links_come_with_their_listing_unless_their_time_of_access_would_tell(two: &Two<'_>) {
    at_home(
        two,
        "mkdir d && mount -t tmpfs -o relatime disk d && mkdir d/read d/unread \
         && seq -f $(printf %04000d 0)/%g 600 | xargs ln -s -t d/read \
         && touch -ha -d tomorrow d/read/* \
         && ln -s /a /b d/unread && touch -h -d @1000 d/unread/*",
    );
    let quiet = Quiet::mount(two);
    let list = "find d/read -type l -printf '%s %f %l\\n' | sort | cksum";
    let mut listed = String::new();
    let sent = quiet.sent_by(|| listed = quiet.run(&format!("du d >/dev/null && {list}")));
    let (there, times) = (at_home(two, list), at_home(two, "stat -c %X d/unread/*"));
    at_home(two, "umount -l d");
    assert_eq!(listed, there);
    assert_eq!(sent.get("ReadLink"), None, "{sent:?}");
    assert_eq!(times, "1000\n1000");
}
