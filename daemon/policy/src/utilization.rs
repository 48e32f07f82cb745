//! Utilization that agents set, as VirtualDomain does for its resource and NodeUtilization for its node.
//!
//! Each value is a permanent attribute of a node. It records the configured amount that it overrides, and applies only while that
//! amount is unchanged. So the last writer wins, as in Pacemaker, where agent and operator edit the same field.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::desired::{Desired, Node};
use super::status::Status;

/// The names of those attributes begin with this.
pub const PREFIX: &str = "utilization/";
/// Separates the agent's amount from the configured one.
const OVERRIDES: &str = " overrides ";

/// The attribute for one kind of utilization of a resource, or else of the node itself.
pub fn attribute_name(resource: Option<&str>, kind: &str) -> String {
    resource.map_or_else(|| format!("{PREFIX}{kind}"), |resource| format!("{PREFIX}{resource}/{kind}"))
}

/// The resource, if any, and the kind of such an attribute.
pub fn parse_name(name: &str) -> Option<(Option<&str>, &str)> {
    let rest = name.strip_prefix(PREFIX)?;
    Some(rest.split_once('/').map_or((None, rest), |(resource, kind)| (Some(resource), kind)))
}

/// The value to store in the attribute `name` of `node` when an agent sets `amount`.
pub fn attribute_value(desired: &Desired, node: &str, name: &str, amount: &str) -> String {
    let configured = parse_name(name).and_then(|(resource, kind)| match resource {
        Some(resource) => {
            let resource = desired.resources.iter().find(|it| it.name == resource)?;
            desired.whole(resource).utilization.get(kind).copied()
        }
        None => desired.nodes.iter().find(|it| it.name == node)?.utilization.get(kind).copied(),
    });
    configured.map_or_else(|| amount.to_string(), |configured| format!("{amount}{OVERRIDES}{configured}"))
}

/// The configuration with the amounts that agents have set.
pub fn effective<'a>(desired: &'a Desired, status: &Status) -> Cow<'a, Desired> {
    let mut effective = Cow::Borrowed(desired);
    let mut numbers: Option<BTreeMap<&str, usize>> = None;
    for node in &status.nodes {
        for (name, value) in &node.notes {
            let (Some((resource, kind)), Some(value)) = (parse_name(name), value.text()) else { continue };
            let (amount, overridden) = value.split_once(OVERRIDES).unwrap_or((value, ""));
            let Some(amount) = amount.parse::<i64>().ok().filter(|amount| *amount >= 0) else { continue };
            let applies = |configured: &BTreeMap<String, i64>| {
                configured.get(kind).is_none_or(|configured| overridden.parse() == Ok(*configured))
            };
            if let Some(resource) = resource {
                let numbers = numbers.get_or_insert_with(|| {
                    desired.resources.iter().map(|it| it.name.as_str()).zip(0..).collect()
                });
                let Some(&number) = numbers.get(resource) else { continue };
                if applies(&desired.whole(&desired.resources[number]).utilization) {
                    effective.to_mut().resources[number].utilization.insert(kind.to_string(), amount);
                }
            } else {
                let nodes = &mut effective.to_mut().nodes;
                let number = nodes.iter().position(|it| it.name == node.name).unwrap_or_else(|| {
                    nodes.push(Node { name: node.name.clone(), ..Node::default() });
                    nodes.len() - 1
                });
                if applies(&nodes[number].utilization) {
                    nodes[number].utilization.insert(kind.to_string(), amount);
                }
            }
        }
    }
    effective
}
