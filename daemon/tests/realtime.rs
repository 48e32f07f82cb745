//! A real-time thread that runs away loses its priority before it takes the core for long.
//!
//! In a process of its own: the budget is the process's.

use std::time::{Duration, Instant};

use ringbeatd::sys::realtime::{enter, is_over_budget, set_budget, thread_cpu_ns};

use crate::policy;

#[test]
fn over_budget_is_back_to_normal() {
    if !ringbeat_test_support::in_own_process() {
        return;
    }
    set_budget().expect("a budget");
    let ran_away = std::thread::spawn(|| {
        if let Err(error) = enter(1) {
            return ringbeat_test_support::skipped(error);
        }
        assert_eq!((is_over_budget(), policy::policy().as_str()), (false, "1"), "SCHED_FIFO");
        let end = Instant::now() + Duration::from_secs(4);
        while !is_over_budget() && Instant::now() < end {
            std::hint::spin_loop();
        }
        assert!(is_over_budget(), "four seconds without a pause were not noticed");
        assert_eq!(policy::policy(), "0", "SCHED_OTHER again");
    });
    ran_away.join().expect("no assertion failed");
}

/// The daemon's start takes this long on an emulated processor.
#[test]
fn half_a_second_of_work_is_no_runaway() {
    if !ringbeat_test_support::in_own_process() {
        return;
    }
    set_budget().expect("a budget");
    let worked = std::thread::spawn(|| {
        if let Err(error) = enter(1) {
            return ringbeat_test_support::skipped(error);
        }
        let end_ns = thread_cpu_ns() + 500_000_000;
        while thread_cpu_ns() < end_ns {}
        assert_eq!((is_over_budget(), policy::policy().as_str()), (false, "1"), "still SCHED_FIFO");
    });
    worked.join().expect("no assertion failed");
}
