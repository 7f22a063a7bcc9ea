//! Where cases are played: one laboratory, pairs of observers of one tree, two actors at a time.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Barrier, OnceLock};

use mfs::sync::{Mutex, RwLock};
use mfs_tests::{Cluster, Node, Setup};

use super::actor::{Actor, Hand, Late};
use super::outcome::{self, guarded};

/// A case: what two actors do and must see; panics where that is wrong.
#[derive(Debug, Clone, Copy)]
pub(super) struct Case {
    /// Its name: the promise.
    pub(super) name: &'static str,
    /// What happens.
    pub(super) run: fn(&Two<'_>),
    /// Between whom the promise holds.
    pub(super) pairs: &'static [Pair],
}

/// The cases of a file, in groups of the pairs they are for.
macro_rules! cases {
    ($($pairs:ident: $($case:ident),+ $(,)?;)+) => {
        pub(super) const CASES: &[$crate::stage::Case] = &[$($($crate::stage::Case {
            name: stringify!($case),
            run: $case,
            pairs: $crate::stage::Pair::$pairs,
        },)+)+];
    };
}
pub(super) use cases;

/// Two observers of a tree of n3.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pair {
    /// Mounts of two other nodes.
    Remotes,
    /// Another node's mount, and n3's own with dfsa=1.
    Direct,
    /// Another node's mount, and n3's own with dfsa=0.
    Served,
    /// As `Direct`, on an overlay: the kernel takes no backing files there.
    Stacked,
    /// Another node's mount, and processes of n3 beside all mounts.
    Local,
    /// As `Local`, where names and attributes are seen at once (`local = "strict"`).
    Strict,
    /// As `Remotes`, where nobody uses the tree but through mounts (`local = "mfs-only"`).
    LaterRemotes,
    /// As `Direct`, there.
    LaterDirect,
}

/// The laboratories and the hands that rest there; each comes up with its first case.
#[derive(Debug, Default)]
pub(super) struct Stage {
    usual: OnceLock<Set>,
    /// Of their own for the cases that play alone, so that the others need not wait for them.
    /// Two of them, by turns: such cases mostly wait, and one after the other they would take longer than all the rest.
    alone: [OnceLock<Set>; 2],
    played_alone: AtomicUsize,
    mfs_only: OnceLock<Set>,
    strict: OnceLock<Set>,
    stacked: OnceLock<Set>,
}

#[derive(Debug)]
struct Set {
    // Before the cluster: a hand that is left would be left on the machine.
    hands: [Mutex<Vec<Hand>>; 3],
    /// Held for writing by a case that plays alone.
    playing: RwLock<()>,
    home: PathBuf,
    cluster: Cluster,
}

/// Two actors in a new, empty directory, and those that a case brings in besides.
#[derive(Debug)]
pub(super) struct Two<'s> {
    /// The first one.
    pub(super) a: Actor,
    /// The second one.
    pub(super) b: Actor,
    sides: [Side; 2],
    directory: String,
    set: &'s Set,
}

/// A node and its way to n3's tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Side {
    node: u32,
    way: &'static str,
    late: Late,
}

// === impl Pair ===

impl Pair {
    pub(super) const EVERYWHERE: &'static [Self] = &[
        Self::Remotes,
        Self::Direct,
        Self::Served,
        Self::Stacked,
        Self::Local,
        Self::Strict,
        Self::LaterRemotes,
        Self::LaterDirect,
    ];
    pub(super) const BETWEEN_MOUNTS: &'static [Self] = &[
        Self::Remotes,
        Self::Direct,
        Self::Served,
        Self::Stacked,
        Self::LaterRemotes,
        Self::LaterDirect,
    ];
    /// All that is done to the file mfsd does.
    pub(super) const THROUGH_MFSD: &'static [Self] = &[Self::Remotes, Self::Served, Self::Stacked];
    pub(super) const LATER: &'static [Self] = &[Self::LaterRemotes, Self::LaterDirect];
    pub(super) const LATER_REMOTE: &'static [Self] = &[Self::LaterRemotes];
    pub(super) const LOCAL: &'static [Self] = &[Self::Local, Self::Strict];
    pub(super) const REMOTE: &'static [Self] = &[Self::Remotes];

    /// The word for it in the names of tests.
    pub(super) const fn word(self) -> &'static str {
        match self {
            Self::Remotes => "remotes",
            Self::Direct => "direct",
            Self::Served => "served",
            Self::Stacked => "stacked",
            Self::Local => "local",
            Self::Strict => "strict",
            Self::LaterRemotes => "later-remotes",
            Self::LaterDirect => "later-direct",
        }
    }

    const fn sides(self) -> [Side; 2] {
        // A mount may be late to see what local processes change beside it, and in its mappings what the home's
        // own direct mount does (docs/SEMANTICS.md); what remote processes did is never late.
        let late = match self {
            Self::Local => Late::All,
            Self::Direct | Self::LaterDirect | Self::Strict => Late::Mappings,
            Self::Remotes | Self::Served | Self::Stacked | Self::LaterRemotes => Late::Never,
        };
        let remote = Side { node: 1, way: "/mfs/n3/data", late };
        let (node, way) = match self {
            Self::Remotes | Self::LaterRemotes => (2, "/mfs/n3/data"),
            Self::Direct | Self::Stacked | Self::LaterDirect => (3, "/mfs/n3/data"),
            Self::Served => (3, "/mfs0/n3/data"),
            Self::Local | Self::Strict => (3, "/data"),
        };
        // The home in turn is told of nothing that is stored elsewhere before it is written back.
        let late = match late {
            Late::Never => late,
            Late::Mappings | Late::All => Late::Mappings,
        };
        [remote, Side { node, way, late }]
    }
}

// === impl Stage ===

impl Stage {
    /// Prints what daemons and mounts have warned of: a case may fail for what another one has caused.
    pub(super) fn print_warnings(&self) {
        let sets = [&self.usual, &self.mfs_only, &self.strict, &self.stacked];
        for set in sets.into_iter().chain(&self.alone).filter_map(OnceLock::get) {
            for node in (1..=3).map(|number| set.cluster.node(number)) {
                let line =
                    "grep -E 'WARN|ERROR' /run/mfs/mfsd.log /run/mfs/mfs-fuse.log | tail -n 20";
                for warning in node.try_run(line).stdout.lines() {
                    println!("{}: {warning}", node.name());
                }
            }
        }
    }

    /// Plays a case once. In every second round the two change parts. `alone`: no other case is played at the
    /// same time, since each makes names in a directory that is above them all.
    pub(super) fn play(&self, case: &Case, pair: Pair, round: u32, alone: bool) {
        let nodes = Setup::nodes(3);
        let set = match pair {
            Pair::LaterRemotes | Pair::LaterDirect => {
                self.mfs_only.get_or_init(|| Set::of(nodes.mfs_only().up()))
            }
            Pair::Strict => self.strict.get_or_init(|| {
                let cluster = nodes.up();
                cluster.node(3).configure("[export]\nlocal = \"strict\"");
                Set::of(cluster)
            }),
            Pair::Stacked => self.stacked.get_or_init(|| {
                let cluster = nodes.up();
                // The root of a node is an overlay.
                cluster.node(3).run("umount -l /data && test $(stat -f -c %T /data) = overlayfs");
                Set::of(cluster)
            }),
            _ if alone => {
                let turn = self.played_alone.fetch_add(1, Ordering::Relaxed);
                self.alone[turn % self.alone.len()].get_or_init(|| Set::of(nodes.up()))
            }
            _ => self.usual.get_or_init(|| Set::of(nodes.up())),
        };
        let _alone = alone.then(|| set.playing.write());
        let _beside = (!alone).then(|| set.playing.read());
        let mut sides = pair.sides();
        let directory = format!("{}-{}-{round}", case.name, pair.word());
        // What a remote process made is there for everybody at once.
        let maker = set.actor(sides[0], "");
        maker.mkdir(&format!("{}/{directory}", sides[0].way)).expect("it is new");
        maker
            .chmod(&format!("{}/{directory}", sides[0].way), 0o777)
            .expect("it can be opened to all");
        set.rest(sides[0], maker);
        if round % 2 == 1 {
            sides.reverse();
        }
        let [a, b] = sides.map(|side| set.actor(side, &directory));
        let two = Two { a, b, sides, directory, set };
        (case.run)(&two);
        let Two { a, b, sides, directory, set } = two;
        set.rest(sides[0], a);
        set.rest(sides[1], b);
        std::fs::remove_dir_all(set.home.join(directory)).expect("it can be removed");
    }
}

// === impl Set ===

impl Set {
    fn of(cluster: Cluster) -> Self {
        cluster.node(3).run("mkdir -p /mfs0 && mount -t mfs -o dfsa=0 mfs /mfs0");
        let home = cluster.node(3).path("/data");
        Self { hands: Default::default(), playing: RwLock::default(), home, cluster }
    }

    fn actor(&self, side: Side, directory: &str) -> Actor {
        let resting = self.hands[side.node as usize - 1].lock().pop();
        let hand = resting.unwrap_or_else(|| {
            let own = std::env::current_exe().expect("a test knows its own path");
            Hand::start(self.cluster.node(side.node).command(own))
        });
        Actor::new(hand, format!("{}/{directory}", side.way), side.late)
    }

    fn rest(&self, side: Side, actor: Actor) {
        let hand = actor.rest();
        self.hands[side.node as usize - 1].lock().push(hand);
    }
}

// === impl Two ===

impl<'s> Two<'s> {
    /// Another process beside `a`.
    pub(super) fn beside_a(&self) -> Actor {
        self.set.actor(self.sides[0], &self.directory)
    }

    /// Another process beside `b`.
    pub(super) fn beside_b(&self) -> Actor {
        self.set.actor(self.sides[1], &self.directory)
    }

    /// A process of the home, beside all mounts.
    pub(super) fn at_home(&self) -> Actor {
        self.set.actor(Pair::Local.sides()[1], &self.directory)
    }

    /// A number that is another one for every case, pair and round, and always the same for each.
    pub(super) fn seed(&self) -> u64 {
        // FNV-1a, which no release of a library changes.
        self.directory.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        })
    }

    /// The one whose changes of names nobody sees late: for what a case begins with.
    pub(super) fn maker(&self) -> &Actor {
        if self.b.late == Late::All { &self.b } else { &self.a }
    }

    /// One that is not on the home.
    pub(super) fn remote(&self) -> &Actor {
        if self.sides[0].node == 3 { &self.b } else { &self.a }
    }

    /// The one that sees nothing late.
    pub(super) fn steady(&self) -> &Actor {
        if self.a.late == Late::All { &self.b } else { &self.a }
    }

    /// A file that is there when the case begins.
    pub(super) fn given(&self, name: &str, bytes: &[u8]) {
        self.maker().put(name, bytes).expect("the directory takes a file");
    }

    /// Both at the same time; answers what each gave.
    #[track_caller]
    pub(super) fn together<X: Send, Y: Send>(
        &self,
        first: impl FnOnce(&Actor) -> X + Send,
        second: impl FnOnce(&Actor) -> Y + Send,
    ) -> (X, Y) {
        at_once(&self.a, first, &self.b, second)
    }

    /// Whether `b` works beside all mounts.
    pub(super) fn is_b_local(&self) -> bool {
        self.sides[1].way == "/data"
    }

    /// The node of `a`.
    pub(super) fn node_of_a(&self) -> Node<'s> {
        self.set.cluster.node(self.sides[0].node)
    }

    /// The node whose tree it is, and the case's directory there.
    pub(super) fn home(&self) -> (Node<'s>, PathBuf) {
        (self.set.cluster.node(3), Path::new("/data").join(&self.directory))
    }

    /// The case's directory through another mount of the whole cluster.
    pub(super) fn through(&self, mount: &str) -> PathBuf {
        Path::new(mount).join("n3/data").join(&self.directory)
    }
}

/// Two actors at the same time.
#[track_caller]
pub(super) fn at_once<X: Send, Y: Send>(
    a: &Actor,
    first: impl FnOnce(&Actor) -> X + Send,
    b: &Actor,
    second: impl FnOnce(&Actor) -> Y + Send,
) -> (X, Y) {
    let start = Barrier::new(2);
    std::thread::scope(|threads| {
        let second = threads.spawn(|| {
            start.wait();
            guarded(|| second(b))
        });
        start.wait();
        let first = guarded(|| first(a));
        let second = second.join().expect("its panics are caught");
        (outcome::fine(first), outcome::fine(second))
    })
}
