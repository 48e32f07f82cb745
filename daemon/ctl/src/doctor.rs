//! `ringbeat doctor`: named checks of this node's cluster, and what to do about each that is not well.
//!
//! It looks at the configuration and asks the daemon, and changes nothing. A check that cannot be made says so.

use std::path::Path;

use ringbeat_config::Config;
use ringbeat_control::{Client, Status};
use ringbeat_core::policy::Score;
use ringbeat_core::policy::desired::{Desired, NoQuorumPolicy};
use serde::Serialize;

use crate::desired::edits::effective;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::kernel;
use crate::output::Output;
use crate::render;
use crate::verbs::hostname;

/// How something is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Health {
    /// As it should be.
    Good,
    /// It works, and there is something to know.
    Warning,
    /// It does not do what somebody may count on.
    Bad,
}

/// A check and its finding.
#[derive(Debug, Serialize)]
pub(crate) struct Finding {
    /// The check's name.
    pub(crate) check: &'static str,
    /// How it went.
    pub(crate) health: Health,
    /// What was found.
    pub(crate) found: String,
    /// What to do about it; nothing where all is well.
    pub(crate) advice: String,
}

impl Finding {
    fn new(check: &'static str, health: Health, found: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { check, health, found: found.into(), advice: advice.into() }
    }

    fn good(check: &'static str, found: impl Into<String>) -> Self {
        Self::new(check, Health::Good, found, "")
    }
}

/// Makes all checks and prints them; an error if one is bad.
pub(crate) fn run(config: &Path, socket: &Path, output: Output) -> Result<Exit, Failure> {
    let mut findings = Vec::new();
    match Config::load(config, hostname().as_deref()) {
        Ok(config) => {
            findings.push(Finding::good("config", "valid"));
            findings.push(of_quorum(&config));
            let desired = desired(socket);
            findings.extend(of_fencing(&config, desired.as_ref()));
            findings.extend(crate::device_health::findings(socket, desired.as_ref()));
            findings.extend(desired.and_then(|desired| of_suicide(&config, &desired)));
        }
        Err(error) => {
            let failure = Failure::from(error);
            let advice = failure.help().unwrap_or_default();
            findings.push(Finding::new("config", Health::Bad, failure.message(), advice));
        }
    }
    match Client::connect(socket).and_then(|mut client| client.status()) {
        Ok(status) => findings.extend(of_daemon(&status)),
        Err(error) => {
            let failure = Failure::from(error);
            let advice = failure.help().unwrap_or_default();
            findings.push(Finding::new("daemon", Health::Bad, failure.message(), advice));
            findings.extend(kernel::findings(&kernel::probe()));
        }
    }
    output.value(findings.as_slice(), render::findings)?;
    let is_bad = findings.iter().any(|finding| finding.health == Health::Bad);
    Ok(if is_bad { Exit::Error } else { Exit::Fine })
}

/// The desired state, where the daemon has one that can be read.
fn desired(socket: &Path) -> Option<Desired> {
    let report = Client::connect(socket).ok()?.state(None).ok()?;
    toml::from_str(&report.value.unwrap_or_default()).ok()
}

/// Whether a lease that has run out is always enough to take over.
fn is_majority(config: &Config) -> bool {
    let voters = config.voters();
    config.quorum().least(&voters) > voters.all() / 2
}

/// What the rule promises.
fn of_quorum(config: &Config) -> Finding {
    let (rule, voters) = (config.quorum(), config.voters());
    if is_majority(config) {
        let found = "every quorum is a majority: a lease that has run out is enough to take over";
        return Finding::good("takeover", found);
    }
    let by = if rule.two_node {
        "two_node without a witness"
    } else if rule.device.is_some() {
        "a quorum device"
    } else if rule.auto_tie_breaker.is_some() {
        "auto_tie_breaker"
    } else {
        "expected votes that become less"
    };
    let is_pair = rule.is_pair(&voters);
    let then = if is_pair {
        "one node continues alone once the other has shut down, has lost its daemon, or is fenced"
    } else {
        "takeover is fenced only then, and what only a lease keeps single has no holder"
    };
    let mut found = format!("with {by} a quorum need not be a majority: {then}");
    if !rule.is_exclusive() {
        found.push_str("; two partitions can be quorate at once");
    }
    let advice = if is_pair {
        "a third node with a vote, a witness is enough, makes every quorum of two nodes a majority"
    } else {
        "leave the option out of [quorum], or fence, with fence = \"required\" in [defaults] of the desired state"
    };
    Finding::new("takeover", Health::Warning, found, advice)
}

/// Whether somebody can make sure that a lost node is off. Where the lease is not always enough that is bad.
fn of_fencing(config: &Config, desired: Option<&Desired>) -> Option<Finding> {
    let short = if is_majority(config) { Health::Warning } else { Health::Bad };
    let Some(desired) = desired else {
        let found = "the daemon does not tell whether there are fence devices";
        return (short == Health::Bad).then(|| Finding::new("fencing", Health::Warning, found, ""));
    };
    if desired.cluster.is_availability_first(config.quorum().two_node) {
        return Some(of_availability_first(config, desired));
    }
    if !desired.cluster.stonith_enabled {
        let mut found =
            "stonith_enabled = false: what only fencing keeps single is started while a lost node may still run it".to_owned();
        if config.is_even_pair() {
            found.push_str(", and addresses and services stop when one of the two nodes vanishes");
        }
        let advice = "configure a [[fence_device]] for each node, and leave stonith_enabled out";
        return Some(Finding::new("fencing", short, found, advice));
    }
    let nodes = config.nodes().iter().filter(|node| !node.witness()).map(|node| node.name());
    let bare: Vec<&str> = nodes.filter(|node| desired.fence_levels(node).is_empty()).collect();
    Some(if bare.is_empty() && config.quorum().two_node && !has_lead(config, desired) {
        let found = "each node has a fence device, and neither has the lead: two nodes that lose one another can turn each \
                     other off";
        let advice = "set delay_ms for the device of one of them, longer than the other's takes; or add a third node with a \
                      vote, a witness is enough";
        Finding::new("fencing", Health::Warning, found, advice)
    } else if bare.is_empty() {
        Finding::good("fencing", "each node has a fence device")
    } else if desired.cluster.stonith_watchdog_timeout_ms > 0 && config.is_even_pair() {
        let found = format!(
            "no fence device for {}, and the watchdogs of two nodes are never armed",
            bare.join(", ")
        );
        Finding::new(
            "fencing",
            Health::Bad,
            found,
            "add a witness, or configure a [[fence_device]] for each node",
        )
    } else if desired.cluster.stonith_watchdog_timeout_ms > 0 {
        let found = format!("no fence device for {}: their watchdogs have to end them", bare.join(", "));
        Finding::new("fencing", Health::Warning, found, "have `watchdog` name the device on each of them")
    } else {
        let found = format!(
            "no fence device for {}: what needs fencing is not taken over from there",
            bare.join(", ")
        );
        Finding::new("fencing", short, found, "configure a [[fence_device]] for each node")
    })
}

/// What the availability-first choice risks.
fn of_availability_first(config: &Config, desired: &Desired) -> Finding {
    if !config.is_even_pair() {
        let found =
            "availability_first has no effect: it is for two nodes with equal votes. Fencing is disabled";
        return Finding::new("fencing", Health::Warning, found, "remove availability_first from [cluster]");
    }
    let found = "availability first: a node takes over from a silent peer without fencing, so a partition can give two holders \
                 of every resource";
    let advice = if desired.cluster.gateways.is_empty() {
        "set gateways in [cluster], so that an isolated node stands back; for shared or replicated data, use fencing or a witness"
    } else {
        "for shared or replicated data, use fencing or a witness"
    };
    Finding::new("fencing", Health::Warning, found, advice)
}

/// Whether this machine ends with its node, where that has to end itself. There may be nobody left to fence it.
fn of_suicide(config: &Config, desired: &Desired) -> Option<Finding> {
    let (own, all) = (config.cluster(), &desired.cluster);
    if all.no_quorum_policy != NoQuorumPolicy::Suicide || config.own().witness() {
        return None;
    }
    let has_watchdog = own.watchdog().is_some() && all.stonith_watchdog_timeout_ms > 0;
    if has_watchdog && !config.is_even_pair() || own.sysrq().is_some() {
        return Some(Finding::good("suicide", "a node that ends itself has its machine reset"));
    }
    let found =
        "no_quorum_policy is suicide, and nothing resets this machine then: what is behind no gate runs on";
    let advice = "set `sysrq` in the configuration file, or `watchdog` there and stonith_watchdog_timeout_ms";
    Some(Finding::new("suicide", Health::Warning, found, advice))
}

/// Whether one of two nodes that fence one another has more time for it.
fn has_lead(config: &Config, desired: &Desired) -> bool {
    let waits = |node: &str| {
        let first =
            desired.fence_levels(node).into_iter().find(|level| !level.is_empty()).unwrap_or_default();
        let delay_ns = first.iter().fold(0u64, |sum, device| sum.saturating_add(device.delay_ns));
        // Fence agents can wait by themselves.
        let devices =
            desired.fence_devices.iter().filter(|known| first.iter().any(|it| it.name == known.name));
        let of_agents: Vec<String> =
            devices.filter_map(|device| device.parameters.get("delay")).map(ToString::to_string).collect();
        (delay_ns, of_agents)
    };
    let all: Vec<_> = config.nodes().iter().map(|node| waits(node.name())).collect();
    // What has no priority has no weight, and neither has its node.
    let mut priorities =
        desired.resources.iter().filter_map(|resource| effective(desired, &resource.name).priority);
    all.windows(2).any(|pair| pair[0] != pair[1])
        || desired.cluster.priority_fencing_delay_ms > 0 && priorities.any(|it| it != Score::ZERO)
}

fn of_daemon(status: &Status) -> Vec<Finding> {
    let mut findings = vec![Finding::good("daemon", format!("{}, version {}", status.state, status.version))];
    findings.push(if status.quorate {
        Finding::good("quorum", "the installed view is quorate")
    } else {
        Finding::new("quorum", Health::Bad, "the installed view is not quorate", "`ringbeat quorum` says why")
    });
    findings.extend(kernel::findings(&status.kernel));
    let warning = |text: &String| Finding::new("warnings", Health::Warning, text, "see `ringbeat status`");
    findings.extend(status.warnings.iter().map(warning));
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(quorum: &str, nodes: u8) -> Config {
        let mut text = format!(
            "[cluster]\nname = \"test\"\n{quorum}\n[[link]]\nid = 0\ninterface = \"hb0\"\nnetwork = \"10.77.0.0/24\"\n"
        );
        for id in 1..=nodes {
            text.push_str(&format!(
                "[[node]]\nid = {id}\nname = \"n{id}\"\naddresses = [\"10.77.0.{id}\"]\n"
            ));
        }
        Config::parse(&text, "ringbeat.toml", Some("n1")).expect("a good file")
    }

    #[test]
    fn a_rule_that_needs_fencing_is_told() {
        for (quorum, nodes, by) in [
            ("[quorum]\ntwo_node = true", 2, "two_node without a witness"),
            ("[quorum.device]\nvotes = 1", 2, "a quorum device"),
            ("[quorum]\nauto_tie_breaker = true", 4, "auto_tie_breaker"),
            ("[quorum]\nlast_man_standing = true", 4, "expected votes that become less"),
        ] {
            let finding = of_quorum(&config(quorum, nodes));
            assert!(finding.found.contains(by) && finding.health == Health::Warning, "{finding:?}");
        }
        for (quorum, nodes) in
            [("", 2), ("[quorum]\nwait_for_all = true", 3), ("[quorum]\nexpected_votes = 5", 4)]
        {
            assert_eq!(of_quorum(&config(quorum, nodes)).health, Health::Good, "{quorum}");
        }
    }

    #[test]
    fn fence_devices_are_told_as_they_are() {
        let (alone, three) = (config("[quorum]\ntwo_node = true", 2), config("", 3));
        let find = |config: &Config, desired: &str| {
            let desired: Desired = toml::from_str(desired).expect("a desired state");
            let finding = of_fencing(config, Some(&desired)).expect("a finding");
            (finding.health, finding.found)
        };
        let device = "[[fence_device]]\nname = \"ipmi\"\nagent = \"fence_ipmilan\"\n";
        assert_eq!(find(&three, device).0, Health::Good);
        let (health, found) = find(&alone, &format!("{device}nodes = [\"n1\"]"));
        assert!(health == Health::Bad && found.contains("no fence device for n2:"), "{found}");
        let (health, found) = find(&three, "");
        assert!(health == Health::Warning && found.contains("for n1, n2, n3:"), "{found}");
        let (health, found) = find(&alone, "[cluster]\nstonith_watchdog_timeout_ms = 10000");
        assert!(health == Health::Bad && found.contains("never armed"), "{found}");
        let (health, found) = find(&three, "[cluster]\nstonith_watchdog_timeout_ms = 10000");
        assert!(health == Health::Warning && found.contains("watchdogs"), "{found}");
        assert_eq!(find(&alone, &format!("[cluster]\nstonith_enabled = false\n{device}")).0, Health::Bad);
        assert!(of_fencing(&three, None).is_none());
        assert_eq!(of_fencing(&alone, None).map(|finding| finding.health), Some(Health::Warning));
    }

    #[test]
    fn a_node_that_ends_itself_without_its_machine_is_told() {
        let find_of = |nodes: u8, own: &str, desired: &str| {
            let desired: Desired = toml::from_str(&format!("[cluster]\n{desired}")).expect("a desired state");
            of_suicide(&config(own, nodes), &desired).map(|finding| finding.health)
        };
        let find = |own: &str, desired: &str| find_of(3, own, desired);
        let (suicide, armed) = ("no_quorum_policy = \"suicide\"", "stonith_watchdog_timeout_ms = 10000");
        let (watchdog, both) = ("watchdog = \"/tmp/watchdog\"", format!("{suicide}\n{armed}"));
        assert_eq!(find("", ""), None);
        assert_eq!(find("", suicide), Some(Health::Warning));
        assert_eq!(find("", &both), Some(Health::Warning), "no device");
        assert_eq!(find(watchdog, suicide), Some(Health::Warning), "never armed");
        assert_eq!(find(watchdog, &both), Some(Health::Good));
        assert_eq!(find_of(2, watchdog, &both), Some(Health::Warning), "never armed, either");
        assert_eq!(find("sysrq = \"/tmp/sysrq\"", suicide), Some(Health::Good));
    }

    #[test]
    fn two_nodes_that_can_turn_each_other_off_are_told() {
        let find = |quorum: &str, desired: &str| {
            let desired: Desired = toml::from_str(desired).expect("a desired state");
            of_fencing(&config(quorum, 2), Some(&desired)).expect("a finding")
        };
        let devices = |first: &str, second: &str| {
            format!(
                "[[fence_device]]\nname = \"a\"\nagent = \"fence_ipmilan\"\nnodes = [\"n1\"]\n{first}\n\
                 [[fence_device]]\nname = \"b\"\nagent = \"fence_ipmilan\"\nnodes = [\"n2\"]\n{second}\n"
            )
        };
        let web = |priority: u32| {
            format!(
                "[[resource]]\nname = \"web\"\nkind = \"service\"\nparameters = {{ command = \"/bin/web\" }}\n\
                 meta = {{ priority = {priority} }}\n"
            )
        };
        let (plain, weighed) = (devices("", ""), "[cluster]\npriority_fencing_delay_ms = 5000\n");
        let pair = "[quorum]\ntwo_node = true";
        for desired in [
            plain.clone(),
            devices("delay_ms = 5000", "delay_ms = 5000"),
            format!("{weighed}{plain}"),
            format!("{weighed}{plain}{}", web(0)),
            format!("{plain}{}", web(5)),
        ] {
            let finding = find(pair, &desired);
            assert!(finding.health == Health::Warning && finding.found.contains("each other"), "{finding:?}");
        }
        for desired in [
            devices("delay_ms = 5000", ""),
            devices("", "parameters = { delay = 5 }"),
            format!("{weighed}{plain}{}", web(5)),
        ] {
            assert_eq!(find(pair, &desired).health, Health::Good, "{desired}");
        }
        assert_eq!(find("", &plain).health, Health::Good, "neither of them goes on alone");
    }
}
