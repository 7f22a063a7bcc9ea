//! Strategies for answers, and for whole messages in both directions.

use std::time::Duration;

use mfs::types::op::{HeldLock, Opened, Outcome, ReadData, Written};
use mfs::types::{
    Errno, ExportId, Incarnation, NodeId, NodeName, NodeNumber, Sequence, Slot, Verifier,
};
use mfs::wire::{
    ClientMessage, Failure, Hello, Leased, MAX_IO, Origin, ProtocolCode, Purpose, Recall, Refusal,
    Reply, Request, ReturnLease, ServerMessage, Versions, Welcome,
};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

use super::{
    attr, caller, data, entry, epoch, ino, leases, listing, lock_kind, open, operation, proof,
    range, request_id, session, stat_fs, target, timestamp, version, xattr,
};

// === answers ===

fn outcome() -> impl Strategy<Value = Outcome> {
    let lock = (lock_kind(), range(), any::<i32>())
        .prop_map(|(kind, range, pid)| Outcome::Lock(HeldLock { kind, range, pid }));
    prop_oneof![
        Just(Outcome::Done(())),
        entry().prop_map(Outcome::Entry),
        (entry(), option::of(proof()), data(), any::<(bool, bool, bool)>()).prop_map(
            |(entry, proof, data, (closed, filled, locked))| {
                Outcome::Opened(Opened { entry, proof, data, closed, filled, locked })
            },
        ),
        attr().prop_map(Outcome::Attr),
        target().prop_map(Outcome::Target),
        (data(), option::of(version()))
            .prop_map(|(data, version)| Outcome::Data(ReadData { data, version })),
        (any::<u32>(), any::<u64>(), option::of(version()), option::of(target()), any::<bool>())
            .prop_map(|(size, offset, version, apart, is_unset)| {
                let unset = is_unset.then_some(Errno::DQuot);
                Outcome::Written(Written { size, offset, version, apart, unset })
            }),
        listing().prop_map(Outcome::Listing),
        stat_fs().prop_map(Outcome::StatFs),
        data().prop_map(Outcome::Value),
        vec(xattr(), 0..5).prop_map(Outcome::Names),
        any::<u64>().prop_map(Outcome::Offset),
        any::<u64>().prop_map(Outcome::Copied),
        vec(timestamp(), 0..4).prop_map(Outcome::Times),
        lock,
    ]
}

fn refusal() -> impl Strategy<Value = Refusal> {
    (select(ProtocolCode::ALL), "\\PC{0,200}")
        .prop_map(|(code, message)| Refusal::new(code, message))
}

fn failure() -> impl Strategy<Value = Failure> {
    prop_oneof![select(Errno::ALL).prop_map(Failure::File), refusal().prop_map(Failure::Protocol),]
}

// === messages ===

/// Whole milliseconds: that is what the wire carries.
fn deadline() -> impl Strategy<Value = Option<Duration>> {
    option::of((1u32..).prop_map(|ms| Duration::from_millis(u64::from(ms))))
}

pub(crate) fn request() -> impl Strategy<Value = Request> {
    let once = (any::<u32>(), 1u64..);
    let first = option::of((session(), any::<u32>(), 1u64..));
    let released = vec(open(), 0..3);
    (request_id(), once, first, epoch(), caller(), deadline(), released, operation()).prop_map(
        |(id, (slot, sequence), first, epoch, caller, deadline, released, operation)| Request {
            id,
            once: Sequence::new(sequence)
                .filter(|_| operation.is_once_only())
                .map(|sequence| (Slot(slot), sequence)),
            first: first.filter(|_| operation.is_once_only()).and_then(|(session, slot, place)| {
                let sequence = Sequence::new(place)?;
                Some(Box::new(Origin { session, slot: Slot(slot), sequence }))
            }),
            epoch,
            caller,
            deadline,
            released,
            operation,
        },
    )
}

fn hello() -> impl Strategy<Value = Hello> {
    let numbers = (any::<u64>(), 1u64.., option::of(session()), option::of(epoch()));
    let purpose = select(vec![Purpose::Control, Purpose::Bulk]);
    let export = option::of((1u32..).prop_filter_map("not 0", ExportId::new));
    let versions = (1u32.., 1u32..);
    (versions, numbers, purpose, export, "[ -~]{0,128}").prop_map(
        |((a, b), (features, incarnation, session, last_epoch), purpose, export, software)| Hello {
            versions: Versions { min: a.min(b), max: a.max(b) },
            features,
            incarnation: Incarnation::new(incarnation).unwrap_or(Incarnation::FIRST),
            session,
            last_epoch,
            purpose,
            export,
            software,
        },
    )
}

fn welcome() -> impl Strategy<Value = Welcome> {
    let server = (session(), any::<[bool; 2]>(), epoch(), any::<u64>());
    let limits = (1u32.., 1..=MAX_IO, 1u32.., 1u32..);
    let node = (any::<[u8; 32]>(), "n[a-z0-9]{0,20}", 1u16.., "[ -~]{0,128}");
    (1u32.., any::<u64>(), server, limits, entry(), node).prop_filter_map(
        "a name",
        |(
            version,
            features,
            (session, [resumed, trusts_root], epoch, verifier),
            (lease_term, max_io, slots, max_in_flight),
            root,
            (node, name, number, software),
        )| {
            Some(Welcome {
                version,
                features,
                session,
                resumed,
                trusts_root,
                epoch,
                verifier: Verifier(verifier),
                lease_term: Duration::from_millis(u64::from(lease_term)),
                max_io,
                slots,
                max_in_flight,
                root,
                node: NodeId::from_digest(node),
                name: NodeName::parse(&name).ok()?,
                number: NodeNumber::new(number)?,
                software,
            })
        },
    )
}

fn leased() -> impl Strategy<Value = Vec<Leased>> {
    prop::collection::vec((ino(), leases()), 1..8)
}

pub(crate) fn client_message() -> impl Strategy<Value = ClientMessage> {
    let lease = (any::<u64>(), leased()).prop_map(|(recall, files)| ReturnLease { recall, files });
    prop_oneof![
        1 => hello().prop_map(ClientMessage::Hello),
        8 => request().prop_map(ClientMessage::Request),
        1 => lease.prop_map(ClientMessage::Return),
        1 => request_id().prop_map(ClientMessage::Cancel),
        1 => request_id().prop_map(ClientMessage::Renew),
        1 => request_id().prop_map(ClientMessage::Drain),
        1 => Just(ClientMessage::Goodbye),
    ]
}

pub(crate) fn server_message() -> impl Strategy<Value = ServerMessage> {
    let recall = (any::<u64>(), leased(), any::<u32>())
        .prop_map(|(id, files, deadline_ms)| Recall { id, files, deadline_ms });
    let result = prop_oneof![4 => outcome().prop_map(Ok), 1 => failure().prop_map(Err)];
    let changed = proptest::collection::vec(attr(), 0..3);
    let reply = (request_id(), any::<u64>(), leases(), changed, result).prop_map(
        |(id, verifier, leases, changed, result)| Reply {
            id,
            verifier: Verifier(verifier),
            leases,
            changed,
            result,
        },
    );
    prop_oneof![
        1 => welcome().prop_map(|welcome| ServerMessage::Welcome(Box::new(welcome))),
        8 => reply.prop_map(ServerMessage::Reply),
        1 => recall.prop_map(ServerMessage::Recall),
        1 => refusal().prop_map(ServerMessage::Refused),
    ]
}
