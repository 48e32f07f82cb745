//! One machine as the witness of two clusters: each rests on its vote, it holds nothing, and it is small.
//!
//! The daemons are the real ones, in network and mount namespaces that the test makes. Needs root and a kernel with BPF.

use std::fmt::Debug;
use std::fs;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use ringbeat_agents::Tree;
use ringbeat_control::{Client, Status, StoreState};
use ringbeatd::process::exit::Exit;
use rustix::process::{Pid, Signal, kill_process};

use crate::namespaces::Namespaces as Machine;

/// Nothing here takes longer, on a machine that has much else to do.
const PATIENCE: Duration = Duration::from_secs(60);
/// What a witness may have in memory, without its code. The code's size depends on the build, so the end-to-end tests
/// measure the total on the release build.
const RSS_MAX_BYTES: u64 = 7_000_000;
/// Services that are described, and changes of all of them.
const SERVICES: usize = 50;
const CHANGES: usize = 20;
const ADDRESS: &str = "10.78.0.100/24";

impl Machine {
    /// A cable to another one, with an interface of this name at both ends, and an address at each.
    fn connect(&self, other: &Self, interface: &str, addresses: [&str; 2]) {
        let peer = other.pid();
        self.ip(&format!("link add {interface} type veth peer name {interface} netns {peer}"));
        for (machine, address) in [self, other].into_iter().zip(addresses) {
            machine.ip(&format!("address add {address}/24 dev {interface}"));
            machine.ip(&format!("link set {interface} up"));
        }
    }

    fn start(&self, config: &Path, more: &[&str]) -> Daemon {
        let control = config.with_extension("sock");
        let process = self.ringbeatd(config, more).spawn().expect("started");
        Daemon { process, control }
    }

    /// Runs one that is to be refused; gives its exit code and what it says.
    fn refused(&self, config: &Path, more: &[&str]) -> (Option<i32>, String) {
        let Output { status, stderr, .. } =
            self.ringbeatd(config, more).stderr(Stdio::piped()).output().expect("started");
        (status.code(), String::from_utf8_lossy(&stderr).into_owned())
    }

    fn ringbeatd(&self, config: &Path, more: &[&str]) -> Command {
        let mut command = self.inside(env!("CARGO_BIN_EXE_ringbeatd"));
        command.arg("--config").arg(config).args(more).env("RINGBEAT_LOG", "warn");
        command
    }
}

struct Daemon {
    process: Child,
    control: PathBuf,
}

impl Daemon {
    fn client(&self) -> Option<Client> {
        Client::connect(&self.control).ok()
    }

    /// Its status, once that is so.
    fn until(&self, what: &str, is_so: impl Fn(&Status) -> bool) -> Status {
        let end = Instant::now() + PATIENCE;
        loop {
            let status = self.client().and_then(|mut client| client.status().ok());
            if let Some(status) = status.as_ref().filter(|status| is_so(status)) {
                return status.clone();
            }
            assert!(Instant::now() < end, "not within {PATIENCE:?}: {what}; {status:#?}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    fn threads(&self) -> Vec<String> {
        let folder = format!("/proc/{}/task", self.process.id());
        let tasks = fs::read_dir(folder).expect("it runs").flatten();
        let name = |task: fs::DirEntry| fs::read_to_string(task.path().join("comm")).unwrap_or_default();
        tasks.map(|task| name(task).trim().to_owned()).collect()
    }

    fn rss_bytes(&self) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.process.id())).expect("it runs");
        let kib = |field: &str| -> u64 {
            let value = status.lines().find_map(|line| line.strip_prefix(field)).expect(field);
            value.trim_end_matches("kB").trim().parse().expect("a number")
        };
        (kib("RssAnon:") + kib("RssShmem:")) << 10
    }

    /// Gives the cluster a desired state with a history, and waits until the other one has all of it, too.
    fn describe(&self, other: &Self) {
        let (end, mut last) = (Instant::now() + PATIENCE, None::<String>);
        let state = |daemon: &Self| daemon.client().expect("it answers").state(None).expect("told");
        let until = |what: &str, is_so: &dyn Fn() -> bool| {
            while !is_so() {
                assert!(Instant::now() < end, "not within {PATIENCE:?}: {what}");
                std::thread::sleep(Duration::from_millis(20));
            }
        };
        until("a state that can be changed", &|| state(self).standing == StoreState::Settled);
        for change in 0..CHANGES {
            let mut client = self.client().expect("it answers");
            let told = client.propose(last.as_deref(), "test", "", &services(change)).expect("committed");
            last = Some(told.version);
        }
        until("the same state on the witness", &|| state(other).version == last);
    }

    fn stop(mut self) {
        kill_process(Pid::from_child(&self.process), Signal::TERM).expect("it runs");
        assert!(self.process.wait().expect("waited for").success());
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// A cluster of one node that serves and a witness, as their configuration files.
struct Cluster<'a> {
    folder: &'a Path,
    name: &'a str,
    interface: &'a str,
    /// The heartbeats' and the ring's.
    ports: [u16; 2],
    /// The first three numbers of the node's address and the witness's.
    network: &'a str,
    /// Their last ones.
    hosts: [u8; 2],
}

impl Cluster<'_> {
    /// The file of the node or of the witness; `file` tells this daemon from the others in the folder.
    fn config(&self, node: &str, file: &str) -> PathBuf {
        let Self { folder, name, interface, ports: [port, ring], network, hosts: [first, second] } = self;
        let path = folder.join(file);
        let state = path.with_extension("state");
        fs::create_dir(&state).expect("a folder");
        let key = path.with_extension("key");
        let mut opened = fs::OpenOptions::new();
        let opened = opened.write(true).create(true).mode(0o400).open(&key);
        opened.expect("a key").write_all(&[name.as_bytes()[0]; 32]).expect("written");
        let config = format!(
            "[cluster]\nname = \"{name}\"\nauthkey = {key:?}\nstate = {state:?}\ncontrol = {:?}\nnode = \"{node}\"\n\
             [ring]\nport = {ring}\n\
             [[link]]\nid = 0\ninterface = \"{interface}\"\nnetwork = \"{network}.0/24\"\nport = {port}\n\
             [[node]]\nid = 1\nname = \"serves\"\naddresses = [\"{network}.{first}\"]\n\
             [[node]]\nid = 2\nname = \"witness\"\naddresses = [\"{network}.{second}\"]\nwitness = true\n\
             [[address]]\naddress = \"{ADDRESS}\"\ninterface = \"svc0\"\n",
            path.with_extension("sock"),
        );
        let path = path.with_extension("toml");
        fs::write(&path, config).expect("written");
        path
    }
}

/// A desired state with services that nobody starts.
fn services(change: usize) -> String {
    let service = |number: usize| {
        format!(
            "[[resource]]\nname = \"web{number}\"\nkind = \"service\"\nmeta = {{ target_role = \"stopped\" }}\n\
             parameters = {{ command = [\"/usr/bin/web\", \"--change\", \"{change}\"] }}\n"
        )
    };
    (0..SERVICES).map(service).collect()
}

/// None where this machine cannot.
fn machines<const N: usize>() -> Option<[Machine; N]> {
    let can = ringbeat_ebpf_object::KERNEL.is_some() && rustix::process::geteuid().is_root();
    let machines: Vec<Machine> = (0..N).map_while(|_| Machine::new().filter(|_| can)).collect();
    let machines = machines.try_into().ok();
    if machines.is_none() {
        ringbeat_test_support::skipped("needs root, kernel programs, and namespaces with a BPF file system");
    }
    machines
}

fn has(status: &Status, what: &str) -> bool {
    status.addresses.iter().all(|address| address.here == what)
}

fn assert_contains(text: &impl Debug, part: &str) {
    let text = format!("{text:?}");
    assert!(text.contains(part), "{part} is not in {text}");
}

#[test]
fn two_clusters_rest_on_one_machine_each() {
    let Some([witness, first, second]) = machines() else { return };
    let folder = tempfile::tempdir().expect("a folder");
    let clusters = [
        Cluster {
            folder: folder.path(),
            name: "east",
            interface: "hb0",
            ports: [5405, 5421],
            network: "10.77.0",
            hosts: [1, 2],
        },
        Cluster {
            folder: folder.path(),
            name: "west",
            interface: "hb1",
            ports: [5405, 5421],
            network: "10.77.1",
            hosts: [1, 2],
        },
    ];
    witness.connect(&first, "hb0", ["10.77.0.2", "10.77.0.1"]);
    witness.connect(&second, "hb1", ["10.77.1.2", "10.77.1.1"]);
    let serving: Vec<Daemon> = [&first, &second]
        .into_iter()
        .zip(&clusters)
        .map(|(machine, cluster)| {
            machine.ip("link add svc0 type veth peer name svc1");
            machine.ip("link set svc0 up");
            machine.ip("link set svc1 up");
            let config = cluster.config("serves", &format!("{}-serves", cluster.name));
            let (code, said) = machine.refused(&config, &["--witness"]);
            assert_eq!(code, Some(Exit::Configuration as i32), "{said}");
            assert_contains(&said, "serves is not a witness");
            machine.start(&config, &[])
        })
        .collect();
    // One that says what it is meant to be, and one that finds it in its configuration.
    let witnesses: Vec<Daemon> = clusters
        .iter()
        .zip([&["--witness"][..], &[]])
        .map(|(cluster, more)| {
            witness.start(&cluster.config("witness", &format!("{}-witness", cluster.name)), more)
        })
        .collect();
    for daemon in &serving {
        let status = daemon.until("an address by the witness's vote", |status| has(status, "open"));
        assert_eq!((status.quorate, status.votes.present, status.votes.quorum), (true, 2, 2));
    }
    for (daemon, serves) in witnesses.iter().zip(&serving) {
        let status = daemon.until("a view", |status| status.quorate);
        assert_eq!(status.warnings, Vec::<String>::new());
        assert_contains(&status.addresses, "a witness holds no floating IPs");
        let threads = daemon.threads();
        for name in ["address", "agents", "gates"] {
            let name = format!("ringbeat-{name}");
            assert!(!threads.iter().any(|thread| name.starts_with(thread.as_str())), "{name}: {threads:?}");
        }
        let before = daemon.rss_bytes();
        serves.describe(daemon);
        // Validation must not make a witness parse the text itself.
        let invalid = (0..40).map(services).collect::<String>();
        let refused = daemon.client().expect("it answers").propose(None, "test", "", &invalid);
        assert!(refused.is_err_and(|error| error.code() == "invalid_config"));
        let rss_bytes = daemon.rss_bytes();
        println!("{rss_bytes} bytes in {threads:?}, {before} before there was a desired state");
        assert!(rss_bytes <= RSS_MAX_BYTES, "a witness has {rss_bytes} bytes in memory");
    }
    // What becomes of one is nothing to the other.
    let [gone, _stays] = witnesses.try_into().unwrap_or_else(|_| panic!("two"));
    gone.stop();
    let is_alone = |status: &Status| status.warnings.iter().any(|it| it.contains("sole survivor"));
    serving[0].until("the sole survivor", |status| is_alone(status) && has(status, "open"));
    serving[1].until("an address as before", |status| !is_alone(status) && has(status, "open"));
}

#[test]
fn two_clusters_share_an_interface() {
    let Some([witness, other]) = machines() else { return };
    let folder = tempfile::tempdir().expect("a folder");
    witness.connect(&other, "hb0", ["10.77.0.2", "10.77.0.1"]);
    for (machine, address) in [(&witness, "10.77.0.12"), (&other, "10.77.0.11")] {
        machine.ip(&format!("address add {address}/24 dev hb0"));
    }
    let cluster = |name, ports, hosts| Cluster {
        folder: folder.path(),
        name,
        interface: "hb0",
        ports,
        network: "10.77.0",
        hosts,
    };
    let first = cluster("north", [5405, 5421], [1, 2]);
    let second = cluster("south", [5505, 5521], [1, 2]);
    let start = |cluster: &Cluster<'_>| {
        let [serves, witnesses] = ["serves", "witness"].map(|node| format!("{}-{node}", cluster.name));
        let daemons = [
            other.start(&cluster.config("serves", &serves), &[]),
            witness.start(&cluster.config("witness", &witnesses), &["--witness"]),
        ];
        for daemon in &daemons {
            daemon.until("a view", |status| status.quorate);
        }
        daemons
    };
    let of_first = start(&first);
    let of_second = start(&second);
    let of_third = start(&cluster("east", [5405, 5421], [11, 12]));
    for daemon in [&of_first[1], &of_second[1]] {
        let link = daemon.client().expect("it answers").link().expect("a link").remove(0);
        assert_ne!(link.datapath.hook.name(), "socket", "{}", link.choice());
    }
    // Whatever two daemons could take from one another is refused to the second.
    for (name, ports, hosts, code, why) in [
        ("other", [5405, 5621], [1, 2], Exit::Interface, "needs its own address or its own port"),
        ("other", [5605, 5421], [1, 2], Exit::Interface, "[ring] port"),
        ("north", [5605, 5621], [1, 2], Exit::Running, "another cluster has the same name"),
    ] {
        let file = format!("refused-{}-{}-{}", ports[0], ports[1], hosts[0]);
        let config = cluster(name, ports, hosts).config("witness", &file);
        let (found, said) = witness.refused(&config, &[]);
        assert_eq!(found, Some(code as i32), "{said}");
        assert_contains(&said, why);
    }
    // They have harmed nobody.
    for daemon in of_first.iter().chain(&of_second).chain(&of_third) {
        assert!(daemon.until("its status", |_| true).quorate);
    }
}

#[test]
fn nothing_runs_on_a_witness() {
    let Some([witness, other]) = machines() else { return };
    let folder = tempfile::tempdir().expect("a folder");
    witness.connect(&other, "hb0", ["10.77.0.2", "10.77.0.1"]);
    let cluster = Cluster {
        folder: folder.path(),
        name: "once",
        interface: "hb0",
        ports: [5405, 5421],
        network: "10.77.0",
        hosts: [1, 2],
    };
    let tree = match Tree::find("ringbeat-once-2") {
        Ok(tree) => tree,
        Err(error) => return ringbeat_test_support::skipped(error),
    };
    // As a daemon that was no witness leaves it.
    let home = tree.path().join("free/web.resource");
    fs::create_dir(&home).expect("a cgroup");
    let mut left = Command::new("sleep").arg("600").spawn().expect("coreutils");
    fs::write(home.join("cgroup.procs"), left.id().to_string()).expect("it is in");
    let refused = witness.refused(&cluster.config("witness", "once"), &["--witness"]);
    left.kill().and_then(|()| left.wait()).expect("it is out");
    tree.tidy();
    assert_eq!(refused.0, Some(Exit::Failed as i32), "{refused:?}");
    assert_contains(&refused.1, "left web running");
    assert!(!tree.path().exists());
    // What has no process is known by the note of its start alone.
    let note = folder.path().join("mounted.starts/data.toml");
    fs::create_dir(folder.path().join("mounted.starts")).expect("a folder");
    fs::write(
        &note,
        "is_finished = true\n[resource]\nname = 'data'\nkind = 'ocf'\nagent = 'heartbeat:Filesystem'\n",
    )
    .expect("written");
    let refused = witness.refused(&cluster.config("witness", "mounted"), &["--witness"]);
    assert_eq!(refused.0, Some(Exit::Failed as i32), "{refused:?}");
    assert_contains(&refused.1, "mounted.starts/data.toml");
}
