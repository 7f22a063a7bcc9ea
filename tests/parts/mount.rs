//! What a mount looks into for each request of the kernel: its table of inodes, and what it remembers of a node.

use criterion::Criterion;
use mfs::client::{Answered, LeaseKeeper, Returns, SessionLeases};
use mfs::types::{Leases, NodeId};
use mfs_fuse::fs::cache::{Cache, Reached};
use mfs_fuse::fs::inode_map::{InodeMap, Subject};

use super::values::{NOW, TERM, entry, file, ino, name, shuffled};

const NODE: NodeId = NodeId::from_digest([1; 32]);

/// Where the kernel knows so many files.
pub(crate) fn measure_inodes(criterion: &mut Criterion, files: u64) {
    // The first number is the root's.
    let number = |n: u64| ino(n + 1);
    let subject = |n| Subject::File { node: NODE, file: file(n), home: number(n) };
    let (inodes, mut next) = (InodeMap::new(), shuffled(files));
    for n in 1..=files {
        inodes.admit(&subject(n), number(n));
    }
    criterion.bench_function(&format!("inodes/find/{files}"), |bencher| {
        bencher.iter(|| inodes.find(number(next())).expect("it was admitted"));
    });
    criterion.bench_function(&format!("inodes/admit a new one and forget it/{files}"), |bencher| {
        bencher.iter(|| {
            let n = files + next();
            inodes.forget(inodes.admit(&subject(n), number(n)), 1)
        });
    });
}

/// Where so many files of one directory are remembered.
pub(crate) fn measure_cache(criterion: &mut Criterion, files: u64) {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let _runtime = runtime.enter();
    let (cache, root, (returns, _)) = (Cache::default(), entry(files + 1), Returns::new());
    let session = SessionLeases {
        term: TERM,
        trusts_root: true,
        is_resumed: false,
        features: 0,
        root: root.clone(),
        returns,
    };
    cache.began(NODE, &session);
    cache.extended(NODE, NOW, NOW);
    let (node, mut next) = (cache.node(NODE), shuffled(files));
    let directory = Reached { home: root.attr.ino, file: &root.file };
    let note = |n| {
        let leases = Leases::ATTRIBUTES | Leases::DIRECTORY;
        let answer = Answered { leases, ..Answered::without(Ok(entry(n))) };
        node.note_lookup(NOW, node.stamp(), directory, &name(n), &answer);
    };
    (1..=files).for_each(note);
    criterion.bench_function(&format!("cache/attributes/{files}"), |bencher| {
        bencher.iter(|| node.attr(NOW, ino(next())).expect("they are remembered"));
    });
    criterion.bench_function(&format!("cache/name/{files}"), |bencher| {
        bencher.iter(|| node.entry(NOW, 0, directory, &name(next())).expect("it is remembered"));
    });
    criterion.bench_function(&format!("cache/note a lookup/{files}"), |bencher| {
        bencher.iter(|| note(next()));
    });
}
