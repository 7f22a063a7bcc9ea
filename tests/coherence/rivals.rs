//! Two mounts that change one directory at the same time: neither waits for a time to run out.

use super::quiet::Quiet;
use super::stage::{Two, cases};
use super::sweeps::at_home;

cases! {
    REMOTE:
        each_removes_what_the_other_has_looked_at,
        a_directory_that_is_a_lock_is_not_followed,
        a_link_that_the_other_has_moved_is_not_followed;
}

const STALLED: &str = "mfs_mount_recalls_stalled_total";

/// As mdtest does. Each holds its kernel's lock on the directory while the home waits for the other.
fn each_removes_what_the_other_has_looked_at(two: &Two<'_>) {
    at_home(two, "bash -c 'touch {a,b}{1..200}'");
    let other = two.through("/mfs");
    let line =
        format!("ls -l . {0} >/dev/null && {{ rm {0}/a* & rm b* && wait $!; }}", other.display());
    let [stalled] = Quiet::mount(two).raised_by(&line, [STALLED]);
    assert!(stalled < 20, "{stalled} of 200");
    assert_eq!(at_home(two, "ls"), "");
}

fn a_directory_that_is_a_lock_is_not_followed(two: &Two<'_>) {
    let other = two.through("/mfs");
    let line = format!(
        "python3 -I -c \"import os\nfor _ in range(100): os.mkdir('d'); os.rmdir('{}/d')\"",
        other.display()
    );
    let [stalled] = Quiet::mount(two).raised_by(&line, [STALLED]);
    assert!(stalled < 20, "{stalled} of 100");
}

/// Those who make names keep the directory locked, so the kernel is told late that the name of the link is old.
fn a_link_that_the_other_has_moved_is_not_followed(two: &Two<'_>) {
    at_home(two, "touch f && for n in $(seq 100); do ln -s f link-$n; done");
    let program = format!(
        "import os, threading
def make(name):
    while not over: os.mkdir(name); os.rmdir(name)
over, followed = False, []
makers = [threading.Thread(target=make, args=[name]) for name in 'abcd']
links = [f'link-{{n}}' for n in range(1, 101)]
[os.stat(link) for link in links]
[maker.start() for maker in makers]
try:
    for link in links:
        os.stat(link); os.rename('{0}/' + link, '{0}/moved-' + link)
        if os.path.exists(link): followed.append(link)
finally: over = True
print(followed)",
        two.through("/mfs").display()
    );
    assert_eq!(Quiet::mount(two).run(&format!("python3 -I -c \"{program}\"")), "[]");
}
