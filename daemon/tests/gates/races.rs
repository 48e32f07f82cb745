//! Gates and their logs while another processor is at work on them.

use aya::programs::{SchedClassifier, TestRun as _, TestRunOptions};
use ringbeat_common::limits::{DESIRED_FIRST_MAX, TENURES_MAX};

use super::*;

/// For so long a race is run.
const RACE: Duration = Duration::from_secs(2);

fn run(gate: &SchedClassifier, packet: &[u8], repeat: u32) {
    gate.test_run(TestRunOptions { data_in: Some(packet), repeat, ..TestRunOptions::new() }).expect("a run");
}

#[test]
fn no_tenure_is_lost_between_two_looks() {
    let Some(mut gates) = Gates::new() else { return };
    gates.hold(0b11, LONG_US);
    let logs = gates.logs;
    let gate = &*gates.loaded.classifier(OUT).expect("a gate");
    let tenure = |_| {
        // One in which nothing passes is none.
        logs.begin_tenure(GATE4);
        logs.begin_tenure(GATE4);
        run(gate, &plain4(LEASED4, OTHER4), 2);
        let log = logs.read(GATE4);
        log.first_pass_ns..=log.last_pass_ns
    };
    let first: Vec<_> = (0..3).map(tenure).collect();
    assert_eq!(logs.tenures(GATE4, 0), Some(first));
    assert_eq!(logs.tenures(GATE6, 0), Some(Vec::new()));
    let more: Vec<_> = (0..TENURES_MAX).map(tenure).collect();
    assert_eq!(logs.tenures(GATE4, 0), None, "too many to tell");
    assert_eq!(logs.tenures(GATE4, *more[0].end()).as_deref(), Some(&more[1..]));
}

/// Whoever has seen a packet pass finds it in the log, though an earlier run ends later.
#[test]
fn the_last_pass_never_goes_back() {
    let Some(mut gates) = Gates::new() else { return };
    gates.hold(0b11, LONG_US);
    let (gate, packet) = (&*gates.loaded.classifier(OUT).expect("a gate"), plain4(LEASED4, OTHER4));
    let (end, mut falls, mut seen_ns) = (Instant::now() + RACE, 0, 0);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while Instant::now() < end {
                run(gate, &packet, 10_000);
            }
        });
        while Instant::now() < end {
            run(gate, &packet, 1);
            for _ in 0..1000 {
                let before_ns = std::mem::replace(&mut seen_ns, gates.logs.read(GATE4).last_pass_ns);
                falls += u32::from(seen_ns < before_ns);
            }
        }
    });
    assert_eq!(falls, 0);
}

/// A node without a lease lets go of its addresses: each is pointed from one closed gate at another.
#[test]
fn nothing_passes_while_entries_are_replaced() {
    let Some(mut gates) = Gates::new() else { return };
    let mut desired: HashMap<MapData, AddressKey, u64> =
        HashMap::try_from(gates.loaded.take("DESIRED").expect("a map")).expect("a hash map");
    let mut point_all = |gate: usize| {
        for last in 0..DESIRED_FIRST_MAX {
            let address = IpAddr::from([198, 18, 0, last as u8]);
            desired.insert(&key(address), &Desired::new(gate, 24, 1).0, 0).expect("inserted");
        }
    };
    point_all(SHUT_GATE);
    lease::name_octets(&gates.cells(), 0..=u8::MAX);
    let gate = &*gates.loaded.classifier(OUT).expect("a gate");
    let (end, mut sent) = (Instant::now() + RACE, 0);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while Instant::now() < end {
                [SERVICE_GATE, SHUT_GATE].into_iter().for_each(&mut point_all);
            }
        });
        for last in (0..=u8::MAX).cycle().take_while(|_| Instant::now() < end) {
            run(gate, &plain4([198, 18, 0, last].into(), OTHER4), 10_000);
            sent += 10_000;
        }
    });
    let dropped = gates.logs.read(SERVICE_GATE).dropped + gates.logs.read(SHUT_GATE).dropped;
    assert_eq!(sent - dropped, 0, "so many of {sent} have passed");
}
