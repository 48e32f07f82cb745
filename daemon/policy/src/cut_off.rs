//! A floating IP leaves a node that is cut off from its clients, if it can serve them elsewhere. The nodes find that out in
//! `node::floating::connectivity`.

use std::collections::BTreeSet;

use super::board::{Board, Cause, HostId, Shape, Unit, UnitId};
use super::desired::Role;
use super::score::Score;
use super::signal::PortFault;
use crate::mutation::Mutation;

impl Board<'_> {
    /// Comes after the other criteria. Returns the resources and groups that it keeps from some node.
    pub(super) fn avoid_cut_off_nodes(&mut self, exempt: &[UnitId]) -> Vec<UnitId> {
        let mut affected = Vec::new();
        if self.hosts.iter().all(|host| host.faulty_ports.is_empty()) {
            return affected;
        }
        for top in self.top.clone() {
            let unit = &self.units[top];
            if matches!(unit.shape, Shape::Clone(_)) || exempt.contains(&top) {
                continue;
            }
            let avoided = self.hosts_to_avoid(top);
            for (host, port) in &avoided {
                self.add(top, *host, Score::MINUS_INFINITY, Cause::CutOff(*host, *port));
            }
            if !avoided.is_empty() {
                affected.push(top);
            }
        }
        affected
    }

    /// After placement: whether avoiding those nodes has cost a resource, or one that must run with it, its place or its promoted
    /// role. A database without a current replica stays where it is, and so does its address.
    pub(super) fn is_stranded_by_cut_off(&self, top: UnitId) -> bool {
        let is_lost = |unit: UnitId| {
            let singles = self.singles(unit);
            let singles = || singles.iter().map(|single| &self.units[*single]);
            let was_promoted = singles().any(|it| it.role == Role::Promoted);
            let is_disabled = |it: &Unit| it.ledger.iter().any(|entry| entry.cause == Cause::TargetRole);
            let is_due = |it: &Unit| !it.active.is_empty() || unit == top && self.is_floating_ip(it);
            match self.units[unit].shape {
                Shape::Clone(_) => was_promoted && singles().all(|it| it.next != Some(Role::Promoted)),
                // The members of a group behind a disabled one stop anyway.
                _ => singles().take_while(|it| !is_disabled(it)).any(|it| is_due(it) && it.host.is_none()),
            }
        };
        self.mutation != Mutation::CutOffStrands && self.colocated_with(top).into_iter().any(is_lost)
    }

    /// Each host with the position of its faulty port.
    fn hosts_to_avoid(&self, top: UnitId) -> Vec<(HostId, usize)> {
        let singles = self.singles(top);
        let faults: Vec<Option<(PortFault, usize)>> =
            (0..self.hosts.len()).map(|host| self.worst_port(&singles, host)).collect();
        if faults.iter().all(Option::is_none) {
            return Vec::new();
        }
        let fault = |host: HostId| faults[host].map(|(fault, _)| fault);
        let addresses =
            || singles.iter().map(|single| &self.units[*single]).filter(|it| self.is_floating_ip(it));
        let is_holder = |host: HostId| addresses().any(|it| it.active.contains(&host));
        // A member of a group that can run nowhere speaks against no host.
        let can_run = |single: &&UnitId| {
            (0..self.hosts.len()).any(|host| self.welcomes(host, self.units[**single].scores[host]))
        };
        let runnable: Vec<UnitId> = singles.iter().take_while(can_run).copied().collect();
        let scores = |host: HostId| runnable.iter().map(move |single| self.units[*single].scores[host]);
        let choices: Vec<HostId> = (0..self.hosts.len())
            .filter(|host| scores(*host).all(|score| self.welcomes(*host, score)))
            .collect();
        // A short outage of the port must not restart a database, just as that of the whole node would not.
        let is_costly = |unit: UnitId| self.singles(unit).iter().any(|single| self.units[*single].costly);
        let waits = self.mutation != Mutation::CutOffHasNoGrace
            && self.colocated_with(top).into_iter().any(is_costly);
        let reason_to_leave = if waits { PortFault::Lasting } else { PortFault::CutOff };

        let is_avoided = |host: HostId, found: PortFault| {
            // A node that rejoins may still have the address behind its closed gate.
            let is_replaced = choices.iter().any(|other| is_holder(*other) && fault(*other).is_none());
            if is_holder(host) && !is_replaced {
                return found >= reason_to_leave && choices.iter().any(|other| fault(*other).is_none());
            }
            // `resource move` overrules a doubt.
            let is_demanded = found <= PortFault::Doubtful && scores(host).flatten().any(Score::is_always);
            let is_better = |other: HostId| found != PortFault::Unchecked && fault(other) < Some(found);
            !is_demanded && choices.iter().any(|other| is_holder(*other) || is_better(*other))
        };
        let found = faults.iter().enumerate().filter_map(|(host, fault)| Some((host, (*fault)?)));
        found
            .filter(|(host, (fault, _))| is_avoided(*host, *fault))
            .map(|(host, (_, port))| (host, port))
            .collect()
    }

    fn is_floating_ip(&self, single: &Unit) -> bool {
        single.resource.is_some_and(|resource| self.resources[resource].floating_ip().is_some())
    }

    /// The worst fault of a host's ports for the floating IPs among these singles.
    fn worst_port(&self, singles: &[UnitId], host: HostId) -> Option<(PortFault, usize)> {
        let resources =
            || singles.iter().filter_map(|single| Some(&self.resources[self.units[*single].resource?]));
        let ports = self.hosts[host].faulty_ports.iter().enumerate();
        let used = ports.filter(|(_, port)| resources().any(|resource| port.carries(resource)));
        used.map(|(position, port)| (port.fault, position)).max()
    }

    /// The outermost units that must run on one node with this one, itself included. A plain clone follows or leads wherever it
    /// runs, so it ties nothing together.
    fn colocated_with(&self, top: UnitId) -> BTreeSet<UnitId> {
        let (mut found, mut open) = (BTreeSet::from([top]), vec![top]);
        while let Some(unit) = open.pop() {
            let mut parts = self.singles(unit);
            parts.push(unit);
            let parts = parts.iter().map(|part| &self.units[*part]);
            let bonds =
                parts.flat_map(|part| part.follows.iter().chain(&part.leads)).map(|it| &self.bonds[*it]);
            for bond in bonds.filter(|bond| bond.score.is_always()) {
                for other in [bond.follower, bond.leader].map(|end| self.outermost(end)) {
                    let is_plain_clone =
                        matches!(&self.units[other].shape, Shape::Clone(it) if !it.promotable);
                    if !is_plain_clone && found.insert(other) {
                        open.push(other);
                    }
                }
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use crate::desired::Role;
    use crate::plan;

    const ADDRESS: &str =
        "[[resource]]\nname = 'ip'\nkind = 'address'\nparameters = { address = '192.0.2.9/24' }\n";
    const DATABASE: &str = "[[resource]]\nname = 'db'\nkind = 'ocf'\nagent = 'heartbeat:Stateful'\n";
    const PRIMARY: &str = "clone = [{ name = 'dbs', of = 'db', promotable = true }]
        colocation = [{ name = 'tie', resource = 'ip', with = 'dbs', with_role = 'promoted' }]\n";

    /// Where `ip` goes from `a`, and the primary if there is one. Each node has a fault of its port.
    fn placed(desired: &str, nodes: [&str; 3], instances: &str) -> String {
        let node = |(name, fault): (&str, &str)| {
            format!("{{ name = '{name}', attributes = {{ '#faulty-port-eth0' = '{fault} 192.0.2.0/24' }} }}")
        };
        let nodes: Vec<String> = ["a", "b", "c"].into_iter().zip(nodes).map(node).collect();
        let status = format!(
            "node = [{}]\ninstance = [{{ resource = 'ip', node = 'a', role = 'started' }}, {instances}]",
            nodes.join(", ")
        );
        let plan = plan(
            &toml::from_str(desired).expect("a configuration"),
            &toml::from_str(&status).expect("a status"),
        );
        let shown = plan.placements.iter().filter(|it| it.resource == "ip" || it.role == Role::Promoted);
        shown.map(|it| it.node.as_deref().unwrap_or("-")).collect()
    }

    #[test]
    fn an_address_moves_only_to_a_node_without_a_fault() {
        let prefers_b =
            format!("location = [{{ name = 'b', resource = 'ip', node = 'b', score = 9 }}]\n{ADDRESS}");
        for (faults, wanted) in [
            (["cut-off", "", ""], "b"),
            (["cut-off", "doubtful", ""], "c"),
            (["cut-off", "doubtful", "cut-off"], "a"),
            (["doubtful", "doubtful", "cut-off"], "a"),
            (["", "doubtful", ""], "a"),
            (["", "unchecked", ""], "a"),
        ] {
            assert_eq!(placed(&prefers_b, faults, ""), wanted, "{faults:?}");
        }
    }

    #[test]
    fn the_address_of_an_agent_moves_too() {
        for (parameters, wanted) in [("", "b"), (", nic = 'eth0:web'", "b"), (", nic = 'eth1'", "a")] {
            let desired = format!(
                "[[resource]]\nname = 'ip'\nkind = 'ocf'\nagent = 'heartbeat:IPaddr2'
                 parameters = {{ ip = '192.0.2.9'{parameters} }}"
            );
            assert_eq!(placed(&desired, ["lasting", "", ""], ""), wanted, "{parameters}");
        }
    }

    #[test]
    fn the_fault_of_another_network_moves_nothing() {
        for parameters in ["198.51.100.9/24'", "192.0.2.9/24', interface = 'eth1'"] {
            let desired = ADDRESS.replace("192.0.2.9/24'", parameters);
            assert_eq!(placed(&desired, ["lasting", "", ""], ""), "a");
        }
    }

    #[test]
    fn a_primary_follows_after_the_grace_period_if_it_has_a_successor() {
        let desired = [PRIMARY, ADDRESS, DATABASE].concat();
        for (fault, score, wanted) in [("cut-off", 100, "aa"), ("lasting", 100, "cc"), ("lasting", -1, "aa")]
        {
            let instances = &format!(
                "{{ resource = 'db', node = 'a', role = 'promoted', promotion_score = 1000 }},
                 {{ resource = 'db', node = 'b', role = 'unpromoted', promotion_score = -1 }},
                 {{ resource = 'db', node = 'c', role = 'unpromoted', promotion_score = {score} }}"
            );
            assert_eq!(placed(&desired, [fault, "", ""], instances), wanted, "{fault}");
        }
    }

    #[test]
    fn a_member_of_its_group_that_runs_nowhere_does_not_keep_an_address() {
        let group = "group = [{ name = 'all', members = ['ip', 'db', 'web'] }]\n";
        let web = DATABASE.replace("'db'", "'web'");
        let ban = |node: &str| {
            format!("{{ name = '{node}', resource = 'web', node = '{node}', score = '-INFINITY' }}")
        };
        let banned = format!("location = [{}]\n", ["a", "b", "c"].map(ban).join(", "));
        for (desired, instances) in [
            (format!("{group}{ADDRESS}{web}{DATABASE}meta.target_role = 'stopped'"), ""),
            (
                format!("{group}{banned}{ADDRESS}{web}{DATABASE}"),
                "{ resource = 'db', node = 'a', role = 'started' }",
            ),
        ] {
            assert_eq!(placed(&desired, ["lasting", "", ""], instances), "b", "{desired}");
        }
    }

    #[test]
    fn an_address_does_not_leave_behind_what_must_run_with_it() {
        let desired = format!(
            "colocation = [{{ name = 'tie', resource = 'db', with = 'ip' }}]
             location = [{{ name = 'b', resource = 'db', node = 'b', score = '-INFINITY' }},
                         {{ name = 'c', resource = 'db', node = 'c', score = '-INFINITY' }}]\n{ADDRESS}{DATABASE}"
        );
        let instances = "{ resource = 'db', node = 'a', role = 'started' }";
        assert_eq!(placed(&desired, ["lasting", "", ""], instances), "a");
    }
}
