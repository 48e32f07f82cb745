//! Standby, maintenance, and disabled or unmanaged resources: what an operator sets for a while, and a file in git does not know of.

use std::cell::LazyCell;

use ringbeat_policy::desired::{Desired, Meta, Node, Role};
use toml_edit::Value;

use crate::draft::{Draft, set};
use crate::edits::flag_node;
use crate::error::InvalidConfig;
use crate::inspection::Remark;
use crate::replacement::remark;

/// A file's text with the holds that are in force.
#[derive(Debug)]
pub struct KeptHolds {
    /// The text to apply.
    pub text: String,
    /// One for each hold that the file lacks.
    pub remarks: Vec<Remark>,
}

/// Adds each hold of `present` to `text`, unless the text sets that key itself.
///
/// # Errors
/// If `text` is malformed.
pub fn keep_holds(present: &Desired, text: &str) -> Result<KeptHolds, InvalidConfig> {
    let (mut draft, mut remarks) = (Draft::parse(text)?, Vec::new());
    let mut kept = |what: String, command: String| {
        remarks.push(remark(
            format!("{what}, because the file does not end that"),
            format!("end it with `ringbeat {command}`"),
        ));
    };
    let file = LazyCell::new(|| text.parse::<toml::Table>().unwrap_or_default());
    let is_named = |table: &str, key: &str| file.get(table).is_some_and(|table| table.get(key).is_some());
    for (key, value, state, _) in holds_in(&present.defaults, "") {
        if !is_named("defaults", key) {
            draft.set_property("defaults", key, Some(value));
            kept(format!("resources stay {state} by default"), format!("resource defaults unset {key}"));
        }
    }
    if present.cluster.maintenance_mode && !is_named("cluster", "maintenance_mode") {
        draft.set_property("cluster", "maintenance_mode", Some(true.into()));
        kept("the cluster stays in maintenance".to_owned(), "node unmaintenance --all".to_owned());
    }
    for Node { name, standby, maintenance, .. } in &present.nodes {
        for (key, is_set) in [("standby", *standby), ("maintenance", *maintenance)] {
            if is_set && draft.entry("node", name).is_none_or(|entry| !entry.contains_key(key)) {
                flag_node(&mut draft, name, key, true);
                kept(format!("{name} stays in {key}"), format!("node un{key} {name}"));
            }
        }
    }
    let resources = present.resources.iter().map(|it| (&it.name, &it.meta));
    let groups = present.groups.iter().map(|it| (&it.name, &it.meta));
    let clones = present.clones.iter().map(|it| (&it.name, &it.meta));
    for (name, meta) in resources.chain(groups).chain(clones) {
        for (key, value, state, command) in holds_in(meta, name) {
            let Some(entry) = draft.list_of(name).and_then(|list| draft.entry(list, name)) else { continue };
            if entry.get("meta").is_none_or(|meta| meta.get(key).is_none()) {
                set(entry, &["meta", key], value);
                kept(format!("{name} stays {state}"), command);
            }
        }
    }
    Ok(KeptHolds { text: if remarks.is_empty() { text.to_owned() } else { draft.text() }, remarks })
}

/// Each with its key and value, its name, and the command that ends it.
fn holds_in(meta: &Meta, name: &str) -> Vec<(&'static str, Value, &'static str, String)> {
    let mut holds = Vec::new();
    if meta.target_role == Some(Role::Stopped) {
        holds.push(("target_role", "stopped".into(), "disabled", format!("resource enable {name}")));
    }
    if meta.is_managed == Some(false) {
        holds.push(("is_managed", false.into(), "unmanaged", format!("resource manage {name}")));
    }
    if meta.maintenance == Some(true) {
        holds.push((
            "maintenance",
            true.into(),
            "in maintenance",
            format!("resource set {name} meta.maintenance="),
        ));
    }
    holds
}

/// Whether two configurations ask for the same. A standby that has ended leaves an entry for its node, which asks for nothing.
pub fn is_equivalent(one: &Desired, other: &Desired) -> bool {
    let [one, other] = [one, other].map(|desired| {
        let mut desired = desired.clone();
        desired.nodes.retain(|node| *node != Node { name: node.name.clone(), ..Node::default() });
        desired.nodes.sort_by(|first, second| first.name.cmp(&second.name));
        desired
    });
    one.wants_the_same(&other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::validate::parse;

    const FILE: &str = "[[resource]]\nname = 'web'\nkind = 'lsb'\nagent = 'web'\n[[group]]\nname = 'shop'\nmembers = ['web']\n";

    fn with(flag: bool, role: &str) -> String {
        let managed = !flag;
        format!(
            "defaults.is_managed = {managed}\ncluster = {{ maintenance_mode = {flag} }}\nnode = [{{ name = 'n1', standby = {flag}, maintenance = {flag} }}]\n\
             [[resource]]\nname = 'web'\nkind = 'lsb'\nagent = 'web'\nmeta = {{ is_managed = {managed}, maintenance = {flag} }}\n\
             [[group]]\nname = 'shop'\nmembers = ['web']\nmeta = {{ target_role = '{role}' }}\n"
        )
    }

    #[test]
    fn a_file_ends_only_the_holds_that_it_names() {
        let present = parse(&with(true, "stopped")).expect("valid");
        let kept = keep_holds(&present, FILE).expect("valid");
        assert!(is_equivalent(&parse(&kept.text).expect("valid"), &present), "{}", kept.text);
        assert_eq!(kept.remarks.len(), 7);
        for text in [with(false, "started"), with(true, "stopped")] {
            let kept = keep_holds(&present, &text).expect("valid");
            assert_eq!((kept.text, kept.remarks.len()), (text, 0));
        }
    }

    #[test]
    fn an_empty_entry_for_a_node_is_no_difference() {
        let file = parse(FILE).expect("valid");
        assert!(is_equivalent(&file, &parse(&format!("{FILE}[[node]]\nname = 'n1'")).expect("valid")));
        assert!(!is_equivalent(
            &file,
            &parse(&format!("{FILE}[[node]]\nname = 'n1'\nstandby = true")).expect("valid")
        ));
    }
}
