//! One program makes random calls through several mounts, and through two places of one directory (`mount --bind`). Each ends as it
//! does in a local directory, whatever is remembered of those before.

use std::process::Child;
use std::time::Duration;

use mfs_tests::{Cluster, Node, Setup, pause};

use crate::overtaking::{cut, restart};

/// `/mfs` uses the files directly, the others as those of another node.
const PREPARE: &str = "mkdir -p /one /two /data/a /data/b && mount --bind /data/a /data/b && \
                       mount -t mfs -o dfsa=0 mfs /one && mount -t mfs -o dfsa=0 mfs /two";

/// A theme, a seed, the steps, and two mounts, each with a place.
type Run = (&'static str, u32, u32, [(&'static str, &'static str); 2]);

/// 7, 218 and 224 have met ESTALE in an exchange of directories, and 39 an old name after one.
const RUNS: [Run; 13] = [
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
    ("opens", 8, 1_500, [("one", "a"), ("one", "a")]),
    ("users", 5, 1_500, [("one", "a"), ("two", "a")]),
    ("users", 6, 1_500, [("mfs", "a"), ("one", "a")]),
];

/// A thread that gets no processor leaves an old name for a moment (docs/SEMANTICS.md). What is looked for here shows each time.
const ATTEMPTS: usize = 3;

fn start(
    node: Node<'_>,
    (theme, seed, steps): (&str, u32, u32),
    model: &str,
    ways: [String; 2],
) -> Child {
    let mut python = node.command("python3");
    python.args(["-Ic", include_str!("differential.py"), theme]);
    python.args([seed, steps].map(|number| number.to_string())).arg(model).args(ways);
    python.spawn().expect("mfs lab exec starts")
}

/// Works on one file while a `mishap` befalls its home again and again. `SEEDS` says how often (1); `make soak` asks for many.
fn disturb(cluster: &Cluster, mishap: fn(Node<'_>), interval: Duration) {
    let seeds = std::env::var("SEEDS").map_or(1, |seeds| seeds.parse().expect("SEEDS is a number"));
    let (n1, n2) = (cluster.node(1), cluster.node(2));
    for seed in 0..seeds {
        let (model, way) = (format!("/data/{seed}"), format!("/mfs/n2/data/{seed}"));
        n1.run(&format!("mkdir {model} {way}"));
        let mut calls = start(n1, ("opens", seed, 1_500), &model, [way.clone(), way]);
        // Not for ever: a busy machine may get nothing done in between.
        for _ in (0..50).take_while(|_| calls.try_wait().expect("it is a child").is_none()) {
            pause(interval);
            mishap(n2);
        }
        assert!(calls.wait().expect("it is a child").success(), "seed {seed}");
    }
}

fn compare(setup: Setup) {
    let cluster = setup.up();
    let n1 = cluster.node(1);
    n1.run(PREPARE);
    for (theme, seed, steps, ways) in RUNS {
        let is_same = |attempt| {
            let top = format!("{seed}.{attempt}");
            let model = format!("/data/model.{top}");
            n1.run(&format!("mkdir -m 777 /mfs/n1/data/a/{top} {model}"));
            let ways = ways.map(|(mount, place)| format!("/{mount}/n1/data/{place}/{top}"));
            // It says itself what differs, so that is seen also if the next attempt passes.
            start(n1, (theme, seed, steps), &model, ways).wait().expect("it is a child").success()
        };
        assert!((0..ATTEMPTS).any(is_same), "{theme}, seed {seed}, through {ways:?}");
    }
}

#[test]
#[ignore = "make test-long"]
fn random_calls_end_as_in_a_local_directory() {
    compare(Setup::nodes(1));
}

#[test]
#[ignore = "make test-long"]
fn so_they_do_where_changes_are_made_later() {
    compare(Setup::nodes(1).mfs_only());
}

#[test]
fn while_connections_are_cut() {
    let cluster = Setup::nodes(2).mounted("dfsa=1,hard").up();
    disturb(&cluster, cut, Duration::from_millis(100));
    let (_, repeated) = crate::cuts::sent(cluster.node(1));
    assert!(repeated > 0, "no request was under way at a cut");
}

#[test]
fn while_the_home_is_killed() {
    let cluster = Setup::nodes(2).mounted("dfsa=1,hard").up();
    cluster.node(1).run("touch /run/home-is-killed"); // for `allocate` of the program
    disturb(&cluster, restart, Duration::from_secs(1));
}
