//! A thread that is lent a real-time priority again and again has not run away.
//!
//! In a process of its own: the budget is the process's.

use std::sync::mpsc::channel;
use std::thread;
use std::time::{Duration, Instant};

use ringbeatd::sys::realtime::{enter, is_over_budget, lend, set_budget, settle_loan};

/// Well within the budget; all loans together are three times as much.
const WORK: Duration = Duration::from_millis(40);
const LOANS: usize = 60;

#[test]
fn loans_do_not_add_up() {
    if !ringbeat_test_support::in_own_process() {
        return;
    }
    set_budget().expect("a budget");
    let ((order, ordered), (say, said)) = (channel::<()>(), channel());
    thread::spawn(move || {
        for () in ordered {
            say.send(rustix::thread::gettid()).expect("somebody listens");
            let end = Instant::now() + WORK;
            while Instant::now() < end {
                std::hint::spin_loop();
            }
            settle_loan();
            say.send(rustix::thread::gettid()).expect("somebody listens");
        }
    });
    let lender = thread::spawn(move || {
        if let Err(error) = enter(2) {
            return ringbeat_test_support::skipped(error);
        }
        for _ in 0..LOANS {
            order.send(()).expect("it waits");
            lend(said.recv().expect("it has begun"), || said.recv().expect("it is done"));
            // It goes to sleep as the normal thread that it is.
            thread::sleep(WORK / 8);
        }
        assert!(!is_over_budget());
    });
    lender.join().expect("no assertion failed");
}
