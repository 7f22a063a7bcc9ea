//! Programs and system calls on two nodes at a time, compared with what one machine would show: every case
//! between two remote mounts, between a remote and the home node's own mounts, and between a remote mount
//! and local processes of the home node.
//!
//! `COHERENCE_ROUNDS` says how often each case is played between mounts (3), and `COHERENCE_FIRST` with which round
//! it begins (0): chance goes by that number. The other pairs, and the cases that count messages, are played once in
//! twenty rounds. The two change parts from round to round, and every second case begins with them changed. A case fails
//! if one round of it fails. The pairs `stacked`, `strict` and `later-direct` are left to `make test-long` (`--ignored`).

// Cases are functions of this suite's own harness, which clippy does not know for tests.
#![allow(clippy::unwrap_used)]

mod absences;
mod access;
mod actor;
mod appends;
mod attributes;
mod bounds;
mod busy;
mod chores;
mod cuts;
mod data;
mod directories;
mod flocks;
mod growth;
mod hand;
mod kept;
mod later;
mod lengths;
mod links;
mod listings;
mod locks;
mod mappings;
mod messages;
mod names;
mod opens;
mod outcome;
mod programs;
mod quiet;
mod races;
mod repeats;
mod rivals;
mod sizes;
mod stage;
mod sweeps;
mod symlinks;
mod sys;
mod trees;
mod turns;
mod updates;
mod users;

use std::process::ExitCode;
use std::sync::Arc;

use libtest_mimic::{Failed, Trial};
use mfs::clock;

use outcome::Expected;
use stage::{Case, Pair, Stage};

/// All cases, by what they are about.
const ALL: &[(&str, &[Case])] = &[
    ("absences", absences::CASES),
    ("appends", appends::CASES),
    ("attributes", attributes::CASES),
    ("cuts", cuts::CASES),
    ("data", data::CASES),
    ("directories", directories::CASES),
    ("busy", busy::CASES),
    ("chores", chores::CASES),
    ("growth", growth::CASES),
    ("kept", kept::CASES),
    ("later", later::CASES),
    ("links", links::CASES),
    ("listings", listings::CASES),
    ("locks", locks::CASES),
    ("mappings", mappings::CASES),
    ("messages", messages::CASES),
    ("names", names::CASES),
    ("opens", opens::CASES),
    ("programs", programs::CASES),
    ("races", races::CASES),
    ("sizes", sizes::CASES),
    ("sweeps", sweeps::CASES),
    ("symlinks", symlinks::CASES),
    ("access", access::CASES),
    ("trees", trees::CASES),
    ("turns", turns::CASES),
    ("updates", updates::CASES),
    ("flocks", flocks::CASES),
    ("users", users::CASES),
    ("repeats", repeats::CASES),
    ("rivals", rivals::CASES),
];

/// In how many rounds between mounts all else is played once.
const SELDOM: u32 = 20;

fn main() -> ExitCode {
    if std::env::args().nth(1).as_deref() == Some("--hand") {
        return hand::serve().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    let arguments = mfs_tests::arguments();
    let (before, rounds) = (number("COHERENCE_FIRST", 0), number("COHERENCE_ROUNDS", 3));
    outcome::keep_panics();
    let stage = Arc::new(Stage::default());
    let expected = Arc::new(Expected::read());
    let (mut trials, mut alone) = (Vec::new(), Vec::new());
    let mut names = Vec::new();
    for (about, cases) in ALL {
        let plays_alone = matches!(
            *about,
            "chores"
                | "cuts"
                | "updates"
                | "flocks"
                | "growth"
                | "messages"
                | "sweeps"
                | "trees"
                | "access"
                | "users"
                | "repeats"
                | "rivals"
                | "symlinks"
        );
        for (row, case) in cases.iter().enumerate() {
            for (column, pair) in case.pairs.iter().enumerate() {
                let is_main = matches!(pair, Pair::Remotes | Pair::Direct | Pair::Served);
                let every = if is_main && !plays_alone { 1 } else { SELDOM };
                let first = before / every + u32::from((row + column) % 2 == 1);
                let rounds = rounds.div_ceil(every);
                let name = format!("{about}::{}@{}", case.name, pair.word());
                names.push(name.clone());
                let (stage, expected) = (Arc::clone(&stage), Arc::clone(&expected));
                let trial = Trial::test(name.clone(), move || {
                    let begun = clock::now();
                    let played = (first..first + rounds).try_for_each(|round| {
                        outcome::guarded(|| stage.play(case, *pair, round, plays_alone))
                            .map_err(|said| format!("round {round}: {said}"))
                    });
                    lengths::note(&name, begun.elapsed());
                    expected.judge(&name, played).map_err(Failed::from)
                });
                let is_long = matches!(pair, Pair::Stacked | Pair::Strict | Pair::LaterDirect);
                let trial = trial.with_ignored_flag(is_long);
                if plays_alone { &mut alone } else { &mut trials }.push(trial);
            }
        }
    }
    let mut trials = scattered(alone, trials);
    let unknown = expected.unknown(&names);
    trials.push(Trial::test("expected::names_cases_only", move || match unknown.as_slice() {
        [] => Ok(()),
        unknown => Err(format!("no such case: {}", unknown.join(", ")).into()),
    }));
    let conclusion = libtest_mimic::run(&arguments, trials);
    if conclusion.has_failed() {
        stage.print_warnings();
    }
    bounds::print();
    lengths::print();
    // Taking the laboratory down may find that something was left behind; that is a failure, too.
    drop(stage);
    conclusion.exit_code()
}

/// What the environment says of rounds.
fn number(name: &str, usual: u32) -> u32 {
    std::env::var(name).map_or(usual, |text| {
        text.parse().unwrap_or_else(|_| panic!("{name}={text} is no number of rounds"))
    })
}

/// All of them, the few at equal distances: threads that play one of those wait for each other.
fn scattered(few: Vec<Trial>, many: Vec<Trial>) -> Vec<Trial> {
    let distance = many.len() / (few.len() + 1) + 1;
    let (mut few, mut all) = (few.into_iter(), Vec::new());
    for (number, trial) in (1..).zip(many) {
        all.push(trial);
        if number % distance == 0 {
            all.extend(few.next());
        }
    }
    all.extend(few);
    all
}
