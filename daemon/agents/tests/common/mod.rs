//! The agents' thread with a cgroup and folders of its own, which are gone when the test is.
#![allow(unreachable_pub, reason = "a module of tests")]

use std::cell::{Cell, RefCell};
use std::fs::File;
use std::net::TcpListener;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ringbeat_agents::{
    Action, Agent, Agents, Code, Order, Outcome, Report, Role, Settings, ShutdownOrder, Tree,
};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use rustix::time::{ClockId, clock_gettime};
use tempfile::TempDir;

/// Nothing here takes longer, on a machine that has much else to do.
pub const PATIENCE: Duration = Duration::from_secs(60);
pub const MONITOR: Action = Action::Monitor { role: Role::Started, depth: 0 };

/// Its fields are dropped in their order.
pub struct Stand {
    pub agents: Agents,
    ground: Ground,
    pub folder: Arc<TempDir>,
    pub tree: Tree,
    /// Reports that were passed over.
    pub others: RefCell<Vec<Report>>,
    /// Whether each call of a tool is answered as soon as it is read.
    pub confirms_attributes: Cell<bool>,
    next_id: Cell<u64>,
    ocf_root: String,
}

pub use ringbeat_test_support::skipped as skip;

/// None where there is no cgroup v2 for us.
pub fn stand() -> Option<Stand> {
    stand_in(|| {}, "/usr/lib/ocf")
}

/// The same with agents of our own.
pub fn odd_stand() -> Option<Stand> {
    stand_in(|| {}, concat!(env!("CARGO_MANIFEST_DIR"), "/tests/ocf"))
}

pub fn stand_in(enter: impl FnOnce() + Send + 'static, ocf_root: &str) -> Option<Stand> {
    static STANDS: AtomicU64 = AtomicU64::new(0);
    let name = format!("ringbeat-test-{}-{}", std::process::id(), STANDS.fetch_add(1, Ordering::Relaxed));
    let tree = match Tree::find(&name) {
        Ok(tree) => tree,
        Err(error) => {
            skip(error);
            return None;
        }
    };
    let folder = Arc::new(tempfile::tempdir().expect("a folder"));
    let tree = tree.with_id_folder(folder.path().join("cgroups"));
    Some(Stand::new(tree, folder, enter, ocf_root))
}

/// On another kind of machine.
pub fn stand_with(change: impl FnOnce(&mut Settings)) -> Option<Stand> {
    let mut stand = stand()?;
    let mut settings = stand.settings();
    change(&mut settings);
    stand.agents = Agents::start(settings, || {}).expect("a thread");
    Some(stand)
}

impl Stand {
    fn new(tree: Tree, folder: Arc<TempDir>, enter: impl FnOnce() + Send + 'static, root: &str) -> Self {
        let settings = settings(&tree, folder.path(), root);
        let agents = Agents::start(settings, enter).expect("a thread");
        let (others, next_id) = (RefCell::default(), Cell::new(1));
        let ground = Ground { path: tree.path().to_owned(), is_handed_on: false };
        let confirms_attributes = Cell::new(true);
        Self { agents, folder, tree, others, confirms_attributes, next_id, ocf_root: root.to_owned(), ground }
    }

    fn settings(&self) -> Settings {
        settings(&self.tree, self.folder.path(), &self.ocf_root)
    }

    /// The next daemon on this machine. The one before is gone, and what it started is not.
    pub fn restart(mut self) -> Self {
        self.ground.is_handed_on = true;
        let (tree, folder, next_id) = (self.tree.clone(), Arc::clone(&self.folder), self.next_id.get());
        let root = self.ocf_root.clone();
        drop(self);
        let new = Self::new(tree, folder, || {}, &root);
        new.next_id.set(next_id);
        new
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub fn new_order(&self, resource: &str, action: Action, agent: Agent) -> Order {
        self.next_id.set(self.next_id.get() + 1);
        Order { timeout: PATIENCE, ..Order::new(self.next_id.get(), resource, action, agent) }
    }

    /// Orders, and waits for the outcome.
    pub fn run(&self, order: Order) -> Outcome {
        let id = order.id;
        self.agents.order(order);
        self.outcome(id)
    }

    pub fn act(&self, resource: &str, action: Action, agent: &Agent) -> Outcome {
        self.run(self.new_order(resource, action, agent.clone()))
    }

    /// The same, and it must go well.
    pub fn must(&self, resource: &str, action: Action, agent: &Agent) -> Outcome {
        let outcome = self.act(resource, action, agent);
        assert_eq!(outcome.code, Code::Success, "{outcome:#?}");
        outcome
    }

    pub fn outcome(&self, id: u64) -> Outcome {
        self.wait(|report| match report {
            Report::Outcome(outcome) if outcome.id == id => Some(outcome.clone()),
            _ => None,
        })
    }

    /// Waits for the report that `pick` takes; keeps the others.
    pub fn wait<T>(&self, pick: impl Fn(&Report) -> Option<T>) -> T {
        self.wait_for(PATIENCE, pick)
            .unwrap_or_else(|| panic!("nothing within {PATIENCE:?}; {:#?}", self.others.borrow()))
    }

    pub fn wait_for<T>(&self, patience: Duration, pick: impl Fn(&Report) -> Option<T>) -> Option<T> {
        let found =
            self.others.borrow().iter().enumerate().find_map(|(index, report)| Some((index, pick(report)?)));
        if let Some((index, found)) = found {
            self.others.borrow_mut().remove(index);
            return Some(found);
        }
        let end = Instant::now() + patience;
        loop {
            while let Some(report) = self.agents.next() {
                if let Report::Attribute(call) = &report
                    && self.confirms_attributes.get()
                {
                    self.agents.answer(call.id, Ok(()));
                }
                if let Some(found) = pick(&report) {
                    return Some(found);
                }
                self.others.borrow_mut().push(report);
            }
            let left = end.checked_duration_since(Instant::now())?;
            let fd = self.agents.fd();
            let left = rustix::time::Timespec {
                tv_sec: left.as_secs().cast_signed(),
                tv_nsec: i64::from(left.subsec_nanos()),
            };
            poll(&mut [PollFd::new(&fd, PollFlags::IN)], Some(&left)).expect("a poll");
        }
    }

    /// The resource's cgroup in the open, or the one behind the gate.
    pub fn cgroup(&self, resource: &str, is_gated: bool) -> PathBuf {
        let branch = if is_gated { "leased" } else { "free" };
        self.tree.path().join(branch).join(format!("{resource}.resource"))
    }

    /// So many processes of the resource run, in whatever cgroup.
    pub fn processes(&self, resource: &str) -> usize {
        [true, false].map(|is_gated| count_processes(&self.cgroup(resource, is_gated))).iter().sum()
    }
}

fn settings(tree: &Tree, folder: &Path, ocf_root: &str) -> Settings {
    Settings {
        is_secret: |name| name.contains("pass"),
        passwords_in: |_, value| {
            value.split_once('@').map(|(login, _)| login.to_owned()).into_iter().collect()
        },
        cgroups: Some(tree.clone()),
        gate: Ok(()),
        slice_gate: None,
        clock: now_ns,
        actions_max: 4,
        bus: Some(format!("unix:path={}", folder.join("bus").display())),
        shutdown_order: ShutdownOrder {
            directory: folder.join("dbus/runtime"),
            daemon_unit: "daemon.service",
        },
        ocf_root: PathBuf::from(ocf_root),
        agents_state: folder.join("state"),
        agents_active: folder.join("active"),
        agents_tools: folder.join("tools"),
    }
}

/// The cgroups of a stand. Dropped after the agents' thread, which would start again what is ended here.
struct Ground {
    path: PathBuf,
    is_handed_on: bool,
}

impl Drop for Ground {
    fn drop(&mut self) {
        if self.is_handed_on {
            return;
        }
        let _ = std::fs::write(self.path.join("cgroup.kill"), "1");
        let end = Instant::now() + PATIENCE;
        while count_processes(&self.path) > 0 && Instant::now() < end {
            std::thread::sleep(Duration::from_millis(1));
        }
        remove(&self.path);
        assert!(std::thread::panicking() || !self.path.exists(), "a cgroup is left");
    }
}

fn folders(path: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path())
}

fn remove(path: &Path) {
    folders(path).for_each(|folder| remove(&folder));
    // The kernel may need a moment after the last process.
    for _ in 0..100 {
        if std::fs::remove_dir(path).is_ok() || !path.exists() {
            return;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}

pub fn count_processes(path: &Path) -> usize {
    let own = std::fs::read_to_string(path.join("cgroup.procs")).unwrap_or_default().lines().count();
    own + folders(path).map(|folder| count_processes(&folder)).sum::<usize>()
}

pub fn now_ns() -> u64 {
    let now = clock_gettime(ClockId::Boottime);
    now.tv_sec.cast_unsigned() * 1_000_000_000 + now.tv_nsec.cast_unsigned()
}

pub fn is_alive(pid: &str) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{}/stat", pid.trim())).unwrap_or_default();
    status.rsplit_once(')').is_some_and(|(_, rest)| !rest.starts_with(" Z"))
}

/// Waits until it is so.
pub fn until(what: &str, is_so: impl Fn() -> bool) {
    let end = Instant::now() + PATIENCE;
    while !is_so() {
        assert!(Instant::now() < end, "not within {PATIENCE:?}: {what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

pub fn is_root() -> bool {
    // Root in a container usually cannot create namespaces.
    let is_root =
        rustix::process::geteuid().is_root() && command("unshare --net --mount true").status.success();
    if !is_root {
        skip("only root can do that");
    }
    is_root
}

pub fn command(line: &str) -> Output {
    let mut words = line.split(' ');
    let mut command = Command::new(words.next().expect("a program"));
    command.args(words).output().expect("it is installed")
}

pub fn must(line: &str) -> String {
    let output = command(line);
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

pub fn free_port() -> u16 {
    TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr()).expect("a port").port()
}

/// A network namespace that goes with the test.
pub struct Network(String);

impl Network {
    pub fn new(name: &str) -> Self {
        let name = format!("rb-{name}-{}", std::process::id());
        must(&format!("ip netns add {name}"));
        let network = Self(name);
        network.must("ip link set lo up");
        network.must("ip link add lan0 type veth peer name lan1");
        network.must("ip address add 192.0.2.1/24 dev lan0");
        network.must("ip link set lan0 up");
        network.must("ip link set lan1 up");
        network
    }

    pub fn must(&self, line: &str) -> String {
        must(&format!("ip netns exec {} {line}", self.0))
    }

    /// For the agents' thread: what it starts is in there too.
    pub fn enter(&self) -> impl FnOnce() + Send + 'static {
        let place = File::open(format!("/run/netns/{}", self.0)).expect("it is there");
        move || {
            move_into_link_name_space(place.as_fd(), Some(LinkNameSpaceType::Network)).expect("a way in");
        }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        let _ = command(&format!("ip netns delete {}", self.0));
    }
}
