//! An exit of a resource's main process runs its monitor at once.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use ringbeat_agents::{Action, Agent, Code, Every, Order, Report};

use crate::common::{MONITOR, Stand, must, odd_stand, until};

/// Longer than the repetitions that follow an exit.
const QUIET: Duration = Duration::from_millis(1500);

fn order(stand: &Stand, action: Action) -> Order {
    let agent = Agent::Ocf { provider: "ringbeat".to_owned(), kind: "Daemon".to_owned() };
    let mut order = stand.new_order("web", action, agent);
    order.parameters.insert("folder".to_owned(), stand.path("").display().to_string());
    order
}

/// A recurring monitor whose interval never ends in a test.
fn monitor(stand: &Stand) -> u64 {
    let mut order = order(stand, MONITOR);
    order.every = Some(Every { interval: Duration::from_secs(3600), failures: 1 });
    let id = order.id;
    stand.agents.order(order);
    assert_eq!(stand.outcome(id).code, Code::Success);
    id
}

fn started() -> Option<Stand> {
    let stand = odd_stand()?;
    assert_eq!(stand.run(order(&stand, Action::Start)).code, Code::Success);
    Some(stand)
}

fn kill(stand: &Stand, process: &str) {
    must(&format!("kill -9 {}", fs::read_to_string(stand.path(process)).expect("a pid file").trim()));
}

fn monitors(stand: &Stand) -> usize {
    fs::read_to_string(stand.path("monitors")).expect("a monitor has run").lines().count()
}

#[test]
fn only_the_exit_of_the_master_runs_the_monitor() {
    let Some(stand) = started() else { return };
    let id = monitor(&stand);
    kill(&stand, "worker");
    sleep(QUIET);
    assert_eq!(monitors(&stand), 1);
    kill(&stand, "master");
    assert_eq!(stand.outcome(id).code, Code::NotRunning);
    sleep(QUIET);
    assert_eq!(monitors(&stand), 2, "a failure is not repeated early");
}

#[test]
fn a_monitor_that_passes_after_an_exit_is_repeated_twice() {
    let Some(stand) = started() else { return };
    monitor(&stand);
    fs::write(stand.path("zombie"), "").unwrap();
    kill(&stand, "master");
    until("it has been repeated", || monitors(&stand) == 4);
    sleep(QUIET);
    assert_eq!(monitors(&stand), 4);
}

#[test]
fn a_reload_runs_no_monitor_and_its_new_master_is_watched() {
    let Some(stand) = started() else { return };
    let id = monitor(&stand);
    assert_eq!(stand.run(order(&stand, Action::ReloadAgent)).code, Code::Success);
    sleep(QUIET);
    assert_eq!(monitors(&stand), 1);
    kill(&stand, "master");
    assert_eq!(stand.outcome(id).code, Code::NotRunning);
}

#[test]
fn the_next_daemon_watches_the_process_and_two_monitors_report_one_failure() {
    let Some(stand) = started() else { return };
    let stand = stand.restart();
    monitor(&stand);
    monitor(&stand);
    kill(&stand, "master");
    let failure = |report: &Report| {
        matches!(report, Report::Outcome(outcome) if outcome.code == Code::NotRunning).then_some(())
    };
    stand.wait(failure);
    assert_eq!(stand.wait_for(QUIET, failure), None);
}
