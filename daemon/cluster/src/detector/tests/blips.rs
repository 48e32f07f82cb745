//! A blip timeout of 30 s over kernel deadlines of 20 ms.

use proptest::prelude::*;

use super::*;

const TIMEOUT: u64 = 30_000 * MS;

fn bench() -> Bench {
    let bench = Bench::up();
    Bench { detector: bench.detector.with_blip_timeout(TIMEOUT), ..bench }
}

fn run_until(bench: &mut Bench, until_ns: u64) -> Vec<String> {
    let mut told = Vec::new();
    while bench.detector.next_timeout().is_some_and(|at_ns| at_ns <= until_ns) {
        told.extend(bench.due().1);
    }
    told
}

#[test]
fn a_silent_peer_is_down_after_the_timeout_and_no_sooner() {
    let mut bench = bench();
    bench.late(0, 1, 1020 * MS);
    assert_eq!(bench.late(1, 1, 1020 * MS), ["link_late 1 1", "-1"]);
    assert_eq!(run_until(&mut bench, 1000 * MS + TIMEOUT - 1), ["link_down 1 0"]);
    assert_eq!(bench.detector.heard(), 0b111);
    assert!(run_until(&mut bench, 1000 * MS + TIMEOUT)[0].starts_with("peer_down 1"));
    assert_eq!(bench.detector.heard(), 0b101);
}

#[test]
fn a_node_without_carrier_keeps_its_peers_for_the_timeout() {
    let mut bench = bench();
    bench.own(0, false, 1000 * MS);
    bench.own(1, false, 1000 * MS);
    run_until(&mut bench, 1000 * MS + TIMEOUT - 1);
    assert_eq!(bench.detector.heard(), 0b111);
    assert_eq!(run_until(&mut bench, 1000 * MS + TIMEOUT), ["-1", "-2"]);
    assert_eq!(bench.detector.heard(), 0b001);
}

#[test]
fn an_exit_or_a_restart_during_a_blip_counts_at_once() {
    let mut bench = bench();
    for (link, slot) in [(0, 1), (1, 1), (0, 2), (1, 2)] {
        bench.late(link, slot, 1020 * MS);
    }
    bench.frame(0, 1, GONE, 2000 * MS);
    assert_eq!(bench.detector.heard(), 0b101);
    bench.accept(2, 2 * LIFE, Some(LIFE), 2000 * MS);
    assert_eq!(bench.detector.heard(), 0b001);
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// Links fall silent, lose their carrier and return in any order, all within one timeout.
    #[test]
    fn no_order_of_faults_removes_a_peer_early(
        steps in prop::collection::vec((0u8..2, 0u8..4, 1u64..900), 1..30),
    ) {
        let (mut bench, mut now_ns) = (bench(), 1000 * MS);
        for (link, fault, pause_ms) in steps {
            now_ns += pause_ms * MS;
            run_until(&mut bench, now_ns);
            prop_assert_eq!(bench.detector.heard(), 0b111);
            match fault {
                0 => bench.late(link, 1, now_ns),
                1 => bench.frame(link, 1, 0, now_ns),
                _ => bench.own(link, fault == 2, now_ns),
            };
            prop_assert_eq!(bench.detector.heard(), 0b111);
        }
        for link in 0..2 {
            bench.late(link, 1, now_ns + MS);
        }
        run_until(&mut bench, now_ns + MS + TIMEOUT);
        prop_assert_eq!(bench.detector.heard() & 0b010, 0, "a dead peer is removed in the end");
    }
}
