//! Reads the output of `crm_simulate`: the fencing that it executed, and the revised cluster status.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use ringbeat_import::cib::Cib;

use crate::outcome::Outcome;

/// The words that come before the node in a resource's line.
const STATES: [&str; 13] = [
    "ORPHANED",
    "REMOVED",
    "FAILED",
    "Started",
    "Promoted",
    "Unpromoted",
    "Starting",
    "Stopping",
    "Migrating",
    "Monitoring",
    "Promoting",
    "Demoting",
    "Stopped",
];

pub(crate) fn parse(text: &str, cib: &Cib) -> Result<Outcome> {
    let (transition, revised) =
        text.split_once("Revised Cluster Status:").context("there is no revised status")?;
    let mut outcome = Outcome::default();
    for line in transition.lines().filter_map(|line| line.strip_prefix("  * Fencing ")) {
        if let Some((node, _)) = line.split_once(' ').filter(|(_, action)| *action != "(on)") {
            outcome.add_fenced(node);
        }
    }
    let name = |id: &str| cib.names.get(id).cloned().unwrap_or_else(|| id.to_owned());
    // The revised status still has a resource that was stopped while an action was pending, or under an old name.
    let mut stopped = BTreeSet::new();
    for line in transition.lines().filter_map(|line| line.strip_prefix("  * Resource action: ")) {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            [id, "stop", "on", node] => stopped.insert((id, node)),
            [id, "start" | "migrate_from", "on", node] => stopped.remove(&(id, node)),
            _ => false,
        };
    }
    // The resources of the clone whose lines these are.
    let mut cloned: Vec<String> = Vec::new();
    for line in revised.lines().filter_map(|line| line.trim_start().strip_prefix("* ")) {
        if let Some(clone) = line.strip_prefix("Clone Set: ") {
            let child = name(bracketed(clone).unwrap_or_default());
            let group = cib.desired.groups.iter().find(|group| group.name == child);
            cloned = group.map_or(vec![child], |group| group.members.clone());
        } else if let [id, _agent, state] = line.split('\t').collect::<Vec<_>>()[..] {
            let numbered = id.rsplit_once(':').filter(|(base, _)| cib.names.contains_key(*base));
            let (resource, number) =
                numbered.map_or((name(id), None), |(base, it)| (name(base), it.parse().ok()));
            let number = number.filter(|_| ringbeat_policy::scene::is_unique(&cib.desired, &resource));
            let words: Vec<&str> = state.split('(').next().unwrap_or_default().split_whitespace().collect();
            let nodes = match bracketed(state) {
                Some(nodes) => nodes.split_whitespace().collect(),
                None => words.iter().copied().filter(|word| !STATES.contains(word)).collect::<Vec<_>>(),
            };
            // A stopped resource is shown with the node that it is locked to.
            for node in nodes
                .into_iter()
                .filter(|node| !words.contains(&"Stopped") && !stopped.contains(&(id, *node)))
            {
                outcome.add_active(&resource, number, node, words.contains(&"Promoted"));
            }
        } else if let Some((role @ ("Started" | "Promoted" | "Unpromoted"), nodes)) = line.split_once(": ") {
            for node in bracketed(nodes).unwrap_or_default().split_whitespace() {
                for resource in &cloned {
                    outcome.add_active(resource, None, node, role == "Promoted");
                }
            }
        }
    }
    Ok(outcome)
}

fn bracketed(text: &str) -> Option<&str> {
    Some(text.split_once('[')?.1.split_once(']')?.0)
}

#[cfg(test)]
mod tests {
    use ringbeat_import::cib::CibOptions;
    use ringbeat_policy::desired::Moment;

    use super::*;

    #[test]
    fn clones_groups_locks_and_fencing_are_read() {
        let primitive = |id: &str| format!(r#"<primitive id="{id}" class="ocf" provider="p" type="t"/>"#);
        let (a, b, u) = (primitive("a"), primitive("b"), primitive("u"));
        let xml = format!(
            r#"<configuration><resources><master id="m"><group id="g">{a}{b}</group></master><clone id="c">{u}
               <meta_attributes><nvpair name="globally-unique" value="true"/></meta_attributes></clone></resources></configuration>"#
        );
        let cib = Cib::parse(&xml, "", &CibOptions::at(Moment(0))).expect("a CIB");
        let text = "  * old\t(ocf:p:t):\t Started n1\n  * Fencing n3 (reboot)\n  * Fencing n2 (on)\nRevised Cluster Status:\n\
                    * Clone Set: m [g] (promotable):\n* Promoted: [ n1 ]\n* Stopped: [ n2 n3 ]\n\
                    * Clone Set: c [u] (unique):\n* u:1\t(ocf:p:t):\t Started n2 (unmanaged)\n\
                    * x\t(ocf:p:t):\t FAILED (blocked) [ n1 n2 ]\n* y\t(ocf:p:t):\t Stopped n3 (LOCKED)\n";
        let facts = parse(text, &cib).expect("a summary").to_string();
        let wanted = ["a on n1 promoted", "b on n1 promoted", "fence n3", "u:1 on n2", "x on n1", "x on n2"];
        assert_eq!(facts.lines().map(str::trim).collect::<Vec<_>>(), wanted);
    }
}
