//! The built-in service: started behind its gate, found dead at once, started again in milliseconds, found again by the next daemon.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use crate::common::{
    MONITOR, Stand, count_processes, free_port, is_alive, now_ns, skip, stand, stand_with, until,
};
use ringbeat_agents::{Action, Agent, Backoff, Care, Check, Code, Exit, Limit, Order, Report, Service};
use rustix::process::{Pid, Signal, kill_process};

fn shell(script: &str) -> Service {
    Service::new(["/bin/sh", "-c", script].map(str::to_owned).to_vec())
}

/// A service that writes its process id to a file, unless the file exists.
fn with_pid_file(file: &std::path::Path) -> Service {
    shell(&format!("[ -e {0} ] || echo $$ > {0}; exec sleep 1000", file.display()))
}

fn agent(service: &Service) -> Agent {
    Agent::Service(Box::new(service.clone()))
}

/// The only process of the service, which is its main one.
fn main_pid(stand: &Stand, resource: &str) -> i32 {
    let paths = [true, false].map(|is_gated| stand.cgroup(resource, is_gated).join("service/cgroup.procs"));
    let text = paths.iter().find_map(|path| std::fs::read_to_string(path).ok()).expect("its cgroup");
    text.lines().next().and_then(|pid| pid.parse().ok()).expect("a process")
}

fn kill(pid: i32) {
    kill_process(Pid::from_raw(pid).expect("a number"), Signal::KILL).expect("it runs");
}

fn died(report: &Report) -> Option<(Exit, Option<Duration>, u64)> {
    match report {
        Report::Died { exit, again_in, at_ns, .. } => Some((*exit, *again_in, *at_ns)),
        _ => None,
    }
}

fn restarted(report: &Report) -> Option<(i32, u64)> {
    match report {
        Report::Restarted { pid, at_ns, .. } => Some((*pid, *at_ns)),
        _ => None,
    }
}

fn changed(report: &Report) -> Option<Code> {
    match report {
        Report::Changed { code, .. } => Some(*code),
        _ => None,
    }
}

#[test]
fn it_starts_in_its_cgroup_and_stops_without_a_trace() {
    let Some(stand) = stand() else { return };
    let service = agent(&shell("sleep 1000 & setsid sleep 1000 & exec sleep 1000"));
    assert_eq!(stand.act("web", MONITOR, &service).code, Code::NotRunning);
    stand.must("web", Action::Start, &service);
    let path = stand.cgroup("web", false);
    until("all three run", || count_processes(&path) == 3);
    stand.must("web", MONITOR, &service);
    let pid = main_pid(&stand, "web");
    stand.must("web", Action::Start, &service);
    assert_eq!(main_pid(&stand, "web"), pid, "a start of what runs changes nothing");
    let mut watched = shell("sleep 1000 & setsid sleep 1000 & exec sleep 1000");
    watched.stop_patience = Duration::from_secs(9);
    let service = agent(&watched);
    stand.must("web", Action::Start, &service);
    assert_eq!(main_pid(&stand, "web"), pid, "nor does another way to watch it");
    stand.must("web", Action::Stop, &service);
    assert!(!path.exists(), "and its cgroup is gone with it");
    assert_eq!(stand.act("web", MONITOR, &service).code, Code::NotRunning);
    stand.must("web", Action::Stop, &service);
    assert!(stand.others.borrow().is_empty(), "nothing died: {:?}", stand.others.borrow());
}

#[test]
fn a_crash_is_mended_in_milliseconds() {
    let Some(stand) = stand() else { return };
    // Its child holds what the next life needs, as workers of servers do.
    let service = agent(&shell("sleep 1000 & exec sleep 1000"));
    stand.must("web", Action::Start, &service);
    let mut took = Vec::new();
    for _ in 0..10 {
        let pid = main_pid(&stand, "web");
        let began = now_ns();
        kill(pid);
        let (exit, again_in, _) = stand.wait(died);
        assert_eq!(exit, Exit::Signalled(9));
        let (new, at_ns) = stand.wait(restarted);
        assert_ne!(new, pid);
        if again_in == Some(Duration::ZERO) {
            took.push((at_ns - began) / 1000);
        }
        // Whoever orders forgives.
        stand.must("web", Action::Stop, &service);
        stand.must("web", Action::Start, &service);
        assert!(stand.others.borrow().is_empty(), "one death, one start: {:#?}", stand.others.borrow());
    }
    took.sort_unstable();
    eprintln!("from SIGKILL to running again, in µs: {took:?}");
    assert_eq!(took.len(), 10, "the first start after a crash is at once");
}

#[test]
fn who_dies_again_and_again_is_started_later_each_time() {
    let Some(stand) = stand() else { return };
    let mut service = shell("exit 3");
    let backoff = Backoff {
        first: Duration::from_millis(10),
        longest: Duration::from_millis(30),
        ..Backoff::default()
    };
    service.care = Care::Restart(backoff);
    stand.must("web", Action::Start, &agent(&service));
    let pauses: Vec<_> = (0..5).map(|_| stand.wait(died)).collect();
    assert!(pauses.iter().all(|(exit, ..)| *exit == Exit::Exited(3)));
    let pauses: Vec<_> =
        pauses.iter().map(|(_, again, _)| again.map_or(0, |again| again.as_millis())).collect();
    assert_eq!(pauses, [0, 10, 20, 30, 30]);
    stand.must("web", Action::Stop, &agent(&service));
    service.care = Care::Tell;
    stand.must("web", Action::Start, &agent(&service));
    until("its last word", || stand.wait(died).1.is_none());
    let outcome = stand.act("web", MONITOR, &agent(&service));
    assert_eq!((outcome.code, outcome.reason.as_str()), (Code::NotRunning, "exited with 3"));
}

#[test]
fn restarts_end_only_after_enough_failures_and_enough_time() {
    let Some(stand) = stand() else { return };
    for (name, script) in [("exits", "exit 3"), ("killed", "kill -9 $$")] {
        let mut service = shell(script);
        let failing_for = Duration::from_millis(700);
        service.care = Care::Restart(Backoff { failing_for, ..Backoff::default() });
        let since = std::time::Instant::now();
        stand.must(name, Action::Start, &agent(&service));
        let deaths = (1..20).find(|_| stand.wait(died).1.is_none());
        assert!(
            deaths.is_some_and(|deaths| deaths > 5) && since.elapsed() >= failing_for,
            "{name}: {deaths:?}"
        );
    }
}

#[test]
fn what_follows_its_death_may_change_while_it_runs() {
    let Some(stand) = stand() else { return };
    let service = agent(&shell("exec sleep 1000"));
    stand.must("web", Action::Start, &service);
    stand.agents.set_care("web", Care::Tell);
    // Whatever is ordered after it finds it done.
    stand.must("web", MONITOR, &service);
    kill(main_pid(&stand, "web"));
    assert_eq!(stand.wait(died).1, None, "it stays down");
    assert_eq!(stand.wait(changed), Code::NotRunning);
    stand.must("web", Action::Start, &service);
    kill(main_pid(&stand, "web"));
    assert_eq!(stand.wait(died).1, Some(Duration::ZERO), "a start says it anew");
    stand.wait(restarted);
}

#[test]
fn who_dies_while_nobody_looks_is_missed_later() {
    let Some(stand) = stand() else { return };
    let service = agent(&shell("exec sleep 1000"));
    stand.must("web", Action::Start, &service);
    stand.agents.set_care("web", Care::Leave);
    stand.must("web", MONITOR, &service);
    kill(main_pid(&stand, "web"));
    assert_eq!(stand.wait(died).1, None, "it stays down");
    assert_eq!(stand.wait_for(Duration::from_millis(100), changed), None);
    stand.agents.set_care("web", Care::Restart(Backoff::default()));
    assert_eq!(stand.wait(changed), Code::NotRunning);
    assert_eq!(stand.wait_for(Duration::from_millis(100), restarted), None, "whoever is told starts it");
    stand.must("web", Action::Start, &service);
}

#[test]
fn who_dies_again_and_again_is_left_alone_at_once() {
    let Some(stand) = stand() else { return };
    let pause = Duration::from_secs(1);
    let mut service = shell("exit 3");
    service.care = Care::Restart(Backoff { first: pause, longest: pause, ..Backoff::default() });
    stand.must("web", Action::Start, &agent(&service));
    until("it waits for its next start", || stand.wait(died).1 == Some(pause));
    stand.agents.set_care("web", Care::Watch);
    assert_eq!(stand.wait(changed), Code::NotRunning);
    assert_eq!(stand.wait_for(pause * 2, died), None, "it was started again");
}

#[test]
#[ignore = "needs the packages of `cargo xtask test --all`"]
fn it_is_started_once_it_is_ready() {
    if !std::path::Path::new("/usr/bin/python3").exists() {
        return skip("/usr/bin/python3 is missing");
    }
    let Some(stand) = stand() else { return };
    let address: SocketAddr = {
        let free = TcpListener::bind("127.0.0.1:0").expect("a port");
        free.local_addr().expect("an address")
    };
    let server =
        format!("sleep 0.3; exec /usr/bin/python3 -m http.server --bind 127.0.0.1 {}", address.port());
    let mut service = shell(&server);
    let statuses = vec![200..=200, 204..=204];
    service.check = Some(Check::Http { address, path: "/".to_owned(), host: None, statuses });
    service.directory = Some(stand.folder.path().to_owned());
    let began = Instant::now();
    stand.must("web", Action::Start, &agent(&service));
    assert!(began.elapsed() >= Duration::from_millis(300));
    TcpStream::connect(address).expect("it accepts");
    stand.must("web", MONITOR, &agent(&service));
    let path = "/nothing".to_owned();
    service.check = Some(Check::Http { address, path, host: None, statuses: Vec::new() });
    stand.must("web", Action::Stop, &agent(&service));
    let mut order = stand.new_order("web", Action::Start, agent(&service));
    order.timeout = Duration::from_secs(2);
    assert_eq!(stand.run(order).code, Code::TimedOut);
    assert_eq!(stand.processes("web"), 0, "what did not become ready does not stay");
    service.command = vec!["/bin/false".to_owned()];
    let outcome = stand.act("web", Action::Start, &agent(&service));
    assert_eq!(
        (outcome.code, outcome.reason.as_str()),
        (Code::Generic, "exited with 1, before it was ready")
    );
}

/// Its process lives, the kernel takes connections for it, and nobody is served.
#[test]
#[ignore = "needs the packages of `cargo xtask test --all`"]
fn a_server_that_hangs_is_started_anew() {
    if !std::path::Path::new("/usr/bin/python3").exists() {
        return skip("/usr/bin/python3 is missing");
    }
    let Some(stand) = stand() else { return };
    let port = free_port();
    let mut service =
        shell(&format!("exec /usr/bin/python3 -m http.server --bind 127.0.0.1 --directory /tmp {port}"));
    let address = SocketAddr::from(([127, 0, 0, 1], port));
    service.check = Some(Check::Http { address, path: "/".to_owned(), host: None, statuses: Vec::new() });
    service.check_interval = Duration::from_millis(10);
    service.check_patience = Duration::from_secs(2);
    service.stop_patience = Duration::from_millis(100);
    stand.must("web", Action::Start, &agent(&service));
    let pid = main_pid(&stand, "web");
    kill_process(Pid::from_raw(pid).expect("a number"), Signal::STOP).expect("it runs");
    assert_eq!(stand.wait(died).0, Exit::Unanswering);
    assert_ne!(stand.wait(restarted).0, pid);
    let check = Agent::Check(service.check.clone().expect("it has one"));
    until("it serves again", || stand.act("look", MONITOR, &check).code == Code::Success);
    // Who wants to look at it in peace says so; a monitor tells it then.
    service.check_interval = Duration::ZERO;
    service.check_patience = Duration::from_millis(1);
    stand.must("web", Action::Start, &agent(&service));
    let pid = main_pid(&stand, "web");
    kill_process(Pid::from_raw(pid).expect("a number"), Signal::STOP).expect("it runs");
    let mut order = stand.new_order("web", MONITOR, agent(&service));
    order.timeout = Duration::from_millis(500);
    assert_eq!(stand.run(order).code, Code::TimedOut);
    assert_eq!(main_pid(&stand, "web"), pid);
}

#[test]
fn a_server_that_answers_slowly_starts() {
    let Some(stand) = stand() else { return };
    let address = TcpListener::bind("127.0.0.1:0").expect("a port").local_addr().expect("its address");
    let file = stand.path("pid");
    let mut service = with_pid_file(&file);
    std::thread::spawn(move || {
        // A socket that listens before the launch would not count as the service's.
        while !file.exists() {
            std::thread::sleep(Duration::from_millis(5));
        }
        let listener = TcpListener::bind(address).expect("the port");
        for mut stream in listener.incoming().flatten() {
            let _ = std::io::Read::read(&mut stream, &mut [0; 999]);
            std::thread::sleep(Duration::from_millis(700));
            let _ = std::io::Write::write_all(&mut stream, b"HTTP/1.1 200 So\r\n\r\n");
        }
    });
    service.check = Some(Check::Http { address, path: "/".to_owned(), host: None, statuses: Vec::new() });
    stand.must("web", Action::Start, &agent(&service));
}

#[test]
fn a_monitor_leaves_a_new_life_the_time_of_a_start() {
    let Some(stand) = stand() else { return };
    let file = stand.path("pid");
    let names = |pid: u32| std::fs::write(&file, pid.to_string()).expect("a file");
    let mut service = with_pid_file(&file);
    service.check = Some(Check::Process { pid_file: file.clone() });
    let service = agent(&service);
    stand.must("web", Action::Start, &service);
    kill_process(Pid::from_raw(main_pid(&stand, "web")).expect("a number"), Signal::KILL).expect("it runs");
    stand.wait(restarted);
    let codes = [0, std::process::id(), 0].map(|pid| {
        names(pid);
        stand.act("web", MONITOR, &service).code
    });
    assert_eq!(codes, [Code::Success, Code::Success, Code::Generic]);
}

/// Else one whose lives all end before they answer would be well for ever.
#[test]
fn lives_that_never_answer_share_the_time_of_one_start() {
    const START: Duration = Duration::from_secs(3);
    let Some(stand) = stand() else { return };
    let file = stand.path("pid");
    let names = |pid: u32| std::fs::write(&file, pid.to_string()).expect("a file");
    let mut service = with_pid_file(&file);
    service.check = Some(Check::Process { pid_file: file.clone() });
    service.check_patience = Duration::from_secs(1000);
    let service = agent(&service);
    let monitor = || stand.act("web", MONITOR, &service).code;
    let dies = || {
        kill_process(Pid::from_raw(main_pid(&stand, "web")).expect("a number"), Signal::KILL)
            .expect("it runs");
        stand.wait(restarted);
    };
    let start = Order { timeout: START, ..stand.new_order("web", Action::Start, service.clone()) };
    assert_eq!(stand.run(start).code, Code::Success);
    names(0);
    dies();
    std::thread::sleep(START);
    dies();
    assert_eq!(monitor(), Code::Generic);
    names(std::process::id());
    assert_eq!(monitor(), Code::Success);
    names(0);
    dies();
    assert_eq!(monitor(), Code::Success, "the life before this one has answered");
}

#[test]
fn a_monitor_does_not_wait_for_the_check_of_a_new_life() {
    let Some(stand) = stand() else { return };
    let hangs = stand.path("hangs");
    let script = format!("[ ! -e {} ] || sleep 1000", hangs.display());
    let mut service = shell("exec sleep 1000");
    service.check = Some(Check::Program(["/bin/sh", "-c", &script].map(str::to_owned).into()));
    service.check_patience = Duration::from_secs(1000);
    let service = agent(&service);
    stand.must("web", Action::Start, &service);
    std::fs::write(&hangs, "").expect("a file");
    kill_process(Pid::from_raw(main_pid(&stand, "web")).expect("a number"), Signal::KILL).expect("it runs");
    stand.wait(restarted);
    let monitor = Order { timeout: Duration::from_secs(2), ..stand.new_order("web", MONITOR, service) };
    assert_eq!(stand.run(monitor).code, Code::Success);
}

/// It leaves something behind each time, and hangs in the end.
#[test]
fn a_program_that_checks_it_runs_beside_it() {
    let Some(stand) = stand() else { return };
    let file = stand.path("well");
    std::fs::write(&file, "").expect("a file");
    let script = format!("setsid sleep 1000 & test -e {} || sleep 1000", file.display());
    let mut service = shell("exec sleep 1000");
    service.check = Some(Check::Program(["/bin/sh", "-c", script.as_str()].map(str::to_owned).to_vec()));
    service.check_interval = Duration::from_millis(5);
    service.check_patience = Duration::from_secs(2);
    let service = agent(&service);
    stand.must("web", Action::Start, &service);
    let pid = main_pid(&stand, "web");
    for _ in 0..20 {
        stand.must("web", MONITOR, &service);
        assert!(stand.processes("web") <= 3, "the service, a shell and its child");
    }
    assert_eq!(main_pid(&stand, "web"), pid);
    std::fs::remove_file(&file).expect("it is there");
    assert_eq!(stand.wait(died).0, Exit::Unanswering);
    stand.wait(restarted);
    until("it is asked again", || stand.processes("web") > 1);
    stand.must("web", Action::Stop, &service);
    assert!(!stand.cgroup("web", false).exists(), "nothing of either is left");
}

/// It does not answer, and somebody wants to look at it in peace.
#[test]
fn who_hangs_can_be_left_alone() {
    let Some(stand) = stand() else { return };
    let file = stand.path("pid");
    let answers = |does: bool| {
        if does {
            std::fs::write(&file, std::process::id().to_string()).expect("a file");
        } else {
            std::fs::remove_file(&file).expect("it is there");
        }
    };
    let mut service = with_pid_file(&file);
    service.check = Some(Check::Process { pid_file: file.clone() });
    service.check_interval = Duration::from_millis(5);
    service.check_patience = Duration::from_millis(50);
    stand.must("web", Action::Start, &agent(&service));
    let pid = main_pid(&stand, "web");
    stand.agents.set_care("web", Care::Watch);
    stand.must("web", MONITOR, &agent(&service));
    answers(false);
    assert_eq!(stand.wait(changed), Code::Generic);
    answers(true);
    assert_eq!(stand.wait(changed), Code::Success);
    stand.agents.set_care("web", Care::Leave);
    stand.must("web", MONITOR, &agent(&service));
    answers(false);
    assert_eq!(stand.wait_for(Duration::from_millis(200), changed), None, "nobody looks");
    assert_eq!(main_pid(&stand, "web"), pid);
    stand.agents.set_care("web", Care::Tell);
    assert_eq!(stand.wait(died).0, Exit::Unanswering);
    assert_eq!(stand.wait(changed), Code::NotRunning);
}

#[test]
fn a_stop_is_a_request_first() {
    let Some(stand) = stand() else { return };
    let file = stand.path("said");
    let polite = format!("trap 'echo bye > {}; exit 0' USR1; while :; do sleep 0.01; done", file.display());
    let mut service = shell(&polite);
    service.stop_signal = 10;
    stand.must("web", Action::Start, &agent(&service));
    std::thread::sleep(Duration::from_millis(100));
    stand.must("web", Action::Stop, &agent(&service));
    assert_eq!(std::fs::read_to_string(&file).expect("it had time for that"), "bye\n");
    let mut deaf = shell("trap '' TERM; while :; do sleep 1; done");
    deaf.planned_stop_patience = Duration::from_millis(200);
    stand.must("web", Action::Start, &agent(&deaf));
    std::thread::sleep(Duration::from_millis(100));
    let began = Instant::now();
    stand.must("web", Action::Stop, &agent(&deaf));
    assert!(began.elapsed() >= Duration::from_millis(200));
    assert_eq!(stand.processes("web"), 0);
}

#[test]
fn the_next_daemon_finds_it() {
    let Some(stand) = stand() else { return };
    let service = agent(&shell("while :; do echo tick; sleep 0.05; done"));
    stand.must("web", Action::Start, &service);
    let pid = main_pid(&stand, "web");
    let tick =
        |report: &Report| matches!(report, Report::Log { text, .. } if text.contains("tick")).then_some(());
    stand.wait(tick);

    let stand = stand.restart();
    std::thread::sleep(Duration::from_millis(200));
    assert!(is_alive(&pid.to_string()), "it writes on while nobody reads");
    stand.must("web", MONITOR, &service);
    assert_eq!(main_pid(&stand, "web"), pid);
    stand.wait(tick);
    kill(pid);
    let (exit, again_in, _) = stand.wait(died);
    assert_eq!(again_in, None, "nobody has ordered a start in this daemon's life");
    // This process is the parent still, whichever daemon it plays: another one could not know.
    assert_eq!(exit, Exit::Signalled(9));
    assert_eq!(stand.act("web", MONITOR, &service).code, Code::NotRunning);

    stand.must("web", Action::Start, &service);
    let stand = stand.restart();
    stand.must("web", Action::Start, &service);
    kill(main_pid(&stand, "web"));
    stand.wait(restarted);

    let stand = stand.restart();
    let other = agent(&shell("exec sleep 1000"));
    assert_eq!(
        stand.act("web", MONITOR, &other).code,
        Code::Generic,
        "it runs, but not as it is configured now"
    );
    let old = main_pid(&stand, "web");
    stand.must("web", Action::Start, &other);
    assert!(!is_alive(&old.to_string()));
    stand.must("web", MONITOR, &other);
}

#[test]
fn account_folder_limits_and_environment_are_its_own() {
    let Some(stand) = stand().filter(|_| crate::common::is_root()) else { return };
    let mut service = shell("id -un; pwd; ulimit -n; echo $COLOUR; exec sleep 1000");
    service.user = Some("nobody".to_owned());
    service.directory = Some("/usr".into());
    service.limits.insert(Limit::OpenFiles, 123);
    service.environment.insert("COLOUR".to_owned(), "green".to_owned());
    stand.must("web", Action::Start, &agent(&service));
    let mut said = String::new();
    while said.lines().count() < 4 {
        said += &stand.wait(|report| match report {
            Report::Log { text, .. } => Some(text.clone()),
            _ => None,
        });
    }
    assert_eq!(said, "nobody\n/usr\n123\ngreen\n");
    service.user = Some("somebody".to_owned());
    let outcome = stand.act("db", Action::Start, &agent(&service));
    assert_eq!((outcome.code, outcome.reason.as_str()), (Code::Generic, "no user `somebody` in /etc/passwd"));
}

#[test]
fn a_flood_of_its_log_is_dropped_and_counted() {
    let Some(stand) = stand() else { return };
    let service = agent(&shell("yes"));
    stand.must("web", Action::Start, &service);
    let end = Instant::now() + Duration::from_secs(2);
    let (mut told, mut lost) = (0, 0);
    while Instant::now() < end {
        let log = stand.wait_for(Duration::from_millis(50), |report| match report {
            Report::Log { text, dropped, .. } => Some((text.len(), *dropped)),
            _ => None,
        });
        let (bytes, dropped) = log.unwrap_or_default();
        (told, lost) = (told + bytes, lost + dropped);
    }
    assert!(told <= 4 * (64 << 10) && lost > 0, "{told} bytes told, {lost} dropped");
    let began = Instant::now();
    stand.must("web", Action::Stop, &service);
    assert!(began.elapsed() < Duration::from_secs(5));
}

#[test]
fn without_cgroups_it_runs_and_nothing_that_needs_a_gate_does() {
    let Some(stand) = stand_with(|settings| settings.cgroups = None) else { return };
    let pid_file = stand.path("pid");
    let service = agent(&shell(&format!("sleep 1000 & echo $! > {}; exec sleep 1000", pid_file.display())));
    let mut order = stand.new_order("web", Action::Start, service.clone());
    order.is_gated = true;
    assert_eq!(stand.run(order).code, Code::Installed);
    stand.must("web", Action::Start, &service);
    until("it has a child", || std::fs::read_to_string(&pid_file).is_ok_and(|pid| pid.ends_with('\n')));
    let child = std::fs::read_to_string(&pid_file).expect("its number");
    assert!(is_alive(&child));
    stand.must("web", Action::Stop, &service);
    until("its group ends with it", || !is_alive(&child));
    assert_eq!(stand.act("web", MONITOR, &service).code, Code::NotRunning);
}

#[test]
fn what_needs_a_gate_runs_behind_it_or_not_at_all() {
    let Some(stand) = stand() else { return };
    let service = agent(&shell("exec sleep 1000"));
    let gated = |stand: &Stand, action| {
        let mut order = stand.new_order("web", action, service.clone());
        order.is_gated = true;
        stand.run(order)
    };
    let sides = |stand: &Stand| [true, false].map(|is_gated| count_processes(&stand.cgroup("web", is_gated)));
    assert_eq!(gated(&stand, Action::Start).code, Code::Success);
    assert_eq!(sides(&stand), [1, 0]);
    let pid = main_pid(&stand, "web");
    // It needs none any more, and starts anew; and the other way round, also under another daemon.
    stand.must("web", Action::Start, &service);
    assert_eq!(sides(&stand), [0, 1]);
    assert_ne!(main_pid(&stand, "web"), pid);
    let stand = stand.restart();
    assert_eq!(stand.tree.running(), ["web"]);
    assert_eq!(gated(&stand, MONITOR).code, Code::Generic, "it runs in the open");
    assert_eq!(gated(&stand, Action::Start).code, Code::Success);
    assert_eq!(sides(&stand), [1, 0]);
    assert_eq!(gated(&stand, Action::Stop).code, Code::Success);
    assert_eq!(sides(&stand), [0, 0]);

    let ungated =
        |settings: &mut ringbeat_agents::Settings| settings.gate = Err("no program for it".to_owned());
    let Some(stand) = stand_with(ungated) else { return };
    let outcome = gated(&stand, Action::Start);
    assert_eq!(outcome.code, Code::Installed);
    assert_eq!(outcome.reason, "this node cannot run lease-protected services: no program for it");
    assert_eq!(gated(&stand, Action::Stop).code, Code::Success, "a stop is always possible");
    stand.must("web", Action::Start, &service);
}

/// A client that does not read stands in for a closed gate: what the service has written is still in its socket when it is stopped.
#[test]
fn what_a_leased_service_has_written_does_not_leave_after_its_stop() {
    let Some(stand) = stand_with(|settings| settings.gate = Ok(())) else { return };
    for (is_gated, address) in [(true, "127.0.0.1"), (false, "127.0.0.1"), (true, "::ffff:127.0.0.1")] {
        let (service, client) = blocked_writer(&stand, is_gated, address);
        let stop = Order { is_gated, ..stand.new_order("db", Action::Stop, service) };
        assert_eq!(stand.run(stop).code, Code::Success);
        assert_eq!(is_reset(client), is_gated, "{address}");
    }
}

#[test]
fn the_next_daemon_resets_the_connections_of_an_ended_service() {
    for is_same_boot in [true, false] {
        let Some(stand) = stand_with(|settings| settings.gate = Ok(())) else { return };
        let (_, client) = blocked_writer(&stand, true, "127.0.0.1");
        let (pid, file) = (main_pid(&stand, "db"), stand.path("cgroups/db.ids"));
        let stand = stand.restart();
        stand.tree.close_orphans();
        let ids = std::fs::read_to_string(&file).expect("a running service keeps its list");
        kill_process(Pid::from_raw(pid).expect("a process"), Signal::KILL).expect("it runs");
        until("it has ended", || stand.tree.running().is_empty());
        // As systemd does with an empty unit.
        stand.tree.tidy();
        if !is_same_boot {
            std::fs::write(&file, format!("0{ids}")).expect("a file");
        }
        stand.tree.close_orphans();
        assert_eq!(is_reset(client), is_same_boot);
        assert!(!file.exists());
    }
}

/// Starts the service `db`, and waits until it has filled its connection to the client.
fn blocked_writer(stand: &Stand, is_gated: bool, address: &str) -> (Agent, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let script =
        format!("exec cat /dev/zero > /dev/tcp/{address}/{}", listener.local_addr().expect("bound").port());
    let service = agent(&Service::new(["/bin/bash", "-c", &script].map(str::to_owned).to_vec()));
    let start = Order { is_gated, ..stand.new_order("db", Action::Start, service.clone()) };
    assert_eq!(stand.run(start).code, Code::Success);
    let (client, _) = listener.accept().expect("it connects");
    client.peek(&mut [0]).expect("it writes");
    let state = format!("/proc/{}/stat", main_pid(stand, "db"));
    until("its socket is full", || std::fs::read_to_string(&state).is_ok_and(|it| it.contains("(cat) S")));
    (service, client)
}

fn is_reset(mut client: TcpStream) -> bool {
    let read = std::io::copy(&mut client, &mut std::io::sink());
    read.inspect_err(|error| assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset)).is_err()
}

#[test]
fn what_cannot_be_started_again_is_told() {
    let Some(stand) = stand() else { return };
    let program = stand.path("sleep");
    std::os::unix::fs::symlink("/bin/sleep", &program).expect("a link");
    stand.must(
        "web",
        Action::Start,
        &agent(&Service::new(vec![program.display().to_string(), "1000".to_owned()])),
    );
    std::fs::remove_file(program).expect("gone");
    kill(main_pid(&stand, "web"));
    assert_eq!(stand.wait(changed), Code::Generic);
}
