//! Recognises the listings of Pacemaker's shells. They cannot be imported, and some look like Heartbeat's files.

const CRM: &str = "crm configure show";
const PCS: &str = "pcs config";

/// The command that printed a text, which may be an excerpt.
pub(crate) fn source_command(text: &str) -> Option<&'static str> {
    text.lines().find_map(|line| {
        let words: Vec<&str> = line.split_whitespace().take(3).collect();
        let is_constraint = |word: &str| ["location", "colocation", "order"].contains(&word);
        Some(match words[..] {
            ["node", id, _] if id.ends_with(':') || id.starts_with("$id=") => CRM,
            ["property" | "rsc_defaults" | "op_defaults", set, ..]
                if set.ends_with(':') || set.contains('=') =>
            {
                CRM
            }
            ["primitive" | "rsc_template", _, _] | ["crm", "configure", _] => CRM,
            [keyword, _, _] if is_constraint(keyword) && line.contains(": ") && !line.contains('#') => CRM,
            ["Resource:", _, agent] if agent.starts_with("(class=") => PCS,
            ["Cluster", "Name:" | "Properties:", ..]
            | ["Corosync" | "Pacemaker", "Nodes:"]
            | ["Location" | "Colocation" | "Order" | "Ordering", "Constraints:"]
            | ["pcs", "resource" | "stonith" | "constraint" | "property" | "-f", _] => PCS,
            ["Cluster", "Summary:"] | ["Current", "DC:", _] => "crm_mon",
            _ => return None,
        })
    })
}
