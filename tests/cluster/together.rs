//! A directory that two mounts fill at the same time, so that neither is leased its names: what each is spared all the same.

use mfs_tests::{Cluster, Setup};

const STEPS: u64 = 100;

/// Lookups and questions for attributes that a mount sends for [`STEPS`] steps of Python, before each of which another one makes a
/// name in the same directory. `path` is a new name there.
fn asked(cluster: &Cluster, directory: &str, step: &str) -> [u64; 2] {
    let n2 = cluster.node(2);
    let count = || ["Lookup", "GetAttr"].map(|operation| n2.sent(operation));
    let before = count();
    n2.run(&format!(
        "mkdir /mfs/n1/data/{directory} && python3 -I -c \"import os, time\n\
         def make(path): open(path, 'wb', 0).write(b'x')\n\
         for n in range({STEPS}): os.mknod(f'/other/n1/data/{directory}/o{{n}}'); path = f'/mfs/n1/data/{directory}/{{n}}'; {step}\""
    ));
    let after = count();
    [after[0] - before[0], after[1] - before[1]]
}

/// What is not known is whether a name is free, which takes one lookup each time.
#[test]
fn nothing_is_looked_up_but_names_that_are_new() {
    let cluster = Setup::nodes(2).up();
    cluster.node(2).run("mkdir /other && mount -t mfs mfs /other");
    for (directory, step, new_names) in [
        // For longer than the kernel follows the name of the directory by itself.
        ("pauses", "time.sleep(0.02); make(path)", 1),
        ("renamed", "make(path); os.rename(path, path + '.done'); os.stat(path + '.done')", 2),
        ("removed", "make(path); os.unlink(path)", 1),
        ("directories", "os.mkdir(path); os.rmdir(path)", 1),
        ("looked-for", "os.path.exists(path) or make(path)", 2),
    ] {
        let [lookups, attributes] = asked(&cluster, directory, step);
        let beyond = (lookups + attributes).saturating_sub(new_names * STEPS);
        assert!(beyond < STEPS / 2, "{directory}: {lookups} lookups, {attributes} for attributes");
    }
}
