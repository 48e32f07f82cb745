//! Units over D-Bus. One test plays systemd by its documented interface, on a real bus: there it can fail as it likes. The other one
//! has a real systemd, which is the first process of namespaces of its own.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::common::{MONITOR, Stand, is_root, skip, stand, until};
use ringbeat_agents::{Action, Agent, Code, Every, Order};
use zbus::{ObjectPath, OwnedObjectPath, connection, interface};

/// The units, by name: their state.
type Units = Arc<Mutex<BTreeMap<String, &'static str>>>;

/// A job is gone after so many questions.
const QUESTIONS: u32 = 3;

struct Played {
    units: Units,
    questions: Mutex<u32>,
}

#[derive(Debug, zbus::DBusError)]
#[zbus(prefix = "org.freedesktop.systemd1")]
enum Refused {
    #[zbus(error)]
    ZBus(zbus::Error),
    NoSuchJob(String),
    NoSuchUnit(String),
}

fn path_of(unit: &str) -> OwnedObjectPath {
    let name = unit.replace('.', "_2e");
    ObjectPath::try_from(format!("/org/freedesktop/systemd1/unit/{name}")).expect("a path").into()
}

impl Played {
    fn job(&self, name: &str, state: &'static str) -> Result<OwnedObjectPath, Refused> {
        let mut units = self.units.lock().expect("nobody panics");
        let unit = units.get_mut(name).ok_or_else(|| Refused::NoSuchUnit(format!("no {name}")))?;
        *unit = if name == "broken.service" && state == "active" { "failed" } else { state };
        *self.questions.lock().expect("nobody panics") = QUESTIONS;
        Ok(ObjectPath::from_static_str_unchecked("/org/freedesktop/systemd1/job/77").into())
    }
}

#[interface(name = "org.freedesktop.systemd1.Manager")]
impl Played {
    fn start_unit(&self, name: &str, mode: &str) -> Result<OwnedObjectPath, Refused> {
        assert_eq!(mode, "replace");
        self.job(name, "active")
    }

    fn stop_unit(&self, name: &str, _mode: &str) -> Result<OwnedObjectPath, Refused> {
        self.job(name, if name == "revived.service" { "active" } else { "inactive" })
    }

    fn get_job(&self, id: u32) -> Result<OwnedObjectPath, Refused> {
        assert_eq!(id, 77);
        let mut questions = self.questions.lock().expect("nobody panics");
        *questions = questions.checked_sub(1).ok_or_else(|| Refused::NoSuchJob("77".to_owned()))?;
        Ok(ObjectPath::from_static_str_unchecked("/org/freedesktop/systemd1/job/77").into())
    }

    fn get_unit_processes(&self, _name: &str) -> Vec<(String, u32, String)> {
        Vec::new()
    }

    fn load_unit(&self, name: &str) -> OwnedObjectPath {
        path_of(name)
    }
}

struct PlayedUnit {
    name: String,
    units: Units,
}

#[interface(name = "org.freedesktop.systemd1.Unit")]
impl PlayedUnit {
    #[zbus(property)]
    fn job(&self) -> (u32, OwnedObjectPath) {
        (0, ObjectPath::from_static_str_unchecked("/").into())
    }

    #[zbus(property)]
    fn active_state(&self) -> String {
        (*self.units.lock().expect("nobody panics").get(&self.name).unwrap_or(&"inactive")).to_owned()
    }

    #[zbus(property)]
    fn load_state(&self) -> String {
        let is_there = self.units.lock().expect("nobody panics").contains_key(&self.name);
        (if is_there { "loaded" } else { "not-found" }).to_owned()
    }
}

/// The main process of the unit `web`.
struct PlayedService(u32);

#[interface(name = "org.freedesktop.systemd1.Service")]
impl PlayedService {
    #[zbus(property, name = "MainPID")]
    fn main_pid(&self) -> u32 {
        self.0
    }
}

/// A bus, until it is dropped.
struct Bus(Child);

impl Bus {
    fn start(stand: &Stand) -> Self {
        let address = format!("unix:path={}", stand.path("bus").display());
        let config = format!(
            "<busconfig><type>custom</type><listen>{address}</listen><auth>EXTERNAL</auth><policy context=\"default\">\
             <allow send_destination=\"*\"/><allow receive_sender=\"*\"/><allow own=\"*\"/></policy></busconfig>"
        );
        std::fs::write(stand.path("bus.conf"), config).expect("a file");
        let mut daemon = Command::new("dbus-daemon");
        daemon.arg("--nofork").arg(format!("--config-file={}", stand.path("bus.conf").display()));
        let bus = Self(daemon.stdout(Stdio::null()).spawn().expect("it is there"));
        until("a bus", || stand.path("bus").exists());
        bus
    }
}

impl Drop for Bus {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "needs the packages of `cargo xtask test --all`"]
fn units_start_and_stop_by_jobs() {
    if !Path::new("/usr/bin/dbus-daemon").exists() {
        return skip("/usr/bin/dbus-daemon is missing");
    }
    let Some(stand) = stand() else { return };
    let unit = |name: &str| Agent::Systemd(name.to_owned());
    let brief = || {
        let order = stand.new_order("web", MONITOR, unit("web"));
        stand.run(Order { timeout: Duration::from_millis(300), ..order }).code
    };
    // Its units may run all the same.
    assert_eq!(brief(), Code::TimedOut, "no bus at all");
    let _bus = Bus::start(&stand);
    assert_eq!(brief(), Code::TimedOut, "nobody on it");
    let early = stand.new_order("web", MONITOR, unit("web"));
    let early_id = early.id;
    stand.agents.order(early);

    let units: Units = Arc::default();
    units
        .lock()
        .expect("nobody panics")
        .extend(["web", "broken", "slow", "revived"].map(|name| (format!("{name}.service"), "inactive")));
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .expect("a runtime");
    let address = format!("unix:path={}", stand.path("bus").display());
    let played = Played { units: Arc::clone(&units), questions: Mutex::new(0) };
    let mut main = Command::new("sleep").arg("60").spawn().expect("it is there");
    let _systemd = runtime.block_on(async {
        let mut builder = connection::Builder::address(address.as_str());
        builder = builder.serve_at(path_of("web.service"), PlayedService(main.id()));
        builder = builder.name("org.freedesktop.systemd1");
        builder = builder.serve_at("/org/freedesktop/systemd1", played);
        for name in ["web.service", "broken.service", "slow.service", "revived.service", "none.service"] {
            let unit = PlayedUnit { name: name.to_owned(), units: Arc::clone(&units) };
            builder = builder.serve_at(path_of(name), unit);
        }
        builder.build().await.expect("a connection")
    });

    let web = unit("web");
    assert_eq!(stand.outcome(early_id).code, Code::NotRunning, "it was asked until it answered");
    assert_eq!(stand.act("web", MONITOR, &web).code, Code::NotRunning);
    stand.must("web", Action::Start, &web);
    stand.must("web", MONITOR, &web);
    let every = Some(Every { interval: Duration::from_secs(3600), failures: 1 });
    let recurring = Order { every, ..stand.new_order("web", MONITOR, web.clone()) };
    let recurring_id = recurring.id;
    stand.agents.order(recurring);
    assert_eq!(stand.outcome(recurring_id).code, Code::Success);
    units.lock().expect("nobody panics").insert("web.service".to_owned(), "inactive");
    main.kill().expect("it runs");
    main.wait().expect("a child");
    assert_eq!(stand.outcome(recurring_id).code, Code::NotRunning, "the exit runs the monitor");
    stand.must("web", Action::Stop, &web);
    assert_eq!(stand.act("web", MONITOR, &web).code, Code::NotRunning);
    assert_eq!(
        stand.act("web", Action::Stop, &unit("revived")).code,
        Code::Generic,
        "it runs after its stop"
    );
    let outcome = stand.act("web", Action::Start, &unit("broken"));
    assert_eq!(outcome.code, Code::Generic);
    assert!(outcome.reason.contains("broken.service is failed"), "{}", outcome.reason);
    assert_eq!(stand.act("web", Action::Start, &unit("none")).code, Code::Installed);
    assert_eq!(stand.act("web", MONITOR, &unit("none")).code, Code::Installed);
    assert_eq!(stand.act("web", Action::Promote, &web).code, Code::Unimplemented);
    units.lock().expect("nobody panics").insert("slow.service".to_owned(), "activating");
    let mut order = stand.new_order("web", MONITOR, unit("slow"));
    order.timeout = Duration::from_millis(300);
    assert_eq!(stand.run(order).code, Code::TimedOut, "on its way, and never there");
}

/// A systemd, until it is dropped. Its control group is in the stand's, and goes with that.
struct Systemd(Child);

impl Systemd {
    fn start(stand: &Stand) -> Self {
        let units = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/systemd");
        let (group, bus) = (stand.tree.path().join("systemd"), stand.path("dbus"));
        std::fs::create_dir(&group).expect("a control group");
        std::fs::create_dir(&bus).expect("a folder");
        std::os::unix::fs::symlink(bus.join("system_bus_socket"), stand.path("bus")).expect("a link");
        let enter = "echo $$ > \"$1/cgroup.procs\"; shift; exec unshare --fork --kill-child --pid --mount --uts --ipc --cgroup --net \"$@\"";
        let mut shell = Command::new("sh");
        shell.args(["-c", enter, "sh"]).arg(group).arg(units.join("init.sh")).arg(&bus).arg(&units);
        let systemd = Self(shell.stdin(Stdio::null()).spawn().expect("a shell"));
        until("a bus", || std::os::unix::net::UnixStream::connect(stand.path("bus")).is_ok());
        systemd
    }
}

impl Drop for Systemd {
    fn drop(&mut self) {
        // Its first process goes with it, and so do all others.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "needs the packages of `cargo xtask test --all`"]
fn a_real_systemd_does_what_it_is_asked() {
    if !Path::new("/lib/systemd/systemd").exists() {
        return skip("/lib/systemd/systemd is missing");
    }
    let Some(stand) = stand().filter(|_| is_root()) else { return };
    let _systemd = Systemd::start(&stand);
    let unit = |name: &str| Agent::Systemd(name.to_owned());
    let web = unit("web");
    until("systemd is on its bus", || stand.act("web", MONITOR, &web).code == Code::NotRunning);

    stand.must("web", Action::Start, &web);
    stand.must("web", Action::Start, &web);
    stand.must("web", MONITOR, &web);
    stand.must("web", Action::ReloadAgent, &web);
    stand.must("web", Action::Stop, &web);
    stand.must("web", Action::Stop, &web);
    assert_eq!(stand.act("web", MONITOR, &web).code, Code::NotRunning);

    let outcome = stand.act("web", Action::Start, &unit("broken"));
    assert_eq!(outcome.code, Code::Generic, "{outcome:?}");
    assert!(outcome.reason.contains("broken.service is failed"), "{}", outcome.reason);
    for action in [Action::Start, MONITOR] {
        let outcome = stand.act("web", action, &unit("none"));
        assert_eq!(outcome.code, Code::Installed, "{outcome:?}");
    }
    // A start is over once the unit says that it is ready, and it is monitored as what it is until then.
    stand.must("web", Action::Start, &unit("slow"));
    stand.must("web", MONITOR, &unit("slow"));
    stand.must("web", Action::Start, &unit("brief"));
    until("it has died", || {
        let outcome = stand.act("web", MONITOR, &unit("brief"));
        outcome.code == Code::NotRunning && outcome.reason.contains("brief.service is failed")
    });
    stand.must("web", Action::Stop, &unit("brief"));
    stand.must("web", Action::Start, &unit("stubborn"));
    stand.must("web", Action::Stop, &unit("stubborn"));
    stand.must("web", Action::Start, &unit("immortal"));
    assert_eq!(stand.act("web", Action::Stop, &unit("immortal")).code, Code::Generic, "systemd has given up");

    // Nobody waits for this start any more, and systemd goes on with it.
    stand.must("web", Action::Stop, &unit("slow"));
    stand.must("web", Action::Start, &unit("hasty"));
    stand.must("web", MONITOR, &unit("late"));

    let gone = unit("gone1.2");
    stand.must("web", Action::Start, &gone);
    until("its file is gone", || stand.path("dbus/gone").exists());
    stand.must("web", MONITOR, &gone);
    stand.must("web", Action::Stop, &gone);
    assert_eq!(stand.act("web", MONITOR, &gone).code, Code::Installed);
    stand.must("web", Action::Stop, &gone);
}

#[test]
#[ignore = "needs the packages of `cargo xtask test --all`"]
fn at_shutdown_a_unit_runs_until_the_cluster_stops_it() {
    if !Path::new("/lib/systemd/systemd").exists() {
        return skip("/lib/systemd/systemd is missing");
    }
    let Some(stand) = stand().filter(|_| is_root()) else { return };
    let _systemd = Systemd::start(&stand);
    let run = |name: &str, action: Action, is_managed: bool| {
        let order: Order = stand.new_order(name, action, Agent::Systemd(name.to_owned()));
        assert_eq!(stand.run(Order { is_managed, ..order }).code, Code::Success, "{action:?} of {name}");
    };
    let has_drop_in =
        |name: &str| stand.path(&format!("dbus/runtime/{name}.service.d/50-ringbeat.conf")).exists();
    run("daemon", Action::Start, false);
    run("follower", Action::Start, true);
    run("web", Action::Start, true);
    assert_eq!(["daemon", "follower", "web"].map(has_drop_in), [false, false, true]);
    stand.agents.release("web");
    until("the drop-in is gone", || !has_drop_in("web"));

    // A probe adopts the unit again.
    run("web", MONITOR, true);
    run("closing", Action::Start, false);
    until("the daemon is stopping", || stand.path("dbus/stopping").exists());
    run("web", MONITOR, true);
    run("web", Action::Stop, true);
    assert!(!has_drop_in("web"));
}
