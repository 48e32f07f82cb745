//! The nodes that the controller knows. They change with the first view of a new node configuration.

use ringbeat_common::view::View;

use super::{Controller, Roster};
use crate::failover::Input;

impl Controller {
    pub(super) fn switch_roster(&mut self, view: View) {
        let Some((_, roster)) = self.config.next.take_if(|(id, _)| view.config() == *id) else { return };
        self.names = roster.names();
        self.devices.set_nodes(self.names.clone());
        let nodes = Input::Nodes { peers: roster.peers.clone(), is_pair: roster.is_pair };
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
