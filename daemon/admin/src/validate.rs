//! Validation of a cluster configuration, the same in the command and in the daemon.

use ringbeat_common::limits::NODES_MAX;
use ringbeat_config::lenient;
use ringbeat_health::{FaultKind, FaultLevel};
use ringbeat_policy::desired::{Desired, Fault, Notes};

use crate::canonical::read_error;
use crate::error::InvalidConfig;

/// Validates a text that is proposed on the control socket as a change of `before`.
pub fn proposal(text: &str, before: &str, nodes: &[String]) -> Result<(), InvalidConfig> {
    check_change(&parse(Notes::split(text).0)?, Notes::split(before).0, nodes)
}

/// Parses a text as daemons read it: in [canonical](crate::canonical) spelling. Checks its form only.
pub fn parse(text: &str) -> Result<Desired, InvalidConfig> {
    crate::stored::parse(text).map_err(|strict| match lenient::read::<Desired>(text) {
        Err(error) => read_error(text, &error),
        Ok(_) => InvalidConfig::new(format!(
            "{}; only the canonical spelling is stored, and `ringbeat config apply` converts to it",
            toml_error(text, &strict)
        )),
    })
}

/// A TOML error with its line.
pub fn toml_error(text: &str, error: &toml::de::Error) -> InvalidConfig {
    let line = error.span().map(|span| text[..span.start.min(text.len())].matches('\n').count() + 1);
    let place = line.map(|line| format!("line {line}: ")).unwrap_or_default();
    InvalidConfig::new(format!("{place}{}", error.message()))
}

/// Checks names, references and limits for a cluster of `nodes`. Without nodes, node names are not checked.
pub fn check(desired: &Desired, nodes: &[String]) -> Result<(), InvalidConfig> {
    let mut names: Vec<&str> = nodes.iter().map(String::as_str).collect();
    if names.is_empty() {
        names.extend(desired.nodes.iter().map(|node| node.name.as_str()).take(NODES_MAX));
    }
    refuse_any(&[faults(desired, nodes), desired.shared_outlets(&names)].concat())
}

/// Like [`check`], with only the faults that prevent a plan.
pub fn check_plannable(desired: &Desired, nodes: &[String]) -> Result<(), InvalidConfig> {
    refuse_any(&faults(desired, nodes))
}

/// Like [`check_plannable`] for a change of the text `before`. A fault that `before` has too is tolerated if daemons can run with it: a
/// reference to a removed node must not block moving a resource.
pub fn check_change(desired: &Desired, before: &str, nodes: &[String]) -> Result<(), InvalidConfig> {
    let mut found = faults(desired, nodes);
    if !found.is_empty() {
        let former: Desired = parse(before).unwrap_or_default();
        let (mut old, fatal) = (faults(&former, nodes), desired.check(&[]));
        if desired.clone_instances(nodes.len()) <= former.clone_instances(nodes.len()) {
            old.extend(desired.excess_instances(nodes.len()));
        }
        found.retain(|fault| fatal.contains(fault) || old.iter().all(|old| old.what != fault.what));
    }
    refuse_any(&found)
}

fn faults(desired: &Desired, nodes: &[String]) -> Vec<Fault> {
    let mut found: Vec<Fault> = desired.check(&nodes.iter().map(String::as_str).collect::<Vec<_>>());
    found.extend(desired.excess_instances(nodes.len()));
    found.extend(desired.cluster.acknowledged.iter().filter_map(|entry| acknowledgement_fault(entry)));
    found
}

fn acknowledgement_fault(entry: &str) -> Option<Fault> {
    let kind: &str = entry.split(':').next().unwrap_or_default();
    let (what, hint) = match FaultKind::named(kind).map(|kind| kind.row().level) {
        None => (
            format!("{kind:?} is no kind of problem"),
            "write KIND or KIND:NAME; `ringbeat mon -1 -o json` shows the `kind` of each problem",
        ),
        Some(FaultLevel::Critical) => {
            (format!("{kind} is critical, and cannot be acknowledged"), "remove it from the list")
        }
        Some(_) => return None,
    };
    Some(Fault { place: "cluster acknowledged".to_owned(), what, hint: hint.to_owned() })
}

fn refuse_any(faults: &[Fault]) -> Result<(), InvalidConfig> {
    let faults: Vec<String> = faults.iter().map(ToString::to_string).collect();
    if faults.is_empty() { Ok(()) } else { Err(InvalidConfig { faults }) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_node_does_not_block_an_edit() {
        let standby = |node| format!("[[node]]\nname = '{node}'\nstandby = true\n");
        let is_accepted = |node| {
            let desired = parse(&(standby("n3") + &standby(node))).expect("well-formed");
            check_change(&desired, &standby("n3"), &["n1".to_owned()]).is_ok()
        };
        assert_eq!(["n1", "n7"].map(is_accepted), [true, false]);
    }

    #[test]
    fn an_error_names_its_place() {
        let error = parse("\n[[resource]]\nnme = \"a\"\n").expect_err("an unknown key");
        assert!(error.to_string().starts_with("line 3"), "{error}");
        let twice = "[[resource]]\nname = \"a\"\nkind = \"ocf\"\nagent = \"heartbeat:Dummy\"\n".repeat(2);
        let error = check(&parse(&twice).expect("well-formed"), &[]).expect_err("a duplicate");
        assert!(error.to_string().starts_with("resource a: "), "{error}");
    }

    #[test]
    fn too_many_clone_instances_are_refused_unless_they_are_stored() {
        let names: Vec<String> = (0..32).map(|number| format!("r{number}")).collect();
        let resources: String = names
            .iter()
            .map(|name| format!("[[resource]]\nname = '{name}'\nkind = 'lsb'\nagent = 'a'\n"))
            .collect();
        let text = |instances: u32| {
            format!(
                "group = [{{ name = 'g', members = {names:?} }}]\nclone = [{{ name = 'c', of = 'g', clone_max = {instances} }}]\n{resources}"
            )
        };
        let desired = |instances: u32| parse(&text(instances)).expect("well-formed");
        for nodes in [vec![], vec!["n1".to_owned()]] {
            assert_eq!(check(&desired(512), &nodes), Ok(()));
            let error: String = check_plannable(&desired(513), &nodes).expect_err("too many").to_string();
            assert!(error.contains("16416 clone instances in all; the limit is 16384"), "{error}");
            let is_accepted = |instances: u32| proposal(&text(instances), &text(600), &nodes).is_ok();
            assert_eq!([599, 600, 601].map(is_accepted), [true, true, false]);
        }
        assert_eq!(desired(600).check(&[]), [], "a daemon opens it");
    }
}
