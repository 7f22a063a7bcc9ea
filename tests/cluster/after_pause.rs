//! A mount that was not used for minutes.
//!
//! Tests begin in the order of their names: this one waits beside the others, and does not keep the suite waiting at its end.

use std::time::Duration;

use mfs_tests::{Setup, eventually};

/// What ends a wait that would never end.
const LONG: Duration = Duration::from_secs(60);

/// A session that is not used ends after a minute or two, and to read the own node's files takes none.
#[test]
fn the_own_nodes_files_are_remembered_again_after_a_pause() {
    let cluster = Setup::nodes(1).up();
    let n1 = cluster.node(1);
    n1.run("mkdir /data/d && touch /data/d/f");
    let has_session =
        || n1.daemon_figures()["mfs_server_sessions"].as_u64().is_some_and(|count| count > 0);
    eventually("the mount has a session", LONG, has_session);
    eventually("the session ends", 4 * LONG, || n1.run("sleep 2").is_empty() && !has_session());
    let asked = || n1.mount_figures()["mfs_mount_requests_total"].as_u64().expect("a count");
    eventually("the kernel finds the file by itself", LONG, || {
        let before = asked();
        n1.run("cd /mfs/n1/data/d && stat -c %s $(yes f | head -n 1000)");
        asked() - before < 500
    });
}
