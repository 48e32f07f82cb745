//! The seeds at which the rare mutations are caught, so that their tests need not search.
//!
//! A change of the code can outdate an entry. The test then searches as usual, which only takes longer, and prints the new
//! seed under `--nocapture`.

const KNOWN_SEEDS: &[(&str, u64)] = &[
    ("adversaries::lease::mutants::end_in_generation", 911),
    ("adversaries::lease::mutants::front_of_any_view", 10343),
    ("adversaries::lease::mutants::generation_last", 10782),
    ("adversaries::lease::mutants::keep_leased", 2249),
    ("adversaries::lease::mutants::latch_first", 1463),
    ("adversaries::lease::mutants::newest_stamp", 1403),
    ("adversaries::lease::mutants::old_lives", 4082),
    ("adversaries::lease::mutants::quiet_forgotten", 5799),
    ("adversaries::lease::mutants::released_adopted", 3362),
    ("adversaries::lease::mutants::wait_for_replaced", 425),
    ("adversaries::state::abreast_early", 6036),
    ("adversaries::state::loss_ignored", 5159),
    ("adversaries::state::place_kept", 872),
    ("adversaries::state::strangers_mixed", 592),
    ("adversaries::state::vote_at_once", 1105),
    ("cluster::mutants::ghosts_kept", 20),
    ("cluster::mutants::ring_block_kept", 51),
    ("cluster::rings::any_ring", 792),
    ("cluster::rings::visited_twice", 141),
    ("stack::coordinator::former_obeyed", 815),
    ("stack::coordinator::name_alone", 34),
    ("stack::coordinator::ordered_unsafe", 15),
    ("stack::coordinator::orders_overtaken", 25),
    ("stack::coordinator::others_idle", 2),
    ("stack::coordinator::view_unchecked", 13),
    ("stack::engine_change::master_unyielding", 527),
    ("stack::gateways::claim_unchecked", 24),
    ("stack::gateways::claimed_without_lease", 3),
    ("stack::holds::address_not_restored", 194),
    ("stack::holds::any_daemon_ends_stop", 69),
    ("stack::holds::coordinator_paused", 94),
    ("stack::holds::held_failure_kept", 530),
    ("stack::holds::leftover_held", 819),
    ("stack::mutants::guests_unwatched", 844),
    ("stack::mutants::opened_early", 61),
    ("stack::mutants::started_before_watchdog", 57),
    ("stack::mutants::surprises_ignored", 326),
    ("stack::operations::phase_needs_commit", 421),
    ("stack::operations::recovery_by_node", 11),
    ("stack::operations::reload_queued", 179),
    ("stack::operations::stop_unawaited", 35),
    ("stack::outages::full_disk_fences", 8),
    ("stack::outages::new_daemon_ignores_its_disk", 55),
    ("stack::pauses::pause_unnoticed", 9),
    ("stack::restarts::restarting_fenced", 17),
    ("stack::scripts::master_is_repeated_after_a_late_script", 14),
    ("stack::scripts::master_needs_an_open_gate", 9),
    ("stack::statements::disk_faults_unshared", 12),
    ("stack::statements::drill_ignores_exits", 508),
    ("stack::statements::faults_kept", 9),
    ("stack::statements::faults_misattributed", 29),
    ("stack::statements::link_faults_unshared", 9),
    ("stack::statements::obstacles_unshared", 118),
    ("stack::survivors::ring_loss_missed", 33),
    ("stack::takeovers::takeover_unadmitted", 16),
    ("stack::takeovers::withdrawal_unawaited", 67),
];

/// The seed that the calling test tries first. `--full` always searches.
pub(crate) fn of_this_test() -> Option<u64> {
    let thread = std::thread::current();
    let (_, seed) = KNOWN_SEEDS.iter().find(|(test, _)| thread.name() == Some(test))?;
    ringbeat_test_support::usual_or_full(Some(*seed), None)
}
