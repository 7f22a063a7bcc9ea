//! With real threads and the kernel's scheduler; they need CAP_SYS_NICE. The program is the reader itself.

use std::sync::mpsc;
use std::thread;

use rustix::thread::gettid;

use super::*;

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
    escort.serve(gettid().as_raw_pid().cast_unsigned(), work);
}

fn is_lowered_for(escort: &Arc<Escort>, bytes: usize) -> bool {
    let mut is_lowered = false;
    ask(escort, || Company::here().answer(bytes, || is_lowered = Thread::current().is_lowered()));
    assert!(Thread::current().is_ordinary());
    is_lowered
}

/// Has `help` done while a reader is lowered, who goes on when he is so no more.
fn starve(help: impl FnOnce(&Arc<Escort>)) {
    let (tell, told) = mpsc::channel();
    let reader = thread::spawn(move || {
        let (this, escort) = (Thread::current(), following());
        let send = || {
            tell.send((Arc::clone(&escort), this)).unwrap();
            while this.is_lowered() {
                thread::yield_now();
            }
        };
        ask(&escort, || Company::here().answer(0, send));
    });
    let (escort, lowered) = told.recv().unwrap();
    assert!(lowered.is_lowered());
    help(&escort);
    assert!(!lowered.is_lowered());
    reader.join().unwrap();
}

#[test]
fn way_is_given_with_small_answers_until_the_end() {
    let all = Thread::current().processors().unwrap();
    let escort = following();
    assert!(is_lowered_for(&escort, LARGE - 1));
    assert!(escort.forbid());
    assert!(!is_lowered_for(&escort, 0));
    escort.end();
    assert_eq!(Thread::current().processors().unwrap(), all);
}

#[test]
fn a_large_answer_sets_the_reader_free() {
    let all = Thread::current().processors().unwrap();
    assert!(!is_lowered_for(&following(), LARGE));
    assert_eq!(Thread::current().processors().unwrap(), all);
}

#[test]
fn who_starves_is_raised_by_the_end_or_the_next_request() {
    starve(|escort| escort.end());
    starve(|escort| ask(escort, || {}));
}

#[test]
fn a_panic_leaves_nobody_lowered() {
    let escort = following();
    ask(&escort, || {
        let panics = || Company::here().answer(0, || panic!("on purpose"));
        assert!(std::panic::catch_unwind(panics).is_err());
    });
    assert!(Thread::current().is_ordinary());
    escort.end();
}
