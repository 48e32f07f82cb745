//! Constraints: where resources may run, which together, and in which order.
//!
//! A resource is named by its own name, or that of a group, a clone or a tag.

use serde::{Deserialize, Serialize};

use super::resource::{Action, Role, is_default};
use super::rule::Rule;
use super::value::Moment;
use crate::score::Score;

/// `[[location]]`: a resource likes a node, or does not. Either `node` and `score`, or a `rule`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Location {
    /// Its name.
    pub name: String,
    /// Whom it is about.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub resource: String,
    /// Instead of `resource`: a [pattern](super::ResourcePattern) over the resources, groups and clones that are in no other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource_pattern: Option<String>,
    /// The node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// How much; less than 0 is dislike, `-INFINITY` a ban.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub score: Option<Score>,
    /// Every node for which this rule is true, instead of `node`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule: Option<Rule>,
    /// It counts for this role only: `promoted` says where to promote.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<Role>,
    /// Whether the cluster looks on these nodes for the resource before it first starts it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub resource_discovery: Discovery,
    /// From then on it does not count; for bans that end by themselves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<Moment>,
}

/// Whether a node is searched for a resource that it may already run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Discovery {
    /// It is.
    #[default]
    Always,
    /// It is not: the resource is known not to be there.
    Never,
    /// Only such nodes are, and only they may run it.
    Exclusive,
}

/// `[[colocation]]`: `resource` goes where `with` is. Either these two, or `sets`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Colocation {
    /// Its name.
    pub name: String,
    /// The one that follows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource: Option<String>,
    /// The one that is followed; it is placed first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub with: Option<String>,
    /// How much; less than 0 keeps them apart. Default: `INFINITY`.
    #[serde(default = "infinity")]
    pub score: Score,
    /// It counts for this role of `resource` only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<Role>,
    /// It is about `with` in this role only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub with_role: Option<Role>,
    /// Together means: on nodes with the same value of this attribute. Default: on the same node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_attribute: Option<String>,
    /// Whether what `resource` wants counts when `with` is placed. Default: the resource's `critical`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub influence: Option<bool>,
    /// More than two. In a set each follows the one before it, and a set follows the one after it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sets: Vec<ResourceSet>,
}

fn infinity() -> Score {
    Score::INFINITY
}

impl Default for Colocation {
    fn default() -> Self {
        Self {
            name: String::new(),
            resource: None,
            with: None,
            score: Score::INFINITY,
            role: None,
            with_role: None,
            node_attribute: None,
            influence: None,
            sets: Vec::new(),
        }
    }
}

/// `[[order]]`: something happens to `then` after something happened to `first`. Either these two, or `sets`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Order {
    /// Its name.
    pub name: String,
    /// The one that goes first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first: Option<String>,
    /// The one that waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub then: Option<String>,
    /// What is waited for: `start` (default), `stop`, `promote` or `demote`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_action: Option<Action>,
    /// What waits. Default: `first_action`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub then_action: Option<Action>,
    /// How strict it is.
    #[serde(default, skip_serializing_if = "is_default")]
    pub kind: OrderKind,
    /// The opposite actions go the opposite way. Default: true, but for `serialize`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub symmetrical: Option<bool>,
    /// More than two: each set waits for the one before it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sets: Vec<ResourceSet>,
}

/// How strict an order is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OrderKind {
    /// `then` runs only while `first` does, and restarts with it.
    #[default]
    Mandatory,
    /// It counts only where both happen anyway.
    Optional,
    /// The two never happen at once; which goes first does not matter.
    Serialize,
}

/// Resources that a constraint is about together.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ResourceSet {
    /// Their names.
    pub resources: Vec<String>,
    /// They follow one another, in their order. Default: true.
    #[serde(default = "yes", skip_serializing_if = "is_yes")]
    pub sequential: bool,
    /// False: one of them is enough for the next set. For orders only. Default: true.
    #[serde(default = "yes", skip_serializing_if = "is_yes")]
    pub require_all: bool,
    /// Of colocations: the role that it is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<Role>,
    /// Of orders: the action that it is about. Default: `start`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub action: Option<Action>,
}

pub(super) fn yes() -> bool {
    true
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands a reference")]
pub(super) fn is_yes(value: &bool) -> bool {
    *value
}
