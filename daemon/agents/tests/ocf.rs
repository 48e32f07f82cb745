//! Debian's agents, unchanged, against what they are made for: addresses, mounts, nginx and PostgreSQL.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use crate::common::{MONITOR, Network, Stand, free_port, is_root, must, skip, stand, stand_in};
use ringbeat_agents::metadata::Metadata;
use ringbeat_agents::{Action, Agent, Attribute, Code, Every, Order, Outcome, Report, Role, Scope};

const ROOT: &str = "/usr/lib/ocf";

/// A resource with its agent and parameters.
struct Resource<'a> {
    stand: &'a Stand,
    kind: &'static str,
    parameters: Vec<(&'static str, String)>,
}

impl Resource<'_> {
    fn order(&self, action: Action) -> Order {
        let agent = Agent::Ocf { provider: "heartbeat".to_owned(), kind: self.kind.to_owned() };
        let mut order = self.stand.new_order(&self.kind.to_lowercase(), action, agent);
        order.parameters =
            self.parameters.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect();
        order
    }

    fn act(&self, action: Action) -> Outcome {
        self.stand.run(self.order(action))
    }

    fn expect(&self, action: Action, code: Code) -> Outcome {
        let outcome = self.act(action);
        assert_eq!(outcome.code, code, "{outcome:#?}");
        outcome
    }
}

/// Whether the agent and what it needs is there.
fn has(kind: &str, others: &[&str]) -> bool {
    let agent = format!("{ROOT}/resource.d/heartbeat/{kind}");
    let missing =
        [agent.as_str()].into_iter().chain(others.iter().copied()).find(|path| !Path::new(path).exists());
    missing.inspect(|path| skip(format!("{path} is missing"))).is_none()
}

#[test]
#[ignore = "needs the packages of `cargo xtask test --all`"]
fn dummy() {
    if !has("Dummy", &[]) {
        return;
    }
    let Some(stand) = stand() else { return };
    let dummy = Resource { stand: &stand, kind: "Dummy", parameters: Vec::new() };
    dummy.expect(MONITOR, Code::NotRunning);
    dummy.expect(Action::Start, Code::Success);
    assert!(stand.path("state/Dummy-dummy.state").exists(), "its memory is where it was told");
    dummy.expect(MONITOR, Code::Success);
    dummy.expect(Action::ValidateAll, Code::Success);
    let mut order = dummy.order(MONITOR);
    order.every = Some(Every { interval: Duration::from_millis(50), failures: 1 });
    let id = order.id;
    stand.agents.order(order);
    assert_eq!(stand.outcome(id).code, Code::Success);
    fs::remove_file(stand.path("state/Dummy-dummy.state")).expect("it is there");
    assert_eq!(stand.outcome(id).code, Code::NotRunning);
    dummy.expect(Action::Stop, Code::Success);
    assert_eq!(stand.outcome(id).code, Code::Cancelled);
    dummy.expect(Action::Promote, Code::Unimplemented);
}

#[test]
#[ignore = "needs the packages of `cargo xtask test --all`"]
fn stateful_has_roles_and_scores() {
    if !has("Stateful", &[]) {
        return;
    }
    let Some(stand) = stand() else { return };
    let stateful = Resource { stand: &stand, kind: "Stateful", parameters: Vec::new() };
    stand.agents.inform("own n1\nnode 1 n1 member\n".to_owned());
    let sets = |action, score: Option<&str>| {
        stateful.expect(action, Code::Success);
        let (name, node) = ("master-stateful".to_owned(), "n1".to_owned());
        let score = Attribute { scope: Scope::Passing, node, name, value: score.map(str::to_owned) };
        let reports = stand.others.take();
        assert!(matches!(&reports[..], [Report::Attribute(call)] if call.attribute == score), "{reports:?}");
    };
    sets(Action::Start, Some("5"));
    stateful.expect(MONITOR, Code::Success);
    sets(Action::Promote, Some("10"));
    stateful.expect(Action::Monitor { role: Role::Promoted, depth: 0 }, Code::RunningPromoted);
    sets(Action::Demote, Some("5"));
    stateful.expect(MONITOR, Code::Success);
    sets(Action::Stop, None);
    stateful.expect(MONITOR, Code::NotRunning);
}

#[test]
#[ignore = "needs the packages of `cargo xtask test --all`"]
fn every_agent_describes_itself() {
    let agents = ["Dummy", "Stateful", "IPaddr2", "Filesystem", "nginx", "pgsql"];
    if !agents.iter().all(|agent| has(agent, &[])) {
        return;
    }
    let Some(stand) = stand() else { return };
    for kind in agents {
        let agent = Resource { stand: &stand, kind, parameters: Vec::new() };
        let text = agent.expect(Action::MetaData, Code::Success).output;
        let metadata = Metadata::parse(&text).unwrap_or_else(|error| panic!("{kind}: {error}\n{text}"));
        assert_eq!(metadata.name, kind);
        assert!(
            metadata.actions.iter().any(|action| action.name == "start" && action.timeout.is_some()),
            "{kind}"
        );
        assert!(!metadata.parameters.is_empty() && !metadata.summary.is_empty(), "{kind}");
    }
}

#[test]
#[ignore = "needs the packages of `cargo xtask test --all`"]
fn ipaddr2_holds_an_address() {
    if !has("IPaddr2", &["/usr/sbin/ip"]) || !is_root() {
        return;
    }
    let network = Network::new("ip");
    let Some(stand) = stand_in(network.enter(), ROOT) else { return };
    let parameters = vec![("ip", "192.0.2.77".to_owned()), ("cidr_netmask", "24".to_owned())];
    let address = Resource { stand: &stand, kind: "IPaddr2", parameters };
    let is_there = || network.must("ip address show dev lan0").contains("192.0.2.77/24");
    address.expect(MONITOR, Code::NotRunning);
    address.expect(Action::Start, Code::Success);
    assert!(is_there());
    address.expect(MONITOR, Code::Success);
    address.expect(Action::Stop, Code::Success);
    assert!(!is_there());
    address.expect(MONITOR, Code::NotRunning);
    let nonsense = Resource { parameters: vec![("ip", "192.0.2.777".to_owned())], ..address };
    let outcome = nonsense.act(Action::Start);
    assert!(!outcome.code.is_running() && !outcome.reason.is_empty(), "{outcome:#?}");
}

#[test]
#[ignore = "needs the packages of `cargo xtask test --all`"]
fn filesystem_mounts_where_nobody_else_sees_it() {
    if !has("Filesystem", &["/usr/bin/unshare", "/usr/sbin/modprobe"]) || !is_root() {
        return;
    }
    if !ringbeat_test_support::in_namespaces(&["--mount", "--propagation", "private"]) {
        return;
    }
    let Some(stand) = stand() else { return };
    let (device, directory) = (stand.path("device"), stand.path("mounted"));
    fs::create_dir(&device).expect("a folder");
    fs::write(device.join("file"), "here").expect("a file");
    let parameters = vec![
        ("device", device.display().to_string()),
        ("directory", directory.display().to_string()),
        ("fstype", "none".to_owned()),
        ("options", "bind".to_owned()),
    ];
    let mount = Resource { stand: &stand, kind: "Filesystem", parameters };
    mount.expect(MONITOR, Code::NotRunning);
    mount.expect(Action::Start, Code::Success);
    assert_eq!(fs::read_to_string(directory.join("file")).expect("it is mounted"), "here");
    mount.expect(MONITOR, Code::Success);
    mount.expect(Action::Stop, Code::Success);
    assert!(!directory.join("file").exists());
}

#[test]
#[ignore = "needs the packages of `cargo xtask test --all`"]
fn nginx_serves() {
    if !has("nginx", &["/usr/sbin/nginx"]) || !is_root() {
        return;
    }
    let Some(stand) = stand() else { return };
    let (port, folder) = (free_port(), stand.folder.path().display().to_string());
    let config = format!(
        "pid {folder}/nginx.pid;\nerror_log {folder}/error.log;\nevents {{}}\nhttp {{\n  access_log off;\n  \
         server {{\n    listen 127.0.0.1:{port};\n    location / {{ return 200 \"good day\"; }}\n    \
         location /nginx_status {{ stub_status; }}\n  }}\n}}\n"
    );
    fs::write(stand.path("nginx.conf"), config).expect("a file");
    let parameters = vec![
        ("httpd", "/usr/sbin/nginx".to_owned()),
        ("configfile", format!("{folder}/nginx.conf")),
        ("port", port.to_string()),
        ("status10url", format!("http://127.0.0.1:{port}/nginx_status")),
    ];
    let nginx = Resource { stand: &stand, kind: "nginx", parameters };
    nginx.expect(MONITOR, Code::NotRunning);
    nginx.expect(Action::Start, Code::Success);
    assert!(stand.processes("nginx") >= 2, "its daemons are in the resource's cgroup");
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("it accepts");
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").expect("a question");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer");
    assert!(answer.ends_with("good day"), "{answer}");
    nginx.expect(MONITOR, Code::Success);
    nginx.expect(Action::Monitor { role: Role::Started, depth: 10 }, Code::Success);
    nginx.expect(Action::Stop, Code::Success);
    assert_eq!(stand.processes("nginx"), 0);
    nginx.expect(MONITOR, Code::NotRunning);
}

#[test]
#[ignore = "needs the packages of `cargo xtask test --all`"]
fn pgsql_answers_queries() {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let newest =
        versions.map(|version| version.path().join("bin")).filter(|bin| bin.join("initdb").exists()).max();
    let bin = newest.map_or("/usr/lib/postgresql".to_owned(), |bin| bin.display().to_string());
    if !has("pgsql", &[&format!("{bin}/initdb"), "/usr/bin/psql"]) || !is_root() {
        return;
    }
    let Some(stand) = stand() else { return };
    let (port, folder) = (free_port(), stand.folder.path().display().to_string());
    fs::set_permissions(stand.folder.path(), fs::Permissions::from_mode(0o755))
        .expect("the test's own folder");
    fs::create_dir(stand.path("db")).expect("a folder");
    must(&format!("chown postgres {folder}/db"));
    must(&format!(
        "setpriv --reuid=postgres --regid=postgres --clear-groups {bin}/initdb -N -A trust -D {folder}/db/data"
    ));
    // The agent looks there for what it is told as `socketdir`.
    let mut config = fs::OpenOptions::new()
        .append(true)
        .open(stand.path("db/data/postgresql.conf"))
        .expect("initdb made it");
    writeln!(config, "unix_socket_directories = '{folder}/db'").expect("a line more");
    let parameters = vec![
        ("pgctl", format!("{bin}/pg_ctl")),
        ("psql", "/usr/bin/psql".to_owned()),
        ("pgdata", format!("{folder}/db/data")),
        ("pgport", port.to_string()),
        ("socketdir", format!("{folder}/db")),
        ("logfile", format!("{folder}/db/log")),
    ];
    let pgsql = Resource { stand: &stand, kind: "pgsql", parameters };
    let ask = || must(&format!("psql -h {folder}/db -p {port} -U postgres -At -c SELECT(6*7) template1"));
    pgsql.expect(MONITOR, Code::NotRunning);
    pgsql.expect(Action::Start, Code::Success);
    assert_eq!(ask(), "42\n");
    pgsql.expect(MONITOR, Code::Success);

    // A crash is found, and the next start mends it.
    let postmaster = fs::read_to_string(stand.path("db/data/postmaster.pid")).expect("it runs");
    must(&format!("kill -KILL {}", postmaster.lines().next().expect("its number")));
    crate::common::until("the monitor finds it", || pgsql.act(MONITOR).code == Code::NotRunning);
    pgsql.expect(Action::Start, Code::Success);
    assert_eq!(ask(), "42\n");
    pgsql.expect(Action::Stop, Code::Success);
    assert_eq!(stand.processes("pgsql"), 0);
}

#[test]
fn lsb_scripts_have_codes_of_their_own() {
    let Some(stand) = stand() else { return };
    let lamp = Agent::Lsb(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/lsb/lamp").to_owned());
    assert_eq!(stand.act("lamp", MONITOR, &lamp).code, Code::NotRunning);
    stand.must("lamp", Action::Start, &lamp);
    stand.must("lamp", MONITOR, &lamp);
    assert_eq!(stand.act("lamp", Action::ReloadAgent, &lamp).code, Code::Unimplemented);
    assert_eq!(stand.act("lamp", Action::Promote, &lamp).code, Code::Unimplemented);
    stand.must("lamp", Action::Stop, &lamp);
    assert_eq!(stand.act("lamp", MONITOR, &lamp).code, Code::NotRunning);
    assert_eq!(stand.act("lamp", MONITOR, &Agent::Lsb("nothing-there".to_owned())).code, Code::Installed);
    assert_eq!(stand.act("lamp", MONITOR, &Agent::Lsb("../lamp".to_owned())).code, Code::Configured);
}
