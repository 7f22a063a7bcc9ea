//! With real threads and the kernel's scheduler; they need CAP_SYS_NICE. The program is the reader itself.

use std::panic::AssertUnwindSafe;
use std::sync::mpsc;
use std::thread;

use rustix::thread::gettid;

use super::*;

/// An end may set all threads of the process free.
static ALONE: Mutex<()> = Mutex::new(());

/// One whose reader is this thread, and has found its program.
fn following() -> Arc<Escort> {
    let escort = Escort::new(false);
    escort.is_possible.store(true, SeqCst);
    escort.allow();
    ask(&escort, || {});
    assert_eq!(Thread::current().processors().unwrap().count(), 1);
    escort
}

fn ask(escort: &Arc<Escort>, work: impl FnOnce()) {
    escort.serve(Some(gettid().as_raw_pid().cast_unsigned()), work);
}

fn is_lowered_for(escort: &Arc<Escort>, bytes: usize) -> bool {
    let mut is_lowered = false;
    ask(escort, || Company::here().answer(bytes, || is_lowered = Thread::current().is_lowered()));
    is_lowered
}

/// What `work` gives on another thread that has come to this one's processor.
fn beside<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let processor = sched_getcpu();
    let other = || {
        mfs::scheduling::start_afresh();
        Thread::current().pin(processor).unwrap();
        work()
    };
    thread::scope(|scope| scope.spawn(other).join().unwrap())
}

fn company(escort: &Arc<Escort>) -> Company {
    let mut company = Company(None);
    ask(escort, || company = Company::here());
    company
}

/// Has `help` done while a thread that is lowered by `work` runs without a pause, until it is so no more.
fn starve(work: fn(&Arc<Escort>, &(dyn Fn() + Sync)), help: impl FnOnce(&Arc<Escort>)) {
    let (tell, told) = mpsc::channel();
    let reader = thread::spawn(move || {
        let escort = following();
        work(&escort, &|| {
            let this = Thread::current();
            tell.send((Arc::clone(&escort), this)).unwrap();
            while this.is_lowered() {
                thread::yield_now();
            }
        });
    });
    let (escort, lowered) = told.recv().unwrap();
    assert!(lowered.is_lowered());
    help(&escort);
    assert!(!lowered.is_lowered());
    reader.join().unwrap();
}

fn end(escort: &Arc<Escort>) {
    escort.forbid();
    escort.end();
}

/// Whether the next request goes without an escort.
fn pauses(escort: &Escort) -> bool {
    !escort.state.lock().pace.count()
}

#[test]
fn way_is_given_with_small_answers_until_the_end() {
    let _alone = ALONE.lock();
    let all = Thread::current().processors().unwrap();
    let escort = following();
    assert!(is_lowered_for(&escort, LARGE - 1));
    assert!(escort.forbid());
    escort.end();
    assert!(!is_lowered_for(&escort, 0));
    assert_eq!(Thread::current().processors().unwrap(), all);
}

#[test]
fn a_large_answer_sets_the_reader_free() {
    let _alone = ALONE.lock();
    let all = Thread::current().processors().unwrap();
    assert!(!is_lowered_for(&following(), LARGE));
    assert_eq!(Thread::current().processors().unwrap(), all);
}

#[test]
fn so_does_a_request_that_goes_without_whenever_it_comes() {
    let _alone = ALONE.lock();
    for before in 0..40 {
        let escort = following();
        (0..before).for_each(|_| ask(&escort, || {}));
        ask(&escort, || Company::leave_if(|| true));
        assert!(Thread::current().is_ordinary(), "after {before} requests");
    }
}

#[test]
fn the_reader_stays_lowered_unless_he_has_more_to_do() {
    let _alone = ALONE.lock();
    let (escort, this) = (following(), Thread::current());
    ask(&escort, || assert!(this.is_lowered()));
    for asker in [Some(1), None] {
        escort.serve(asker, || {
            Company::rise();
            let answer = || Company::here().answer(0, || assert!(this.is_lowered()));
            eager::at_once(answer);
            assert!(this.is_ordinary());
            answer();
            assert!(this.is_lowered());
            Company::rise();
        });
        assert!(this.is_lowered());
    }
    end(&escort);
}

#[test]
fn who_starves_with_an_answer_is_raised_by_the_end_or_the_next_request() {
    let _alone = ALONE.lock();
    let answer = |escort: &Arc<Escort>, send: &(dyn Fn() + Sync)| {
        let company = company(escort);
        beside(|| company.answer(0, send));
    };
    starve(answer, end);
    starve(answer, |escort| escort.serve(None, || {}));
}

#[test]
fn a_reader_that_starves_is_raised_and_then_there_is_a_pause() {
    let _alone = ALONE.lock();
    let end_with_pause = |escort: &Arc<Escort>| {
        end(escort);
        assert!(pauses(escort));
    };
    starve(|_, wait| wait(), end_with_pause);
    let with_the_lock = |escort: &Arc<Escort>, wait: &(dyn Fn() + Sync)| {
        let _state = escort.state.lock();
        wait();
    };
    starve(with_the_lock, end_with_pause);
}

#[test]
fn there_is_none_after_one_that_has_only_slept() {
    let _alone = ALONE.lock();
    let (tell, told) = mpsc::channel();
    let (wake, woken) = mpsc::channel::<()>();
    let reader = thread::spawn(move || {
        tell.send((following(), Whereabouts::here().unwrap())).unwrap();
        woken.recv().unwrap_err();
        Thread::current().is_ordinary()
    });
    let (escort, whereabouts) = told.recv().unwrap();
    // Not in a sleep on the way there.
    while (0..100).any(|_| whereabouts.is_runnable()) {
        thread::yield_now();
    }
    end(&escort);
    assert!(!pauses(&escort));
    drop(wake);
    assert!(reader.join().unwrap());
}

#[test]
fn a_panic_leaves_nobody_lowered() {
    let _alone = ALONE.lock();
    let escort = following();
    let company = company(&escort);
    beside(|| {
        let send = || std::panic::panic_any(Thread::current().is_lowered());
        let panic = std::panic::catch_unwind(AssertUnwindSafe(|| company.answer(0, send)));
        assert_eq!(panic.unwrap_err().downcast_ref(), Some(&true));
        assert!(Thread::current().is_ordinary());
    });
    end(&escort);
}
