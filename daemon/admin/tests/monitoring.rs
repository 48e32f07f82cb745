//! Snapshots and metrics of clusters that are too large or too odd for the end-to-end tests.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ringbeat_admin::snapshot::{self, EventCounter, NodeSample, SnapshotInputs, metrics};
use ringbeat_control::{
    ClusterSnapshot, FailoverPhase, FailoverReport, HealthLevel, QuorumNode, QuorumReport,
    RESPONSE_BYTES_MAX, RingState, StateReport, StoreState,
};
use ringbeat_policy::desired::{Desired, RESOURCES_MAX, Role};
use ringbeat_policy::scene::{beginning, settle};
use ringbeat_policy::status::Status;

const NODES: [&str; 3] = ["n1", "n2", "n3"];

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn service(name: &str) -> String {
    format!("[[resource]]\nname = '{name}'\nkind = 'service'\nparameters = {{ command = '/bin/secret' }}\n")
}

fn settled(text: &str) -> (Desired, Status) {
    let desired: Desired = toml::from_str(text).expect("a cluster configuration");
    let (_, status) = settle(&desired, beginning(NODES));
    (desired, status)
}

fn snapshot_of(desired: &Desired, status: &Status) -> ClusterSnapshot {
    let mut daemon: ringbeat_control::Status = serde_json::from_value(serde_json::json!({
        "cluster": "shop", "node_id": 1, "node_name": "n1", "version": "1", "state": "running", "uptime_ms": 1,
        "incarnation": "1-0", "config_version": 1, "config_path": "", "bpf": { "compiled": true },
        "realtime": { "probe": "", "memory": "", "granted": true },
        "links_up": 0, "links_total": 0, "peers_up": 2, "peers_total": 2, "warnings": [],
    }))
    .expect("a status");
    daemon.ring.state = RingState::Operational;
    let node = |(id, name): (u8, &str)| QuorumNode {
        id,
        name: name.to_owned(),
        votes: 1,
        witness: false,
        member: true,
    };
    let quorum = QuorumReport {
        quorate: true,
        nodes: (1..).zip(NODES).map(node).collect(),
        ..QuorumReport::default()
    };
    let (peers, links, stats, timings, membership, facts, mut cache) = Default::default();
    let version = Some("1.1.1".to_owned());
    snapshot::build(
        SnapshotInputs {
            time_ms: 0,
            node: NodeSample {
                operations: Vec::new(),
                view_faults: Vec::new(),
                status: daemon,
                quorum,
                peers,
                links,
                stats,
                timings,
                membership,
            },
            store: StateReport {
                standing: StoreState::Settled,
                version: version.clone(),
                ..StateReport::default()
            },
            report: FailoverReport { standing: FailoverPhase::Working, version, ..FailoverReport::default() },
            fencing_error: None,
            desired: Some(desired),
            status: Some(status.clone()),
            events: EventCounter::default(),
            facts,
        },
        &mut cache,
    )
}

fn codes(snapshot: &ClusterSnapshot) -> Vec<&str> {
    snapshot.problems.iter().map(|problem| problem.code.as_str()).collect()
}

#[test]
fn a_disabled_resource_is_healthy_and_one_without_a_node_is_critical() {
    let (desired, status) =
        settled(&(service("web") + &service("old") + "meta = { target_role = 'stopped' }\n"));
    let healthy = snapshot_of(&desired, &status);
    assert_eq!(
        (healthy.health, healthy.failover.state.name()),
        (HealthLevel::Ok, "idle"),
        "{:?}",
        healthy.problems
    );

    let (desired, status) = settled(&format!("[cluster]\nsymmetric_cluster = false\n{}", service("web")));
    let down = snapshot_of(&desired, &status);
    assert_eq!((down.health, codes(&down)), (HealthLevel::Critical, vec!["resource_down"]));
    assert!(snapshot::has_changed(&healthy, &down));

    let mut later = down.clone();
    (later.time_ms, later.stats.ticks) = (1000, 1000);
    assert!(!snapshot::has_changed(&down, &later));
}

#[test]
fn group_members_are_listed_in_the_order_of_the_group() {
    let group = "[[group]]\nname = 'site'\nmembers = ['ip', 'web']\n";
    let (desired, status) = settled(&(service("web") + &service("mail") + &service("ip") + group));
    let names: Vec<String> =
        snapshot_of(&desired, &status).failover.resources.into_iter().map(|it| it.name).collect();
    assert_eq!(names, ["mail", "ip", "web"]);
}

#[test]
fn the_most_resources_fit_one_answer_and_shrinking_keeps_the_unhealthy_ones() {
    let text: String = (0..RESOURCES_MAX).map(|number| service(&format!("resource-{number}"))).collect();
    let (desired, mut status) = settled(&text);
    let last = format!("resource-{}", RESOURCES_MAX - 1);
    status.instances.iter_mut().filter(|it| it.resource == last).for_each(|it| it.role = Role::Stopped);
    let mut snapshot = snapshot_of(&desired, &status);
    assert_eq!(snapshot.failover.resources.len(), RESOURCES_MAX);
    assert!(serde_json::to_vec(&snapshot).expect("JSON").len() < RESPONSE_BYTES_MAX / 4);

    assert!(snapshot::shrink(&mut snapshot));
    assert_eq!(snapshot.failover.resources_omitted as usize, RESOURCES_MAX / 2);
    assert_eq!(snapshot.failover.resources.last().map(|it| &it.name), Some(&last));
    while snapshot::shrink(&mut snapshot) {}
    assert_eq!(snapshot.failover.resources_omitted as usize, RESOURCES_MAX);
}

#[test]
fn series_are_unique_and_labels_hold_no_control_characters_or_parameters() {
    let clone = "[[clone]]\nname = 'pool'\nof = 'worker'\nglobally_unique = true\nclone_max = 7\nclone_node_max = 2\n";
    let (desired, status) = settled(&(service("worker") + clone));
    for status in [status, beginning(NODES)] {
        let mut snapshot = snapshot_of(&desired, &status);
        snapshot.status.cluster = "a\"b\x1b[2J\nc".to_owned();
        let text = metrics::encode(Arc::new(snapshot));
        assert!(text.contains(r#"ringbeat_info{cluster="a\"b\\u001b[2J\\nc","#), "{text}");
        assert!(!text.contains("/bin/secret") && text.contains("resource=\"worker:5\""), "{text}");
        let mut seen = BTreeSet::new();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            assert!(seen.insert(line.rsplit_once(' ').expect("a value").0), "twice: {line}");
        }
    }
}

#[test]
fn the_reference_is_current() {
    let path = repository().join("docs/reference/metrics.md");
    if std::env::var_os("BLESS").is_some() {
        fs::write(&path, metrics::reference()).expect("a writable page");
    }
    assert!(
        fs::read_to_string(&path).is_ok_and(|page| page == metrics::reference()),
        "run this test with BLESS=1"
    );
}

#[test]
fn rules_and_dashboard_use_only_metrics_that_exist() {
    let reference = metrics::reference();
    for file in ["ringbeat-alerts.yml", "ringbeat-dashboard.json"] {
        let text =
            fs::read_to_string(repository().join("packaging/monitoring").join(file)).expect("a shipped file");
        let words = text.split(|char: char| !char.is_ascii_alphanumeric() && char != '_');
        let names: Vec<&str> = words.filter(|word| word.starts_with("ringbeat_")).collect();
        assert!(names.len() > 10, "{file}");
        for name in names {
            let family =
                ["_bucket", "_sum", "_count"].iter().find_map(|it| name.strip_suffix(it)).unwrap_or(name);
            assert!(reference.contains(&format!("| `{family}` |")), "{file} uses {name}");
        }
    }
}
