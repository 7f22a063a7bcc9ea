//! Messages, from values to bytes and back.

use bytes::Bytes;
use criterion::Criterion;
use mfs::types::op::{DirEntry, Listing, Lookup, Operation, Outcome, ReadData};
use mfs::types::{Caller, Epoch, FileKind, Leases, RequestId, Verifier};
use mfs::wire::{ClientMessage, Reply, Request, ServerMessage};
use mfs_proto::v1;
use prost::Message;

use super::values::{entry, file, ino, name};

pub(crate) fn measure(criterion: &mut Criterion) {
    for (name, message) in [
        ("reply with attributes", reply(Outcome::Entry(entry(1)))),
        ("reply with 1,000 entries", reply(Outcome::Listing(listing(1000)))),
        ("reply with 4 KiB", data(4 << 10)),
        ("reply with 1 MiB", data(1 << 20)),
    ] {
        both_ways::<v1::Reply, _>(criterion, name, &message);
    }
    both_ways::<v1::Request, _>(criterion, "request", &request());
}

fn both_ways<W, M>(criterion: &mut Criterion, name: &str, message: &M)
where
    W: Message + Default + From<M>,
    M: Clone + TryFrom<W, Error: std::fmt::Debug>,
{
    let encode = || W::from(message.clone()).encode_to_vec();
    let bytes = Bytes::from(encode());
    let decode = || {
        M::try_from(W::decode(bytes.clone()).expect("it was encoded")).expect("it was a message")
    };
    criterion.bench_function(&format!("codec/encode/{name}"), |bencher| bencher.iter(encode));
    criterion.bench_function(&format!("codec/decode/{name}"), |bencher| bencher.iter(decode));
}

fn listing(entries: u64) -> Listing {
    let one = |number| DirEntry {
        name: name(number),
        kind: FileKind::Regular,
        ino: ino(number),
        cookie: number,
        entry: Some(entry(number)),
        unleased: false,
        target: None,
    };
    Listing { entries: (1..=entries).map(one).collect(), end: true }
}

fn data(size: usize) -> ServerMessage {
    reply(Outcome::Data(ReadData { data: vec![7; size].into(), version: None }))
}

fn reply(outcome: Outcome) -> ServerMessage {
    ServerMessage::Reply(Reply {
        id: RequestId::new(1 << 20).expect("not 0"),
        verifier: Verifier(u64::MAX),
        leases: Leases::ATTRIBUTES,
        changed: Vec::new(),
        result: Ok(outcome),
    })
}

fn request() -> ClientMessage {
    ClientMessage::Request(Request {
        id: RequestId::new(1 << 20).expect("not 0"),
        once: None,
        first: None,
        epoch: Epoch::new(1).expect("not 0"),
        caller: Caller::root(),
        deadline: None,
        released: Vec::new(),
        operation: Operation::Lookup(Lookup { parent: file(1), name: name(1), keep: false }),
    })
}
