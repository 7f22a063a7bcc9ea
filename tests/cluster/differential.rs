//! One program makes random calls through several mounts, and through two places of one directory (`mount --bind`). Each ends as it
//! does in a local directory, whatever is remembered of those before.

use mfs_tests::Setup;

/// `/mfs` uses the files directly, the others as those of another node.
const PREPARE: &str = "mkdir -p /one /two /data/a /data/b && mount --bind /data/a /data/b && \
                       mount -t mfs -o dfsa=0 mfs /one && mount -t mfs -o dfsa=0 mfs /two";

/// A theme, a seed, the steps, and two mounts, each with a place.
type Run = (&'static str, u32, u32, [(&'static str, &'static str); 2]);

/// 7, 218 and 224 have met ESTALE in an exchange of directories, and 39 an old name after one.
const RUNS: [Run; 12] = [
    ("names", 39, 1_500, [("one", "a"), ("two", "a")]),
    ("names", 7, 1_500, [("one", "a"), ("two", "a")]),
    ("names", 0, 1_500, [("mfs", "a"), ("mfs", "b")]),
    ("names", 9, 1_500, [("one", "a"), ("one", "b")]),
    ("names", 2, 1_500, [("mfs", "a"), ("one", "a")]),
    ("names", 218, 3_000, [("mfs", "a"), ("one", "a")]),
    ("names", 224, 1_700, [("mfs", "a"), ("mfs", "b")]),
    ("data", 1, 1_500, [("one", "a"), ("one", "a")]),
    ("data", 3, 1_500, [("one", "a"), ("one", "a")]),
    ("data", 4, 1_500, [("one", "a"), ("two", "a")]),
    ("users", 5, 1_500, [("one", "a"), ("two", "a")]),
    ("users", 6, 1_500, [("mfs", "a"), ("one", "a")]),
];

/// A thread that gets no processor leaves an old name for a moment (docs/SEMANTICS.md). What is looked for here shows each time.
const ATTEMPTS: usize = 3;

fn compare(setup: Setup) {
    let cluster = setup.up();
    let n1 = cluster.node(1);
    n1.run(PREPARE);
    for (theme, seed, steps, ways) in RUNS {
        let is_same = |attempt| {
            let top = format!("{seed}.{attempt}");
            let model = format!("/data/model.{top}");
            n1.run(&format!("mkdir -m 777 /mfs/n1/data/a/{top} {model}"));
            let mut python = n1.command("python3");
            python.args([
                "-Ic",
                include_str!("differential.py"),
                theme,
                &seed.to_string(),
                &steps.to_string(),
                &model,
            ]);
            python.args(ways.map(|(mount, place)| format!("/{mount}/n1/data/{place}/{top}")));
            // It says itself what differs, so that is seen also if the next attempt passes.
            python.status().expect("mfs lab exec starts").success()
        };
        assert!((0..ATTEMPTS).any(is_same), "{theme}, seed {seed}, through {ways:?}");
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
