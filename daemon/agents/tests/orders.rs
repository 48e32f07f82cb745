//! What holds for every order, whatever its agent does: with an agent that hangs, floods, dies and leaves things behind.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use crate::common::{MONITOR, PATIENCE, Stand, count_processes, is_alive, now_ns, odd_stand, until};
use ringbeat_agents::metadata::Metadata;
use ringbeat_agents::{Action, Agent, AttributeCall, Code, Every, OUTPUT_MAX, Order, Report, Service};
use rustix::process::{Pid, Signal, kill_process};

fn odd(stand: &Stand, resource: &str, action: Action, does: &str) -> Order {
    let agent = Agent::Ocf { provider: "ringbeat".to_owned(), kind: "Odd".to_owned() };
    let mut order = stand.new_order(resource, action, agent);
    order.parameters.insert("does".to_owned(), does.to_owned());
    order
}

fn with(mut order: Order, parameter: &str, value: &str) -> Order {
    order.parameters.insert(parameter.to_owned(), value.to_owned());
    order
}

#[test]
fn each_exit_code_has_its_name() {
    let Some(stand) = odd_stand() else { return };
    let codes = [
        (0, Code::Success),
        (1, Code::Generic),
        (2, Code::Arguments),
        (3, Code::Unimplemented),
        (4, Code::Permission),
        (5, Code::Installed),
        (6, Code::Configured),
        (7, Code::NotRunning),
        (8, Code::RunningPromoted),
        (9, Code::FailedPromoted),
        (190, Code::Degraded),
        (191, Code::DegradedPromoted),
        (77, Code::Generic),
    ];
    for (status, code) in codes {
        let outcome = stand.run(with(odd(&stand, "a", MONITOR, "exit"), "code", &status.to_string()));
        assert_eq!(outcome.code, code, "{status}");
        assert!(outcome.started_ns > 0 && outcome.ended_ns > outcome.started_ns);
    }
    let outcome = stand.run(odd(&stand, "a", Action::Start, "signal"));
    assert_eq!((outcome.code, outcome.reason.as_str()), (Code::Generic, "terminated by signal 9"));
}

/// Its outcome is told once, for it is always the same.
#[test]
fn what_a_monitor_sets_is_told_each_time() {
    let Some(stand) = odd_stand() else { return };
    stand.agents.inform("own n1\nnode 1 n1 member\n".to_owned());
    let calls = stand.path("calls").display().to_string();
    let mut order = with(odd(&stand, "a", MONITOR, "count"), "calls", &calls);
    order.every = Some(Every { interval: Duration::from_millis(10), failures: 1 });
    stand.agents.order(order);
    for count in ["1", "2", "3"] {
        let set = next_call(&stand).attribute;
        assert_eq!((set.name.as_str(), set.value.as_deref()), ("calls", Some(count)));
    }
}

fn next_call(stand: &Stand) -> AttributeCall {
    stand.wait(|report| match report {
        Report::Attribute(call) => Some(call.clone()),
        _ => None,
    })
}

#[test]
fn an_agent_goes_on_only_when_the_members_have_its_attribute() {
    let Some(stand) = odd_stand() else { return };
    stand.agents.inform("own n1\nnode 1 n1 member\n".to_owned());
    stand.confirms_attributes.set(false);
    for (answer, code) in [(Err("cut off".to_owned()), Code::Generic), (Ok(()), Code::Success)] {
        let mark = stand.path("went-on");
        let order = with(odd(&stand, "a", Action::Start, "record"), "mark", &mark.display().to_string());
        let id = order.id;
        stand.agents.order(order);
        let call = next_call(&stand);
        std::thread::sleep(Duration::from_millis(100));
        assert!(!mark.exists());

        stand.agents.answer(call.id, answer.clone());
        let outcome = stand.outcome(id);
        assert_eq!((outcome.code, mark.exists()), (code, answer.is_ok()));
        assert_eq!(outcome.reason, answer.err().unwrap_or_default());
    }
}

#[test]
fn a_server_that_its_agent_cannot_stop_is_killed_only_behind_the_gate() {
    let Some(stand) = odd_stand() else { return };
    for (resource, is_gated) in [("a", true), ("b", false)] {
        let pid_file = stand.path(resource).display().to_string();
        let start = with(odd(&stand, resource, Action::Start, "leave"), "pid_file", &pid_file);
        assert_eq!(stand.run(Order { is_gated, ..start }).code, Code::Success);
        let stop = with(odd(&stand, resource, Action::Stop, "exit"), "code", "1");
        let outcome = stand.run(Order { is_gated, accepts_hung: true, ..stop });
        assert_eq!((outcome.code == Code::Success, stand.processes(resource) == 0), (is_gated, is_gated));
    }
    assert!(stand.others.take().contains(&Report::Killed { resource: "a".to_owned() }));
}

#[test]
fn the_agent_says_why() {
    let Some(stand) = odd_stand() else { return };
    let outcome = stand.run(odd(&stand, "a", Action::Start, "explain"));
    assert_eq!((outcome.code, outcome.reason.as_str()), (Code::Installed, "the lamp is broken"));
    assert!(outcome.errors.contains("and more"));
    let mut order = odd(&stand, "a", Action::Start, "exit");
    order.agent = Agent::Ocf { provider: "ringbeat".to_owned(), kind: "Even".to_owned() };
    let outcome = stand.run(order);
    assert_eq!(outcome.code, Code::Installed, "{}", outcome.reason);
    assert!(outcome.reason.contains("resource.d/ringbeat/Even"), "{}", outcome.reason);
    let outcome = stand.run(odd(&stand, "a", Action::MetaData, ""));
    assert_eq!(Metadata::parse(&outcome.output).expect("meta-data").name, "Odd");
}

#[test]
fn the_environment_is_that_of_the_standard() {
    let Some(stand) = odd_stand() else { return };
    let mut order = with(
        odd(&stand, "a:1", Action::Monitor { role: Default::default(), depth: 10 }, "environment"),
        "x",
        "a b",
    );
    order.meta.insert("clone-max".to_owned(), "2".to_owned());
    let outcome = stand.run(order);
    let expected = [
        "OCF_RESKEY_x=a b",
        "OCF_RESKEY_CRM_meta_clone_max=2",
        "OCF_RESKEY_CRM_meta_interval=0",
        "OCF_RESKEY_CRM_meta_name=monitor",
        "OCF_RESKEY_CRM_meta_timeout=60000",
        "OCF_RESOURCE_INSTANCE=a:1",
        "OCF_RESOURCE_TYPE=Odd",
        "OCF_RESOURCE_PROVIDER=ringbeat",
        "OCF_RA_VERSION_MAJOR=1",
        "OCF_RA_VERSION_MINOR=1",
        "OCF_CHECK_LEVEL=10",
    ];
    for line in expected {
        assert!(
            outcome.output.lines().any(|other| other == line),
            "{line} is missing in\n{}",
            outcome.output
        );
    }
    assert!(!outcome.output.contains("CARGO"), "nothing of the daemon's own environment");
}

#[test]
fn who_outlives_the_timeout_ends_with_all_that_it_started() {
    let Some(stand) = odd_stand() else { return };
    let pid_file = stand.path("pid");
    let mut order = with(odd(&stand, "a", Action::Start, "hang"), "pid_file", &pid_file.to_string_lossy());
    order.timeout = Duration::from_millis(500);
    let began = Instant::now();
    let outcome = stand.run(order);
    assert_eq!(outcome.code, Code::TimedOut, "{outcome:#?}");
    assert!(began.elapsed() < PATIENCE / 2, "{:?}", began.elapsed());
    let child = std::fs::read_to_string(pid_file).expect("the child's number");
    assert!(!is_alive(&child), "a child in a session of its own, that ignores SIGTERM");
    assert_eq!(stand.processes("a"), 0);
}

#[test]
fn who_ends_in_time_leaves_what_it_started() {
    let Some(stand) = odd_stand() else { return };
    let pid_file = stand.path("pid");
    let outcome =
        stand.run(with(odd(&stand, "a", Action::Start, "leave"), "pid_file", &pid_file.to_string_lossy()));
    assert_eq!(outcome.code, Code::Success);
    assert!(is_alive(&std::fs::read_to_string(pid_file).expect("the daemon's number")));
    assert_eq!(stand.processes("a"), 1);
    assert_eq!(stand.tree.running(), ["a"]);
    // One that belongs behind the gate by now starts there, and what runs in the open is found all the same.
    let mut gated =
        with(odd(&stand, "a", Action::Start, "leave"), "pid_file", &stand.path("b").to_string_lossy());
    gated.is_gated = true;
    assert_eq!(stand.run(gated).code, Code::Success);
    assert_eq!([true, false].map(|is_gated| count_processes(&stand.cgroup("a", is_gated))), [1, 1]);
    assert_eq!((stand.tree.running(), stand.tree.is_in_the_open("a")), (vec!["a".to_owned()], true));
}

#[test]
fn a_leased_resource_without_a_process_behind_the_gate_has_escaped() {
    let Some(stand) = odd_stand() else { return };
    let run = |action, does| {
        let order = with(odd(&stand, "a", action, does), "pid_file", &stand.path("pid").to_string_lossy());
        let outcome = stand.run(Order { is_gated: true, ..with(order, "code", "0") });
        let is_escape = |report: &Report| matches!(report, Report::Escaped { .. });
        (outcome, stand.others.take().iter().any(is_escape))
    };
    let (outcome, _) = run(Action::Start, "exit");
    assert!(
        outcome.code == Code::Generic && outcome.reason.contains("no process behind the gate"),
        "{outcome:?}"
    );
    let (outcome, has_escaped) = run(MONITOR, "exit");
    assert!(outcome.code == Code::Success && has_escaped);
    for (action, does) in [(Action::Start, "leave"), (MONITOR, "exit")] {
        let (outcome, has_escaped) = run(action, does);
        assert!(outcome.code == Code::Success && !has_escaped, "{outcome:?}");
    }
}

/// A client that does not read stands in for a closed gate.
#[test]
fn the_stop_of_a_leased_agent_resets_its_connections() {
    let Some(stand) = odd_stand() else { return };
    for is_gated in [true, false] {
        let (listener, pid_file) = (TcpListener::bind("127.0.0.1:0").unwrap(), stand.path("pid"));
        let run = |action, does| {
            let order = with(odd(&stand, "db", action, does), "pid_file", &pid_file.to_string_lossy());
            let order = with(order, "port", &listener.local_addr().unwrap().port().to_string());
            assert_eq!(stand.run(Order { is_gated, ..with(order, "code", "0") }).code, Code::Success);
        };
        run(Action::Start, "write");
        let (mut client, _) = listener.accept().unwrap();
        client.peek(&mut [0]).unwrap();
        let pid = std::fs::read_to_string(&pid_file).unwrap();
        let state = format!("/proc/{}/stat", pid.trim());
        until("its socket is full", || {
            std::fs::read_to_string(&state).is_ok_and(|it| it.contains("(cat) S"))
        });
        kill_process(Pid::from_raw(pid.trim().parse().unwrap()).unwrap(), Signal::KILL).unwrap();
        until("it has ended", || stand.processes("db") == 0);
        run(Action::Stop, "exit");
        assert_eq!(std::io::copy(&mut client, &mut std::io::sink()).is_err(), is_gated);
    }
}

/// Nobody knows its agent any more when a resource was removed while no daemon ran.
#[test]
fn what_an_agent_has_left_is_ended_without_it() {
    let Some(stand) = odd_stand() else { return };
    let pid_file = stand.path("pid");
    let start = with(odd(&stand, "a", Action::Start, "leave"), "pid_file", &pid_file.to_string_lossy());
    assert_eq!(stand.run(start).code, Code::Success);
    let stand = stand.restart();
    assert_eq!(stand.tree.running(), ["a"]);
    let nobody = Agent::Service(Box::new(Service::new(Vec::new())));
    stand.must("a", Action::Stop, &nobody);
    assert_eq!((stand.processes("a"), stand.tree.running()), (0, Vec::new()));
    assert!(!is_alive(&std::fs::read_to_string(pid_file).expect("the daemon's number")));
}

#[test]
fn a_hung_agent_harms_no_other() {
    let Some(stand) = odd_stand() else { return };
    // One place less than there are.
    let hung: Vec<_> = (0..3)
        .map(|index| with(odd(&stand, &format!("h{index}"), Action::Start, "sleep"), "seconds", "1000"))
        .collect();
    hung.iter().for_each(|order| stand.agents.order(order.clone()));
    let outcome = stand.run(with(odd(&stand, "a", Action::Start, "exit"), "code", "0"));
    assert_eq!(outcome.code, Code::Success);

    // All places are taken: the next one waits, and its timeout does not run meanwhile.
    let last = with(odd(&stand, "h3", Action::Start, "sleep"), "seconds", "1000");
    stand.agents.order(last.clone());
    let mut waiting = with(odd(&stand, "b", Action::Start, "exit"), "code", "0");
    waiting.timeout = Duration::from_secs(10);
    stand.agents.order(waiting.clone());
    // Its leave runs out while it waits.
    let late = Order {
        begin_by_ns: Some(now_ns() + 200_000_000),
        ..with(odd(&stand, "c", Action::Start, "exit"), "code", "0")
    };
    stand.agents.order(late.clone());
    let fence = stand.new_order(
        "power",
        MONITOR,
        Agent::Fence(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fence/odd").to_owned()),
    );
    assert_eq!(stand.run(fence).code, Code::Success, "a fence device needs no place");
    let is_told = |report: &Report| {
        matches!(report, Report::Outcome(outcome) if outcome.id == waiting.id).then_some(())
    };
    assert_eq!(stand.wait_for(Duration::from_millis(300), is_told), None, "more than `actions_max` at once");
    stand.agents.cancel(last.id);
    assert_eq!(stand.outcome(last.id).code, Code::Cancelled);
    assert_eq!(stand.outcome(waiting.id).code, Code::Success);
    assert_eq!(stand.outcome(late.id).code, Code::Cancelled);
    for order in hung {
        stand.agents.cancel(order.id);
        assert_eq!(stand.outcome(order.id).code, Code::Cancelled);
        assert_eq!(stand.processes(&order.resource), 0);
    }
}

#[test]
fn a_flood_is_bounded() {
    let Some(stand) = odd_stand() else { return };
    let outcome = stand.run(odd(&stand, "a", Action::Start, "flood"));
    assert_eq!(outcome.code, Code::Success, "{}", outcome.reason);
    assert!(outcome.output.len() <= OUTPUT_MAX && outcome.errors.len() <= OUTPUT_MAX);
    assert!(
        outcome.output.ends_with("yyy\nend\n") || outcome.output.ends_with("yend\n"),
        "the end is what is kept"
    );
    assert_eq!(outcome.errors.len(), OUTPUT_MAX);
}

#[test]
fn one_resource_is_worked_on_by_one_at_a_time() {
    let Some(stand) = odd_stand() else { return };
    let notes = stand.path("notes");
    let note = |action| with(odd(&stand, "a", action, "note"), "notes", &notes.to_string_lossy());
    let mut repeated = note(MONITOR);
    repeated.every = Some(Every { interval: Duration::from_millis(1), failures: 1 });
    stand.agents.order(repeated.clone());
    assert_eq!(stand.outcome(repeated.id).code, Code::Success);
    let orders = [Action::Start, Action::Promote, Action::Demote, Action::Stop].map(note);
    orders.iter().for_each(|order| stand.agents.order(order.clone()));
    for order in &orders {
        assert_eq!(stand.outcome(order.id).code, Code::Success);
    }
    assert_eq!(stand.outcome(repeated.id).code, Code::Cancelled, "a stop ends what repeats");
    let notes = std::fs::read_to_string(notes).expect("notes");
    let others: Vec<_> = notes.lines().filter(|line| !line.starts_with("monitor")).collect();
    let expected =
        ["start", "promote", "demote", "stop"].map(|name| [format!("{name} in"), format!("{name} out")]);
    assert_eq!(others, expected.concat(), "in the order of the orders");
    let mut inside = None;
    for line in notes.lines() {
        let (name, way) = line.split_once(' ').expect("two words");
        // A monitor that somebody disturbed does not come to its end.
        assert!(inside.is_none_or(|other| other == "monitor" || other == name && way == "out"), "{notes}");
        inside = (way == "in").then_some(name);
    }
}

/// pgsql's monitor writes a setting and then reloads it. Killed in between, it never reloads, and replication stays asynchronous.
#[test]
fn only_a_change_of_state_interrupts_a_monitor() {
    let Some(stand) = odd_stand() else { return };
    let notes = stand.path("notes");
    let read = || std::fs::read_to_string(&notes).unwrap_or_default();
    let note = |action| with(odd(&stand, "a", action, "note"), "notes", &notes.to_string_lossy());
    let every = Some(Every { interval: Duration::from_millis(1), failures: 1 });
    stand.agents.order(Order { every, ..note(MONITOR) });
    for action in [Action::Notify, MONITOR, Action::Notify] {
        until("a monitor runs", || read().ends_with("monitor in\n"));
        assert_eq!(stand.run(note(action)).code, Code::Success);
    }
    let notes = read();
    let alternates = notes.lines().zip(["in", "out"].iter().cycle()).all(|(line, way)| line.ends_with(way));
    assert!(alternates, "a monitor did not finish: {notes}");

    let hung = stand.path("hung");
    let monitor = with(odd(&stand, "b", MONITOR, "hang"), "pid_file", &hung.to_string_lossy());
    stand.agents.order(Order { every, timeout: PATIENCE * 10, ..monitor });
    until("the monitor hangs", || hung.exists());
    let orders = [Action::Notify, Action::Stop].map(|it| with(odd(&stand, "b", it, "exit"), "code", "0"));
    orders.iter().for_each(|order| stand.agents.order(order.clone()));
    orders.iter().for_each(|order| assert_eq!(stand.outcome(order.id).code, Code::Success));
}

#[test]
fn a_monitor_tells_what_changes() {
    let Some(stand) = odd_stand() else { return };
    let file = stand.path("answer");
    std::fs::write(&file, "").expect("a file");
    let agent = Agent::Check(ringbeat_agents::Check::Process { pid_file: file.clone() });
    let mut order = stand.new_order("a", MONITOR, agent);
    order.every = Some(Every { interval: Duration::from_millis(2), failures: 3 });
    let id = order.id;
    std::fs::write(&file, std::process::id().to_string()).expect("a file");
    stand.agents.order(order);
    assert_eq!(stand.outcome(id).code, Code::Success);
    let any = |report: &Report| matches!(report, Report::Outcome(_)).then_some(());
    assert_eq!(stand.wait_for(Duration::from_millis(200), any), None, "nothing new, nothing told");
    std::fs::remove_file(&file).expect("it is there");
    assert_eq!(stand.outcome(id).code, Code::NotRunning);
    stand.agents.cancel(id);
    until("it is called off", || stand.outcome(id).code == Code::Cancelled);
}

#[test]
fn what_cannot_be_is_refused() {
    let Some(stand) = odd_stand() else { return };
    for name in ["", "a/b", "..\n", &"x".repeat(300)] {
        assert_eq!(stand.run(odd(&stand, name, MONITOR, "exit")).code, Code::Configured, "{name:?}");
    }
    let mut order = odd(&stand, "a", Action::Start, "exit");
    order.every = Some(Every { interval: Duration::from_millis(1), failures: 1 });
    assert_eq!(stand.run(order).code, Code::Configured, "only monitors repeat");
    assert_eq!(stand.run(with(odd(&stand, "a", MONITOR, "exit"), "a=b", "c")).code, Code::Configured);
    let mut order = odd(&stand, "a", MONITOR, "exit");
    order.agent = Agent::Ocf { provider: "..".to_owned(), kind: "Odd".to_owned() };
    assert_eq!(stand.run(order).code, Code::Configured);
}

#[test]
fn the_next_daemon_ends_what_was_in_the_middle() {
    let Some(stand) = odd_stand() else { return };
    let (left, hung) = (stand.path("left"), stand.path("hung"));
    let started = with(odd(&stand, "a", Action::Start, "leave"), "pid_file", &left.to_string_lossy());
    assert_eq!(stand.run(started).code, Code::Success);
    stand.agents.order(with(odd(&stand, "a", Action::Promote, "hang"), "pid_file", &hung.to_string_lossy()));
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    until("it hangs", || read(&hung).ends_with('\n'));

    let stand = stand.restart();
    assert!(is_alive(&read(&hung)), "nobody has ended it yet");
    assert_eq!(stand.run(with(odd(&stand, "a", MONITOR, "exit"), "code", "0")).code, Code::Success);
    assert!(!is_alive(&read(&hung)), "two actions at once on one resource");
    assert!(is_alive(&read(&left)), "what an action has started stays");
}
