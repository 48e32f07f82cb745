//! Changes the node list in the text of a ringbeat.toml, and keeps its comments. Pure, and a second edit changes nothing.

use ringbeat_config::{Config, Port};
use toml_edit::{Array, ArrayOfTables, DocumentMut, Item, RawString, Table, TableLike, Value, value};

use super::super::port_links::toml_value;

/// A `[[node]]` table.
#[derive(Clone, Debug)]
pub(super) struct NodeEntry {
    pub(super) id: u8,
    pub(super) name: String,
    pub(super) addresses: Vec<String>,
    pub(super) votes: u8,
    pub(super) witness: bool,
    pub(super) ports: Vec<Port>,
}

/// One change of the node list.
#[derive(Debug, Default)]
pub(super) struct NodeListEdit {
    /// The ids to remove.
    pub(super) remove: Vec<u8>,
    /// The entries to add. For an id that exists, only the addresses and ports are set.
    pub(super) add: Vec<NodeEntry>,
    /// The keys that no longer hold for all nodes of a link, each with the link's id.
    pub(super) unset_link_keys: Vec<(u8, &'static str)>,
}

impl NodeListEdit {
    /// Edits `text`, which is the text of `config`, and sets its version.
    pub(super) fn apply(&self, text: &str, config: &Config, version: u64) -> Result<String, String> {
        let mut file: DocumentMut =
            text.parse().map_err(|error: toml_edit::TomlError| error.message().to_owned())?;
        self.keep_comments(&mut file);
        let nodes = file.remove("node").and_then(|nodes| nodes.into_array_of_tables().ok());
        let mut nodes = nodes.ok_or("its nodes are not [[node]] tables")?;
        nodes.retain(|table| !self.remove.iter().any(|id| has_id(table, *id)));
        self.add.iter().for_each(|entry| add_entry(&mut nodes, entry, config));
        let count = nodes.len();
        file.insert("node", Item::ArrayOfTables(nodes));
        for (id, key) in &self.unset_link_keys {
            let links = file.get_mut("link").and_then(Item::as_array_of_tables_mut);
            let link = links.and_then(|links| links.iter_mut().find(|table| has_id(table, *id)));
            link.ok_or("its links are not [[link]] tables")?.remove(key);
        }
        if let Some(quorum) = file.get_mut("quorum").and_then(Item::as_table_like_mut) {
            if count > 2 && config.quorum().two_node {
                quorum.remove("two_node");
            }
            // The parser drops a value that is the default. With allow_downscale it is a lower limit, and stays.
            if quorum.contains_key("expected_votes") && !config.quorum().allow_downscale {
                let expected = config.quorum().expected(&config.voters());
                set(quorum, "expected_votes", self.expected_votes(expected, config).into());
            }
        }
        if let Some(cluster) = file.get_mut("cluster").and_then(Item::as_table_like_mut)
            && version != config.cluster().version()
        {
            set(cluster, "version", i64::try_from(version).unwrap_or(i64::MAX).into());
        }
        Ok(file.to_string())
    }

    /// The comments above a header also end the table before it, so those of a removed node move to the next header.
    fn keep_comments(&self, file: &mut DocumentMut) {
        let mut tables: Vec<(bool, &mut Table)> = Vec::new();
        for (key, item) in file.iter_mut() {
            let is_removed = |table: &Table| key == "node" && self.remove.iter().any(|id| has_id(table, *id));
            match item {
                Item::Table(table) if !table.is_implicit() => tables.push((false, table)),
                Item::ArrayOfTables(list) => tables.extend(list.iter_mut().map(|it| (is_removed(it), it))),
                _ => {}
            }
        }
        tables.sort_by_key(|(_, table)| table.position());
        let mut carried = String::new();
        for (is_removed, table) in tables {
            let prefix = table.decor().prefix().and_then(RawString::as_str).unwrap_or_default().to_owned();
            if is_removed && prefix.contains('#') {
                carried += &prefix;
            } else if !is_removed && !carried.is_empty() {
                table.decor_mut().set_prefix(std::mem::take(&mut carried) + &prefix);
            }
        }
        let trailing = carried + file.trailing().as_str().unwrap_or_default();
        file.set_trailing(trailing);
    }

    /// Votes that were expected of nodes still to come are used up by the new nodes.
    fn expected_votes(&self, expected: u32, config: &Config) -> i64 {
        let is_new = |id: u8| config.nodes().iter().all(|node| node.id() != id);
        let removed = config.nodes().iter().filter(|node| self.remove.contains(&node.id()));
        let removed: i64 = removed.map(|node| i64::from(node.votes())).sum();
        let added: i64 = self.add.iter().filter(|it| is_new(it.id)).map(|it| i64::from(it.votes)).sum();
        let (expected, present) = (i64::from(expected), i64::from(config.voters().all()));
        let device = config.quorum().device.map_or(0, |device| i64::from(device.votes));
        let spare = (expected - present - device).max(0);
        expected - removed + (added - spare).max(0)
    }
}

/// The file for another node: `cluster.node` names that one, if the key is set or `needs_name`.
pub(in crate::setup) fn for_node(text: &str, name: &str, needs_name: bool) -> String {
    let Ok(mut file) = text.parse::<DocumentMut>() else { return text.to_owned() };
    if let Some(cluster) = file.get_mut("cluster").and_then(Item::as_table_like_mut)
        && (needs_name || cluster.contains_key("node"))
    {
        set(cluster, "node", name.into());
    }
    file.to_string()
}

pub(super) fn has_id(table: &Table, id: u8) -> bool {
    let given = table.get("id");
    given.and_then(|it| it.as_integer().or_else(|| it.as_str()?.trim().parse().ok())) == Some(id.into())
}

fn add_entry(nodes: &mut ArrayOfTables, entry: &NodeEntry, config: &Config) {
    let addresses = Value::Array(entry.addresses.iter().collect::<Array>());
    if let Some(node) = config.nodes().iter().find(|node| node.id() == entry.id) {
        if !node.addresses().iter().map(ToString::to_string).eq(entry.addresses.iter().cloned())
            && let Some(table) = nodes.iter_mut().find(|table| has_id(table, entry.id))
        {
            set(table, "addresses", addresses);
        }
        if node.ports() != entry.ports
            && let Some(table) = nodes.iter_mut().find(|table| has_id(table, entry.id))
        {
            set(table, "ports", toml_value(&entry.ports).into());
        }
        return;
    }
    let mut table = Table::new();
    table["id"] = value(i64::from(entry.id));
    table["name"] = value(&entry.name);
    table["addresses"] = Item::Value(addresses);
    if !entry.ports.is_empty() {
        table["ports"] = value(toml_value(&entry.ports));
    }
    if entry.votes != 1 {
        table["votes"] = value(i64::from(entry.votes));
    }
    if entry.witness {
        table["witness"] = value(true);
    }
    nodes.push(table);
}

/// Sets a value, and keeps the comment behind it.
pub(in crate::setup) fn set(table: &mut dyn TableLike, key: &str, mut new: Value) {
    match table.get_mut(key).and_then(Item::as_value_mut) {
        Some(old) => {
            *new.decor_mut() = old.decor().clone();
            *old = new;
        }
        None => drop(table.insert(key, Item::Value(new))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(id: u8) -> NodeEntry {
        let addresses = vec![format!("10.77.0.{id}"), format!("10.77.1.{id}")];
        NodeEntry { id, name: format!("n{id}"), addresses, votes: 1, witness: false, ports: Vec::new() }
    }

    fn parse(text: &str) -> Config {
        Config::parse(text, "test", Some("n1")).expect("a valid file")
    }

    fn edited(text: &str, remove: &[u8], add: &[u8]) -> String {
        let edit = NodeListEdit {
            remove: remove.to_vec(),
            add: add.iter().copied().map(entry).collect(),
            ..NodeListEdit::default()
        };
        let once = edit.apply(text, &parse(text), 2).unwrap();
        assert_eq!(edit.apply(&once, &parse(&once), 2).unwrap(), once);
        once
    }

    #[test]
    fn only_the_nodes_and_the_version_change() {
        let text = edited(Config::example(), &[3], &[4]);
        let wanted = Config::example().replace("version = 1 ", "version = 2 ");
        let wanted = wanted.replace("id = 3\nname = \"n3\"", "id = 4\nname = \"n4\"").replace(".3\"", ".4\"");
        assert_eq!(text, wanted);
    }

    #[test]
    fn a_removal_loses_no_comment() {
        for remove in [&[2][..], &[2, 3]] {
            let text = edited(Config::example(), remove, &[]);
            let lost = Config::example().lines().find(|line| line.starts_with('#') && !text.contains(line));
            assert_eq!(lost, None);
        }
    }

    #[test]
    fn the_quorum_options_follow() {
        let with = |text: &str, line: &str| text.replace("[quorum]\n", &format!("[quorum]\n{line}\n"));
        let pair = with(&edited(Config::example(), &[3], &[]), "two_node = true");
        assert!(!parse(&edited(&pair, &[], &[3])).quorum().two_node);
        for (expected, remove, add, wanted) in
            [(3, &[][..], &[4][..], 4), (5, &[], &[4], 5), (3, &[3], &[], 2)]
        {
            let text = with(Config::example(), &format!("expected_votes = {expected}"));
            assert!(edited(&text, remove, add).contains(&format!("\nexpected_votes = {wanted}\n")));
        }
    }

    #[test]
    fn a_new_node_gets_its_own_name() {
        assert_eq!(
            for_node("[cluster]\nnode = 'n1' # own\n", "n4", false),
            "[cluster]\nnode = \"n4\" # own\n"
        );
        assert_eq!(for_node(Config::example(), "n4", false), Config::example());
    }
}
