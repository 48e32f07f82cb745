//! The check `databases`: agents whose failover can lose acknowledged writes.

use ringbeat_policy::desired::{Desired, Kind};

use super::{Finding, Health};

/// An agent of the provider `heartbeat` for which Ringbeat ships a replacement, and how it loses writes.
const LOSSY_AGENTS: [(&str, &str); 2] = [
    ("redis", "can promote a stale replica while the latest one is down"),
    ("mariadb", "can commit without a replica, and promote a replica that lacks commits"),
];

/// A warning for each promotable resource with such an agent.
pub(super) fn of_lossy_agents(desired: &Desired) -> Vec<Finding> {
    let mut findings: Vec<Finding> = Vec::new();
    for clone in desired.clones.iter().filter(|clone| clone.promotable) {
        let members = desired.primitives_of(&clone.of);
        for resource in desired.resources.iter().filter(|it| members.contains(&it.name)) {
            let whole = desired.whole(resource);
            let agent: &str =
                whole.agent.as_deref().filter(|_| whole.kind == Some(Kind::Ocf)).unwrap_or_default();
            let kind: &str = agent.strip_prefix("heartbeat:").unwrap_or(agent);
            if let Some((_, risk)) = LOSSY_AGENTS.iter().find(|(name, _)| *name == kind) {
                findings.push(Finding::new(
                    "databases",
                    Health::Warning,
                    format!(
                        "a failover of {} can lose writes: the agent heartbeat:{kind} {risk}",
                        resource.name
                    ),
                    format!(
                        "change to the agent ringbeat:{kind}, as how-to/{kind}.md in the manual describes"
                    ),
                ));
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_replicated_database_with_a_lossy_agent_is_warned_of() {
        let count = |agent: &str, promotable: bool| {
            let text = format!(
                "[[resource]]\nname = 'db'\nkind = 'ocf'\nagent = '{agent}'\n\
                 [[clone]]\nname = 'dbs'\nof = 'db'\npromotable = {promotable}\n"
            );
            of_lossy_agents(&toml::from_str(&text).expect("a configuration")).len()
        };
        assert_eq!(["heartbeat:redis", "redis", "heartbeat:mariadb"].map(|it| count(it, true)), [1, 1, 1]);
        assert_eq!([count("ringbeat:redis", true), count("heartbeat:redis", false)], [0, 0]);
    }
}
