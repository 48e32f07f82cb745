//! The lease in one thread: each function for itself.

use super::*;
use crate::userspace::LocalTable as Table;

const MS: u64 = 1_000_000;

fn view(epoch: u64, members: u64) -> View {
    View::new(epoch, 0, members, 5000, 1)
}

/// A majority of these votes, given from slot 0 on.
fn of(votes: &[u8]) -> Ballot {
    let mut all = [0; NODES_MAX];
    all[..votes.len()].copy_from_slice(votes);
    Ballot::majority(&all)
}

fn set(table: &Table, view: View, owned: u64, now_ns: u64) -> u64 {
    let not_before_ns = announce::<Whole, _>(table, &view, owned);
    let ballot = of(&[1; 3]);
    let new = Installation { view, not_before_ns, own: 0, ballot: &ballot, owned, keeps: false, now_ns };
    install::<Whole, _>(table, &new);
    not_before_ns
}

fn counted(table: &Table, slot: u8, stamp_ns: u64, now_ns: u64) -> Counted {
    let serving = serving(table);
    count::<Whole, _>(table, &serving, slot, &serving.view.clone(), stamp_ns, now_ns)
}

fn granted(table: &Table, slot: u8, received_ns: u64, now_ns: u64) -> bool {
    grant::<Whole, _>(table, &serving(table), slot, received_ns, now_ns)
}

#[test]
fn a_promise_just_covers_the_configured_drift() {
    for percent in 1..=DRIFT_MAX_PERCENT {
        let table = Table::default();
        set_drift(&table, percent);
        set(&table, view(1, 0b111), 1, 0);
        assert!(granted(&table, 1, 100 * MS, 100 * MS));
        assert_eq!(counted(&table, 2, 100 * MS, 100 * MS), Counted::Gained);
        let promised_ns = set(&table, view(2, 0b101), 1, 100 * MS) - 100 * MS;
        let needed_ns = 5 * MS * u64::from(100 + percent) / u64::from(100 - percent);
        assert!((needed_ns + 1..needed_ns + 20_000).contains(&promised_ns), "{percent} %: {promised_ns}");
    }
}

#[test]
fn a_quorum_of_grants_opens_the_gate_for_the_length_of_the_lease() {
    let table = Table::default();
    set(&table, view(1, 0b111), 1, 0);
    assert!(!is_open(&table, 0, 100 * MS));
    assert_eq!(counted(&table, 1, 100 * MS, 101 * MS), Counted::Gained);
    assert!(is_open(&table, 0, 105 * MS - 1));
    assert!(!is_open(&table, 0, 105 * MS));
    assert!(!is_open(&table, 1, 101 * MS), "not ours");
    assert_eq!(counted(&table, 2, 103 * MS, 104 * MS), Counted::Longer);
    assert!(is_open(&table, 0, 107 * MS));
    assert_eq!(lapsed(&table, 107 * MS), None);
    assert_eq!(lapsed(&table, 108 * MS), Some(108_000));
    assert_eq!(lapsed(&table, 109 * MS), None, "once");
    assert_eq!(counted(&table, 2, 109 * MS, 110 * MS), Counted::Gained);
    let said = [LAPSES, LAPSE_MAX_US, LAPSE_ENDED_US].map(|at| table.load(at));
    assert_eq!(said, [1, 2000, 110_000]);
}

#[test]
fn a_quorum_is_as_new_as_its_oldest_vote() {
    let table = Table::default();
    let five = of(&[1; 5]);
    let new = Installation {
        view: view(1, 0b11111),
        not_before_ns: 0,
        own: 0,
        ballot: &five,
        owned: 1,
        keeps: false,
        now_ns: 0,
    };
    install::<Whole, _>(&table, &new);
    assert_eq!(counted(&table, 1, 10 * MS, 20 * MS), Counted::Same);
    assert_eq!(counted(&table, 2, 12 * MS, 13 * MS), Counted::Gained);
    assert_eq!(until_us(&table), 15_000);
    assert_eq!(counted(&table, 3, 14 * MS, 14 * MS), Counted::Longer);
    assert_eq!(until_us(&table), 17_000);
    assert_eq!(counted(&table, 4, 13 * MS, 14 * MS), Counted::Longer);
    assert_eq!(until_us(&table), 18_000);
}

/// Three become five: two of the three are no quorum any more, and neither are the newcomers with one of them.
#[test]
fn a_joint_quorum_is_one_of_both() {
    let table = Table::default();
    let of_both = |before: &[u8], next: &[u8]| {
        let mut votes = [[0; NODES_MAX]; 2];
        votes[0][..before.len()].copy_from_slice(before);
        votes[1][..next.len()].copy_from_slice(next);
        Ballot::joint(&votes[0], &votes[1])
    };
    let ballot = of_both(&[1; 3], &[1; 5]);
    let view = view(1, 0b11111);
    let new =
        Installation { view, not_before_ns: 0, own: 0, ballot: &ballot, owned: 1, keeps: false, now_ns: 0 };
    install::<Whole, _>(&table, &new);
    assert_eq!(counted(&table, 3, 100 * MS, 100 * MS), Counted::Same);
    assert_eq!(counted(&table, 4, 100 * MS, 100 * MS), Counted::Same, "three of the five, one of the three");
    assert_eq!(counted(&table, 1, 100 * MS, 100 * MS), Counted::Gained);
    install::<Whole, _>(&table, &new);
    assert_eq!(counted(&table, 1, 101 * MS, 101 * MS), Counted::Same, "two of the three, two of the five");
    assert_eq!(counted(&table, 2, 101 * MS, 101 * MS), Counted::Gained);
    // A node that is a quorum by itself has to be one of both.
    for (next, is_alone) in [(&[3, 1, 1][..], true), (&[1, 1, 1], false)] {
        let ballot = of_both(&[3, 1, 1], next);
        install::<Whole, _>(&table, &Installation { ballot: &ballot, ..new });
        assert_eq!(table.load(ALONE_FROM_NS) == 0, is_alone);
    }
}

#[test]
fn announcing_stops_grants_and_waits_for_promises() {
    let table = Table::default();
    set(&table, view(1, 0b111), 1, 0);
    assert!(granted(&table, 2, 100 * MS, 100 * MS));
    let next = view(2, 0b011);
    let not_before_ns = announce::<Whole, _>(&table, &next, 1);
    assert_eq!(not_before_ns, 106_251_000);
    assert!(!granted(&table, 2, 101 * MS, 101 * MS), "outside");
    assert!(granted(&table, 1, 101 * MS, 101 * MS), "in both");
    let ballot = of(&[1; 3]);
    let new = Installation {
        view: next,
        not_before_ns,
        own: 0,
        ballot: &ballot,
        owned: 1,
        keeps: false,
        now_ns: 0,
    };
    install::<Whole, _>(&table, &new);
    assert!(!granted(&table, 1, 102 * MS, 102 * MS), "not before the promise is over");
    assert!(granted(&table, 1, 102 * MS, not_before_ns));
    // The own vote waits as well.
    assert_eq!(counted(&table, 1, 104 * MS, 105 * MS), Counted::Same);
    assert_eq!(counted(&table, 1, 106 * MS, not_before_ns), Counted::Gained);
}

#[test]
fn gone_ends_a_promise() {
    let table = Table::default();
    set(&table, view(1, 0b111), 1, 0);
    assert!(granted(&table, 2, 100 * MS, 100 * MS));
    ended::<Whole, _>(&table, &serving(&table), 2, 101 * MS);
    assert!(!granted(&table, 2, 102 * MS, 102 * MS));
    assert_eq!(announce::<Whole, _>(&table, &view(2, 0b011), 1), 101_001_000);
}

#[test]
fn gone_of_a_run_from_before_the_view_ends_nothing() {
    let table = Table::default();
    set(&table, view(1, 0b111), 1, 0);
    let held_up = serving(&table);
    set(&table, view(2, 0b111), 1, 0);
    assert!(granted(&table, 2, 100 * MS, 100 * MS));
    ended::<Whole, _>(&table, &held_up, 2, 90 * MS);
    assert!(granted(&table, 2, 101 * MS, 101 * MS));
    assert_eq!(announce::<Whole, _>(&table, &view(3, 0b011), 1), 107_251_000);
}

#[test]
fn a_lease_is_carried_over_by_its_owner_only() {
    let table = Table::default();
    set(&table, view(1, 0b111), 0b01, 0);
    counted(&table, 1, 100 * MS, 100 * MS);
    set(&table, view(2, 0b011), 0b11, 101 * MS);
    assert!(is_open(&table, 0, 102 * MS), "carried");
    assert!(!is_open(&table, 1, 102 * MS), "new");
    assert!(!is_open(&table, 0, 105 * MS));
    set(&table, view(3, 0b011), 0b10, 103 * MS);
    assert!(!is_open(&table, 0, 104 * MS), "given away");
}

#[test]
fn what_is_told_follows_the_lease() {
    let table = Table::default();
    set(&table, view(1, 0b111), 0, 0);
    assert_eq!(counted(&table, 1, 100 * MS, 100 * MS), Counted::Gained);
    set(&table, view(2, 0b111), 0, 101 * MS);
    assert_eq!(lapsed(&table, 102 * MS), None, "nothing was carried over, so nothing runs out");
    assert_eq!(counted(&table, 1, 103 * MS, 103 * MS), Counted::Gained, "each view tells anew");
    set(&table, view(3, 0b111), 1, 104 * MS);
    assert_eq!(counted(&table, 1, 104 * MS, 104 * MS), Counted::Gained);
    set(&table, view(4, 0b111), 1, 105 * MS);
    assert_eq!(lapsed(&table, 108 * MS), None);
    assert_eq!(lapsed(&table, 109 * MS), Some(109_000), "what was carried over has run out");
}

#[test]
fn a_run_that_began_before_a_view_neither_grants_nor_counts() {
    let table = Table::default();
    set(&table, view(1, 0b111), 1, 0);
    let held_up = serving(&table);
    set(&table, view(2, 0b111), 1, 0);
    assert!(!grant::<Whole, _>(&table, &held_up, 1, 100 * MS, 100 * MS));
    assert_eq!(count::<Whole, _>(&table, &held_up, 1, &view(1, 0b111), 100 * MS, 100 * MS), Counted::Same);
    assert_eq!(until_us(&table), 0);
}

#[test]
fn a_node_that_is_a_quorum_alone_needs_no_grant() {
    let table = Table::default();
    let heavy = of(&[3, 1, 1]);
    let new = Installation {
        view: view(1, 1),
        not_before_ns: 50,
        own: 0,
        ballot: &heavy,
        owned: 1,
        keeps: false,
        now_ns: 0,
    };
    install::<Whole, _>(&table, &new);
    assert!(!is_open(&table, 0, 49));
    assert!(is_open(&table, 0, 50) && is_open(&table, 0, u64::MAX));
}

#[test]
fn a_new_daemon_finds_the_gates_closed_and_the_promises_kept() {
    let table = Table::default();
    set(&table, view(1, 0b111), 1, 0);
    counted(&table, 1, 100 * MS, 100 * MS);
    assert!(granted(&table, 2, 100 * MS, 100 * MS));
    adopt_closed(&table);
    assert!(!is_open(&table, 0, 100 * MS));
    assert!(!granted(&table, 2, 101 * MS, 101 * MS));
    assert_eq!(announce::<Whole, _>(&table, &view(5, 0b011), 1), 106_251_000);
    assert_eq!(installed(&table), View::NONE);
}

#[test]
fn what_is_not_known_is_waited_for_by_the_next_daemon_too() {
    let table = Table::default();
    adopt_unknown(&table, 7 * MS);
    adopt_closed(&table);
    assert_eq!(announce::<Whole, _>(&table, &view(5, 0b111), 1), 7 * MS);
}

/// Two machines may have one id: the one that is accepted now is not the one that was granted before.
#[test]
fn a_replaced_life_is_waited_for_by_views_with_its_node() {
    let table = Table::default();
    set(&table, view(1, 0b111), 0, 0);
    assert!(granted(&table, 2, 100 * MS, 100 * MS));
    replace::<Whole, _>(&table, 2);
    assert!(!granted(&table, 2, 101 * MS, 101 * MS), "nothing more under this view");
    assert_eq!(announce::<Whole, _>(&table, &view(2, 0b111), 0), 106_251_000, "though slot 2 is in it");
    // Replaced between announcement and installation.
    let table = Table::default();
    set(&table, view(1, 0b111), 0, 0);
    assert!(granted(&table, 2, 100 * MS, 100 * MS));
    let not_before_ns = announce::<Whole, _>(&table, &view(2, 0b111), 0);
    assert_eq!(not_before_ns, 0);
    replace::<Whole, _>(&table, 2);
    let ballot = Ballot { quorum: 1, ..of(&[1; 3]) };
    let new = Installation {
        view: view(2, 0b111),
        not_before_ns,
        own: 0,
        ballot: &ballot,
        owned: 1,
        keeps: false,
        now_ns: 101 * MS,
    };
    install::<Whole, _>(&table, &new);
    assert!(!granted(&table, 2, 106 * MS, 106 * MS) && !is_open(&table, 0, 106 * MS));
    assert!(granted(&table, 2, 107 * MS, 107 * MS) && is_open(&table, 0, 107 * MS));
    // A life that was heard to end is waited for no longer than that.
    let table = Table::default();
    set(&table, view(1, 0b111), 0, 0);
    assert!(granted(&table, 2, 100 * MS, 100 * MS));
    ended::<Whole, _>(&table, &serving(&table), 2, 101 * MS);
    replace::<Whole, _>(&table, 2);
    assert_eq!(announce::<Whole, _>(&table, &view(2, 0b111), 0), 101_001_000);
}

#[test]
fn an_octet_tells_what_is_not_leased() {
    let table = Table::default();
    assert!(!may_be_leased(&table, 100));
    name_octets(&table, [100, 7, 228].into_iter());
    assert!(may_be_leased(&table, 100) && may_be_leased(&table, 7));
    // The eighth bit is not looked at.
    assert!(may_be_leased(&table, 228) && may_be_leased(&table, 135) && !may_be_leased(&table, 101));
    name_octets(&table, [1].into_iter());
    assert!(!may_be_leased(&table, 100) && may_be_leased(&table, 1));
}

/// As `set`, with what becomes of the gate of services; all votes but the own one are in the other two slots.
fn set_keeping(table: &Table, view: View, keeps: bool, now_ns: u64) {
    let (ballot, not_before_ns) = (of(&[1; 3]), announce::<Whole, _>(table, &view, 0));
    let new = Installation { view, not_before_ns, own: 0, ballot: &ballot, owned: !0, keeps, now_ns };
    install::<Whole, _>(table, &new);
}

fn opened(table: &Table, view: View) -> bool {
    open_services::<Whole, _>(table, &view)
}

fn admitted(table: &Table, view: View, now_ns: u64) -> bool {
    admits::<Whole, _>(table, &view, now_ns)
}

#[test]
fn the_gate_of_services_opens_under_the_installed_view_only() {
    let table = Table::default();
    assert!(!opened(&table, View::NONE));
    set_keeping(&table, view(1, 0b111), true, 0);
    assert_eq!(counted(&table, 1, 100 * MS, 100 * MS), Counted::Gained);
    assert!(!is_open(&table, SERVICE_GATE, 101 * MS), "nobody is given it");
    assert!(!opened(&table, view(2, 0b111)) && !is_open(&table, SERVICE_GATE, 101 * MS));
    assert!(opened(&table, view(1, 0b111)) && is_open(&table, SERVICE_GATE, 101 * MS));
    assert!(!is_open(&table, SERVICE_GATE, 105 * MS), "without a lease");
    assert_eq!(owned(&table) >> SERVICE_GATE & 1, 0, "it is no address");
    assert!(!is_open(&table, crate::limits::SHUT_GATE, 101 * MS), "whatever a view gives");
    release(&table);
    assert!(!is_open(&table, SERVICE_GATE, 101 * MS));
}

#[test]
fn the_gate_of_services_stays_with_a_node_in_front() {
    for keeps in [true, false] {
        let table = Table::default();
        set_keeping(&table, view(1, 0b111), true, 0);
        counted(&table, 1, 100 * MS, 100 * MS);
        assert!(opened(&table, view(1, 0b111)));
        announce::<Whole, _>(&table, &view(2, 0b011), 0);
        assert!(is_open(&table, SERVICE_GATE, 101 * MS), "announcing leaves it");
        set_keeping(&table, view(2, 0b011), keeps, 101 * MS);
        assert_eq!(is_open(&table, SERVICE_GATE, 102 * MS), keeps);
        assert!(!is_open(&table, SERVICE_GATE, 105 * MS), "no longer than the lease was");
        counted(&table, 1, 106 * MS, 106 * MS);
        assert_eq!(is_open(&table, SERVICE_GATE, 107 * MS), keeps);
        adopt_closed(&table);
        assert!(!is_open(&table, SERVICE_GATE, 107 * MS));
    }
}

#[test]
fn a_gate_that_never_had_a_lease_is_not_kept() {
    let table = Table::default();
    set_keeping(&table, view(1, 0b111), true, 0);
    assert!(opened(&table, view(1, 0b111)));
    set_keeping(&table, view(2, 0b111), true, 0);
    counted(&table, 1, 100 * MS, 100 * MS);
    assert!(!is_open(&table, SERVICE_GATE, 101 * MS));
}

#[test]
fn what_is_started_waits_for_grants_of_its_view() {
    let table = Table::default();
    set_keeping(&table, view(1, 0b111), true, 0);
    assert!(!admitted(&table, view(1, 0b111), 100 * MS));
    counted(&table, 1, 100 * MS, 100 * MS);
    assert!(opened(&table, view(1, 0b111)) && admitted(&table, view(1, 0b111), 100 * MS));
    set_keeping(&table, view(2, 0b011), true, 101 * MS);
    assert!(is_open(&table, SERVICE_GATE, 102 * MS) && !admitted(&table, view(2, 0b011), 102 * MS));
    counted(&table, 1, 102 * MS, 103 * MS);
    assert!(admitted(&table, view(2, 0b011), 103 * MS) && !admitted(&table, view(1, 0b111), 103 * MS));
}

#[test]
fn only_views_with_a_quorum_are_in_front_and_a_restart_remembers() {
    let table = Table::default();
    let fronts = [(3, 0b011), (4, 0b001), (6, 0b110)].map(|(epoch, members)| {
        set_keeping(&table, view(epoch, members), true, 0);
        front(&table)
    });
    assert_eq!(fronts, [3, 3, 6]);
    adopt_closed(&table);
    assert_eq!(front(&table), 6);
}

#[test]
fn only_a_clock_outside_the_rate_bound_ends_a_lease_early() {
    // The stamp's age here, and how long the peer has held it, in µs.
    for (age_us, held_us, stays) in
        [(1000, 6300, false), (4999, 6235, true), (5000, 9000, true), (10, 0, true)]
    {
        let table = Table::default();
        let now_ns = 100 * MS + age_us * 1000;
        set(&table, view(1, 0b111), 1, 0);
        counted(&table, 1, now_ns, now_ns);
        let mut frame = crate::frame::Frame::default();
        frame.set_returned(100 * MS);
        frame.set_received(700 * MS);
        frame.set_stamp(700 * MS + held_us * 1000);
        expire_after_pause(&table, &serving(&table), &frame, now_ns);
        assert_eq!(is_open(&table, 0, now_ns), stays, "{age_us} and {held_us}");
        assert_eq!(lapsed(&table, now_ns).is_none(), stays);
        counted(&table, 1, now_ns + MS, now_ns + MS);
        assert!(is_open(&table, 0, now_ns + MS), "a new grant counts");
    }
}
