//! `gateways`: resources leave a node that reaches none, if another node does.

use super::board::{Board, Cause, HostId, Shape, UnitId};
use super::score::Score;

impl Board<'_> {
    /// After placement: the resources and groups that this rule may have left without a node, as through a colocation.
    pub(super) fn stranded_by_gateways(&self) -> impl Iterator<Item = UnitId> {
        let unplaced =
            self.units.iter().enumerate().filter(|(_, it)| it.shape == Shape::Single && it.host.is_none());
        let stranded = unplaced.filter(|(_, it)| {
            let has = |cause: Cause| it.ledger.iter().any(|entry| entry.cause == cause);
            has(Cause::NoGateway) && !has(Cause::TargetRole)
        });
        stranded.map(|(unit, _)| self.outermost(unit))
    }

    /// Comes after all other criteria. When the gateway itself fails, or no other node can run a resource, nothing moves.
    pub(super) fn apply_gateways(&mut self, exempt: &[UnitId]) {
        let hosts_with = |is_reached: bool| -> Vec<HostId> {
            (0..self.hosts.len())
                .filter(|host| self.hosts[*host].reaches_gateway == Some(is_reached))
                .collect()
        };
        let cut_off: Vec<HostId> = hosts_with(false);
        let connected: Vec<HostId> = hosts_with(true);
        if cut_off.is_empty() || self.desired.cluster.gateways.is_empty() {
            return;
        }
        for top in self.top.clone() {
            if matches!(self.units[top].shape, Shape::Clone(_)) || exempt.contains(&top) {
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

#[cfg(test)]
mod tests {
    /// Where `ip` goes from `a`, which has lost its gateways.
    fn node(attributes_of_b: &str, constraints: &str) -> Option<String> {
        let desired = format!(
            "cluster = {{ gateways = ['192.0.2.1'] }}
             resource = [{{ name = 'ip', kind = 'service' }}, {{ name = 'db', kind = 'service' }}]
             location = [{{ name = 'ban', resource = 'db', node = 'b', score = '-INFINITY' }}]
             {constraints}"
        );
        let status = format!(
            "node = [{{ name = 'a', attributes = {{ '#gateways' = 0 }} }}, {{ name = 'b', attributes = {{ {attributes_of_b} }} }}]
             instance = [{{ resource = 'ip', node = 'a', role = 'started' }}]"
        );
        crate::plan(&toml::from_str(&desired).ok()?, &toml::from_str(&status).ok()?).placements.remove(0).node
    }

    #[test]
    fn a_resource_leaves_only_for_a_connected_node_that_can_run_it() {
        let tied = "colocation = [{ name = 'tie', resource = 'ip', with = 'db' }]";
        for (attributes, constraints, wanted) in [
            ("'#gateways' = 1", "", "b"),
            ("'#gateways' = 0", "", "a"),
            ("", "", "a"),
            ("'#gateways' = 1", tied, "a"),
        ] {
            assert_eq!(node(attributes, constraints).as_deref(), Some(wanted), "{attributes} {constraints}");
        }
    }
}
