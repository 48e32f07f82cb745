//! Fence agents: Debian's own, and one that succeeds, fails, hangs and lies, under the machine that goes from level to level.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use crate::common::{MONITOR, Stand, now_ns, skip, stand};
use ringbeat_agents::metadata::Metadata;
use ringbeat_agents::{Action, Agent, Code, Order, Outcome};
use ringbeat_core::fencing::{Act, Answer, Device, End, Fate, Fencing, Input, Output};

const ODD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fence/odd");

fn order(stand: &Stand, action: Action, agent: &str, options: &[(&str, &str)]) -> Order {
    let mut order = stand.new_order("power", action, Agent::Fence(agent.to_owned()));
    order.parameters =
        options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    order
}

#[test]
fn a_failure_without_a_message_has_its_exit_status_as_the_reason() {
    let Some(stand) = stand() else { return };
    let outcome = stand.run(order(&stand, Action::Off, ODD, &[("does", "fail")]));
    assert_eq!(outcome.reason, "the agent exited with status 1, and gave no reason");
}

#[test]
#[ignore = "needs the packages of `cargo xtask test --all`"]
fn debians_agents_are_understood() {
    if !Path::new("/usr/sbin/fence_dummy").exists() {
        return skip("/usr/sbin/fence_dummy is missing");
    }
    let Some(stand) = stand() else { return };
    let file = stand.path("status").display().to_string();
    let run = |action| stand.run(order(&stand, action, "fence_dummy", &[("status_file", &file)]));
    for (action, code) in [
        (Action::Status, Code::NotRunning),
        (Action::On, Code::Success),
        (Action::Status, Code::Success),
        (Action::Off, Code::Success),
        (Action::Status, Code::NotRunning),
        (Action::OnAgain, Code::Success),
        (Action::Status, Code::Success),
        (Action::Reboot, Code::Success),
        (Action::Status, Code::Success),
        (MONITOR, Code::Success),
        (Action::Start, Code::Unimplemented),
    ] {
        let outcome = run(action);
        assert_eq!(outcome.code, code, "{outcome:#?}");
    }
    let fabric = stand.run(order(&stand, Action::OnAgain, "fence_brocade", &[]));
    assert!(fabric.code == Code::Unimplemented && fabric.reason.contains("stays cut off"), "{fabric:#?}");
    let described = Metadata::parse(&run(Action::MetaData).output).expect("meta-data");
    assert_eq!(described.name, "fence_dummy");
    assert!(described.parameters.iter().any(|parameter| parameter.name == "status_file"));
    let forged = order(&stand, Action::Status, "fence_dummy", &[("status_file", "x\naction=off")]);
    assert_eq!(stand.run(forged).code, Code::Configured, "a line break in a value is another option");
}

#[test]
fn a_password_that_an_agent_echoes_is_hidden() {
    let Some(stand) = stand() else { return };
    // Without arguments, cat prints the options that it is given.
    let outcome =
        stand.run(order(&stand, Action::Off, "/bin/cat", &[("passwd", "s3cret"), ("plug", "node2")]));
    assert_eq!(outcome.output, "action=off\npasswd=(hidden)\nplug=node2\n");
}

fn answer(act: Act, outcome: &Outcome) -> Answer {
    match (act, outcome.code) {
        (Act::Status, Code::Success) => Answer::IsOn,
        (Act::Status, Code::NotRunning) => Answer::IsOff,
        (Act::Off | Act::On, Code::Success) => Answer::Done,
        _ => Answer::Failed,
    }
}

#[test]
fn neither_failure_nor_silence_nor_a_lie_is_taken_for_a_dead_node() {
    let Some(stand) = stand() else { return };
    let power = stand.path("power").display().to_string();
    std::fs::write(&power, "").expect("a node with power");
    // Each device is named by what it does.
    let device = |does: &str| Device { name: does.to_owned(), attempts: 1, delay_ns: 0, tells_power: true };
    let levels = ["fail", "hang", "lie", "succeed"].map(|does| vec![device(does)]).to_vec();
    let mut fencing = Fencing::new(BTreeMap::from([(2, levels)]), 0, 1);
    fencing.handle(Input::Wanted { target: 2, fate: Fate::Off, is_preferred: false }, now_ns());
    let mut asked = Vec::new();
    loop {
        match fencing.poll_output().expect("no delays, so there is always something") {
            Output::Order { order: number, device, act, .. } => {
                assert!(Path::new(&power).exists() || device == "succeed");
                let action = if act == Act::Off { Action::Off } else { Action::Status };
                let mut order = order(&stand, action, ODD, &[("does", &device), ("power", &power)]);
                if device == "hang" {
                    order.timeout = Duration::from_millis(300);
                }
                let outcome = stand.run(order);
                asked.push(format!("{device} {act:?}: {:?}", outcome.code));
                fencing.handle(Input::Answered { order: number, answer: answer(act, &outcome) }, now_ns());
            }
            Output::Fenced { .. } => break,
            other => panic!("{other:?} after {asked:?}"),
        }
    }
    assert!(!Path::new(&power).exists(), "fenced means off");
    let expected = [
        "fail Off: Generic",
        "hang Off: TimedOut",
        "lie Off: Success",
        "lie Status: Success",
        "succeed Off: Success",
    ];
    assert_eq!(asked[..5], expected);
    assert_eq!(fencing.history().last().map(|entry| &entry.end), Some(&End::Fenced { level: 4 }));
}
