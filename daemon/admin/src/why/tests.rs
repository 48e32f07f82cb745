//! Logs of typical incidents, and the cause that must be found in each.

use jiff::Timestamp;
use ringbeat_control::{ActionMotive, Event, EventRecord, Evidence};
use ringbeat_policy::plan;
use ringbeat_policy::scene::{beginning, settle};

use super::{Change, node_changes, resource_changes};

/// The log of n2, in which `web` has been started on n1.
struct Log(Vec<EventRecord>);

fn names(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

impl Log {
    fn new() -> Self {
        let mut log = Self(Vec::new());
        log.at(1000, "n2", Event::DaemonStarted { version: "1".to_owned(), graceful: false });
        log.install(1010, &["n1", "n2", "n3"], &[]).order(1020, "n1", "start").started(1030, "n1", None);
        log
    }

    fn at(&mut self, ms: u64, node: &str, details: Event) -> &mut Self {
        let is_of_web =
            details.kind().starts_with("resource_") || matches!(details, Event::Ordered { target: None, .. });
        let stamp_ns = ms * 1_000_000;
        self.0.push(EventRecord {
            stamp_ns,
            told_ns: stamp_ns,
            wall: Timestamp::from_nanosecond(stamp_ns.into()).expect("a time").to_string(),
            kind: details.kind().to_owned(),
            node: Some(node.to_owned()),
            resource: is_of_web.then(|| "web".to_owned()),
            evidence: Evidence { heard_ns: stamp_ns - 20_000_000, ..Evidence::default() },
            details,
            ..EventRecord::default()
        });
        self
    }

    fn install(&mut self, ms: u64, joined: &[&str], left: &[&str]) -> &mut Self {
        self.at(
            ms,
            "n2",
            Event::Install { members: names(&["n2"]), joined: names(joined), left: names(left) },
        )
    }

    fn lose(&mut self, ms: u64, node: &str) -> &mut Self {
        self.at(ms, node, Event::PeerDown { missed: 4, links: 2 }).install(ms + 1, &[], &[node])
    }

    fn order(&mut self, ms: u64, node: &str, action: &str) -> &mut Self {
        self.at(
            ms,
            node,
            Event::Ordered {
                action: action.to_owned(),
                target: None,
                reason: "equal scores".to_owned(),
                motive: Some(ActionMotive::Other),
            },
        )
    }

    fn started(&mut self, ms: u64, node: &str, from: Option<&str>) -> &mut Self {
        self.at(ms, node, Event::ResourceStarted { from: from.map(str::to_owned) })
    }

    fn configure(&mut self, ms: u64) -> &mut Self {
        let (version, author, reason) = ("2.1.1".to_owned(), "root".to_owned(), "move web".to_owned());
        self.at(ms, "n2", Event::ConfigChanged { version, author, reason, silence: None })
    }

    fn web(&self) -> Vec<Change> {
        resource_changes(&self.0, &names(&["web"]), "n2", 9)
    }
}

fn timeline(change: &Change) -> Vec<(f64, &str)> {
    change.timeline.iter().map(|step| (step.offset_ms, step.kind.as_str())).collect()
}

#[test]
fn a_crash_is_traced_from_the_last_heartbeat() {
    let mut log = Log::new();
    log.lose(9000, "n1").at(9005, "n2", Event::LeaseGained).order(9006, "n2", "start").started(
        9008,
        "n2",
        Some("n1"),
    );
    let changes = log.web();
    assert_eq!(changes.len(), 2);
    assert_eq!(changes[0].cause, "n1 missed 4 heartbeats on both links");
    assert_eq!(changes[0].summary, "web started on n2 (was on n1)");
    assert_eq!(
        timeline(&changes[0]),
        [
            (0.0, "last_heartbeat"),
            (20.0, "peer_down"),
            (21.0, "install"),
            (25.0, "lease_gained"),
            (26.0, "ordered"),
            (28.0, "resource_started")
        ]
    );
}

#[test]
fn slow_fencing_and_other_news_do_not_hide_the_lost_holder() {
    let mut log = Log::new();
    log.lose(9000, "n1").configure(99_000).at(100_000, "n1", Event::Fenced).order(100_001, "n2", "start");
    let change = &log.web()[0];
    assert!(
        change.cause.starts_with("n1 missed") && timeline(change).iter().any(|step| step.1 == "fenced"),
        "{change:?}"
    );
}

#[test]
fn a_blip_that_moved_nothing_is_not_blamed_later() {
    for node in ["n1", "n3"] {
        let mut log = Log::new();
        log.lose(9000, node).install(9300, &[node], &[]).configure(9900).order(9901, "n1", "stop");
        log.at(9902, "n1", Event::ResourceStopped).order(9903, "n2", "start").started(9904, "n2", Some("n1"));
        let changes = log.web();
        assert_eq!((changes.len(), changes[0].timeline.len()), (2, 5));
        assert!(changes[0].cause.ends_with("move web"), "{changes:?}");
    }
}

#[test]
fn a_failure_is_the_cause_of_its_recovery() {
    let mut log = Log::new();
    let failed = Event::ResourceFailed { action: None, reason: "not running".to_owned(), exit_code: None };
    log.at(1500, "n1", failed).order(1501, "n1", "stop").at(1502, "n1", Event::ResourceStopped);
    log.order(1503, "n1", "start").started(1504, "n1", None);
    let change = &log.web()[0];
    assert_eq!((change.cause.as_str(), change.timeline.len()), ("web failed on n1: not running", 5));
}

#[test]
fn the_absence_of_a_node_outlasts_a_restart_of_the_observer() {
    let mut log = Log::new();
    log.lose(9000, "n1").order(9006, "n2", "start").started(9008, "n2", Some("n1")).at(
        20_000,
        "n2",
        Event::DaemonStopping,
    );
    log.at(30_000, "n2", Event::DaemonStarted { version: "1".to_owned(), graceful: false }).install(
        30_010,
        &["n1", "n2"],
        &[],
    );
    let changes = node_changes(&log.0, "n1", "n2", 9);
    assert_eq!(
        changes.iter().map(|it| it.summary.as_str()).collect::<Vec<_>>(),
        ["n1 was lost and has rejoined", "n1 joined the cluster"]
    );
    assert_eq!(changes[0].cause, "n1 missed 4 heartbeats on both links");
    assert_eq!(node_changes(&log.0, "n2", "n2", 1)[0].cause, "n2 began a clean shutdown");
    log.at(40_000, "n2", Event::DaemonStarted { version: "1".to_owned(), graceful: false });
    assert!(node_changes(&log.0, "n2", "n2", 1)[0].cause.contains("did not shut down cleanly"));
}

#[test]
fn a_node_without_links_blames_itself() {
    let mut log = Log::new();
    log.at(9000, "n1", Event::PeerDown { missed: 4, links: 1 }).at(9001, "n2", Event::Alone).install(
        9002,
        &[],
        &["n1", "n3"],
    );
    log.at(9003, "n2", Event::QuorumLost { rule: String::new(), votes: 1, expected: 3, needed: 2 });
    for node in ["n1", "n2"] {
        assert!(node_changes(&log.0, node, "n2", 1)[0].cause.starts_with("all links of n2 are down"));
    }
}

#[test]
fn an_old_loss_or_restart_is_not_blamed_for_a_later_change() {
    let mut log = Log::new();
    log.lose(9000, "n1").configure(90_000).order(90_001, "n2", "stop");
    assert!(log.web()[0].cause.ends_with("move web"));

    let mut log = Log::new();
    log.at(5000, "n2", Event::DaemonStopping);
    log.at(6000, "n2", Event::DaemonStarted { version: "1".to_owned(), graceful: false });
    let reason = "n1 is shutting down".to_owned();
    log.at(
        9000,
        "n1",
        Event::Ordered {
            action: "stop".to_owned(),
            target: None,
            reason: reason.clone(),
            motive: Some(ActionMotive::Shutdown),
        },
    );
    assert_eq!(log.web()[0].cause, reason);
}

#[test]
fn this_nodes_shutdown_is_the_cause_whatever_the_reason_says() {
    let mut log = Log::new();
    log.at(5000, "n2", Event::DaemonStopping);
    let shutdown = log.0.last().expect("an event").message().to_string();
    log.order(9000, "n2", "stop");
    assert_eq!(log.web()[0].cause, shutdown);
}

#[test]
fn the_planners_reason_for_a_peers_shutdown_is_recognised() {
    let text = "[[resource]]\nname = 'web'\nkind = 'service'\nparameters.command = '/bin/web'";
    let desired = crate::stored::parse(text).expect("a configuration");
    let (_, mut status) = settle(&desired, beginning(["n1", "n2"]));
    status.nodes[0].leaving = true;
    assert_eq!(plan(&desired, &status).steps[0].motive, ringbeat_policy::Motive::Shutdown);
    let reason = "in any words".to_owned();
    let mut log = Log::new();
    log.configure(8900);
    log.at(
        9000,
        "n1",
        Event::Ordered {
            action: "stop".to_owned(),
            target: None,
            reason: reason.clone(),
            motive: Some(ActionMotive::Shutdown),
        },
    );
    assert_eq!(log.web()[0].cause, reason);
}

fn quorum_gained() -> Event {
    Event::QuorumGained { rule: String::new(), votes: 2, expected: 3, needed: 2, needs_fencing: false }
}

fn fence(node: &str) -> Event {
    Event::Ordered {
        action: "fence".to_owned(),
        target: Some(node.to_owned()),
        reason: String::new(),
        motive: None,
    }
}

fn failure(action: Option<&str>) -> Event {
    Event::ResourceFailed { action: action.map(str::to_owned), reason: "broken".to_owned(), exit_code: None }
}

#[test]
fn the_failure_of_one_instance_is_not_blamed_on_the_stop_of_another() {
    let mut log = Log::new();
    log.configure(9000).order(9001, "n3", "stop").at(9005, "n3", Event::ResourceStopped);
    log.at(13_000, "n1", failure(None)).order(13_001, "n1", "start").started(13_010, "n1", None);
    assert_eq!(log.web()[0].cause, "web failed on n1: broken");
}

#[test]
fn a_dropped_start_does_not_keep_a_change_open() {
    let mut log = Log::new();
    log.configure(9000).order(9001, "n2", "start").at(9002, "n2", failure(Some("start")));
    log.0.last_mut().expect("the failure").resource = Some("ip".to_owned());
    log.install(20_000, &["n4"], &[]).order(20_001, "n4", "start").started(20_010, "n4", Some("n1"));
    assert_eq!(log.web()[0].cause, "new membership: n2 (n4 joined)");
}

#[test]
fn a_shutdown_is_the_cause_of_the_moves_that_make_room() {
    let mut log = Log::new();
    log.order(9000, "n1", "stop").at(9005, "n1", Event::ResourceStopped).order(9006, "n2", "start");
    log.at(9007, "n3", Event::PeerLeaving).started(9010, "n2", Some("n1"));
    assert_eq!(log.web()[0].cause, "n3 announced a clean shutdown");
}

#[test]
fn a_change_that_was_missed_is_not_the_cause() {
    for (changed_ms, cause) in [(9010, "(n4 joined)"), (9400, "move web")] {
        let mut log = Log::new();
        log.install(9000, &["n4"], &[]).at(9000, "n2", quorum_gained()).configure(changed_ms);
        let change = &log.order(9500, "n2", "start").web()[0];
        assert!(change.cause.ends_with(cause), "{}", change.cause);
    }
}

#[test]
fn no_outage_is_claimed_before_the_holder_is_fenced() {
    let mut log = Log::new();
    log.at(2000, "n2", quorum_gained()).lose(9000, "n1");
    log.at(9002, "n2", Event::ResourceNowhere { reason: String::new() }).at(9003, "n2", fence("n1"));
    assert!(log.web()[0].summary.starts_with("web may still run on n1,"));
    assert_eq!(log.at(9900, "n1", Event::Fenced).web()[0].summary, "web cannot be placed");
}

#[test]
fn a_minority_that_regroups_loses_no_node() {
    for (back_ms, summary) in [(9005, "n3 joined the cluster"), (12_000, "n3 was lost and has rejoined")] {
        let mut log = Log::new();
        log.install(9000, &["n4"], &["n3"]).install(back_ms, &["n3"], &[]);
        assert_eq!(node_changes(&log.0, "n3", "n2", 1)[0].summary, summary);
    }
}

#[test]
fn a_node_that_is_heard_again_is_fenced_for_its_new_fault() {
    let mut log = Log::new();
    log.lose(9000, "n1").at(20_001, "n1", Event::PeerFailed);
    log.at(20_800, "n2", fence("n1")).at(21_000, "n1", Event::Fenced);
    assert!(node_changes(&log.0, "n1", "n2", 1)[0].cause.contains("stalled"));
}

#[test]
fn the_fencing_of_a_node_that_was_never_seen_is_a_cause() {
    let mut log = Log::new();
    log.at(99_000, "n4", Event::Fenced).order(99_001, "n2", "start");
    assert_eq!(log.web()[0].cause, "n4 was fenced");
}

#[test]
fn the_stop_of_one_instance_leaves_the_other_a_holder() {
    let mut log = Log::new();
    log.at(2000, "n2", quorum_gained()).started(2010, "n2", None);
    log.configure(5000).order(5001, "n2", "stop").at(5005, "n2", Event::ResourceStopped);
    log.lose(9000, "n1").at(9002, "n2", Event::ResourceNowhere { reason: String::new() });
    assert_eq!(log.install(20_000, &["n1"], &[]).web()[0].summary, "web stopped on n2");
}

#[test]
fn a_graceful_restart_does_not_renew_an_outage() {
    let nowhere = || Event::ResourceNowhere { reason: "no node can run it".to_owned() };
    let mut log = Log::new();
    log.at(2000, "n2", quorum_gained()).lose(9000, "n1").at(9002, "n2", nowhere());
    let before = log.web();
    log.at(99_000, "n2", Event::DaemonStarted { version: "1".to_owned(), graceful: true });
    assert_eq!(log.at(99_020, "n2", nowhere()).web(), before);
}

#[test]
fn a_start_after_the_holders_shutdown_has_waited_for_quorum() {
    let mut log = Log::new();
    log.at(9000, "n1", Event::PeerLeaving).install(9001, &[], &["n1"]);
    log.install(20_000, &["n3"], &[]).at(20_000, "n2", quorum_gained()).order(20_001, "n2", "start");
    assert_eq!(log.web()[0].cause, "new membership: n2 (n3 joined)");
}

#[test]
fn a_missed_stop_is_not_blamed_on_a_bystander() {
    let mut log = Log::new();
    log.lose(9000, "n3").order(9002, "n1", "start").started(9010, "n1", None);
    assert_eq!(log.web()[0].cause, "new membership: n2 (n3 left)");
}

#[test]
fn the_silence_of_a_fenced_node_is_not_why_it_was_left_out() {
    let mut log = Log::new();
    log.install(9000, &[], &["n1"]).at(9001, "n2", fence("n1"));
    log.at(9200, "n1", Event::PeerDown { missed: 4, links: 2 }).at(9201, "n1", Event::Fenced);
    assert_eq!(log.order(9202, "n2", "start").web()[0].cause, "n1 was fenced");
}

#[test]
fn a_start_that_was_dropped_with_quorum_ends_its_change() {
    let mut log = Log::new();
    log.configure(9000).order(9001, "n1", "stop").at(9005, "n1", Event::ResourceStopped);
    log.order(9006, "n2", "start").install(20_000, &["n3"], &[]).at(20_000, "n2", quorum_gained());
    assert_eq!(log.order(20_001, "n3", "start").web()[0].cause, "new membership: n2 (n3 joined)");
}

#[test]
fn the_end_of_the_last_instance_is_a_change_of_its_own() {
    let mut log = Log::new();
    log.at(2000, "n2", quorum_gained()).started(2010, "n2", None);
    log.configure(5000).order(5001, "n2", "stop").at(5005, "n2", Event::ResourceStopped);
    log.at(9000, "n1", Event::ResourceNowhere { reason: String::new() }).order(9001, "n1", "stop");
    log.at(9005, "n1", Event::ResourceStopped).at(9010, "n1", Event::PeerLeaving);
    assert_eq!(log.web()[0].cause, "n1 announced a clean shutdown");
}

#[test]
fn a_graceful_restart_can_reveal_an_outage() {
    let mut log = Log::new();
    log.at(2000, "n2", quorum_gained()).at(99_000, "n1", Event::PeerHandoverDone);
    log.at(99_002, "n2", Event::ResourceNowhere { reason: "no node can run it".to_owned() });
    assert_eq!(log.web()[0].cause, "n1 completed its graceful restart");
}
