//! Adds links to the text of a ringbeat.toml, and keeps its comments. Pure, and a second edit changes nothing.

use ringbeat_config::{Config, LinkMode, NodeAddress, Port};
use toml_edit::{Array, DocumentMut, Item, Table, Value, value};

use super::super::links::PlannedLink;
use super::super::port_links::toml_value;
use super::edit::{has_id, set};

/// A link that is to be in every node's file.
pub(super) struct NewLink {
    pub(super) id: u8,
    /// With the nodes in the order of their ids.
    pub(super) planned: PlannedLink,
    /// Its `[[link]]`.
    table: Table,
}

impl NewLink {
    /// `text` is that of `config`. The link gets the timing of the slowest one, so the lease stays as it is.
    pub(super) fn new(id: u8, planned: PlannedLink, tune: bool, text: &str, config: &Config) -> Self {
        let mut table = Table::new();
        table["id"] = value(i64::from(id));
        if let Some(interface) = planned.interface() {
            table["interface"] = value(interface);
        }
        if let Some(network) = planned.network() {
            table["network"] = value(network.to_string());
        }
        let slowest = config.links().iter().max_by_key(|link| link.deadline_ns());
        let model: Table = slowest.and_then(|link| link_table(text, link.id())).unwrap_or_default();
        for key in ["profile", "interval_us", "count"] {
            if let Some(timing) = model.get(key).and_then(Item::as_value) {
                table[key] = value(timing.clone().decorated(" ", ""));
            }
        }
        // With the link mode `none`, a reload may not move the ring.
        if planned.is_dedicated() && config.ring().link_mode() != LinkMode::None {
            let highest: u8 = config.links().iter().map(ringbeat_config::Link::priority).max().unwrap_or(0);
            table["priority"] = value(i64::from(highest.saturating_add(1)));
        }
        if tune && planned.is_dedicated() {
            table["tune"] = value(true);
        }
        Self { id, planned, table }
    }

    /// The link at `index` of a file that has it already. None if it has host names.
    pub(super) fn copy_of(text: &str, config: &Config, index: usize) -> Option<Self> {
        let id: u8 = config.links()[index].id();
        let mut table = Table::new();
        table.extend(link_table(text, id)?.iter().map(|(key, item)| (key.to_owned(), item.clone())));
        Some(Self { id, planned: PlannedLink::of_config(config, index)?, table })
    }
}

fn link_table(text: &str, id: u8) -> Option<Table> {
    let mut file: DocumentMut = text.parse().ok()?;
    file.remove("link")?.into_array_of_tables().ok()?.into_iter().find(|table| has_id(table, id))
}

/// `text` is that of `config`.
pub(super) fn with_links(text: &str, config: &Config, links: &[NewLink]) -> Result<String, String> {
    let mut file: DocumentMut =
        text.parse().map_err(|error: toml_edit::TomlError| error.message().to_owned())?;
    let mut ids: Vec<u8> = config.links().iter().map(ringbeat_config::Link::id).collect();
    let new: Vec<&NewLink> = links.iter().filter(|link| !ids.contains(&link.id)).collect();
    if new.is_empty() {
        return Ok(text.to_owned());
    }
    let mut take = |key: &str| {
        let tables = file.remove(key).and_then(|item| item.into_array_of_tables().ok());
        tables.ok_or_else(|| format!("it has no [[{key}]] tables"))
    };
    let (mut link_tables, mut node_tables) = (take("link")?, take("node")?);
    for link in &new {
        link_tables.push(link.table.clone());
        let index: usize = ids.partition_point(|id| *id < link.id);
        ids.insert(index, link.id);
        for (position, node) in config.nodes().iter().enumerate() {
            let table: &mut Table =
                node_tables.iter_mut().find(|table| has_id(table, node.id())).ok_or("a node has no id")?;
            // A single address may stand without its brackets.
            let given: &Value =
                table.get("addresses").and_then(Item::as_value).ok_or("a node has no addresses")?;
            let mut addresses: Array = given
                .as_array()
                .cloned()
                .unwrap_or_else(|| [given.clone().decorated("", "")].into_iter().collect());
            let address = link.planned.addresses[position].as_ref();
            addresses.insert(
                index.min(addresses.len()),
                address.map_or(NodeAddress::ABSENT.to_owned(), |address| address.ip().to_string()),
            );
            set(table, "addresses", addresses.into());
        }
    }
    for (position, node) in config.nodes().iter().enumerate() {
        let added: Vec<Port> = new.iter().flat_map(|link| link.planned.ports_of(position, link.id)).collect();
        if !added.is_empty()
            && let Some(table) = node_tables.iter_mut().find(|table| has_id(table, node.id()))
        {
            set(table, "ports", toml_value(&[node.ports(), &added].concat()).into());
        }
    }
    file.insert("link", Item::ArrayOfTables(link_tables));
    file.insert("node", Item::ArrayOfTables(node_tables));
    Ok(file.to_string())
}

#[cfg(test)]
mod tests {
    use super::super::super::port_links::plan;
    use super::super::super::wiring::WiredLink;
    use super::*;

    fn parse(text: &str) -> Config {
        Config::parse(text, "test", Some("n1")).unwrap_or_else(|error| panic!("{error}\n{text}"))
    }

    #[test]
    fn a_link_fills_a_gap_in_the_ids_and_a_copy_gives_the_same_file() {
        let before = Config::example().replace("[[link]]\nid = 1", "[[link]]\nid = 5");
        let cable =
            WiredLink { ports: vec![vec![("a".to_owned(), None)], vec![("b".to_owned(), None)], vec![]] };
        let planned = plan("web", &[], &[1, 2, 3], &[cable], &[]).remove(0);
        let new = [NewLink::new(1, planned, true, &before, &parse(&before))];
        let after = with_links(&before, &parse(&before), &new).unwrap();
        let config = parse(&after);
        assert_eq!(
            (config.links()[1].tune(), config.links()[1].priority(), config.lease_us()),
            (true, 1, parse(&before).lease_us())
        );
        assert_eq!((config.absent_from(1), config.nodes()[1].ports()[0].interface.as_str()), (0b100, "b"));
        assert_eq!(config.own().address_on(2).to_string(), "10.77.1.1");
        assert_eq!(before.lines().find(|line| line.starts_with('#') && !after.contains(line)), None);
        assert_eq!(with_links(&after, &config, &new).unwrap(), after);
        let copy = [NewLink::copy_of(&after, &config, 1).unwrap()];
        assert_eq!(parse(&with_links(&before, &parse(&before), &copy).unwrap()), config);
    }
}
