//! Locks that are refused, given up or lost: the server is left with what their owner is known to hold.

use super::model::World;
use super::stories::{answer, lock, opened};
use crate::client::session::Lane;
use crate::types::op::LockKind::{Exclusive, Shared, Unlock};
use crate::types::op::{LockFamily, LockKind, LockRange, Operation, SetLock};
use crate::types::{Errno, OpenFlags, OpenId};

fn of_bytes(kind: LockKind, start: u64, end: u64) -> SetLock {
    SetLock { kind, range: LockRange { start, end }, ..lock(1, false) }
}

/// The locks that the server has executed since this was asked last, when all is done.
fn done(world: &mut World) -> Vec<(LockKind, u64, u64)> {
    world.run_dry();
    let of_lock = |operation| match operation {
        Operation::SetLock(SetLock { kind, range, .. }) => Some((kind, range.start, range.end)),
        _ => None,
    };
    world.server.done.drain(..).filter_map(of_lock).collect()
}

#[test]
fn who_gives_up_holds_what_he_held_before() {
    let mut world = opened(OpenFlags::empty());
    world.submit(of_bytes(Shared, 0, 3));
    world.submit(of_bytes(Shared, 6, 7));
    done(&mut world);
    let id = world.submit(SetLock { wait: true, ..of_bytes(Exclusive, 2, 9) });
    world.give_up(id);
    let undone =
        [(Exclusive, 2, 9), (Shared, 2, 3), (Unlock, 4, 5), (Shared, 6, 7), (Unlock, 8, 9)];
    assert_eq!(done(&mut world), undone);
}

#[test]
fn who_asks_again_is_granted_it_after_the_undoing() {
    for family in [LockFamily::Range, LockFamily::Flock] {
        let mut world = opened(OpenFlags::empty());
        let wanted = SetLock { family, ..of_bytes(Exclusive, 0, 9) };
        let first = world.submit(SetLock { wait: true, ..wanted.clone() });
        world.give_up(first);
        let second = world.submit(wanted);
        assert_eq!(done(&mut world), [(Exclusive, 0, 9), (Unlock, 0, 9), (Exclusive, 0, 9)]);
        assert_eq!(answer(&world, second), Ok(()));
    }
}

#[test]
fn a_flock_that_could_not_be_changed_is_not_taken_again() {
    let mut world = opened(OpenFlags::empty());
    let flock = |kind| SetLock { family: LockFamily::Flock, kind, ..lock(1, false) };
    world.submit(flock(Shared));
    world.run_dry();
    world.server.foreign_locks.insert(OpenId::FIRST);
    let id = world.submit(flock(Exclusive));
    done(&mut world);
    assert_eq!(answer(&world, id), Err(Errno::Again));
    world.server.foreign_locks.clear();
    world.restart();
    assert_eq!(done(&mut world), []);
}

#[test]
fn an_open_that_has_lost_a_lock_keeps_no_other() {
    let mut world = opened(OpenFlags::empty());
    world.submit(of_bytes(Shared, 0, 3));
    world.submit(of_bytes(Shared, 6, 7));
    done(&mut world);
    world.restart();
    world.connect(Lane::Control);
    // The open, and the first lock.
    for is_refused in [false, true] {
        world.server.foreign_locks.extend(is_refused.then_some(OpenId::FIRST));
        world.serve(Lane::Control);
        world.hear(Lane::Control);
    }
    world.server.foreign_locks.clear();
    world.run_dry();
    assert!(world.server.locks.is_empty());
}
