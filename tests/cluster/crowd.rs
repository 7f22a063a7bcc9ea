//! One directory that two nodes fill at the same time. `CROWD_ENTRIES` says with how many: 2,000, and 100,000 in a soak.

use mfs_tests::Setup;

/// Makes every second name, from the first or the second on.
const MAKER: &str = "
import os, sys
os.chdir('/mfs/n3/data/crowd')
for number in range(int(sys.argv[1]), int(sys.argv[2]) + 1, 2):
    os.close(os.open(str(number), os.O_CREAT | os.O_EXCL | os.O_WRONLY))";

#[test]
fn what_two_nodes_make_at_once_is_listed_once_everywhere() {
    let entries = std::env::var("CROWD_ENTRIES").unwrap_or_else(|_| "2000".to_owned());
    let cluster = Setup::nodes(3).up();
    cluster.node(3).run("mkdir /data/crowd");
    let makers = [1, 2].map(|number| {
        let words = ["-c", MAKER, &number.to_string(), &entries];
        cluster.node(number).command("python3").args(words).spawn().expect("it starts")
    });
    for mut maker in makers {
        assert!(maker.wait().expect("it is a child").success());
    }
    for node in cluster.nodes() {
        node.run(&format!(
            "seq {entries} >/tmp/all && ls -U /mfs/n3/data/crowd | sort -n | cmp - /tmp/all"
        ));
    }
}
