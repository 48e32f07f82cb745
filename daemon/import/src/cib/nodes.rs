//! `nodes` to `[[node]]`.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_policy::desired::{Health, Node};

use super::Converter;
use super::pairs::Pairs;
use super::values::{boolean, health};
use super::xml::Element;
use crate::node_names::CibNode;

impl<'a> Converter<'a> {
    pub(super) fn convert_nodes(&mut self, configuration: Element<'a>, cluster_name: Option<&str>) {
        let asked = configuration.descendants().filter(|element| element.tag() == "expression");
        let asked: BTreeSet<&str> = asked.filter_map(|expression| expression.get("attribute")).collect();
        for element in configuration.within("nodes", "node") {
            let Some(name) = element.get("uname").filter(|name| self.node_named(name).is_none()) else {
                element.skip("its name is missing, or belongs to another node");
                continue;
            };
            if let Some(kind) = element.get("type").filter(|kind| !["member", "normal"].contains(kind)) {
                element.skip(format!("nodes of type {kind} are not supported"));
                continue;
            }
            let pairs = Pairs::of(&[element], "instance_attributes", &self.scope);
            let is_flag = |name: &str| ["standby", "maintenance"].contains(&name);
            let mut node = Node {
                name: name.to_owned(),
                standby: pairs.get("standby", boolean).unwrap_or(false),
                maintenance: pairs.get("maintenance", boolean).unwrap_or(false),
                attributes: pairs.values(|name| !is_flag(name) && (!is_health(name) || asked.contains(name))),
                utilization: Pairs::of(&[element], "utilization", &self.scope).amounts(),
                health: health_of(&pairs),
            };
            // Pacemaker defines these itself.
            for (name, value) in [
                ("#id", Some(element.id())),
                ("#kind", Some("cluster")),
                ("#cluster-name", cluster_name),
                ("#site-name", pairs.text("site-name").or(cluster_name)),
            ] {
                node.attributes
                    .extend(value.filter(|_| asked.contains(name)).map(|it| (name.to_owned(), it.into())));
            }
            self.node_numbers.insert(name.to_lowercase(), self.desired.nodes.len());
            self.node_ids.push(element.id());
            self.nodes.push(CibNode {
                name: name.to_owned(),
                nodeid: element.id().parse().ok(),
                at: element.at(),
            });
            self.desired.nodes.push(node);
        }
    }

    /// Pacemaker ignores the case of node names.
    pub(super) fn node_named(&self, name: &str) -> Option<&Node> {
        self.node_numbers.get(&name.to_lowercase()).map(|number| &self.desired.nodes[*number])
    }
}

fn is_health(name: &str) -> bool {
    name.starts_with("#health")
}

pub(super) fn health_of(pairs: &Pairs<'_>) -> BTreeMap<String, Health> {
    let names = pairs.names().filter(|name| is_health(name));
    names.filter_map(|name| Some((name.to_owned(), pairs.get(name, health)?))).collect()
}
