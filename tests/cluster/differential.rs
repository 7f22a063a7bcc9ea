//! One program makes random calls through several mounts, and through two places of one directory (`mount --bind`). Each ends as it
//! does in a local directory, whatever is remembered of those before.

use mfs_tests::Setup;

/// `/mfs` uses the files directly, the others as those of another node.
const PREPARE: &str = "mkdir -p /one /two /data/a /data/b && mount --bind /data/a /data/b && \
                       mount -t mfs -o dfsa=0 mfs /one && mount -t mfs -o dfsa=0 mfs /two";

/// Mounts and places, each two with a seed. 7 has met ESTALE in an exchange of directories, and 39 an old name after one.
const RUNS: [(u32, [(&str, &str); 2]); 5] = [
    (39, [("one", "a"), ("two", "a")]),
    (7, [("one", "a"), ("two", "a")]),
    (0, [("mfs", "a"), ("mfs", "b")]),
    (9, [("one", "a"), ("one", "b")]),
    (2, [("mfs", "a"), ("one", "a")]),
];

/// A thread that gets no processor leaves an old name for a moment (docs/SEMANTICS.md). What is looked for here shows each time.
const ATTEMPTS: usize = 3;

fn compare(setup: Setup) {
    let cluster = setup.up();
    let n1 = cluster.node(1);
    n1.run(PREPARE);
    for (seed, ways) in RUNS {
        let is_same = |attempt| {
            let top = format!("{seed}.{attempt}");
            let model = n1.run(&format!("mkdir /mfs/n1/data/a/{top} && mktemp -d -p /dev/shm"));
            let mut python = n1.command("python3");
            python.args([
                "-Ic",
                include_str!("differential.py"),
                &seed.to_string(),
                "1500",
                &model,
            ]);
            python.args(ways.map(|(mount, place)| format!("/{mount}/n1/data/{place}/{top}")));
            // It says itself what differs, so that is seen also if the next attempt passes.
            python.status().expect("mfs lab exec starts").success()
        };
        assert!((0..ATTEMPTS).any(is_same), "seed {seed}, through {ways:?}");
    }
}

#[test]
fn random_calls_end_as_in_a_local_directory() {
    compare(Setup::nodes(1));
}

#[test]
fn so_they_do_where_changes_are_made_later() {
    compare(Setup::nodes(1).mfs_only());
}
