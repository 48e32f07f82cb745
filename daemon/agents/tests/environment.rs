//! The configured variables reach every kind of agent.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::common::{MONITOR, odd_stand};
use ringbeat_agents::{Action, Agent, Code, Every, Order};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/ocf/resource.d/ringbeat/Environment");

fn variables(proxy: &str) -> BTreeMap<String, String> {
    let pairs = [("https_proxy", proxy), ("LC_ALL", "POSIX"), ("PATH", "/opt:/bin")];
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
}

#[test]
fn each_kind_gets_the_variables_and_reveals_no_password() {
    let Some(stand) = odd_stand() else { return };
    stand.agents.set_environment(variables("s3cret@proxy"));
    let ocf = Agent::Ocf { provider: "ringbeat".to_owned(), kind: "Environment".to_owned() };
    let tools: String = format!("{}:", stand.path("tools").display());
    for (agent, action, front) in [
        (ocf, Action::Start, tools.as_str()),
        (Agent::Lsb(SCRIPT.to_owned()), Action::Stop, ""),
        (Agent::Fence(SCRIPT.to_owned()), Action::Off, ""),
    ] {
        assert_eq!(stand.act("a", action, &agent).reason, format!("(hidden)@proxy POSIX {front}/opt:/bin"));
        let own = Order { environment: Some(variables("other")), ..stand.new_order("a", action, agent) };
        assert!(stand.run(own).reason.starts_with("other "));
    }
}

#[test]
fn a_recurring_monitor_gets_changed_variables() {
    let Some(stand) = odd_stand() else { return };
    let every = Some(Every { interval: Duration::from_millis(10), failures: 1 });
    let first = stand.run(Order { every, ..stand.new_order("a", MONITOR, Agent::Lsb(SCRIPT.to_owned())) });
    assert_eq!(first.code, Code::Success);
    stand.agents.set_environment(variables("proxy"));
    assert_eq!(stand.outcome(first.id).reason, "proxy POSIX /opt:/bin");
}
