//! The gate of leased services, attached for real: a child process below its cgroup sends and receives between two
//! network namespaces.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Lines, Write};
use std::net::UdpSocket;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Stdio};
use std::time::Duration;

use ringbeat_common::limits::SERVICE_GATE;
use ringbeat_common::maps::latch;
use ringbeatd::plane::load::chain;
use ringbeatd::sys::clock::boot_ns;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::{Gates, LONG_US};
use crate::namespaces::Namespaces as Network;

/// Tells a process that it is the child, and where its parent listens.
const PARENT: &str = "RINGBEAT_GATES_PARENT";
/// What comes from the other namespace is there at once.
const PATIENCE: Duration = Duration::from_millis(100);

/// A cgroup of the test's own.
struct Cgroup(PathBuf);

impl Cgroup {
    fn new(name: &str) -> Option<Self> {
        let mounts = fs::read_to_string("/proc/self/mounts").expect("mounts");
        let mut mounts = mounts.lines().map(|line| line.split(' ').collect::<Vec<_>>());
        let root = mounts.find(|mount| mount.get(2) == Some(&"cgroup2"))?;
        // Below the test's own, which the runner removes after an interruption.
        let own = fs::read_to_string("/proc/self/cgroup").expect("cgroups");
        let own = own.lines().find_map(|line| line.strip_prefix("0::/"))?;
        let path = Path::new(root[1]).join(own).join(format!("ringbeat-{name}-{}", std::process::id()));
        fs::create_dir(&path).ok()?;
        Some(Self(path))
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(self.0.join("below"));
        let _ = fs::remove_dir(&self.0);
    }
}

impl Network {
    /// A socket there, whoever uses it.
    fn socket(&self, address: &str) -> UdpSocket {
        let place = File::open(format!("/proc/{}/ns/net", self.pid())).expect("a namespace");
        let address = address.to_owned();
        let bound = std::thread::spawn(move || {
            move_into_link_name_space(place.as_fd(), Some(LinkNameSpaceType::Network)).expect("a way in");
            UdpSocket::bind(address).expect("bound")
        });
        bound.join().expect("a socket")
    }
}

/// Two networks with a wire between them: the services', and their clients'.
fn networks() -> Option<(Network, Network)> {
    let (services, clients) = (Network::new()?, Network::new()?);
    services.ip(&format!("link add svc0 type veth peer name svc1 netns {}", clients.pid()));
    services.ip("address add 10.78.0.1/24 dev svc0");
    services.ip("link set svc0 up");
    clients.ip("address add 10.78.0.2/24 dev svc1");
    clients.ip("link set svc1 up");
    Some((services, clients))
}

/// A process in a cgroup, with a socket that was made there.
struct Inside {
    child: Child,
    said: Lines<BufReader<ChildStdout>>,
    own: UdpSocket,
    port: u16,
}

impl Inside {
    fn new(cgroup: &Path, (services, clients): &(Network, Network)) -> Self {
        let own = clients.socket("10.78.0.2:0");
        own.set_read_timeout(Some(PATIENCE)).expect("set");
        let mut child = services
            .inside(std::env::current_exe().expect("a program"))
            .args(["--exact", "gates::cgroup::the_process_in_the_cgroup", "--nocapture"])
            .env(PARENT, own.local_addr().expect("an address").to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("started");
        fs::write(cgroup.join("cgroup.procs"), child.id().to_string()).expect("moved");
        let said = BufReader::new(child.stdout.take().expect("piped")).lines();
        let mut inside = Self { child, said, own, port: 0 };
        inside.port = inside.ask("bind").parse().expect("a port");
        inside
    }

    /// Has the child do something; gives what it says of it.
    fn ask(&mut self, what: &str) -> String {
        writeln!(self.child.stdin.as_mut().expect("piped"), "{what}").expect("asked");
        let lines = self.said.by_ref().map(|line| line.expect("a line"));
        let mut answers =
            lines.filter_map(|line| line.split_once("child: ").map(|(_, said)| said.to_owned()));
        answers.next().expect("an answer")
    }

    /// Whether a packet leaves, and whether one comes in.
    fn passes(&mut self) -> (bool, bool) {
        let sent = self.ask("send") == "sent";
        let left = self.own.recv(&mut [0; 8]).is_ok();
        assert_eq!(sent, left, "what is dropped is refused to the sender");
        self.own.send_to(b"in", ("10.78.0.1", self.port)).expect("sent");
        (left, self.ask("receive") == "received")
    }
}

impl Drop for Inside {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn a_leased_service_passes_while_its_lease_lasts() {
    let Some(mut gates) = Gates::new() else { return };
    let (Some(leased), Some(other)) = (Cgroup::new("leased"), Cgroup::new("other")) else {
        return ringbeat_test_support::skipped("no cgroup v2");
    };
    let Some(networks) = networks() else { return ringbeat_test_support::skipped("no network namespaces") };
    gates.loaded.attach_cgroup_gate(&leased.0, None).unwrap_or_else(|error| panic!("{}", chain(&error)));
    // Made after the gate was attached, as those of services are.
    let below = leased.0.join("below");
    fs::create_dir(&below).expect("made");
    let (mut inside, mut beside) = (Inside::new(&below, &networks), Inside::new(&other.0, &networks));
    let (open, closed) = ((true, true), (false, false));
    let mut expect = |passes: (bool, bool), when: &str| {
        assert_eq!(inside.passes(), passes, "{when}");
        assert_eq!(beside.passes(), open, "{when}: what is not leased passes");
        for own in ["127.0.0.1", "10.78.0.1"] {
            assert_eq!(inside.ask(&format!("self {own}")), "received", "{when}: a local check of {own}");
        }
    };
    expect(closed, "no view");
    gates.hold(0, LONG_US);
    expect(closed, "granted, and not owned");
    gates.hold(1 << SERVICE_GATE, LONG_US);
    expect(open, "held");
    gates.set_latch(latch::GONE, 0);
    expect(closed, "the daemon is gone");
    gates.set_latch(latch::ALIVE, 0);
    // Else the longer lease would be carried over.
    gates.cells().release();
    let until_ns = gates.hold(1 << SERVICE_GATE, 2_000_000);
    expect(open, "held for a time");
    while boot_ns() < until_ns {
        std::thread::sleep(Duration::from_millis(10));
    }
    expect(closed, "run out");
    let log = gates.logs.read(SERVICE_GATE);
    assert_eq!(log.dropped, 8, "out and in, four times: {log:?}");
    assert!(log.passed >= 4, "{log:?}");
}

/// The process that the test above puts into a cgroup; by itself it has nothing to do.
#[test]
fn the_process_in_the_cgroup() {
    let Ok(parent) = std::env::var(PARENT) else { return };
    let mut socket = None;
    for line in std::io::stdin().lines() {
        let asked = line.expect("a line");
        // After it was moved: a socket is of the cgroup in which it was made.
        let socket = socket.get_or_insert_with(|| {
            let socket = UdpSocket::bind("0.0.0.0:0").expect("bound");
            socket.set_read_timeout(Some(PATIENCE)).expect("set");
            socket
        });
        let said = match asked.as_str() {
            "bind" => socket.local_addr().expect("an address").port().to_string(),
            "send" => match socket.send_to(b"out", &parent) {
                Ok(_) => "sent".to_owned(),
                Err(error) => format!("refused: {error}"),
            },
            own if own.starts_with("self ") => {
                let port = socket.local_addr().expect("an address").port();
                let sent = socket.send_to(b"self", (&own[5..], port));
                if sent.is_ok() && socket.recv(&mut [0; 8]).is_ok() { "received" } else { "nothing" }
                    .to_owned()
            }
            _ => if socket.recv(&mut [0; 8]).is_ok() { "received" } else { "nothing" }.to_owned(),
        };
        println!("child: {said}");
        std::io::stdout().flush().expect("said");
    }
}
