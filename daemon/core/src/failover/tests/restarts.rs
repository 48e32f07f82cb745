//! What a restarted daemon knows of absent nodes and of its own resources.

use std::sync::Arc;

use ringbeat_common::view::View;
use ringbeat_policy::desired::Desired;
use ringbeat_policy::plan::Task;

use super::{Cluster, DUMMY};
use crate::failover::{Ended, Failover, Input, Key, SavedState, StoredAbsence, StoredReport, Version};
use crate::mutation::Mutation;

const DEVICE: &str = "[[fence_device]]\nname = \"power\"\nagent = \"fence_dummy\"\n";
const UNFENCED: &str = "[cluster]\nstonith_enabled = false\n";

impl Cluster {
    pub(super) fn daemon(&mut self, slot: u8) -> &mut Failover {
        self.machines[usize::from(slot)].as_mut().expect("a running daemon")
    }

    /// Replaces a daemon by one that `prepare` has told what the previous one left.
    pub(super) fn restart_with(&mut self, slot: u8, text: &str, prepare: impl FnOnce(&mut Failover)) {
        self.begin(slot);
        self.acts.retain(|(of, _)| *of != slot);
        prepare(self.daemon(slot));
        let value = Arc::new(toml::from_str::<Desired>(text).expect("a configuration"));
        self.feed(slot, Input::Desired { version: Version { view: View::NONE, index: 1 }, value });
    }

    /// Node 2 shuts down. Returns what node 0 stores then.
    fn shut_down_last(&mut self) -> StoredAbsence {
        self.run();
        self.feed(2, Input::Leaving);
        self.turn();
        self.run();
        self.view(0b011);
        let daemon = self.daemon(0);
        StoredAbsence {
            store_view: Some(daemon.context.view),
            report: daemon.changed_absence().expect("a change"),
        }
    }
}

#[test]
fn a_node_that_has_shut_down_is_not_fenced_after_a_reboot_of_another() {
    let text = format!("{DUMMY}{DEVICE}");
    for has_file in [true, false] {
        let mut cluster = Cluster::new(3, &text);
        let stored = cluster.shut_down_last();
        let stored = if has_file { stored } else { StoredAbsence::default() };
        cluster.restart_with(0, &text, |daemon| daemon.recall_absent(stored));
        cluster.view(0b011);
        cluster.run();
        assert_eq!(cluster.fences.is_empty(), has_file);
    }
}

#[test]
fn another_member_makes_up_for_a_report_that_was_not_stored() {
    let text = format!("{DUMMY}{DEVICE}");
    for (is_written, has_returned) in [(true, false), (false, false), (true, true)] {
        let mut cluster = Cluster::new(3, &text);
        let written = cluster.shut_down_last().report;
        let report = if is_written { written } else { Default::default() };
        if has_returned {
            let cut_off = cluster.machines[1].take();
            cluster.boot(2, &toml::from_str(&text).expect("a configuration"));
            cluster.install(0b101);
            cluster.machines[1] = cut_off;
        }
        cluster.view(0b011);
        let store_view = Some(cluster.daemon(0).context.view);
        cluster.view(0b010);
        cluster.restart_with(0, &text, |it| it.recall_absent(StoredAbsence { store_view, report }));
        cluster.fences.clear();
        cluster.view(0b011);
        cluster.run();
        assert_eq!(!cluster.fences.is_empty(), has_returned, "{is_written}");
    }
}

#[test]
fn the_stored_report_does_not_count_once_the_store_has_been_in_a_later_view() {
    let text = format!("{DUMMY}{DEVICE}");
    for mutation in [Mutation::None, Mutation::AbsenceTrusted] {
        let mut cluster = Cluster::new(3, &text);
        let stored = cluster.shut_down_last();
        // Node 2 returns while node 1 is cut off.
        let cut_off = cluster.machines[1].take();
        cluster.boot(2, &toml::from_str(&text).expect("a configuration"));
        cluster.view(0b101);
        let store_view = Some(cluster.daemon(0).context.view);
        cluster.restart_with(0, &text, |daemon| {
            daemon.context.mutation = mutation;
            daemon.recall_absent(StoredAbsence { store_view, ..stored });
        });
        cluster.machines[1] = cut_off;
        cluster.fences.clear();
        cluster.view(0b011);
        cluster.run();
        assert_eq!(cluster.fences.iter().any(|(_, target)| *target == 2), mutation == Mutation::None);
    }
}

#[test]
fn a_return_that_was_cut_short_is_not_forgotten() {
    let text = format!("{DUMMY}{DEVICE}");
    let mut cluster = Cluster::new(3, &text);
    cluster.shut_down_last();
    cluster.boot(2, &toml::from_str(&text).expect("a configuration"));
    // The view ends before all have reported, but a majority may have stored it.
    cluster.install(0b111);
    cluster.view(0b011);
    assert_eq!(cluster.daemon(0).changed_absence(), Some(StoredReport::default()));
}

/// The report that protocol 7 stores: node 3 was released in view 1, and is absent in view 2.
#[test]
fn the_first_stored_format_is_still_read() {
    let report: StoredReport =
        toml::Value::Array(FIRST_REPORT.map(toml::Value::from).to_vec()).try_into().expect("bytes");
    let text = format!("{DUMMY}{DEVICE}");
    let mut cluster = Cluster::new(3, &text);
    let stored = cluster.shut_down_last();
    cluster.restart_with(0, &text, |daemon| daemon.recall_absent(StoredAbsence { report, ..stored }));
    cluster.view(0b011);
    cluster.run();
    assert_eq!(cluster.fences, []);
}

#[test]
fn a_damaged_report_is_not_an_empty_one() {
    assert!(StoredReport::try_from(FIRST_REPORT[..100].to_vec()).is_err());
    let mut later = FIRST_REPORT.to_vec();
    later[1] = 200;
    assert!(StoredReport::try_from(later).is_err());
}

const FIRST_REPORT: [u8; 232] = [
    32, 7, 2, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 0, 136, 19, 0, 1, 0, 0, 0, 0, 1, 1, 0, 0, 0, 0, 2,
    1, 0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 0, 136, 19, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0,
    0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0,
    0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 1, 1, 0, 0, 161, 16, 161, 40, 211, 19, 86,
    156, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0,
    0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 8, 0, 0, 0,
    0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0,
];

#[test]
fn a_graceful_restart_keeps_a_blocked_resource_blocked() {
    let text = format!(
        "{UNFENCED}{DUMMY}operations = [{{ action = \"monitor\", interval_ms = 1000, on_fail = \"block\" }}]\n"
    );
    let mut cluster = Cluster::new(3, &text);
    cluster.run();
    let holder = cluster.answer(Task::Monitor(1000), Ended::Failed);
    assert_eq!(cluster.tasks(), []);
    let saved: SavedState = cluster.daemon(holder).save();
    let definition = cluster.daemon(holder).member().definition("db").map(|(resource, _)| resource);
    cluster.restart_with(holder, &text, |daemon| {
        daemon
            .handle(Input::Left { key: Key::of("db"), is_gated: false, definition, is_unfinished: false }, 0);
        daemon.restore(&saved);
    });
    cluster.view(0b111);
    assert_eq!(cluster.tasks(), []);
}

/// Node 0 runs it, and its daemon dies. Node 1 becomes the sole survivor.
fn survive(text: &str) -> Cluster {
    let mut cluster = Cluster::new(2, text);
    assert_eq!(cluster.tasks(), [(0, Task::Start)]);
    cluster.quorate = true;
    cluster.feed(1, Input::Survivor(true));
    cluster.view(0b10);
    cluster
}

#[test]
fn a_survivor_does_not_start_what_has_no_gate_until_its_peer_is_confirmed_off() {
    let text = format!("{UNFENCED}{DUMMY}");
    let mut cluster = survive(&text);
    assert_eq!(cluster.tasks(), []);
    // Nor after a reboot, when it does not know what ran there.
    cluster.restart_with(1, &text, |daemon| daemon.handle(Input::Survivor(true), 0));
    cluster.view(0b10);
    assert_eq!(cluster.tasks(), []);
    cluster.feed(1, Input::Fence { slot: 0, reason: String::new() });
    cluster.turn();
    cluster.feed(1, Input::Fenced { slot: 0, began: None, is_dead: true, reason: String::new() });
    cluster.turn();
    assert_eq!(cluster.tasks(), [(1, Task::Start)]);
}

#[test]
fn a_survivor_starts_it_if_the_user_accepts_two_copies() {
    for choice in ["availability_first = true", "no_quorum_policy = \"ignore\""] {
        assert_eq!(survive(&format!("{UNFENCED}{choice}\n{DUMMY}")).tasks(), [(1, Task::Start)], "{choice}");
    }
}

#[test]
fn the_agent_of_a_primary_is_cut_off_while_its_node_only_breaks_the_tie() {
    use crate::failover::InstanceState::{Current, CutOff};

    let text = format!("{UNFENCED}{DUMMY}[[clone]]\nname = \"dbs\"\nof = \"db\"\npromotable = true\n");
    for (breaks_tie, state) in [(true, CutOff), (false, Current)] {
        let mut cluster = Cluster::new(2, &text);
        cluster.run();
        cluster.feed(0, Input::Attribute { name: "master-db".to_owned(), value: Some("10".to_owned()) });
        cluster.turn();
        let (_, promotion) =
            cluster.acts.iter().find(|(_, act)| act.task == Task::Promote).expect("a promotion").clone();
        cluster.run();
        cluster.quorate = true;
        cluster.feed(0, Input::Survivor(true));
        cluster.feed(0, Input::TieBreak(breaks_tie));
        cluster.view(0b01);
        assert_eq!(cluster.daemon(0).member().instance_state(&promotion), state);
    }
}

#[test]
fn a_survivor_does_not_promote_beside_a_primary_without_a_gate() {
    let text = format!("{UNFENCED}{DUMMY}[[clone]]\nname = \"dbs\"\nof = \"db\"\npromotable = true\n");
    let score =
        |value: &str| Input::Attribute { name: "master-db".to_owned(), value: Some(value.to_owned()) };
    let mut cluster = Cluster::new(2, &text);
    cluster.run();
    cluster.feed(0, score("10"));
    cluster.feed(1, score("5"));
    cluster.turn();
    assert_eq!(cluster.tasks(), [(0, Task::Promote)]);
    cluster.quorate = true;
    cluster.feed(1, Input::Survivor(true));
    cluster.view(0b10);
    assert_eq!(cluster.tasks(), []);
    // Its own daemon crashes too, and the next one finds the copy running.
    let definition = cluster.daemon(1).member().definition("db").map(|(resource, _)| resource);
    cluster.restart_with(1, &text, |daemon| {
        daemon
            .handle(Input::Left { key: Key::of("db"), is_gated: false, definition, is_unfinished: false }, 0);
        daemon.handle(score("5"), 0);
        daemon.handle(Input::Survivor(true), 0);
    });
    cluster.view(0b10);
    cluster.answer(Task::Probe, Ended::Well);
    assert_eq!(cluster.tasks(), []);
}
