//! The checks of the two configurations: whether quorum and fencing prevent split brain.

use ringbeat_config::Config;
use ringbeat_policy::Status;
use ringbeat_policy::desired::{Desired, Fence, NoQuorumPolicy, Resource};

use super::{Finding, Health};
use crate::resource_index::ResourceIndex;
use crate::warnings::needing_fencing;

/// OCF agents of disks that several nodes can write to.
const STORAGE_AGENTS: [&str; 7] = ["Filesystem", "LVM", "LVM-activate", "Raid1", "ZFS", "drbd", "iscsi"];

/// Checks the node configuration, with the cluster configuration if it is known.
pub fn safety_findings(config: &Config, desired: Option<&Desired>) -> Vec<Finding> {
    let suicide = desired.and_then(|desired| of_suicide(config, desired));
    let fencing = of_fencing(config, desired);
    let takeover = if config.quorum().two_node && fencing.as_ref().is_some_and(|it| it.health == Health::Good)
    {
        Finding::good("takeover", "either node continues alone once it has fenced the other")
    } else {
        of_single_loss(config, desired).unwrap_or_else(|| of_quorum(config))
    };
    let databases = desired.into_iter().flat_map(super::databases::of_lossy_agents);
    [takeover].into_iter().chain(fencing).chain(suicide).chain(databases).collect()
}

/// Checks the OCF resources and units under the lease. The gate stops only their own packets, and no writes to a disk.
pub fn lease_finding(desired: &Desired, status: Option<&Status>) -> Option<Finding> {
    let leased: Vec<&str> = desired.leased_agents().collect();
    if leased.is_empty() {
        return None;
    }
    let mut active = status.into_iter().flat_map(|status| &status.instances).filter(|it| it.role.is_active());
    if let Some(escaped) = active.find(|it| it.unleased && leased.contains(&it.resource.as_str())) {
        let (name, node) = (&escaped.resource, &escaped.node);
        return Some(Finding::new(
            "fencing",
            Health::Warning,
            format!("{name} runs outside the gate on {node}, so it needs fencing there"),
            format!("let the cluster start it, with `ringbeat resource restart {name}`"),
        ));
    }

    let names: String = leased.join(", ");
    let index = ResourceIndex::new(desired);
    let is_unfenced_storage = |resource: &&Resource| {
        let whole = desired.whole(resource);
        let agent: &str =
            whole.agent.as_deref().and_then(|agent| agent.rsplit(':').next()).unwrap_or_default();
        let fence: Fence = desired.fence_of(&whole, index.meta(&resource.name).fence, false);
        STORAGE_AGENTS.contains(&agent) && (fence != Fence::Required || !desired.cluster.stonith_enabled)
    };
    Some(match desired.resources.iter().find(is_unfenced_storage) {
        Some(storage) => Finding::new(
            "fencing",
            Health::Warning,
            format!(
                "the lease protects {names} but no disk, and {} manages storage without fencing",
                storage.name
            ),
            "a shared or replicated disk needs fence = \"required\" and a fence device",
        ),
        None => Finding::good(
            "fencing",
            format!(
                "the lease protects {names} only on local disks; a shared disk, NFS or DRBD needs fencing"
            ),
        ),
    })
}

/// Whether a lease that has run out is always enough to take over.
fn is_majority(config: &Config) -> bool {
    let voters = config.voters();
    config.quorum().least(&voters) > voters.all() / 2
}

/// Whether these are two nodes that pass a tie-breaking vote to the one that serves.
fn has_tie_vote(config: &Config) -> bool {
    let (rule, voters) = (config.quorum(), config.voters());
    config.nodes().len() == 2
        && config.is_even_pair()
        && config.corosync().is_none()
        && rule.is_plain_majority()
        && rule.expected(&voters) == voters.all()
}

/// The nodes without which the others have no majority.
fn of_single_loss(config: &Config, desired: Option<&Desired>) -> Option<Finding> {
    let (rule, voters) = (config.quorum(), config.voters());
    if !is_majority(config) || rule.device.is_some() || config.nodes().len() < 2 {
        return None;
    }
    if config.is_even_pair() && desired.is_some_and(|it| it.cluster.is_availability_first(rule.two_node)) {
        return Some(Finding::good("takeover", "with availability_first, either node continues alone"));
    }
    let spare = voters.all().saturating_sub(rule.least(&voters));
    let needed = config.nodes().iter().filter(|node| u64::from(node.votes()) > u64::from(spare));
    let needed: Vec<&str> = needed.map(|node| node.name()).collect();
    let found = if has_tie_vote(config) {
        "the node that serves continues if its peer vanishes; if that node vanishes, nothing fails over"
            .to_owned()
    } else {
        format!("if {} vanishes, quorum is lost and nothing fails over", needed.join(" or "))
    };
    let advice = if config.is_even_pair() {
        "add a witness, or use fence devices with two_node = true in [quorum]"
    } else {
        "add a witness, or change the votes so that a majority remains without any one node"
    };
    (!needed.is_empty()).then(|| Finding::new("takeover", Health::Warning, found, advice))
}

/// What the rule promises.
fn of_quorum(config: &Config) -> Finding {
    let (rule, voters) = (config.quorum(), config.voters());
    if is_majority(config) {
        let found = "every quorum is a majority, so lease-protected resources fail over without fencing";
        return Finding::good("takeover", found);
    }
    let by = if rule.two_node {
        "two_node without a witness"
    } else if rule.device.is_some() {
        "a quorum device"
    } else if rule.auto_tie_breaker.is_some() {
        "auto_tie_breaker"
    } else {
        "last_man_standing or allow_downscale"
    };
    let is_pair = rule.is_pair(&voters);
    let then = if is_pair {
        "one node continues alone once the other has shut down, has lost its daemon, or is fenced"
    } else {
        "without a majority, resources fail over only after fencing, and lease-protected ones do not run"
    };
    let mut found = format!("with {by} a quorum need not be a majority: {then}");
    if !rule.is_exclusive() {
        found.push_str("; two partitions can be quorate at once");
    }
    let advice = if is_pair {
        "add a third voting node, so that any two nodes are a majority; a witness is enough"
    } else {
        "remove the option from [quorum], or set fence = \"required\" in [defaults] of the cluster configuration"
    };
    Finding::new("takeover", Health::Warning, found, advice)
}

/// Whether somebody can make sure that a lost node is off. Where the lease is not always enough that is bad.
fn of_fencing(config: &Config, desired: Option<&Desired>) -> Option<Finding> {
    let short = if is_majority(config) { Health::Warning } else { Health::Bad };
    let Some(desired) = desired else {
        let found = "cannot check fence devices without the daemon";
        return (short == Health::Bad).then(|| Finding::new("fencing", Health::Warning, found, ""));
    };
    if desired.cluster.is_availability_first(config.quorum().two_node) {
        return Some(of_availability_first(config, desired));
    }
    if !desired.cluster.stonith_enabled {
        let mut risks: Vec<&str> = Vec::new();
        let index = ResourceIndex::new(desired);
        let is_unleased = |resource: &Resource| {
            let said: Option<Fence> = index.meta(&resource.name).fence;
            desired.fence_of(&desired.whole(resource), said, false) != Fence::Lease
        };
        if desired.resources.is_empty() || desired.resources.iter().any(is_unleased) {
            risks.push("OCF, LSB and systemd resources are started while a lost node may still run them");
        }
        if has_tie_vote(config) {
            risks.push("addresses and services do not fail over when the node that serves vanishes");
        } else if config.is_even_pair() {
            risks.push("addresses and services stop when one of the two nodes vanishes");
        } else if !is_majority(config) {
            risks.push("addresses and services stop without a majority");
        }
        if risks.is_empty() {
            return Some(Finding::good(
                "fencing",
                "disabled, and no configured resource needs it to fail over",
            ));
        }
        let found: String = format!("stonith_enabled = false: {}", risks.join(", and "));
        let advice = "configure a [[fence_device]] for each node, and remove stonith_enabled = false";
        return Some(Finding::new("fencing", short, found, advice));
    }
    let nodes = config.nodes().iter().filter(|node| !node.witness()).map(|node| node.name());
    if let Some(fault) = desired.shared_outlets(&nodes.clone().collect::<Vec<_>>()).into_iter().next() {
        return Some(Finding::new("fencing", Health::Bad, fault.what, fault.hint.as_str()));
    }
    let bare: Vec<&str> = nodes.filter(|node| desired.fence_levels(node).is_empty()).collect();
    Some(if bare.is_empty() {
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
        let found =
            format!("no fence device for {}: they rely on self-fencing by their watchdogs", bare.join(", "));
        Finding::new("fencing", Health::Warning, found, "set `watchdog` in ringbeat.toml on each of them")
    } else {
        of_missing_devices(config, desired, &bare.join(", "))
    })
}

/// What cannot fail over from `nodes`, which have no fence device.
fn of_missing_devices(config: &Config, desired: &Desired, nodes: &str) -> Finding {
    let (health, resources) = match needing_fencing(desired) {
        Some(names) if is_majority(config) => (Health::Warning, names),
        None if is_majority(config) => {
            return Finding::good("fencing", "no configured resource needs a fence device to fail over");
        }
        // A new cluster cannot have devices yet.
        _ if desired.resources.is_empty() && config.services().is_empty() => {
            (Health::Warning, "resources".to_owned())
        }
        _ => (Health::Bad, "resources".to_owned()),
    };
    let found = format!("no fence device for {nodes}: {resources} cannot fail over from there");
    Finding::new("fencing", health, found, "add one for each node with `ringbeat stonith add`")
}

/// What the availability-first choice risks.
fn of_availability_first(config: &Config, desired: &Desired) -> Finding {
    if !config.is_even_pair() {
        let found =
            "availability_first has no effect: it is for two nodes with equal votes. Fencing is disabled";
        return Finding::new("fencing", Health::Warning, found, "remove availability_first from [cluster]");
    }
    let found = "availability first: a node takes over from a silent peer without fencing, so during a partition every resource can run on both nodes";
    let advice = if desired.cluster.gateways.is_empty() {
        "set gateways in [cluster], so that an isolated node stops its resources; for shared or replicated data, use fencing or a witness"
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
        return Some(Finding::good("suicide", "a node that self-fences resets its machine"));
    }
    let found = "no_quorum_policy is suicide, but nothing resets this machine, so resources that are not lease-protected keep running";
    let advice =
        "set `sysrq` in ringbeat.toml, or set `watchdog` there and the property stonith_watchdog_timeout_ms";
    Some(Finding::new("suicide", Health::Warning, found, advice))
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
            ("[quorum]\nlast_man_standing = true", 4, "last_man_standing or allow_downscale"),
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
    fn no_failover_is_promised_if_one_loss_ends_quorum() {
        let takeover = |quorum, nodes, desired| {
            let desired: Desired = toml::from_str(desired).expect("a desired state");
            safety_findings(&config(quorum, nodes), Some(&desired)).remove(0)
        };
        assert!(takeover("", 2, "").found.ends_with("if that node vanishes, nothing fails over"));
        let awaits_third = takeover("[quorum]\nexpected_votes = 3", 2, "");
        assert!(awaits_third.found.starts_with("if n1 or n2 vanishes, quorum is lost"));
        assert_eq!(takeover("[quorum]\nexpected_votes = 5", 3, "").health, Health::Warning);
        assert_eq!(takeover("", 3, "").health, Health::Good);
        let available = "[cluster]\nstonith_enabled = false\navailability_first = true";
        assert_eq!(takeover("", 2, available).health, Health::Good);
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
        assert_eq!(find(&alone, device).0, Health::Good, "two nodes need no delay");
        assert_eq!(find(&three, &format!("{device}parameters.ip = 'bmc'")).0, Health::Bad);
        let unit = "[[resource]]\nname = 'mail'\nkind = 'systemd'\nagent = 'mail.service'\n";
        assert_eq!(find(&three, "[[resource]]\nname = 'ip'\nkind = 'address'").0, Health::Good);
        assert_eq!(find(&three, &format!("{unit}meta.fence = 'none'")).0, Health::Good);
        assert_eq!(find(&alone, "").0, Health::Warning);
        let (health, found) = find(&alone, &format!("{unit}{device}nodes = [\"n1\"]"));
        assert!(health == Health::Bad && found.contains("no fence device for n2:"), "{found}");
        let (health, found) = find(&three, unit);
        assert!(health == Health::Warning && found.contains("for n1, n2, n3: mail cannot"), "{found}");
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
}
