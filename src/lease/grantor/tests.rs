//! What the grantor does, event by event; how it all fits together is shown by `tests/lease`.

use super::restless::{REFUSALS, RESTLESS};
use super::sessions::FREED_AT_ONCE;
use super::*;

const TERM: Duration = Duration::from_secs(10);
const A: Leases = Leases::ATTRIBUTES;
const D: Leases = Leases::DIRECTORY;
const B: Leases = Leases::WRITE_BEHIND;

fn ino(number: u64) -> InodeNo {
    InodeNo::new(number).expect("not 0")
}

fn session(number: u64) -> SessionId {
    SessionId::new(number).expect("not 0")
}

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// A grantor with two sessions.
fn grantor(grace: Option<Grace>) -> Grantor {
    let terms = Terms { term: TERM, patience: at(5), files_per_session: 3 };
    let mut grantor = Grantor::new(terms, grace);
    grantor.step(at(0), Event::Attached(session(1)));
    grantor.step(at(0), Event::Attached(session(2)));
    grantor
}

fn grant(grantor: &mut Grantor, now: u64, of: u64, touch: Touch) -> bool {
    let reading = grantor.begin_reading();
    !grantor.grant(at(now), session(of), reading, None, &[touch])[0].is_empty()
}

fn change(id: ChangeId, of: u64, touches: &[Touch]) -> Event {
    Event::Change { id, session: Some(session(of)), touches: touches.to_vec() }
}

#[test]
fn a_change_waits_for_the_return_of_what_others_hold() {
    let mut grantor = grantor(None);
    assert!(grant(&mut grantor, 0, 1, (ino(1), A)) && grant(&mut grantor, 0, 2, (ino(1), A)));
    let asked = grantor.step(at(1), change(7, 1, &[(ino(1), A)]));
    assert_eq!(asked, [Action::Recall(session(2), 1, vec![(ino(1), A)])]);
    assert!(!grant(&mut grantor, 1, 2, (ino(1), A)), "a change is announced");
    let late = Event::Returned(session(2), 9, vec![(ino(1), A)]);
    assert_eq!(grantor.step(at(1), late), [], "that recall was never sent");
    let answer = Event::Returned(session(2), 1, vec![(ino(1), A)]);
    assert_eq!(grantor.step(at(1), answer.clone()), [Action::Admit(7)]);
    grantor.step(at(1), Event::Done(7));
    assert!(grant(&mut grantor, 1, 2, (ino(1), A)));
    grantor.step(at(1), answer);
    assert_eq!(grantor.holders_of(ino(1)).len(), 2, "an answer that comes twice takes nothing");
}

#[test]
fn what_is_returned_unasked_is_asked_for() {
    let mut grantor = grantor(None);
    assert!(grant(&mut grantor, 0, 1, (ino(1), A)));
    let unasked = Event::Returned(session(1), 0, vec![(ino(1), A), (ino(2), A)]);
    let asked = grantor.step(at(1), unasked);
    assert_eq!(asked, [Action::Recall(session(1), 1, vec![(ino(1), A)])]);
    assert!(!grant(&mut grantor, 1, 1, (ino(1), A)));
    grantor.step(at(1), Event::Returned(session(1), 1, vec![(ino(1), A)]));
    assert!(grantor.is_idle());
}

#[test]
fn the_victim_of_a_name_is_asked_for_from_its_changer_too() {
    let mut grantor = grantor(None);
    assert!(grant(&mut grantor, 0, 1, (ino(1), A)) && grant(&mut grantor, 0, 1, (ino(9), D)));
    assert_eq!(grantor.step(at(1), change(7, 1, &[(ino(9), D | A)])), [Action::Admit(7)]);
    let found = Event::Extend { id: 7, touches: vec![(ino(1), A), (ino(9), A)] };
    let asked = grantor.step(at(1), found);
    assert_eq!(asked, [Action::Recall(session(1), 1, vec![(ino(1), A)])]);
    let answer = Event::Returned(session(1), 1, vec![(ino(1), A)]);
    assert_eq!(grantor.step(at(1), answer), [Action::Admit(7)]);
}

#[test]
fn changes_of_one_directory_take_turns() {
    let mut grantor = grantor(None);
    let [p, q] = [(ino(1), D | A), (ino(2), D | A)];
    assert_eq!(grantor.step(at(0), change(1, 1, &[p])), [Action::Admit(1)]);
    assert_eq!(grantor.step(at(0), change(2, 2, &[q, p, p])), []);
    assert_eq!(grantor.step(at(0), change(3, 1, &[q])), []);
    assert_eq!(grantor.step(at(0), change(4, 1, &[(ino(1), A)])), [Action::Admit(4)]);
    // It removes directory 2, in which others wait for their turn behind it.
    let found = Event::Extend { id: 1, touches: vec![q] };
    assert_eq!(grantor.step(at(0), found), [Action::Admit(1)], "it waits for no other change");
    assert_eq!(grantor.step(at(0), Event::Done(1)), [Action::Admit(2)]);
    assert_eq!(grantor.step(at(0), Event::Done(2)), [Action::Admit(3)]);
    grantor.step(at(0), Event::Done(3));
    grantor.step(at(0), Event::Done(4));
    assert!(grantor.is_idle());
}

#[test]
fn who_is_silent_lapses_and_who_talks_without_answering_is_cut() {
    let mut grantor = grantor(None);
    assert!(grant(&mut grantor, 0, 1, (ino(1), A)) && grant(&mut grantor, 0, 2, (ino(1), A)));
    grantor.step(at(1), Event::Change { id: 7, session: None, touches: vec![(ino(1), A)] });
    grantor.step(at(7), Event::Heard(session(2)));
    assert_eq!(grantor.step(at(7), Event::Tick), [Action::Cut(session(2))]);
    assert_eq!(grantor.step(at(10), Event::Tick), [], "the first has lapsed");
    // It may be answered while it is being cut, and then counts from there.
    grantor.step(at(12), Event::Heard(session(2)));
    assert_eq!(grantor.step(at(17), Event::Tick), []);
    assert!(!grant(&mut grantor, 17, 2, (ino(2), A)), "it is cut");
    assert_eq!(grantor.step(at(22), Event::Tick), [Action::Admit(7)]);
}

#[test]
fn who_carries_data_has_longer_to_answer_but_not_for_ever() {
    for (carries_until, cut_at) in [(0, 1 + 5), (3, 3 + TERM.as_secs()), (60, 1 + 4 * 5)] {
        let mut grantor = grantor(None);
        assert!(grant(&mut grantor, 0, 1, (ino(1), A)));
        grantor.step(at(1), change(7, 2, &[(ino(1), A)]));
        let is_cut = |now: &u64| {
            let word = if *now <= carries_until { Event::Carried } else { Event::Heard };
            grantor.step(at(*now), word(session(1)));
            grantor.step(at(*now), Event::Tick) == [Action::Cut(session(1))]
        };
        assert_eq!((1..60).find(is_cut), Some(cut_at));
    }
}

#[test]
fn a_greeting_frees_what_its_client_forgot() {
    let mut grantor = grantor(None);
    assert!(grant(&mut grantor, 0, 1, (ino(1), A)));
    grantor.step(at(1), change(7, 2, &[(ino(1), A)]));
    assert_eq!(grantor.step(at(1), Event::Attached(session(1))), [Action::Admit(7)]);
}

#[test]
fn a_greeting_does_not_free_what_its_client_has_yet_to_tell_of() {
    for lease in [Leases::HANDLE, Leases::WRITE_BEHIND, Leases::DATA_READ, Leases::DATA_WRITE] {
        let (mut grantor, touch) = (grantor(None), (ino(1), lease));
        assert!(grant(&mut grantor, 0, 1, touch) && grant(&mut grantor, 0, 1, (ino(1), A)));
        grantor.step(at(1), change(7, 2, &[(ino(1), lease | A)]));
        let asked = grantor.step(at(2), Event::Attached(session(1)));
        assert_eq!(asked, [Action::Recall(session(1), 2, vec![touch])]);
        let returned = Event::Returned(session(1), 2, vec![touch]);
        assert_eq!(grantor.step(at(2), returned), [Action::Admit(7)]);
    }
}

#[test]
fn who_greets_again_and_again_and_returns_nothing_is_cut() {
    let mut grantor = grantor(None);
    assert!(grant(&mut grantor, 0, 1, (ino(1), Leases::WRITE_BEHIND)));
    let is_cut = |now: &u64| {
        grantor.step(at(*now), Event::Attached(session(1)));
        grantor.step(at(*now), Event::Tick) == [Action::Cut(session(1))]
    };
    assert_eq!((1..60).find(is_cut), Some(1 + TERM.as_secs() + 5));
}

/// When a session is cut that greets at 2 s and at 30 s, carries data until 70 s, and never returns the first file.
fn cut_after_greetings(others: &[(u64, Event)]) -> Option<u64> {
    let mut grantor = grantor(None);
    assert!([1, 2].iter().all(|file| grant(&mut grantor, 0, 1, (ino(*file), Leases::DATA_WRITE))));
    (1..100).find(|now| {
        let word = match now {
            2 | 30 => Event::Attached,
            ..=70 => Event::Carried,
            _ => Event::Heard,
        };
        grantor.step(at(*now), word(session(1)));
        grant(&mut grantor, *now, 1, (ino(3), A));
        for (_, event) in others.iter().filter(|(when, _)| when == now) {
            grantor.step(at(*now), event.clone());
        }
        grantor.step(at(*now), Event::Tick) == [Action::Cut(session(1))]
    })
}

#[test]
fn what_nobody_wants_has_time_after_a_greeting_while_data_is_under_way() {
    let (idle, touch) = (Some(70 + TERM.as_secs()), (ino(2), Leases::DATA_WRITE));
    assert_eq!(cut_after_greetings(&[]), idle);
    let returned = Event::Returned(session(1), 1, vec![touch]);
    assert_eq!(cut_after_greetings(&[(5, change(7, 2, &[touch])), (6, returned)]), idle);
}

#[test]
fn who_wants_something_waits_no_longer_for_that() {
    let wants = |touch| change(7, 2, &[touch]);
    let data = (ino(1), Leases::DATA);
    assert_eq!(cut_after_greetings(&[(1, wants(data))]), Some(2 + 4 * 5), "before a greeting");
    assert_eq!(cut_after_greetings(&[(25, wants(data))]), Some(25 + 4 * 5), "between two");
    assert_eq!(cut_after_greetings(&[(40, Event::Noticed(vec![data]))]), Some(40 + 4 * 5));
    assert_eq!(cut_after_greetings(&[(40, wants((ino(3), A)))]), Some(40 + 4 * 5), "another file");
}

#[test]
fn grace_ends_with_the_last_greeting_or_in_time() {
    let event = || change(7, 1, &[(ino(1), A)]);
    let grace = |awaited: &[u64]| Grace { awaited: awaited.iter().copied().collect(), until: TERM };
    let mut known = grantor(Some(grace(&[5, 6])));
    assert_eq!(known.step(at(0), event()), []);
    assert_eq!(known.step(at(0), Event::Greeted(5)), []);
    assert_eq!(known.step(at(0), Event::Greeted(6)), [Action::Admit(7)]);
    let mut unknown = grantor(Some(grace(&[])));
    assert_eq!(unknown.step(at(0), event()), []);
    assert_eq!(unknown.step(at(0), Event::Greeted(6)), [], "it is not known who else there is");
    assert_eq!(unknown.step(at(9), Event::Tick), []);
    assert_eq!(unknown.step(at(10), Event::Tick), [Action::Admit(7)]);
}

#[test]
fn what_a_session_holds_is_bounded_and_restless_files_are_not_leased() {
    let mut grantor = grantor(None);
    let granted = (1..=4).filter(|number| grant(&mut grantor, 0, 1, (ino(*number), A))).count();
    assert_eq!((granted, grantor.len()), (3, 3));
    for id in 0..=u64::from(RESTLESS) {
        assert!(grant(&mut grantor, 0, 2, (ino(1), A)), "{id}");
        grantor.step(at(0), change(id, 1, &[(ino(1), A)]));
        grantor.step(at(0), Event::Returned(session(2), id + 1, vec![(ino(1), A)]));
        grantor.step(at(0), Event::Done(id));
    }
    assert!(!grant(&mut grantor, 0, 2, (ino(1), A)));
    grantor.step(at(2), Event::Tick);
    assert!(grant(&mut grantor, 2, 2, (ino(1), A)));
}

#[test]
fn who_asks_often_between_two_changes_is_leased_a_restless_file() {
    let mut grantor = grantor(None);
    (0..=RESTLESS).for_each(|_| grantor.restless.stir(at(0), ino(1)));
    for changed in [Event::Noticed(vec![(ino(1), A)]), Event::Tick] {
        assert!(!(0..REFUSALS).any(|_| grant(&mut grantor, 0, 1, (ino(1), A))));
        grantor.step(at(0), changed);
    }
    assert!(grant(&mut grantor, 0, 1, (ino(1), A)));
    assert!(!grant(&mut grantor, 0, 1, (ino(1), Leases::HANDLE)));
    assert!(!grant(&mut grantor, 0, 2, (ino(1), A)), "he has not asked often");
    assert!(grant(&mut grantor, 0, 2, (ino(1), Leases::PLACE)));
}

#[test]
fn who_comes_upon_what_he_keeps_back_himself_makes_no_file_restless() {
    let mut grantor = grantor(None);
    for id in 0..=2 * u64::from(RESTLESS) {
        assert!(grant(&mut grantor, 0, 1, (ino(1), Leases::WRITE_BEHIND)), "{id}");
        grantor.step(at(0), change(id, 1, &[]));
        let found = Event::Extend { id, touches: vec![(ino(1), Leases::WRITE_BEHIND)] };
        let asked = grantor.step(at(0), found);
        assert_eq!(
            asked,
            [Action::Recall(session(1), id + 1, vec![(ino(1), Leases::WRITE_BEHIND)])]
        );
        grantor
            .step(at(0), Event::Returned(session(1), id + 1, vec![(ino(1), Leases::WRITE_BEHIND)]));
        grantor.step(at(0), Event::Done(id));
    }
}

#[test]
fn who_has_announced_a_change_is_asked_for_what_he_keeps_back_only_if_that_is_named() {
    let mut grantor = grantor(None);
    assert!(grant(&mut grantor, 0, 1, (ino(1), B)));
    grantor.step(at(0), change(7, 1, &[(ino(1), Leases::CONTENTS)]));
    let mut extend =
        |found| grantor.step(at(0), Event::Extend { id: 7, touches: vec![(ino(1), found)] });
    assert_eq!(extend(A), [Action::Admit(7)]);
    assert_eq!(extend(B), [Action::Recall(session(1), 1, vec![(ino(1), B)])]);
}

#[test]
fn who_keeps_back_names_in_all_directories_of_a_change_goes_before_those_who_wait_for_him() {
    let mut grantor = grantor(None);
    assert!([1, 2].iter().all(|directory| grant(&mut grantor, 0, 1, (ino(*directory), D | B))));
    for (id, directory) in [(7, 1), (8, 2)] {
        let asked = grantor.step(at(0), change(id, 2, &[(ino(directory), D)]));
        assert!(matches!(asked[..], [Action::Recall(..)]));
    }
    assert_eq!(grantor.step(at(0), change(9, 1, &[(ino(1), D), (ino(3), D)])), []);
    assert_eq!(
        grantor.step(at(0), change(10, 1, &[(ino(1), D), (ino(2), D)])),
        [Action::Admit(10)]
    );
}

#[test]
fn when_anything_may_have_changed_all_is_asked_for() {
    let mut grantor = grantor(None);
    assert!(grant(&mut grantor, 0, 1, (ino(1), A)) && grant(&mut grantor, 0, 1, (ino(2), D)));
    let reading = grantor.begin_reading();
    let asked = grantor.step(at(1), Event::Overflowed);
    assert_eq!(asked, [Action::Recall(session(1), 1, vec![(ino(1), A), (ino(2), D)])]);
    let given = grantor.grant(at(1), session(2), reading, None, &[(ino(3), A)]);
    assert_eq!(given[..], [Leases::empty()]);
    assert_eq!(grantor.step(at(1), Event::Overflowed), [], "it was asked for already");
}

#[test]
fn who_holds_and_who_waits_can_be_asked() {
    let mut grantor = grantor(Some(Grace { awaited: [5].into(), until: TERM }));
    assert_eq!(grantor.grace_until(), Some(TERM));
    grantor.step(at(0), Event::Greeted(5));
    assert_eq!(grantor.grace_until(), None);
    assert!(grant(&mut grantor, 0, 1, (ino(1), A)));
    grantor.step(at(2), Event::Heard(session(1)));
    grantor.step(at(3), change(7, 2, &[(ino(1), A)]));
    let held = grantor.holders_of(ino(1));
    assert_eq!((held[0].session, held[0].leases), (session(1), A));
    assert_eq!((held[0].since, held[0].asked), (Some(at(0)), Some(at(3))));
    assert_eq!(grantor.heard(session(1)), Some(at(2)));
    let all = A | B;
    assert_eq!(grantor.changes_of(ino(1)), [(7, Some(session(2)), all, false)]);
    grantor.step(at(4), Event::Returned(session(1), 1, vec![(ino(1), A)]));
    assert_eq!(grantor.changes_of(ino(1)), [(7, Some(session(2)), all, true)]);
    grantor.step(at(4), Event::Done(7));
    assert_eq!(grantor.changes_of(ino(1)), []);
}

/// Its kernel gives the file's pages back only when it has those that it is reading, and only then its opens are given back.
#[test]
fn who_may_open_a_file_unasked_waits_with_its_readings_for_nobody() {
    let mut grantor = grantor(None);
    let opens = (ino(1), Leases::HANDLE);
    assert!(grant(&mut grantor, 0, 1, opens));
    let fill = |id| Event::Fill { id, session: session(1), ino: ino(1), writes: false };
    let read = |grantor: &mut Grantor, id| {
        assert_eq!(grantor.step(at(1), fill(id)), [Action::Admit(id)]);
        let reading = grantor.begin_reading();
        let granted = grantor.grant_data(at(1), session(1), reading, id, ino(1), false);
        grantor.step(at(1), Event::Done(id));
        granted
    };
    let writes = change(7, 2, &[(ino(1), Leases::HANDLE | Leases::DATA_READ)]);
    assert_eq!(grantor.step(at(1), writes), [Action::Recall(session(1), 1, vec![opens])]);
    assert_eq!(read(&mut grantor, 8), Leases::empty(), "it keeps nothing that is asked for");
    let answer = Event::Returned(session(1), 1, vec![opens]);
    assert_eq!(grantor.step(at(1), answer), [Action::Admit(7)]);
    grantor.step(at(1), Event::Done(7));
    assert!(grant(&mut grantor, 1, 1, opens));
    assert_eq!(read(&mut grantor, 9), Leases::DATA_READ);
}

#[test]
fn what_is_written_is_kept_back_while_nobody_else_looks() {
    let mut grantor = grantor(None);
    assert!(grant(&mut grantor, 0, 1, (ino(1), A)) && grant(&mut grantor, 0, 1, (ino(1), B)));
    assert!(!grant(&mut grantor, 0, 2, (ino(1), A)), "it would be old");
    assert!(!grant(&mut grantor, 0, 2, (ino(1), B)));
    let looks = change(7, 2, &[(ino(1), B)]);
    assert_eq!(grantor.step(at(1), looks), [Action::Recall(session(1), 1, vec![(ino(1), B)])]);
    // What it had kept back it writes, and waits for nobody with that.
    let writes = change(8, 1, &[(ino(1), Leases::CONTENTS)]);
    assert_eq!(grantor.step(at(1), writes), [Action::Admit(8)]);
    assert!(!grant(&mut grantor, 1, 1, (ino(1), B)), "it is asked for that");
    grantor.step(at(1), Event::Done(8));
    let answer = Event::Returned(session(1), 1, vec![(ino(1), B)]);
    assert_eq!(grantor.step(at(1), answer), [Action::Admit(7)]);
    assert!(!grant(&mut grantor, 1, 1, (ino(1), B)), "somebody looks");
    grantor.step(at(1), Event::Done(7));
    assert!(grant(&mut grantor, 1, 1, (ino(1), B)));
}

/// He returns the lease when all is done that he has answered, and others wait for that.
#[test]
fn who_may_remove_names_later_goes_before_those_who_wait_for_him() {
    let mut grantor = grantor(None);
    let [p, q] = [(ino(1), D | A), (ino(2), D | A)];
    assert!(grant(&mut grantor, 0, 1, (ino(1), D | B)));
    assert_eq!(grantor.step(at(0), change(1, 1, &[p])), [Action::Admit(1)]);
    let asked = grantor.step(at(0), change(2, 2, &[p, q]));
    assert_eq!(asked, [Action::Recall(session(1), 1, vec![(ino(1), D | B)])]);
    let names = Event::Returned(session(1), 1, vec![(ino(1), D)]);
    assert_eq!(grantor.step(at(0), names), []);
    // The first is being done; these were answered, too. What concerns two directories never was.
    assert_eq!(grantor.step(at(0), change(3, 1, &[p])), []);
    assert_eq!(grantor.step(at(0), change(4, 1, &[p])), []);
    assert_eq!(grantor.step(at(0), change(5, 1, &[p, q])), []);
    assert_eq!(grantor.step(at(0), Event::Done(1)), [Action::Admit(3)]);
    assert_eq!(grantor.step(at(0), Event::Done(3)), [Action::Admit(4)]);
    assert_eq!(grantor.step(at(0), Event::Done(4)), []);
    let last = Event::Returned(session(1), 1, vec![(ino(1), B)]);
    assert_eq!(grantor.step(at(0), last), [Action::Admit(2)]);
    assert_eq!(grantor.step(at(0), Event::Done(2)), [Action::Admit(5)]);
    grantor.step(at(0), Event::Done(5));
    assert!(grantor.is_idle());
}

#[test]
fn who_has_closed_a_file_keeps_nothing_of_it_back() {
    let mut grantor = grantor(None);
    assert!(grant(&mut grantor, 0, 1, (ino(1), B)));
    assert!(grantor.step(at(1), change(7, 2, &[(ino(1), A)])).len() == 1, "it is asked for it");
    let closed = Event::Closed(session(1), (ino(1), B));
    assert_eq!(grantor.step(at(1), closed), [Action::Admit(7)]);
    let late = Event::Returned(session(1), 1, vec![(ino(1), B)]);
    assert_eq!(grantor.step(at(1), late), []);
    grantor.step(at(1), Event::Done(7));
    assert!(grantor.is_idle(), "{grantor:?}");
}

/// As when a mount gives back two things of a directory at one moment, or local changes of two kinds are noticed together.
#[test]
fn who_returns_a_file_that_a_recall_names_twice_is_not_cut_off() {
    let twice = vec![(ino(1), A), (ino(1), D)];
    for event in [Event::Returned(session(1), 0, twice.clone()), Event::Noticed(twice.clone())] {
        let mut grantor = grantor(None);
        assert!(grant(&mut grantor, 0, 1, (ino(1), A | D)));
        assert_eq!(grantor.step(at(1), event), [Action::Recall(session(1), 1, twice.clone())]);
        grantor.step(at(1), Event::Returned(session(1), 1, twice.clone()));
        assert!(grantor.is_idle(), "{grantor:?}");
        grantor.step(at(7), Event::Heard(session(1)));
        assert_eq!(grantor.step(at(7), Event::Tick), []);
    }
}

/// A grantor whose first session holds leases on so many files.
fn holding(files: usize) -> Grantor {
    let terms = Terms { term: TERM, patience: at(4), files_per_session: files };
    let mut grantor = Grantor::new(terms, None);
    grantor.step(at(0), Event::Attached(session(1)));
    for number in 1..=files as u64 {
        grantor.hold(at(0), session(1), (ino(number), A));
    }
    grantor
}

#[test]
fn who_is_gone_loses_his_leases_in_steps_and_first_those_that_are_waited_for() {
    for (now, going) in [(at(1), Event::Left(session(1))), (TERM, Event::Tick)] {
        let mut grantor = holding(3 * FREED_AT_ONCE);
        let last = grantor.len() as u64;
        grantor.step(at(1), change(7, 2, &[(ino(last), A)]));
        assert_eq!(grantor.step(now, going), [Action::Admit(7)]);
        assert_eq!(grantor.len(), 2 * FREED_AT_ONCE);
        grantor.step(now, change(8, 2, &[(ino(last - 1), A)]));
        let named = grantor.next_to_free(session(1));
        assert_eq!(grantor.step(now, Event::Tick), [Action::Admit(8)]);
        assert!(named.iter().all(|ino| !grantor.is_held(*ino, A)));
        assert_eq!([named.len(), grantor.len()], [FREED_AT_ONCE; 2]);
        for event in [Event::Done(7), Event::Done(8), Event::Tick] {
            grantor.step(now, event);
        }
        assert!(grantor.is_idle() && grantor.lapsing(now).next().is_none());
    }
}

#[test]
fn who_has_left_is_granted_nothing_and_forgotten_though_he_is_heard() {
    let mut grantor = holding(2 * FREED_AT_ONCE);
    grantor.step(at(1), Event::Left(session(1)));
    grantor.step(at(1), Event::Heard(session(1)));
    assert!(!grant(&mut grantor, 1, 1, (ino(1), A)));
    grantor.step(at(1), Event::Tick);
    assert!(grantor.is_idle() && grantor.heard(session(1)).is_none());
}

#[test]
fn who_is_heard_while_he_lapses_keeps_what_he_is_granted_then() {
    let mut grantor = holding(2 * FREED_AT_ONCE);
    grantor.step(TERM, Event::Tick);
    grantor.step(TERM, Event::Heard(session(1)));
    assert!(grant(&mut grantor, TERM.as_secs(), 1, (ino(1), A)));
    grantor.step(TERM, Event::Tick);
    assert_eq!(grantor.held(session(1), ino(1)), A);
}

#[test]
fn very_many_leases_may_take_longer_to_come_back() {
    let cut_at = |files: usize| {
        let (mut grantor, session) = (holding(files), session(1));
        grantor.step(at(0), Event::Overflowed);
        (1..100).find(|second| {
            grantor.step(at(*second), Event::Heard(session));
            grantor.step(at(*second), Event::Tick) == [Action::Cut(session)]
        })
    };
    assert_eq!([sessions::MANY, sessions::MANY + 1].map(cut_at), [Some(4), Some(16)]);
}
