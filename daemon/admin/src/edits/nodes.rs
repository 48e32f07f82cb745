//! Renames a node wherever the cluster configuration names it.

use toml_edit::{Item, TableLike, Value};

use crate::draft::{Draft, set, tables};

/// The lists that name one node, each with its key.
const NODE_KEYS: [(&str, &str); 3] = [("node", "name"), ("location", "node"), ("fence_level", "node")];
/// The lists that have the key `nodes`.
const NODE_LISTS: [&str; 3] = ["fence_device", "track", "notify"];
/// These agents know a node by its host name. For any other the plug is the name of an outlet or a virtual machine.
const BY_HOST_NAME: [&str; 4] = ["fence_sbd", "fence_scsi", "fence_kdump", "fence_watchdog"];

/// A second call changes nothing. The parameters of resources are text of their agents, and stay.
pub fn rename(draft: &mut Draft, old: &str, new: &str) {
    // While `nodes` still has the old name.
    for device in draft.entries("fence_device") {
        keep_plug(device, old, new);
    }
    // Settings may be left of a removed node that had the new name.
    if draft.entry("node", old).is_some() {
        draft.remove("node", new);
    }
    for (list, key) in NODE_KEYS {
        for entry in draft.entries(list) {
            replace(entry.get_mut(key).and_then(Item::as_value_mut), old, new);
        }
    }
    for list in NODE_LISTS {
        for names in
            draft.entries(list).into_iter().filter_map(|entry| entry.get_mut("nodes")?.as_array_mut())
        {
            for name in names.iter_mut() {
                replace(Some(name), old, new);
            }
        }
    }
    for rule in
        draft.entries("location").into_iter().filter_map(|entry| entry.get_mut("rule")?.as_table_like_mut())
    {
        rename_in_conditions(rule, old, new);
    }
}

fn keep_plug(device: &mut dyn TableLike, old: &str, new: &str) {
    let nodes = device.get("nodes").and_then(Item::as_array).filter(|nodes| !nodes.is_empty());
    let is_for_node: bool = nodes.is_none_or(|nodes| nodes.iter().any(|name| name.as_str() == Some(old)));
    let agent: &str = device.get("agent").and_then(Item::as_str).unwrap_or_default();
    let goes_by_host_name: bool = agent.rsplit('/').next().is_some_and(|name| BY_HOST_NAME.contains(&name));
    let parameters: Option<&dyn TableLike> = device.get("parameters").and_then(Item::as_table_like);
    let has_outlet: bool =
        parameters.is_some_and(|given| given.contains_key("plug") || given.contains_key("port"));
    let uses_name: bool = is_for_node && !goes_by_host_name && !has_outlet;
    let plugs: Option<&mut dyn TableLike> = device.get_mut("plugs").and_then(Item::as_table_like_mut);
    let is_renamed: bool = plugs.as_ref().is_some_and(|plugs| plugs.contains_key(new));
    let plug: Option<Value> = plugs.and_then(|plugs| plugs.remove(old)?.into_value().ok());
    if let Some(plug) = plug.or_else(|| (uses_name && !is_renamed).then(|| old.into())) {
        set(device, &["plugs", new], plug);
    }
}

fn rename_in_conditions(condition: &mut dyn TableLike, old: &str, new: &str) {
    for key in ["all", "any"] {
        for inner in condition.get_mut(key).map(tables).unwrap_or_default() {
            rename_in_conditions(inner, old, new);
        }
    }
    if let Some(test) = condition.get_mut("attribute").and_then(Item::as_table_like_mut)
        && test.get("name").and_then(Item::as_str) == Some("#uname")
    {
        replace(test.get_mut("value").and_then(Item::as_value_mut), old, new);
    }
}

/// Keeps the comment behind the value.
fn replace(value: Option<&mut Value>, old: &str, new: &str) {
    if let Some(value) =
        value.filter(|value| value.as_str().is_some_and(|name| name.eq_ignore_ascii_case(old)))
    {
        let decor = value.decor().clone();
        *value = new.into();
        *value.decor_mut() = decor;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = r##"node = [{ name = "NAME", standby = true }]
resource = [{ name = "db", kind = "ocf", parameters = { peer = "cedar" } }]
track = [{ name = "t", nodes = ["ash", "NAME"] }]
fence_level = [{ node = "NAME", devices = ["pdu"] }]

[[location]]
name = "home"
node = "NAME" # the large one

[[location]]
name = "ruled"
rule = { any = [{ all = [{ attribute = { name = "#uname", value = "NAME" } }] }, { attribute = { name = "rack", value = "cedar" } }] }

[[fence_device]]
name = "pdu"
agent = "fence_apc"
plugs = { ash = "1", NAME = "3" }

[[fence_device]]
name = "disk"
agent = "fence_sbd"
nodes = ["NAME"]

[[fence_device]]
name = "guest"
agent = "fence_virsh"
nodes = ["NAME"]
parameters = { plug = "vm-42" }

[[fence_device]]
name = "other"
agent = "fence_virsh"
nodes = ["ash"]

[[fence_device]]
name = "host"
agent = "fence_virsh"
"##;

    #[test]
    fn the_name_changes_and_the_plugs_stay() {
        let mut draft = Draft::parse(&TEXT.replace("NAME", "cedar")).unwrap();
        for _ in 0..2 {
            rename(&mut draft, "cedar", "elm");
            assert_eq!(draft.text(), TEXT.replace("NAME", "elm") + "plugs = { elm = \"cedar\" }\n");
        }
    }
}
