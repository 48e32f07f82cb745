//! The shipped functions of the lease under loom, which reorders memory accesses as an emulator does not.
//!
//! In each race one BPF program runs against the daemon. It must hold with the shipped orderings, and fail without each of
//! those that it names.

#![cfg(test)]

mod table;

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use loom::sync::atomic::AtomicU64;
use ringbeat_common::lease::{self, Ballot, Installation, LEASE_WORDS, Whole, Words};
use ringbeat_common::view::View;

use self::table::{Barrier, DaemonTable, KernelTable, PlainTable, Weakened};

const NOW_NS: u64 = 1_000_000_000;
const LEASE_US: u32 = 20_000;
const LEASE_NS: u64 = 1000 * LEASE_US as u64;
/// This node has the first gate before each race, and not the second.
const KEPT: usize = 0;
const GAINED: usize = 1;
const LOADS: Weakened = Weakened::Kernel(Barrier::AfterLoad);

/// Three nodes, and from epoch 2 on the first two.
fn view(epoch: u64) -> View {
    View::new(epoch, 0, if epoch == 1 { 0b111 } else { 0b011 }, LEASE_US, 1)
}

fn install(words: &impl Words, epoch: u64, owned: u64, not_before_ns: u64) {
    let ballot = &Ballot::majority(&std::array::from_fn(|slot| u8::from(slot < 3)));
    let new =
        Installation { view: view(epoch), not_before_ns, own: 0, ballot, owned, keeps: true, now_ns: NOW_NS };
    lease::install::<Whole, _>(words, &new);
}

/// Installs the second view, whose lease has to wait for that of the lost node.
fn take_over(daemon: &DaemonTable) -> u64 {
    install(daemon, 2, 1 << KEPT | 1 << GAINED, NOW_NS + LEASE_NS);
    0
}

fn count(words: &impl Words, epoch: u64, now_ns: u64) {
    lease::count::<Whole, _>(words, &lease::serving(words), 1, &view(epoch), now_ns, now_ns);
}

/// `holds` judges the results of the two sides.
fn race(
    kernel: fn(&KernelTable) -> bool,
    daemon: fn(&DaemonTable) -> u64,
    holds: fn(bool, u64) -> bool,
    needs: &[Weakened],
) {
    for &weakened in needs.iter().chain([&Weakened::Nothing]) {
        let is_broken = Arc::new(AtomicBool::new(false));
        // Loom's search prunes by the last access of each word, so each side gets to go first.
        for is_kernel_first in [false, true] {
            let (mut model, found) = (loom::model::Builder::new(), Arc::clone(&is_broken));
            (model.max_branches, model.preemption_bound) = (20_000, Some(1));
            model.check(move || {
                let before = PlainTable(vec![Cell::new(0); LEASE_WORDS]);
                lease::adopt_closed(&before);
                install(&before, 1, 1 << KEPT, 0);
                count(&before, 1, NOW_NS - 1000);
                let words: Arc<[AtomicU64]> =
                    before.0.iter().map(|word| AtomicU64::new(word.get())).collect();
                let (in_kernel, in_daemon) =
                    (KernelTable(Arc::clone(&words), weakened), DaemonTable(words, weakened));
                let (passed, said) = if is_kernel_first {
                    let other = loom::thread::spawn(move || daemon(&in_daemon));
                    (kernel(&in_kernel), other.join().unwrap())
                } else {
                    let other = loom::thread::spawn(move || kernel(&in_kernel));
                    let said = daemon(&in_daemon);
                    (other.join().unwrap(), said)
                };
                found.fetch_or(!holds(passed, said), Ordering::Relaxed);
            });
        }
        assert_eq!(
            is_broken.load(Ordering::Relaxed),
            weakened != Weakened::Nothing,
            "weakened: {weakened:?}"
        );
    }
}

#[test]
fn a_new_gate_does_not_open_on_the_old_lease() {
    race(
        |it| lease::is_open(it, GAINED, NOW_NS),
        take_over,
        |is_open, _| !is_open,
        &[LOADS, Weakened::DaemonStore],
    );
}

#[test]
fn a_kept_gate_has_no_gap() {
    race(
        |it| lease::is_open(it, KEPT, NOW_NS),
        take_over,
        |is_open, _| is_open,
        &[LOADS, Weakened::DaemonSwap],
    );
}

#[test]
fn no_grant_of_a_new_view_comes_before_its_wait() {
    let grants = |it: &KernelTable| {
        let serving = lease::serving(it);
        serving.view == view(2) && lease::grant::<Whole, _>(it, &serving, 1, NOW_NS, NOW_NS)
    };
    race(grants, take_over, |has_granted, _| !has_granted, &[LOADS, Weakened::DaemonStore]);
}

#[test]
fn an_announcement_waits_for_every_grant() {
    let grants = |it: &KernelTable| lease::grant::<Whole, _>(it, &lease::serving(it), 2, NOW_NS, NOW_NS);
    let announce = |it: &DaemonTable| lease::announce::<Whole, _>(it, &view(2), 1 << KEPT);
    race(
        grants,
        announce,
        |has_granted, not_before_ns| !has_granted || not_before_ns > NOW_NS + LEASE_NS,
        &[],
    );
}

#[test]
fn a_grant_of_the_old_view_does_not_count_for_the_new_one() {
    let counts = |it: &KernelTable| {
        count(it, 1, NOW_NS);
        let until = lease::Stamped(it.load(lease::UNTIL));
        until.generation() == 2 && until.us() != 0
    };
    race(counts, take_over, |is_leased, _| !is_leased, &[]);
}

#[test]
fn a_lapse_is_seen_with_its_time() {
    let renews = |it: &KernelTable| {
        count(it, 1, NOW_NS + 2 * LEASE_NS);
        true
    };
    let is_torn =
        |it: &DaemonTable| u64::from(it.load(lease::LAPSES) != 0 && it.load(lease::LAPSE_ENDED_US) == 0);
    race(renews, is_torn, |_, is_torn| is_torn == 0, &[Weakened::DaemonLoad]);
}

/// The registration is a BPF program and cannot run here, so two spare words stand for its process id and its state.
#[test]
fn the_latch_is_seen_with_its_process() {
    const PROCESS: usize = lease::LAPSE_MAX_US;
    const STATE: usize = lease::LAPSES;
    let registers = |it: &KernelTable| {
        it.store(PROCESS, 1);
        it.store(STATE, 1);
        true
    };
    let is_torn = |it: &DaemonTable| u64::from(it.load(STATE) != 0 && it.load(PROCESS) == 0);
    race(registers, is_torn, |_, is_torn| is_torn == 0, &[Weakened::Kernel(Barrier::AfterStore)]);
}
