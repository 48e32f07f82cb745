//! Addresses of the desired state in a whole daemon: taken, announced, put back and dropped while it runs, found after
//! its death, gone on with after a hand-over.
//!
//! The daemon is a process of its own, this program again, in network and mount namespaces that the test makes. Needs
//! root and a kernel with BPF.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::fs;
use std::io::{BufRead, BufReader, Lines, Write};
use std::net::{Ipv6Addr, UdpSocket};
use std::os::fd::AsFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use aya::maps::{HashMap, Map, MapData};
use ringbeat_common::limits::{SERVICE_GATE, SHUT_GATE};
use ringbeat_common::maps::{ABI, AddressKey, Desired, LeaseTable};
use ringbeat_common::view::View;
use ringbeat_control::Client;
use ringbeat_core::node::messages::{AddressAction, AddressOrder, ToController, ToSupervisor};
use ringbeat_mailbox::Sender;
use ringbeatd::messages::{FailoverMessage, Inbox, MainMessage};
use ringbeatd::plane::lease::LeaseCells;
use ringbeatd::sys::clock::{boot_ns, timespec};
use ringbeatd::sys::mapped::Mapped;
use ringbeatd::sys::packet::PacketSocket;
use ringbeatd::sys::socket::interface_index;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::{Pid, Signal, kill_process};

use crate::namespaces::Namespaces;

/// Tells a process that it is the daemon, and where its configuration is.
const CONFIG: &str = "RINGBEAT_SERVICES_CONFIG";
/// And what its cluster is called.
const CLUSTER: &str = "RINGBEAT_SERVICES_CLUSTER";
/// And which address it knows, should one have been handed over to it.
const KNOWN: &str = "RINGBEAT_SERVICES_KNOWN";
/// Nothing here takes longer, on a machine that has much else to do.
const PATIENCE: Duration = Duration::from_secs(60);
const ADDRESS: &str = "10.78.0.100/24";
const ARP: u16 = 0x0806;
const IPV6: u16 = 0x86dd;
/// As the next header of IPv6.
const UDP: u8 = 17;

/// Namespaces with a heartbeat network and one for services, each with its other end beside it, and a folder.
struct Ground {
    namespaces: Namespaces,
    /// Tests that run beside each other have cgroups by this name.
    cluster: String,
    folder: tempfile::TempDir,
}

impl Ground {
    /// None where this machine cannot. `more` is added to the configuration.
    fn new(more: &str) -> Option<Self> {
        if ringbeat_ebpf_object::KERNEL.is_none() || !rustix::process::geteuid().is_root() {
            ringbeat_test_support::skipped("needs root and kernel programs");
            return None;
        }
        let folder = tempfile::tempdir().expect("a folder");
        let Some(namespaces) = Namespaces::new() else {
            ringbeat_test_support::skipped("no namespaces with a BPF file system");
            return None;
        };
        for name in ["hb", "svc"] {
            namespaces.ip(&format!("link add {name}0 up type veth peer name {name}1"));
            namespaces.ip(&format!("link set {name}1 up"));
        }
        namespaces.ip("address add 10.77.0.1/24 dev hb0");
        static GROUNDS: AtomicU32 = AtomicU32::new(0);
        let cluster = format!("services-{}-{}", std::process::id(), GROUNDS.fetch_add(1, Ordering::Relaxed));
        let path = folder.path().display();
        let config = format!(
            "[cluster]\nname = \"{cluster}\"\nauthkey = \"{path}/key\"\nstate = \"{path}/state\"\n\
             control = \"{path}/control.sock\"\ndaemon_stall_ms = 20000\nnode = \"n1\"\n\
             [[link]]\nid = 0\ninterface = \"hb0\"\nnetwork = \"10.77.0.0/24\"\n\
             [[node]]\nid = 1\nname = \"n1\"\naddresses = [\"10.77.0.1\"]\n\
             [[node]]\nid = 2\nname = \"n2\"\naddresses = [\"10.77.0.2\"]\nvotes = 0\n{more}"
        );
        fs::write(folder.path().join("ringbeat.toml"), config).expect("written");
        let mut key = fs::OpenOptions::new();
        let mut key =
            key.write(true).create(true).mode(0o400).open(folder.path().join("key")).expect("a key");
        key.write_all(&[7; 32]).expect("written");
        fs::create_dir(folder.path().join("state")).expect("a folder");
        // Else it would wait for the other node, which has no vote.
        fs::write(folder.path().join("state/electorate"), "confirmed 1:1 2:0\n").expect("written");
        Some(Self { namespaces, cluster, folder })
    }

    /// The pins of the gate on the cgroup of leased services.
    fn cgroup_gates(&self) -> Vec<String> {
        let folder = format!("/sys/fs/bpf/ringbeat-{}/abi{ABI}", self.cluster);
        let output = self.inside("ls").arg(folder).output().expect("coreutils");
        let names = String::from_utf8_lossy(&output.stdout).into_owned();
        names.lines().filter(|name| name.starts_with("gate_cgroup-")).map(str::to_owned).collect()
    }

    fn has(&self, address: &str) -> bool {
        self.ip("-o address show dev svc0").contains(address)
    }

    fn until(&self, what: &str, is_so: impl Fn(&Self) -> bool) {
        let end = Instant::now() + PATIENCE;
        while !is_so(self) {
            assert!(Instant::now() < end, "not within {PATIENCE:?}: {what}");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// A daemon whose own vote is a quorum, with a view.
    fn daemon(&self) -> Daemon {
        self.daemon_that_knows("")
    }

    /// The same; if this address was handed over to it, it goes on with it.
    fn daemon_that_knows(&self, address: &str) -> Daemon {
        let mut process = self
            .inside(std::env::current_exe().expect("a program"))
            .args(["--exact", "services::the_daemon", "--nocapture"])
            .env(CONFIG, self.folder.path().join("ringbeat.toml"))
            .env(CLUSTER, &self.cluster)
            .env(KNOWN, address)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("started");
        let orders = process.stdin.take().expect("piped");
        let said = BufReader::new(process.stdout.take().expect("piped")).lines();
        let mut daemon = Daemon { process, orders, said };
        assert_eq!(daemon.ask("view"), "installed");
        daemon
    }
}

impl std::ops::Deref for Ground {
    type Target = Namespaces;

    fn deref(&self) -> &Namespaces {
        &self.namespaces
    }
}

struct Daemon {
    process: Child,
    orders: ChildStdin,
    said: Lines<BufReader<ChildStdout>>,
}

impl Daemon {
    /// Has its thread of failover do something; gives what it says of it.
    fn ask(&mut self, what: &str) -> String {
        writeln!(self.orders, "{what}").expect("asked");
        let lines = self.said.by_ref().map(|line| line.expect("a line"));
        let mut answers = lines.filter_map(|line| line.split_once("said: ").map(|(_, said)| said.to_owned()));
        answers.next().unwrap_or_else(|| panic!("the daemon has ended, asked to {what}"))
    }

    /// The second signal ends the wait for a failover thread that is only played here.
    fn stop(self) {
        kill_process(Pid::from_child(&self.process), Signal::TERM).expect("it runs");
        std::thread::sleep(Duration::from_millis(500));
        self.end(Signal::TERM);
    }

    fn end(mut self, signal: Signal) {
        let pid = Pid::from_child(&self.process);
        kill_process(pid, signal).expect("it runs");
        let _ = self.process.wait();
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn addresses_come_and_go_while_the_daemon_runs() {
    let Some(ground) = Ground::new("") else { return };
    let mut daemon = ground.daemon();
    assert_eq!(daemon.ask(&format!("look {ADDRESS} svc0")), "Ok(Gone)");
    assert_eq!(daemon.ask(&format!("stale {ADDRESS} svc0")), "Ok(Stale)");
    for (address, interface, why) in [
        ("10.77.0.2/24", "svc0", "heartbeat address"),
        ("10.78.0.0/24", "svc0", "network address of its subnet"),
        (ADDRESS, "svc7", "no such interface"),
        (ADDRESS, "lo", "host prefix"),
    ] {
        let said = daemon.ask(&format!("hold {address} {interface}"));
        assert!(said.contains(why), "{said}");
    }
    assert!(!ground.has("10.78.0.100/24"));
    // Nothing leaves before the gate opens, and the neighbours are told when it does.
    assert_eq!(daemon.ask(&format!("hold {ADDRESS} svc0")), "Ok(Here)");
    assert!(ground.has(ADDRESS));
    assert_eq!(daemon.ask("heard 10.78.0.100 100"), "nothing");
    assert_eq!(daemon.ask("open"), "open");
    assert_ne!(daemon.ask("heard 10.78.0.100 10000"), "nothing");
    assert_eq!(daemon.ask(&format!("look {ADDRESS} svc0")), "Ok(Here)");
    assert_eq!(daemon.ask(&format!("hold {ADDRESS} svc0")), "Ok(Here)", "once more");
    assert!(daemon.ask("hold 10.78.0.100/16 svc0").contains("stop it first"));
    // Whoever takes it off has it back.
    ground.ip("address del 10.78.0.100/24 dev svc0");
    ground.until("put back", |ground| ground.has(ADDRESS));
    // An interface that reaches nobody is told.
    ground.ip("link set svc1 down");
    assert!(daemon.ask("news").contains("no carrier"));
    assert!(daemon.ask(&format!("look {ADDRESS} svc0")).contains("no carrier"));
    ground.ip("link set svc1 up");
    assert_eq!(daemon.ask("release 10.78.0.100/24"), "Ok(Gone)");
    assert!(!ground.has(ADDRESS));
    assert_eq!(daemon.ask(&format!("look {ADDRESS} svc0")), "Ok(Gone)");
    assert_eq!(daemon.ask("release 10.78.0.100/24"), "Ok(Gone)", "once more");
    daemon.stop();
}

/// Prints how long the first announcement takes; `--nocapture` shows it.
#[test]
fn an_address_is_announced_at_once() {
    let Some(ground) = Ground::new("") else { return };
    let mut daemon = ground.daemon();
    assert_eq!(daemon.ask("open"), "open");
    assert_eq!(daemon.ask(&format!("look {ADDRESS} svc0")), "Ok(Gone)");
    let mut took_us: Vec<u64> = Vec::new();
    // Each is heard; how soon is the benches' to judge.
    for at in 0..20 {
        let address = format!("10.78.0.{}/24", 100 + at);
        let said = daemon.ask(&format!("time {address} svc0"));
        took_us.push(said.parse().unwrap_or_else(|_| panic!("{said}")));
        assert_eq!(daemon.ask(&format!("release {address}")), "Ok(Gone)");
    }
    println!("from order to announcement, in us: {took_us:?}");
    assert_eq!(daemon.ask("many svc0"), "4096 held, 1 refused, 4096 gone");
}

#[test]
fn what_a_dead_daemon_held_is_taken_off_by_the_next() {
    // With an address of the configuration file on the same interface.
    let Some(ground) = Ground::new("[[address]]\naddress = \"10.78.0.99/24\"\ninterface = \"svc0\"\n") else {
        return;
    };
    let mut daemon = ground.daemon();
    assert!(daemon.ask("hold 10.78.0.99/24 svc0").contains("of the node configuration"));
    assert_eq!(daemon.ask(&format!("hold {ADDRESS} svc0")), "Ok(Here)");
    daemon.end(Signal::KILL);
    assert!(ground.has(ADDRESS));
    let mut daemon = ground.daemon();
    assert!(!ground.has(ADDRESS));
    assert_eq!(daemon.ask(&format!("look {ADDRESS} svc0")), "Ok(Gone)");
    assert_eq!(daemon.ask(&format!("hold {ADDRESS} svc0")), "Ok(Here)");
    // A stop takes it off, too.
    daemon.stop();
    assert!(!ground.has("10.78.0."));
}

/// Its address, its gate and its lease stay as they are, and nobody has to ask for anything.
#[test]
fn what_is_handed_over_goes_on_if_it_is_known() {
    let Some(ground) = Ground::new("") else { return };
    let mut daemon = ground.daemon();
    for address in [ADDRESS, "10.78.0.101/24"] {
        assert_eq!(daemon.ask(&format!("hold {address} svc0")), "Ok(Here)");
    }
    assert_eq!(daemon.ask("open"), "open");
    let hand_over = |daemon: Daemon, signal| {
        let mut client = Client::connect(&ground.folder.path().join("control.sock")).expect("it answers");
        client.handover(20_000).expect("announced");
        daemon.end(signal);
        assert!(ground.has(ADDRESS));
    };
    hand_over(daemon, Signal::TERM);
    let mut daemon = ground.daemon_that_knows(ADDRESS);
    assert_eq!(daemon.ask(&format!("look {ADDRESS} svc0")), "Ok(Here)");
    assert_eq!(daemon.ask(&format!("hold {ADDRESS} svc0")), "Ok(Here)", "as it is held");
    assert_eq!(daemon.ask("gate of ::ffff:10.78.0.100"), SERVICE_GATE.to_string());
    // What is told to the neighbours leaves by an open gate alone.
    assert_ne!(daemon.ask("heard 10.78.0.100 10000"), "nothing");
    // The other one nobody knows.
    assert_eq!(daemon.ask("look 10.78.0.101/24 svc0"), "Ok(Gone)");
    ground.until("taken off", |ground| !ground.has("10.78.0.101/24"));
    assert_eq!(daemon.ask("gate of ::ffff:10.78.0.101"), SHUT_GATE.to_string());
    // A death is no hand-over, whatever was announced.
    hand_over(daemon, Signal::KILL);
    let mut daemon = ground.daemon_that_knows(ADDRESS);
    assert!(!ground.has(ADDRESS));
    assert_eq!(daemon.ask(&format!("look {ADDRESS} svc0")), "Ok(Gone)");
    assert_eq!(daemon.ask("gate of ::ffff:10.78.0.100"), SHUT_GATE.to_string());
}

#[test]
fn what_is_handed_over_is_taken_off_if_nobody_knows_it() {
    let Some(ground) = Ground::new("") else { return };
    let mut daemon = ground.daemon();
    for address in [ADDRESS, "10.78.0.101/24"] {
        assert_eq!(daemon.ask(&format!("hold {address} svc0")), "Ok(Here)");
    }
    let there = ground.ip("-o address show dev svc0");
    let gates = ground.cgroup_gates();
    let gate = daemon.ask("gate");
    assert_eq!(gates.len(), if gate == "Ok(())" { 3 } else { 0 }, "{gate}: {gates:?}");
    let mut client = Client::connect(&ground.folder.path().join("control.sock")).expect("it answers");
    client.handover(20_000).expect("announced");
    daemon.end(Signal::TERM);
    assert_eq!(ground.ip("-o address show dev svc0"), there);
    // The next one does not know whose they are.
    let mut daemon = ground.daemon();
    for address in [ADDRESS, "10.78.0.101/24"] {
        assert_eq!(daemon.ask(&format!("release {address}")), "Ok(Gone)");
        assert!(!ground.has(address));
    }
    assert_eq!((daemon.ask("gate"), ground.cgroup_gates()), (gate, gates), "the same cgroup has them");
    assert_eq!(daemon.ask(&format!("hold {ADDRESS} svc0")), "Ok(Here)");
}

/// A socket that was bound to an IPv6 address sends from it after it is gone: Linux lets it.
#[test]
fn what_is_released_stays_shut_off() {
    let Some(ground) = Ground::new("") else { return };
    ground.ip("address add fd78::2/64 dev svc0 nodad");
    ground.ip("neighbour add fd78::9 lladdr 02:00:00:00:00:09 dev svc0");
    let mut daemon = ground.daemon();
    assert_eq!(daemon.ask("open"), "open");
    assert_eq!(daemon.ask("hold fd78::77/64 svc0"), "Ok(Here)");
    assert_eq!(daemon.ask("speak fd78::77"), "heard");
    assert_eq!(daemon.ask("release fd78::77/64"), "Ok(Gone)");
    assert!(!ground.has("fd78::77"));
    assert_eq!(daemon.ask("speak fd78::77"), "unheard");
    assert_eq!(daemon.ask("know fd78::77"), "Ok(Gone)");
    assert_eq!(daemon.ask("speak fd78::77"), "unheard", "the desired state has it");
    // The next daemon finds it shut off, and leaves it so.
    daemon.end(Signal::KILL);
    let mut daemon = ground.daemon();
    assert_eq!(daemon.ask("gate of fd78::77"), SHUT_GATE.to_string());
    assert_eq!(daemon.ask("know"), "Ok(Gone)");
    assert_eq!(daemon.ask("gate of fd78::77"), "none", "it is not the cluster's any more");
    assert_eq!(daemon.ask("hold fd78::77/64 svc0"), "Ok(Here)");
    assert_eq!(daemon.ask("release fd78::77/64"), "Ok(Gone)");
    assert_eq!(daemon.ask("gate of fd78::77"), "none");
}

/// The process that the tests above start; by itself it has nothing to do.
#[test]
fn the_daemon() {
    let Some(config) = std::env::var_os(CONFIG) else { return };
    let known = std::env::var(KNOWN).unwrap_or_default();
    let started = ringbeatd::process::start::start_with(Path::new(&config), |seat| {
        let (main, inbox, gate) = (seat.main, seat.inbox, format!("{:?}", seat.homes.gate));
        let kept = seat.inherited.iter().map(|it| it.address).filter(|it| it.to_string() == known);
        let kept = kept.map(|address| address.addr()).collect();
        std::thread::spawn(|| Failover::new(main, inbox, gate).run());
        Ok(kept)
    });
    let started = started.unwrap_or_else(|refusal| panic!("{}", refusal.message));
    started.run().unwrap_or_else(|refusal| panic!("{}", refusal.message));
    std::process::exit(0);
}

/// What orders in the thread of failover's place.
struct Failover {
    main: Sender<MainMessage>,
    inbox: Inbox<FailoverMessage>,
    /// Whether leased services have theirs.
    gate: String,
    lease: Mapped<LeaseTable>,
    ear: PacketSocket,
    /// By the addresses that they are bound to.
    speakers: BTreeMap<Ipv6Addr, UdpSocket>,
    news: Vec<String>,
    answers: BTreeMap<u64, String>,
    next_id: u64,
}

impl Failover {
    fn new(main: Sender<MainMessage>, inbox: Inbox<FailoverMessage>, gate: String) -> Self {
        let Ok(Map::Array(map)) = MapData::from_pin(pin("LEASE")).and_then(Map::from_map_data) else {
            panic!("a pin")
        };
        let lease = Mapped::new(map.fd().as_fd(), 1).expect("mapped");
        let ear = PacketSocket::open(interface_index("svc1").expect("an interface"), ARP).expect("a socket");
        let (speakers, answers) = (BTreeMap::new(), BTreeMap::new());
        Self { main, inbox, gate, lease, ear, speakers, news: Vec::new(), answers, next_id: 1 }
    }

    fn run(mut self) {
        for line in std::io::stdin().lines() {
            let line = line.expect("a line");
            let said = self.carry_out(&line.split(' ').collect::<Vec<_>>());
            println!("said: {said}");
            std::io::stdout().flush().expect("said");
        }
    }

    fn carry_out(&mut self, words: &[&str]) -> String {
        let net = |address: &str| address.parse().expect("an address");
        let hold = |address, interface: &str| AddressAction::Hold {
            address: net(address),
            interface: interface.to_owned(),
            is_leased: true,
        };
        let view = self.view();
        match *words {
            ["gate"] => self.gate.clone(),
            ["view"] => self.wait_for_lease(),
            ["open"] => match self.order_anew(&AddressAction::Open) {
                said if said.starts_with("Ok(Open(") => "open".to_owned(),
                said => said,
            },
            ["know", ref addresses @ ..] => {
                let addresses = addresses.iter().map(|address| address.parse().expect("an address"));
                self.order(view, AddressAction::Know { addresses: addresses.collect() })
            }
            ["gate", "of", address] => pointed(address.parse().expect("an address")),
            ["speak", address] => self.speak(address.parse().expect("an address")),
            ["hold", address, interface] => self.order_anew(&hold(address, interface)),
            ["stale", address, interface] => {
                self.order(View { epoch: view.epoch + 1, ..view }, hold(address, interface))
            }
            ["release", address] => self.order(view, AddressAction::Release { address: net(address) }),
            ["look", address, interface] => self
                .order(view, AddressAction::Look { address: net(address), interface: interface.to_owned() }),
            ["heard", address, ms] => {
                let patience = Duration::from_millis(ms.parse().expect("a number"));
                self.hear(address, patience).map_or_else(|| "nothing".to_owned(), |at_ns| at_ns.to_string())
            }
            ["time", address, interface] => {
                let from_ns = boot_ns();
                let said = self.order_anew(&hold(address, interface));
                let (address, _) = address.split_once('/').expect("a prefix");
                let heard_ns = if said == "Ok(Here)" { self.hear(address, PATIENCE) } else { None };
                heard_ns.map_or(said, |at_ns| ((at_ns - from_ns) / 1000).to_string())
            }
            ["many", interface] => self.many(view, interface),
            ["news"] => {
                while self.news.is_empty() {
                    self.take();
                }
                self.news.remove(0)
            }
            _ => panic!("{words:?}"),
        }
    }

    /// More addresses than there may be, all at once.
    fn many(&mut self, view: View, interface: &str) -> String {
        let address =
            |at: u32| format!("10.79.{}.{}/16", at / 200, at % 200 + 1).parse().expect("an address");
        let from_ns = boot_ns();
        let hold = |at| AddressAction::Hold {
            address: address(at),
            interface: interface.to_owned(),
            is_leased: true,
        };
        let ids: Vec<u64> = (0..4097).map(|at| self.send(view, hold(at))).collect();
        let again = |(at, id)| match self.answer(id) {
            said if said == "Ok(Stale)" => self.order_anew(&hold(at)),
            said => said,
        };
        let mut held: Vec<String> = (0..).zip(ids).map(again).collect();
        eprintln!("{} addresses in {} us", held.len(), (boot_ns() - from_ns) / 1000);
        let refused = held.extract_if(.., |said| said.contains("more than 4096")).count();
        held.retain(|said| said == "Ok(Here)");
        let ids: Vec<u64> =
            (0..4096).map(|at| self.send(view, AddressAction::Release { address: address(at) })).collect();
        let gone = ids.into_iter().filter(|id| self.answer(*id) == "Ok(Gone)").count();
        format!("{} held, {refused} refused, {gone} gone", held.len())
    }

    fn wait_for_lease(&self) -> String {
        let cells = LeaseCells(self.lease.words());
        let end = Instant::now() + PATIENCE;
        while !cells.installed().is_some() || cells.alone_from_ns().is_none_or(|from_ns| boot_ns() < from_ns)
        {
            assert!(Instant::now() < end, "no lease: {:?}", cells.installed());
            std::thread::sleep(Duration::from_millis(1));
        }
        "installed".to_owned()
    }

    fn send(&mut self, view: View, what: AddressAction) -> u64 {
        self.next_id += 1;
        let order = AddressOrder { id: self.next_id, view, action: what };
        self.main.send(MainMessage::Node(ToSupervisor::Address(order)));
        self.next_id
    }

    fn view(&self) -> View {
        LeaseCells(self.lease.words()).installed()
    }

    /// Views come and go on a machine that is short of time, where a ring may not turn: whoever gives orders gives one
    /// anew whose view is over.
    fn order_anew(&mut self, what: &AddressAction) -> String {
        let end = Instant::now() + PATIENCE;
        loop {
            let said = self.order(self.view(), what.clone());
            if said != "Ok(Stale)" || Instant::now() > end {
                return said;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    fn order(&mut self, view: View, what: AddressAction) -> String {
        let id = self.send(view, what);
        self.answer(id)
    }

    /// The answer to this order; those to others are kept.
    fn answer(&mut self, id: u64) -> String {
        loop {
            if let Some(answer) = self.answers.remove(&id) {
                return answer;
            }
            self.take();
        }
    }

    fn take(&mut self) {
        match self.inbox.mailbox.take_before(Instant::now() + PATIENCE).expect("a message") {
            FailoverMessage::Node(ToController::Address { id, result }) => {
                assert_eq!(self.answers.insert(id, text(result)), None, "a second answer to {id}");
            }
            FailoverMessage::Node(ToController::AddressLost { why, .. }) => self.news.push(why),
            _ => {}
        }
    }

    /// Sends something from this address, by the same socket each time, and then from another one that nobody gates.
    /// Whether the first was heard at the other end.
    fn speak(&mut self, from: Ipv6Addr) -> String {
        let other: Ipv6Addr = "fd78::2".parse().expect("an address");
        let ear = PacketSocket::open(interface_index("svc1").expect("an interface"), IPV6).expect("a socket");
        for source in [from, other] {
            let speaker = self.speakers.entry(source);
            let speaker = speaker.or_insert_with(|| UdpSocket::bind((source, 0)).expect("bound"));
            // What the gate drops is an error for some, and none for others.
            let _ = speaker.send_to(b"here", "[fd78::9]:7");
        }
        let mut is_heard = false;
        loop {
            let mut frame = [0; 128];
            match ear.receive(&mut frame) {
                Ok(_) if frame[20] != UDP => {}
                Ok(_) if frame[22..38] == other.octets() => break,
                Ok(_) => is_heard |= frame[22..38] == from.octets(),
                Err(_) => {
                    let ready = poll(
                        &mut [PollFd::new(&ear, PollFlags::IN)],
                        Some(&timespec(PATIENCE.as_nanos() as u64)),
                    );
                    assert_eq!(ready, Ok(1), "the other one is heard");
                }
            }
        }
        (if is_heard { "heard" } else { "unheard" }).to_owned()
    }

    /// When somebody at the other end heard that the address is here.
    fn hear(&self, address: &str, patience: Duration) -> Option<u64> {
        let wanted: std::net::Ipv4Addr = address.parse().expect("an address");
        let end_ns = boot_ns() + patience.as_nanos() as u64;
        while let Some(left_ns) = end_ns.checked_sub(boot_ns()) {
            let mut frame = [0; 64];
            match self.ear.receive(&mut frame) {
                // Its sender stands behind Ethernet's header and 14 bytes of ARP.
                Ok(_) if frame[28..32] == wanted.octets() => return Some(boot_ns()),
                Ok(_) => {}
                Err(_) => {
                    let _ = poll(&mut [PollFd::new(&self.ear, PollFlags::IN)], Some(&timespec(left_ns)));
                }
            }
        }
        None
    }
}

/// The gate that the kernel has an address of the desired state behind.
fn pointed(address: Ipv6Addr) -> String {
    let octets = address.octets();
    let key: AddressKey =
        std::array::from_fn(|at| u32::from_ne_bytes([0, 1, 2, 3].map(|byte| octets[at * 4 + byte])));
    let map = MapData::from_pin(pin("DESIRED")).and_then(Map::from_map_data).expect("a pin");
    let map: HashMap<MapData, AddressKey, u64> = HashMap::try_from(map).expect("a hash map");
    map.get(&key, 0).map_or_else(|_| "none".to_owned(), |desired| Desired(desired).gate().to_string())
}

fn pin(map: &str) -> PathBuf {
    let cluster = std::env::var(CLUSTER).expect("a name");
    PathBuf::from(format!("/sys/fs/bpf/ringbeat-{cluster}/abi{ABI}/{map}"))
}

fn text<E: std::fmt::Display>(result: Result<impl Debug, E>) -> String {
    match result {
        Ok(found) => format!("Ok({found:?})"),
        Err(error) => error.to_string().replace('\n', " "),
    }
}
