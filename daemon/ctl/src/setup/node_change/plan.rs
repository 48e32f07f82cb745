//! Works out a change of nodes, and refuses one that is unsafe or could not complete. Pure.

use ringbeat_cluster::membership::VoterOverlap;
use ringbeat_cluster::quorum::Voters;
use ringbeat_common::limits::NODES_MAX;
use ringbeat_config::{CONFIG_PATH, Config, Node, NodeAddress, Port};
use ringbeat_control::{ChangedKey, QuorumReport};
use ringbeat_policy::desired::Desired;
use serde::Serialize;

use super::super::error::{ErrorKind, SetupError};
use super::super::survey::{NodeFacts, short_name};
use super::edit::{NodeEntry, NodeListEdit};
use super::new_addresses;
use super::options::ChangeRequest;
use crate::reload::key_lines;
use crate::table::one_line;

/// The preview, as text and as JSON.
#[derive(Debug, Serialize)]
pub(super) struct ChangePlan {
    pub(super) cluster: String,
    /// Of ringbeat.toml on the node that runs the command.
    pub(super) changes: Vec<ChangedKey>,
    pub(super) steps: Vec<String>,
    pub(super) notes: Vec<String>,
    /// The new text of that file.
    pub(super) config: String,
}

impl ChangePlan {
    pub(super) fn render(&self) -> String {
        let mut text =
            format!("\ncluster: {}\n{}\n", one_line(&self.cluster), key_lines(self.changes.clone()));
        text.extend(self.steps.iter().map(|step| format!("will {}\n", one_line(step))));
        text.extend(self.notes.iter().map(|note| format!("note: {}\n", one_line(note))));
        text
    }
}

pub(super) fn refusal(message: impl AsRef<str>, help: impl Into<String>) -> SetupError {
    SetupError::new(ErrorKind::Refused, message, help)
}

/// Whether a machine with this host name would take the node for itself.
pub(in crate::setup) fn is_named(node: &str, hostname: &str) -> bool {
    [hostname, short_name(hostname)].iter().any(|name| name.eq_ignore_ascii_case(node))
        || short_name(node).eq_ignore_ascii_case(hostname)
}

/// The edit of the node list. `config` may have it already from an interrupted run, and `quorum` has the nodes in force.
/// `renamed` is the former entry of a machine that only changes its name.
pub(super) fn node_list_edit(
    request: &ChangeRequest<'_>,
    config: &Config,
    quorum: &QuorumReport,
    machines: &[NodeFacts],
    found_ports: &[Vec<Port>],
    renamed: Option<&Node>,
) -> Result<NodeListEdit, SetupError> {
    let mut edit = NodeListEdit::default();
    let mut role = request.role;
    for name in &request.remove {
        let Some(node) = quorum.nodes.iter().find(|node| node.name == *name) else {
            let names: Vec<&str> = quorum.nodes.iter().map(|node| node.name.as_str()).collect();
            let rest: &str = if request.is_off {
                "; if you have interrupted its removal, it may still have a valid key: run `ringbeat key rotate`"
            } else {
                ""
            };
            return Err(refusal(
                format!("there is no node {name}"),
                format!("the nodes are: {}{rest}", names.join(", ")),
            ));
        };
        let is_rebuilt = machines.iter().any(|machine| is_named(name, &machine.name));
        if node.id == config.own().id() {
            return Err(refusal(format!("{name} is this node"), "run the command on a node that stays"));
        } else if node.member && (request.is_off && renamed.is_none() || is_rebuilt) {
            let help =
                if is_rebuilt { "shut the old machine down for good first" } else { "leave out --off" };
            return Err(refusal(format!("{name} is running, and is a member of the cluster"), help));
        } else if is_rebuilt && !request.is_off {
            let help = "two machines with one id can cause split brain; make sure that the old one is off for good, \
                        and add --off";
            return Err(refusal(format!("the new machine would get the id of {name}"), help));
        } else if !is_rebuilt {
            edit.remove.push(node.id);
        }
        role = role.or(Some((u8::try_from(node.votes).unwrap_or(u8::MAX), node.witness)));
    }
    let mut taken: Vec<u8> =
        config.nodes().iter().map(Node::id).chain(quorum.nodes.iter().map(|it| it.id)).collect();
    for (machine, found) in machines.iter().zip(found_ports) {
        let voter = quorum.nodes.iter().find(|node| is_named(&node.name, &machine.name));
        if let Some(voter) = voter.filter(|voter| !request.remove.contains(&voter.name)) {
            let help =
                format!("for a newly installed machine, run `ringbeat cluster replace-node {}`", voter.name);
            return Err(refusal(format!("{} is a node of this cluster already", voter.name), help));
        }
        let listed = config.nodes().iter().find(|node| is_named(node.name(), &machine.name));
        let id = match (listed.map(Node::id), request.entry.id) {
            (listed, Some(id)) if listed.map_or(taken.contains(&id), |listed| listed != id) => {
                return Err(refusal(format!("{} cannot get the id {id}", machine.name), "leave out --id"));
            }
            (Some(id), _) | (None, Some(id)) => id,
            (None, None) => free_id(&taken)?,
        };
        taken.push(id);
        let (votes, witness) = role.unwrap_or((1, false));
        let name = listed.map_or(machine.name.as_str(), Node::name).to_owned();
        // A rebuilt machine may have other names for its ports.
        let listed: Option<&Node> = listed.or(renamed);
        let kept = listed
            .into_iter()
            .flat_map(Node::ports)
            .filter(|port| found.iter().all(|new| new.link != port.link));
        let mut ports: Vec<Port> = kept.chain(found).cloned().collect();
        ports.sort_by_key(|port| port.link);
        let mut entry = NodeEntry { id, name, addresses: Vec::new(), votes, witness, ports };
        entry.addresses = new_addresses::choose(&request.entry.addresses, config, listed, machine, &entry)?;
        if witness {
            edit.unset_link_keys.extend(new_addresses::unfit_link_keys(config, machine, &entry));
        }
        let is_on = |port: &Port| {
            config
                .links()
                .iter()
                .zip(&entry.addresses)
                .any(|(link, address)| link.id() == port.link && address != NodeAddress::ABSENT)
        };
        entry.ports = entry.ports.iter().filter(|port| is_on(port)).cloned().collect();
        edit.add.push(entry);
    }
    Ok(edit)
}

/// Prefers an id that no earlier node can have had.
fn free_id(taken: &[u8]) -> Result<u8, SetupError> {
    let next = taken.iter().max().map_or(1, |id| id + 1);
    let mut ids = (next..=NODES_MAX as u8).chain(1..next);
    ids.find(|id| !taken.contains(id))
        .ok_or_else(|| refusal(format!("a cluster has at most {NODES_MAX} nodes"), "remove a node first"))
}

/// The text of a member's new file, and its meaning.
pub(super) fn edited(
    edit: &NodeListEdit,
    text: &str,
    config: &Config,
    version: u64,
) -> Result<(String, Config), SetupError> {
    let own = config.own().name();
    let text = edit.apply(text, config, version).map_err(|why| {
        refusal(
            format!("{own}: cannot edit {CONFIG_PATH}: {why}"),
            "edit it by hand, and run `ringbeat reload`",
        )
    })?;
    let next = Config::parse(&text, CONFIG_PATH, Some(own)).map_err(|error| {
        SetupError::new(
            ErrorKind::Invalid,
            format!("{own}: the new file would be invalid: {error}"),
            error.help(),
        )
    })?;
    Ok((text, next))
}

/// The voters in force.
pub(super) fn voters(quorum: &QuorumReport) -> Voters {
    Voters::new(quorum.nodes.iter().map(|node| (node.id - 1, node.votes as u8)))
}

/// Refuses a change that would cost the quorum, or for which the joint quorum would never begin.
pub(super) fn check_votes(quorum: &QuorumReport, next: &Config) -> Result<(), SetupError> {
    if !quorum.quorate {
        let help = "bring the absent nodes back, or see `ringbeat cluster recover --help`";
        return Err(refusal("this node has no quorum", help));
    }
    let overlap = VoterOverlap::between(&voters(quorum), &next.voters());
    if overlap == VoterOverlap::TooSmall {
        return Err(refusal(
            "the nodes that stay must have a majority of the votes before and after the change",
            "change fewer nodes at a time. If a majority is lost for good, run `ringbeat cluster recover`, and then this command with --off on the same node",
        ));
    }
    // `expected_votes` can ask for more than a majority of the nodes.
    let leaving =
        quorum.nodes.iter().filter(|old| old.member && next.nodes().iter().all(|it| it.id() != old.id));
    let meanwhile = quorum.total_votes.saturating_sub(leaving.map(|node| node.votes).sum());
    // Of two nodes, the one that stays becomes the sole survivor.
    let meanwhile = if overlap.allows_change(false) { meanwhile } else { quorum.quorum };
    let finally = next.voters().all() + next.quorum().device.map_or(0, |device| device.votes);
    let needed = next.quorum().expected(&next.voters()) / 2 + 1;
    match [(meanwhile, quorum.quorum), (finally, needed)].into_iter().find(|(votes, needed)| votes < needed) {
        Some((votes, needed)) => Err(refusal(
            format!("the cluster would lose its quorum: it needs {needed} votes, and would have {votes}"),
            "first lower expected_votes in [quorum], and run `ringbeat reload` on all nodes",
        )),
        None => Ok(()),
    }
}

/// Refuses a member whose new file would not share a view with this node's.
pub(super) fn check_alike(own: &Config, other: &Config) -> Result<(), SetupError> {
    let what = if own.cluster().name() != other.cluster().name() {
        "cluster.name"
    } else if own.nodes() != other.nodes() {
        "[[node]]"
    } else if own.quorum() != other.quorum() {
        "[quorum]"
    } else {
        return Ok(());
    };
    let message =
        format!("{}: {what} in {CONFIG_PATH} differs from {}", other.own().name(), own.own().name());
    Err(refusal(message, "make the files agree, and run `ringbeat reload` on the nodes"))
}

pub(super) fn notes(next: &Config) -> Vec<&'static str> {
    let voters = next.nodes().iter().filter(|node| node.votes() != 0).count();
    let has_tie_breaker = next.quorum().device.is_some() || next.quorum().auto_tie_breaker.is_some();
    match voters {
        _ if has_tie_breaker || next.quorum().two_node => Vec::new(),
        2 => vec!["two nodes cannot fail over without a witness, or two_node and fencing"],
        _ if voters % 2 == 0 => {
            vec!["an even number of voters tolerates no more failures than one voter fewer"]
        }
        _ => Vec::new(),
    }
}

/// Names the location constraints that have no effect after the change, because their node is gone.
pub(super) fn constraint_note(desired: &Desired, next: &Config) -> Option<String> {
    let is_gone = |name: &String| next.nodes().iter().all(|node| node.name() != name);
    let orphans: Vec<String> = desired
        .locations
        .iter()
        .filter_map(|location| {
            let node: &String = location.node.as_ref().filter(|node| is_gone(node))?;
            Some(format!("{} ({node})", location.name))
        })
        .collect();
    (!orphans.is_empty()).then(|| {
        format!(
            "these location constraints name a node that is not in the new list, and apply to no other node: {}; \
             see `ringbeat constraint`",
            orphans.join(", ")
        )
    })
}

/// Names the parameters, such as `node_list` of pgsql, that list a node of `present` which is not in `next`.
pub(super) fn parameter_note(desired: &Desired, present: &[&str], next: &Config) -> Option<String> {
    let is_gone =
        |word: &&str| present.contains(word) && next.nodes().iter().all(|node| node.name() != *word);
    let mut stale: Vec<String> = Vec::new();
    for resource in &desired.resources {
        for (key, value) in &resource.parameters {
            let text: String = value.to_string();
            let mut words = text.split(|char: char| char.is_whitespace() || ",;:=".contains(char));
            stale.extend(words.find(is_gone).map(|node| format!("{key} of {} ({node})", resource.name)));
        }
    }
    (!stale.is_empty()).then(|| {
        format!(
            "these parameters name a node that is not in the new list: {}; change them with `ringbeat resource set`",
            stale.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use ringbeat_control::QuorumNode;

    use super::*;

    #[test]
    fn parameters_that_name_a_removed_node_are_listed() {
        let desired = toml::from_str(
            "resource = [{ name = 'db', kind = 'ocf', parameters = { node_list = 'n1 old', data = '/old', peers = 'n1,older' } }]",
        )
        .unwrap();
        let next = Config::parse(Config::example(), "test", Some("n1")).unwrap();
        let note = parameter_note(&desired, &["n1", "old"], &next).unwrap();
        assert!(note.contains(": node_list of db (old);"), "{note}");
        assert_eq!(parameter_note(&desired, &["n1"], &next), None);
    }

    #[test]
    fn a_removal_must_leave_the_expected_quorum() {
        let parse = |text: &str| Config::parse(text, "test", Some("n1")).unwrap();
        let remove_third = |expected: u32| {
            let text =
                Config::example().replace("[quorum]\n", &format!("[quorum]\nexpected_votes = {expected}\n"));
            let edit = NodeListEdit { remove: vec![3], ..NodeListEdit::default() };
            let node = |id| QuorumNode { id, votes: 1, member: true, ..QuorumNode::default() };
            let (nodes, quorum) = ((1..=3).map(node).collect(), expected / 2 + 1);
            let report =
                QuorumReport { quorate: true, total_votes: 3, quorum, nodes, ..QuorumReport::default() };
            check_votes(&report, &edited(&edit, &text, &parse(&text), 2).unwrap().1)
        };
        assert!(remove_third(3).is_ok());
        assert!(remove_third(4).unwrap_err().to_string().contains("needs 3 votes, and would have 2"));
    }
}
