//! The nodes that the controller knows. They change with the first view of a new node configuration.

use std::collections::BTreeMap;

use ringbeat_common::view::View;

use super::{Controller, Roster};
use crate::failover::Input;

/// The names of the nodes in force.
#[derive(Clone, Debug)]
pub struct NodeNames {
    /// This node's slot.
    pub own: u8,
    /// By slot.
    pub names: BTreeMap<u8, String>,
}

impl NodeNames {
    /// A node's name; its id if it is not configured.
    pub fn name(&self, slot: u8) -> String {
        self.names.get(&slot).cloned().unwrap_or_else(|| format!("#{}", u32::from(slot) + 1))
    }

    /// This node's name.
    pub fn own_name(&self) -> String {
        self.name(self.own)
    }

    /// The slot of the node with this name.
    pub fn slot_of(&self, name: &str) -> Option<u8> {
        self.names.iter().find(|(_, known)| *known == name).map(|(slot, _)| *slot)
    }

    pub(super) fn slots(&self) -> u64 {
        self.names.keys().fold(0, |set, slot| set | 1 << slot)
    }
}

impl Controller {
    pub(super) fn switch_roster(&mut self, view: View) {
        let Some((_, roster)) = self.config.next.take_if(|(id, _)| view.config() == *id) else { return };
        self.nodes.names = roster.names();
        self.devices.set_nodes(self.nodes.names.clone());
        let Roster { peers, is_pair, is_two_node } = roster.clone();
        let nodes = Input::Nodes { peers, is_pair, is_two_node };
        self.config.roster = roster;
        if let Some(desired) = &self.desired {
            self.presumption.configure(&desired.cluster, self.config.roster.is_two_node);
        }
        self.give(nodes);
    }

    pub(super) fn latest_roster(&self) -> &Roster {
        self.config.next.as_ref().map_or(&self.config.roster, |(_, roster)| roster)
    }
}
