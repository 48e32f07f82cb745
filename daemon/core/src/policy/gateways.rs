//! `gateways`: resources leave a node that reaches none, if another node does.

use super::board::{Board, Cause, HostId, Shape};
use super::score::Score;
use super::status::GATEWAYS_ATTRIBUTE;

impl Board<'_> {
    /// Comes after all other criteria. When the gateway itself fails, or no other node can run a resource, nothing moves.
    pub(super) fn apply_gateways(&mut self) {
        let hosts_with = |value: &str| -> Vec<HostId> {
            let has_it = |host: &HostId| {
                self.hosts[*host].attributes.get(GATEWAYS_ATTRIBUTE).is_some_and(|it| it == value)
            };
            (0..self.hosts.len()).filter(has_it).collect()
        };
        let (cut_off, connected) = (hosts_with("0"), hosts_with("1"));
        if cut_off.is_empty() || self.desired.cluster.gateways.is_empty() {
            return;
        }
        for top in self.top.clone() {
            if matches!(self.units[top].shape, Shape::Clone(_)) {
                continue;
            }
            let singles = self.singles(top);
            let is_choice = |host: &HostId| {
                let mut units = singles.iter().map(|it| &self.units[*it]);
                (connected.contains(host) || units.clone().any(|it| it.active.contains(host)))
                    && units.all(|it| self.welcomes(*host, it.scores[*host]))
            };
            let choices = (0..self.hosts.len()).filter(is_choice);
            let Some(best) = choices.min_by_key(|host| cut_off.contains(host)) else { continue };
            for host in cut_off.iter().filter(|host| **host != best) {
                self.add(top, *host, Score::MINUS_INFINITY, Cause::NoGateway);
            }
        }
    }
}
