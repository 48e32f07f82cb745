//! The cluster's desired state from the command line: what would run where, and how it is changed and carried out.
//!
//! The daemon is played, the planner is the real one: with each look at it the cluster has carried out one plan more.

mod everyday;

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::thread;

use ringbeat_control::admin::{OperationReport, OperationState};
use ringbeat_control::{
    ChangeReport, Committed, ErrorReply, FailoverPhase, FailoverReport, FencingOutcome, FencingReport,
    FindingReport, InspectionReport, QuorumNode, QuorumReport, Request, Response, StateReport, StoreState,
    code, encode, parse_request,
};
use ringbeat_policy::desired::{Action, Desired, Resource};
use ringbeat_policy::scene::{beginning, carry_out};
use ringbeat_policy::status::{Failed, NodeState, Status};
use ringbeat_policy::{plan, status};
use tempfile::TempDir;

const STATE: &str = r#"
[[node]]
name = "n1"
[[node]]
name = "n2"
[[node]]
name = "n3"

[[resource]]
name = "db"
kind = "ocf"
agent = "site:pgsql"
meta = { fence = "required" }

[[resource]]
name = "web"
kind = "service"
parameters = { command = "/usr/bin/web" }

[[colocation]]
name = "web-beside-db"
resource = "web"
with = "db"

[[order]]
name = "web-after-db"
first = "db"
then = "web"
"#;

/// A node's folder: a configuration, a desired state, and a daemon that keeps what it is told.
struct Node(TempDir);

impl Node {
    fn new() -> Self {
        let folder = TempDir::new().expect("a folder");
        let key = folder.path().join("authkey");
        let file = fs::File::options().write(true).create_new(true).mode(0o400).open(&key);
        file.expect("a key file").write_all(&[7; 64]).expect("written");
        let nodes = (1..=3)
            .map(|id| format!("[[node]]\nid = {id}\nname = \"n{id}\"\naddresses = [\"10.77.0.{id}\"]\n"));
        let text = format!(
            "[cluster]\nname = \"test\"\nnode = \"n1\"\nauthkey = {key:?}\ncontrol = {:?}\n\
             [[link]]\nid = 0\ninterface = \"hb0\"\nnetwork = \"10.77.0.0/24\"\n{}",
            folder.path().join("control.sock"),
            nodes.collect::<String>()
        );
        fs::write(folder.path().join("ringbeat.toml"), text).expect("written");
        fs::write(folder.path().join("state.toml"), STATE).expect("written");
        Self(folder)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn run(&self, line: &str) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ringbeat"));
        command.current_dir(self.0.path()).env("SUDO_USER", "ann").stdin(Stdio::null());
        command.args(["--config", "ringbeat.toml"]).args(line.split(' ')).output().expect("it runs")
    }

    /// What a command says, as one would see it; the folder is left out.
    fn says(&self, line: &str) -> String {
        let output = self.run(line);
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("UTF-8");
        let code = output.status.code().expect("no signal");
        format!("$ ringbeat {line}\n{}{}exit {code}\n\n", text(&output.stdout), text(&output.stderr))
    }

    /// Answers as the daemon does, for as long as the test runs.
    fn daemon(&self) {
        self.daemon_of(Company::Three);
    }

    fn daemon_of(&self, company: Company) {
        let listener = UnixListener::bind(self.path("control.sock")).expect("a socket");
        thread::spawn(move || {
            let mut daemon = Daemon {
                company,
                values: Vec::new(),
                status: company.status(),
                fencings: Vec::new(),
                turned_on: Vec::new(),
                rival: false,
                has_view: false,
                has_failed: false,
            };
            for stream in listener.incoming() {
                let mut stream = stream.expect("a client");
                let mut reader = BufReader::new(stream.try_clone().expect("a second end"));
                let mut line = Vec::new();
                while reader.read_until(b'\n', &mut line).expect("a request") > 0 {
                    let answer = match parse_request(&line) {
                        Ok(request) => daemon.answer(request),
                        Err(_) if String::from_utf8_lossy(&line).contains("restart_resource") => {
                            let mut report = OperationReport::default();
                            report.state = OperationState::Done;
                            encode(&Response::Ok(report))
                        }
                        // It knows no other operation, as release 0.5.0 knows no move.
                        Err(error) => encode(&Response::<()>::Error(error)),
                    };
                    stream.write_all(&answer).expect("it listens");
                    line.clear();
                }
            }
        });
    }
}

/// Who is there beside n1.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Company {
    /// n2 and n3.
    Three,
    /// n2, and n3, which is a witness.
    Witness,
    /// Nobody: n2 was stopped in good order, and either of the two has a quorum alone.
    Nobody,
}

impl Company {
    fn status(self) -> Status {
        let mut status =
            if self == Self::Three { beginning(["n1", "n2", "n3"]) } else { beginning(["n1", "n2"]) };
        if self == Self::Nobody {
            (status.nodes[1].state, status.majority, status.pair) = (NodeState::Offline, false, true);
        }
        status
    }

    fn quorum(self, status: &Status) -> QuorumReport {
        let is_away =
            |name: &str| status.nodes.iter().any(|node| node.name == name && node.state != NodeState::Online);
        let count = if self == Self::Nobody { 2 } else { 3 };
        let nodes = (1..=count).map(|id| QuorumNode {
            id,
            name: format!("n{id}"),
            votes: 1,
            witness: self == Self::Witness && id == 3,
            member: !is_away(&format!("n{id}")),
        });
        let nodes: Vec<QuorumNode> = nodes.collect();
        let flags: &[&str] =
            if self == Self::Nobody { &["Quorate", "2Node", "WaitForAll"] } else { &["Quorate"] };
        QuorumReport {
            quorate: true,
            expected_votes: count.into(),
            total_votes: nodes.iter().filter(|node| node.member).map(|node| node.votes).sum(),
            flags: flags.iter().map(|flag| (*flag).to_owned()).collect(),
            nodes,
            ..QuorumReport::default()
        }
    }
}

/// On n2 nothing is installed below /opt, and n3 is away.
fn inspected(wanted: &str) -> InspectionReport {
    let wanted: Desired = toml::from_str(wanted).expect("a state");
    let is_missing = |resource: &&Resource| {
        resource.parameters.get("command").is_some_and(|command| command.to_string().starts_with("/opt"))
    };
    let finding = |resource: &Resource| FindingReport {
        node: "n2".to_owned(),
        of: resource.name.clone(),
        what: "its program is not there".to_owned(),
        hint: "install it".to_owned(),
        is_error: true,
    };
    InspectionReport {
        findings: wanted.resources.iter().filter(is_missing).map(finding).collect(),
        away: vec!["n3".to_owned()],
        ..InspectionReport::default()
    }
}

/// A daemon and its cluster.
struct Daemon {
    company: Company,
    values: Vec<(ChangeReport, String)>,
    status: Status,
    fencings: Vec<FencingReport>,
    turned_on: Vec<FencingReport>,
    /// Somebody who was faster once.
    rival: bool,
    /// The first validation comes before the first membership.
    has_view: bool,
    /// The one failure that there is.
    has_failed: bool,
}

impl Daemon {
    fn answer(&mut self, request: Request) -> Vec<u8> {
        let wrong = |text: &str| encode(&Response::<()>::Error(ErrorReply::new(code::WRONG_STATE, text)));
        if matches!(&request, Request::Propose { reason, .. } if reason.contains("race")) && !self.rival {
            self.rival = true;
            let value = format!("{}# bob was here\n", self.values.last().expect("a state").1);
            self.commit("bob", "first", value);
        }
        let last = self.values.last().map(|(change, _)| change.version.clone());
        match request {
            Request::State { at: version } => {
                let wanted = version.or_else(|| last.clone());
                let value = self.values.iter().find(|(change, _)| Some(&change.version) == wanted.as_ref());
                if wanted.is_some() && value.is_none() {
                    return wrong("no such version is remembered");
                }
                let is_short = self.company == Company::Nobody;
                let report = StateReport {
                    standing: if is_short { StoreState::ShortOfVotes } else { StoreState::Settled }
                        .to_owned(),
                    version: wanted,
                    value: value.map(|(_, value)| value.clone()),
                    changes: self.values.iter().map(|(change, _)| change.clone()).collect(),
                    ..StateReport::default()
                };
                return encode(&Response::Ok(report));
            }
            Request::Inspect { .. } if !self.has_view => {
                self.has_view = true;
                let away = ["n1", "n2", "n3"].map(str::to_owned).to_vec();
                return encode(&Response::Ok(InspectionReport { away, ..InspectionReport::default() }));
            }
            Request::Inspect { wanted } => return encode(&Response::Ok(inspected(&wanted))),
            Request::Quorum => return encode(&Response::Ok(self.company.quorum(&self.status))),
            Request::Propose { .. } if self.company == Company::Nobody => {
                return wrong("the change is not on the disks of a majority yet");
            }
            Request::Propose { from, .. } if from != last => return wrong("made from another version"),
            Request::Propose { author, reason, value, .. } => {
                let version = self.commit(&author, &reason, value);
                return encode(&Response::Ok(Committed { version }));
            }
            Request::Cleanup { resource, node } => {
                let is_meant = |it: &&mut status::Instance| {
                    resource.as_ref().is_none_or(|name| *name == it.resource)
                        && node.as_ref().is_none_or(|name| *name == it.node)
                };
                for instance in self.status.instances.iter_mut().filter(is_meant) {
                    (instance.failed, instance.fail_count) = (None, 0);
                }
            }
            Request::Fence { node, reason, confirmed, stays_off } => self.fencings.push(FencingReport {
                id: String::new(),
                node,
                by: "n1".to_owned(),
                reason,
                time_ms: 1_797_465_600_000 + self.fencings.len() as u64,
                outcome: FencingOutcome::Pending,
                text: match (confirmed, stays_off) {
                    (true, _) => "somebody's word",
                    (false, None) => "fence_pdu",
                    (false, Some(true)) => "fence_pdu off",
                    (false, Some(false)) => "fence_pdu reboot",
                }
                .to_owned(),
            }),
            Request::TurnOn { node, reason } => {
                let (outcome, text) = (FencingOutcome::Done, "fence_pdu on".to_owned());
                self.turned_on =
                    vec![FencingReport { node, reason, outcome, text, ..FencingReport::default() }];
            }
            Request::SetAttribute { name, value } => {
                let attributes = &mut self.status.nodes[0].attributes;
                match value {
                    Some(value) => attributes.insert(name, value.as_str().into()),
                    None => attributes.remove(&name),
                };
            }
            Request::Failover => {}
            Request::Wait { .. } => return wrong("a member runs release 0.5.0"),
            other => panic!("{other:?}"),
        }
        encode(&Response::Ok(self.look(last)))
    }

    fn commit(&mut self, author: &str, reason: &str, value: String) -> String {
        let version = format!("7.1.{}", self.values.len() + 1);
        let (time_ms, bytes) = (1_797_465_600_000, value.len() as u64);
        let (author, reason) = (author.to_owned(), reason.to_owned());
        let change = ChangeReport { version: version.clone(), node: 1, author, time_ms, reason, bytes };
        self.values.push((change, value));
        version
    }

    /// How it is; by the next look one plan more has been carried out.
    fn look(&mut self, version: Option<String>) -> FailoverReport {
        let text = self.values.last().map(|(_, value)| value.as_str()).unwrap_or_default();
        let desired: Desired = toml::from_str(text).expect("a desired state");
        let plan = plan(&desired, &self.status);
        let report = FailoverReport {
            standing: if plan.is_idle() { FailoverPhase::Idle } else { FailoverPhase::Working }.to_owned(),
            coordinator: Some("n1".to_owned()),
            version,
            status: Some(toml::to_string(&self.status).expect("TOML")),
            fencings: self.fencings.clone(),
            turned_on: self.turned_on.clone(),
            ..FailoverReport::default()
        };
        self.status = carry_out(&desired, &self.status, &plan);
        let open = self.fencings.iter_mut().enumerate();
        for (number, fencing) in open.filter(|(_, fencing)| fencing.outcome == FencingOutcome::Pending) {
            (fencing.id, fencing.outcome) = (format!("7.{number}"), FencingOutcome::Done);
            let fenced = self.status.nodes.iter_mut().find(|node| node.name == fencing.node);
            fenced.expect("a node").state = NodeState::Offline;
            self.status.instances.retain(|instance| instance.node != fencing.node);
        }
        // A resource that is to run as somebody has failed where it runs.
        for instance in self.status.instances.iter_mut().filter(|instance| instance.role.is_active()) {
            let resource = desired.resources.iter().find(|resource| resource.name == instance.resource);
            if !self.has_failed && resource.is_some_and(|resource| resource.parameters.contains_key("user")) {
                self.has_failed = true;
                instance.failed = Some(Failed { action: Action::Monitor, interval_ms: 0 });
                instance.fail_count = 1;
            }
        }
        report
    }
}

fn is_golden(name: &str, text: &str) {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name);
    if std::env::var_os("BLESS").is_some() {
        fs::write(&golden, text).expect("written");
    }
    assert_eq!(text, fs::read_to_string(&golden).unwrap_or_default());
}

/// `golden/simulate_failover.txt`
#[test]
fn what_would_run_where() {
    let node = Node::new();
    let lines = [
        "simulate failover --file state.toml --kill n1",
        "simulate failover --file state.toml --standby n1",
        "simulate failover --file state.toml --fail web",
        "simulate failover --file state.toml --kill n1,n2",
        "simulate failover --file state.toml",
        "explain web --file state.toml",
        "explain nothing --file state.toml",
        "simulate failover --file state.toml --kill n9",
    ];
    is_golden("simulate_failover.txt", &lines.map(|line| node.says(line)).concat());
}

#[test]
fn two_adds_make_one_group_in_their_order() {
    let node = Node::new();
    node.daemon();
    node.says("resource add vip address address=10.0.0.9/24 interface=eth0 --group web");
    node.says("resource add nginx systemd:nginx --group web");
    let said = node.says("config show");
    assert_eq!(said.matches("[[group]]").count(), 1, "{said}");
    assert!(said.contains("name = \"web\"\nmembers = [\"vip\", \"nginx\"]"), "{said}");
}

#[test]
fn a_witness_counts_for_those_who_are_left() {
    let node = Node::new();
    node.daemon_of(Company::Witness);
    node.says("config apply state.toml --wait");
    let said = node.says("simulate failover --kill n1");
    // Only a view with quorum would fence.
    assert!(said.contains("cannot fence n1: n1 has no fence device"), "{said}");
    assert!(said.contains("nodes: yes, enough votes (2 of 3 votes, 2 needed)\nexit 0"), "{said}");
    let said = node.says("simulate failover --kill n1,n3");
    assert!(said.contains("nothing fails over\nquorum of the remaining nodes: no, too few votes"), "{said}");
    let said = node.says("simulate failover --kill n9");
    assert!(said.contains("the nodes are: n1, n2, n3"), "{said}");
}

#[test]
fn who_leaves_takes_the_vote_along() {
    let node = Node::new();
    let said = node.says("simulate failover --file state.toml --leave n1,n2");
    let (first, then) = said.split_once("then:\n").expect("another plan");
    assert!(first.contains("start web on n3"), "{said}");
    assert!(then.contains("stop web on n3") && then.contains("nodes: no, too few votes"), "{said}");
}

#[test]
fn one_of_two_nodes_is_told_why_it_changes_nothing_alone() {
    let node = Node::new();
    node.daemon_of(Company::Nobody);
    let said = node.says("config apply state.toml");
    assert!(said.contains("a majority yet (wrong_state)\n  help: n2 is unreachable"), "{said}");
    assert!(said.contains("`ringbeat fence n2 --reason WHY --confirm`\nexit 1"), "{said}");
}

#[test]
fn a_node_is_turned_off_or_on_again() {
    let node = Node::new();
    node.daemon();
    for (line, how) in [
        ("--yes", "fence_pdu"),
        ("--yes --off", "fence_pdu off"),
        ("--yes --reboot", "fence_pdu reboot"),
        ("--on", "fence_pdu on"),
    ] {
        let said = node.says(&format!("fence n3 --reason x --wait {line}"));
        assert!(said.contains(&format!("{how}\nexit 0")), "{said}");
    }
    for line in ["--off --reboot", "--off --on", "--confirm --on"] {
        assert!(node.says(&format!("fence n3 --reason x --yes {line}")).ends_with("exit 64\n\n"), "{line}");
    }
}

/// `golden/desired.txt`
#[test]
fn it_is_changed_and_changed_back() {
    let node = Node::new();
    node.daemon();
    let mut said =
        ["config apply state.toml --check", "config apply state.toml --reason first", "config history"]
            .map(|line| node.says(line))
            .concat();
    fs::write(node.path("state.toml"), STATE.replace("/usr/bin/web", "/usr/bin/other")).expect("written");
    for line in [
        "config apply state.toml",
        "config apply state.toml",
        "config rollback 7.1.1",
        "config rollback 7.1.9",
        "config history",
        "simulate failover --kill n1",
    ] {
        said.push_str(&node.says(line));
    }
    assert!(node.says("config show").contains(STATE), "as it was written");
    fs::write(node.path("state.toml"), STATE.replace("first = \"db\"", "first = \"dx\"")).expect("written");
    said.push_str(&node.says("config apply state.toml"));
    fs::write(node.path("state.toml"), STATE.replace("kind = \"ocf\"", "kind = ocf:")).expect("written");
    said.push_str(&node.says("config apply state.toml"));
    is_golden("desired.txt", &said);
}

/// `golden/operate.txt`
#[test]
fn an_operator_gets_by() {
    let node = Node::new();
    node.daemon();
    let lines = [
        "resources",
        "config apply state.toml --wait",
        "resources",
        "resource disable web --check",
        "resource disable web --wait",
        "resource",
        "resource enable web --wait=1m",
        "resource enable web",
        "resource move db n2 --wait",
        "resource clear db",
        "resource ban web n9",
        "resource disable wob",
        "resource add ip address address=10.0.0.9/24 interface=eth0 --group front --wait",
        "resource show ip",
        "resource set ip interface=eth1 meta.priority=5 --reason cable",
        "resource set ip colour=",
        "resource set ip meta.colour=red",
        "resource remove ip --wait",
        "resource restart web",
        "resource set web user=nobody --wait",
        "resources",
        "resources",
        "resource cleanup web --wait",
        "resource cleanup nothing",
        "node standby n1 --wait",
        "node",
        "node unstandby n1",
        "constraint",
        "constraint location web n1 --score=-100",
        "constraint list web",
        "constraint remove web-on-n1",
        "constraint remove web-on-n1",
        "attribute set rack=a --node n3",
        "attribute set boot=1 --until-restart",
        "attribute set boot=1 --until-restart --node n2",
        "attribute",
        "fence n2",
        "fence n2 --reason hangs",
        "fence n9 --reason hangs --yes",
        "fence n2 --reason hangs --yes --wait",
        "fence n2 --reason burnt --confirm",
        "fence n2 --reason burnt --confirm --yes",
        "fence history",
        "node list",
        "explain db",
        "simulate failover --kill n1",
        "config history",
    ];
    is_golden("operate.txt", &lines.map(|line| node.says(line)).concat());
}

#[test]
fn whoever_was_faster_is_not_overwritten() {
    let node = Node::new();
    node.daemon();
    node.says("config apply state.toml");
    let said = node.says("resource disable db --reason race");
    assert!(said.contains("version 7.1.3 is stored") && said.ends_with("exit 0\n\n"), "{said}");
    let text = node.says("config show");
    assert!(text.contains("# bob was here") && text.contains("target_role = \"stopped\""), "{text}");
}

#[test]
fn a_move_for_a_time_ends_by_itself() {
    let node = Node::new();
    node.daemon();
    node.says("config apply state.toml");
    let said = node.says("resource move db n2 --for 1h30m");
    assert!(said.contains("+ location.move-db.expires = \"20"), "{said}");
}

#[test]
fn json_is_one_document_for_every_verb() {
    let node = Node::new();
    node.daemon();
    for line in [
        "config apply state.toml --wait",
        "resources",
        "resource show db",
        "resource disable db --check",
        "resource disable db --wait",
        "resource enable db",
        "resource restart web",
        "resource cleanup",
        "resource cleanup db --wait",
        "resource disable nothing",
        "node",
        "node standby n1",
        "constraint",
        "attribute",
        "attribute set a=b --until-restart",
        "fence history",
        "fence n3 --reason x --yes",
        "fence n3 --reason x",
        "explain db",
        "simulate failover --kill n1",
    ] {
        let output = node.run(&format!("-o json {line}"));
        let read: Result<serde_json::Value, _> = serde_json::from_slice(&output.stdout);
        assert!(read.is_ok() && output.stderr.is_empty(), "{line}: {output:?}");
    }
}
