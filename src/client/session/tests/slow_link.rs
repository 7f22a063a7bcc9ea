//! Requests with data that queue behind each other for long, and syncs that take long.

use super::model::{PATIENCE, World};
use super::stories::{answer, opened, write};
use crate::client::session::{Event, Lane};
use crate::types::{Errno, OpenFlags, OpenId, op};
use crate::wire::features;

/// The next one is answered after most of a caller's patience.
fn answer_slowly(world: &mut World) {
    world.now += PATIENCE * 2 / 3;
    world.step(Event::Tick);
    assert!(world.serve(Lane::Bulk) && world.hear(Lane::Bulk));
}

#[test]
fn nobody_times_out_in_a_queue_that_moves() {
    let mut world = opened(OpenFlags::empty());
    for id in [(); 5].map(|()| world.submit(write(1))) {
        answer_slowly(&mut world);
        assert_eq!(answer(&world, id), Ok(()));
    }
}

#[test]
fn the_queue_is_not_gone_through_for_each_answer() {
    let mut world = opened(OpenFlags::empty());
    let [.., last] = [(); 3].map(|()| world.submit(write(1)));
    answer_slowly(&mut world);
    let deadline = world.now + PATIENCE;
    world.now += PATIENCE / 1_000;
    assert!(world.serve(Lane::Bulk) && world.hear(Lane::Bulk) && world.session.has(last));
    assert_eq!(world.session.next_deadline(), Some(deadline));
}

#[test]
fn what_overtakes_a_request_does_not_prolong_it() {
    let mut world = opened(OpenFlags::empty());
    let stuck = world.submit(write(1));
    world.lines.get_mut(&Lane::Bulk).unwrap().requests.clear();
    world.now += PATIENCE / 4;
    for _ in 0..2 {
        world.submit(write(1));
        answer_slowly(&mut world);
    }
    assert_eq!(answer(&world, stuck), Err(Errno::TimedOut));
}

#[test]
fn data_puts_no_renewal_off() {
    let mut world = opened(OpenFlags::empty());
    world.server.features = features::LEASES;
    world.restart();
    world.run_dry();
    let due = world.session.renewal_due().unwrap();
    world.now += world.session.renewal_interval() / 2;
    world.submit(write(1));
    assert_eq!(world.session.renewal_due(), Some(due));
}

#[test]
fn a_sync_is_waited_for_as_long_as_its_node_answers() {
    let mut world = opened(OpenFlags::empty());
    let sync = world.submit(op::Sync { open: OpenId::FIRST, data_only: false });
    for _ in 0..5 {
        world.submit(write(1));
        answer_slowly(&mut world);
    }
    assert!(!world.answers.contains_key(&sync));
    world.now += PATIENCE;
    world.step(Event::Tick);
    assert_eq!(answer(&world, sync), Err(Errno::TimedOut));
}
