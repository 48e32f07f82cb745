//! The end-to-end tests of `cargo xtask test`: the main case of each headline promise.

/// To add one, take another out. `--all` runs the rest.
pub(crate) const HEADLINE_TESTS: &[&str] = &[
    // The kernel authenticates and answers heartbeats, and detects a failure.
    "daemons/killed_is_gone",
    "links/crashed_node_is_down",
    "hostile/forged_tag",
    "hostile/replayed_capture",
    // A stalled daemon or one lost link is not taken for a dead node.
    "daemons/paused_briefly",
    "links/one_of_two_cut",
    // A floating IP of either kind fails over, and never has two holders.
    "address/holder_killed",
    "address/holder_crashed",
    "address/holder_cut",
    "address/holder_frozen",
    "services/address_killed",
    "services/address_crashed",
    "services/address_cut",
    "services/address_frozen",
    "address/minority_holds_nothing",
    // A service is restarted or moved, and its clients notice at once.
    "services/moves_when_its_node_dies",
    "services/started_again_where_it_was",
    "services/through_a_partition",
    "resets/crash",
    // Messages are ordered and encrypted.
    "ring/messages_to_all",
    "ring/partition_and_merge",
    "ring/sealed",
    // No acknowledged change is lost.
    "state/minority_is_refused",
    "state/all_killed",
    // A lost node is fenced before its resources start elsewhere, also one of two.
    "fencing/next_level_after_one_that_fails",
    "fencing/a_heard_node_is_not_off",
    "two_nodes/crashed",
    "transitions/killed_amid_a_promotion",
    // A graceful restart, a reload and a full disk disturb nothing.
    "address/planned_restart_adopts",
    "upgrade/what_runs_stays",
    "reload/profile",
    "full_disk/survivor_on_tmpfs",
    // Heartbeats work without XDP.
    "links/driver_without_xdp",
    "pins/no_capabilities",
    // The commands measure and report what happens.
    "bench/unnoticed_on_xdp",
    "monitoring/node_stops_under_mon",
    "monitoring/top",
    "history/why_after_restart",
    "truth/no_quorum",
    "drills/broken_standby",
];

#[cfg(test)]
mod tests {
    use super::HEADLINE_TESTS;
    use crate::{ALONE, Need, groups};

    #[test]
    fn each_exists_and_needs_only_ringbeat() {
        let mut alone = 0;
        for name in HEADLINE_TESTS {
            let test = groups().find(|test| test.name == *name).expect(name);
            assert!(test.needs.iter().all(|need| ALONE.contains(need)), "{name} needs {:?}", test.needs);
            alone += usize::from(test.needs.contains(&Need::Machine));
        }
        assert!(alone <= 8, "{alone} run one at a time");
    }
}
