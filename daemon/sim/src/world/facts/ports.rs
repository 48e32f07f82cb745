//! Which nodes have reached the clients since when, and who has held each floating IP.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ringbeat_cluster::slots::bits;
use ringbeat_core::node::floating::SHARED_OUTAGE_WAIT_NS;

use crate::world::World;
use crate::world::plan::MS;

/// Outages that begin further apart are not one outage of the switch.
const SAME_OUTAGE_NS: u64 = 30 * MS;
/// A node that is cut off probes only twice a second.
const UNNOTICED_NS: u64 = 550 * MS;
/// Clocks drift, and the judge looks only now and then.
pub(crate) const SLACK_NS: u64 = 1200 * MS;

/// One node's way to the clients.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Port {
    /// Since when it is cut off, if it is.
    pub(crate) failed_ns: Option<u64>,
    /// When it has last lost all its neighbours, or its daemon has started. It tells a shared outage from its own by that time.
    pub(crate) deaf_ns: u64,
    /// When the first of a series of outages began, between which it was back too briefly for a probe.
    pub(crate) troubled_ns: u64,
    /// When its last outage ended; 0 if it has had none.
    pub(crate) mended_ns: u64,
    /// When another node was last better off.
    pub(crate) worse_ns: Option<u64>,
    /// When its daemon last had no host that answers its probes.
    pub(crate) unproven_ns: u64,
    /// A floating IP has left it in an outage, and none has come to it since.
    pub(crate) has_given_way: bool,
    /// When that outage ended.
    pub(crate) recovered_ns: Option<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct PortFacts {
    pub(crate) ports: Vec<Port>,
    /// Some node has been worse off than another, and some node has been so after a whole grace period.
    pub(crate) was_any_worse: bool,
    pub(crate) was_any_worse_for_long: bool,
    /// The last node to serve each floating IP, and when it was last seen to.
    pub(crate) holders: BTreeMap<IpAddr, (u8, u64)>,
}

impl World {
    pub(super) fn observe_ports(&mut self) {
        let (now_ns, connected) = (self.now_ns, self.slots(|slot| self.reaches_clients(slot)));
        let servers = self.slots(|slot| self.upper.story.witness != Some(slot));
        let answered = self.slots(|slot| {
            let heard = self.facts.network.heard[usize::from(slot)];
            let has_neighbour = bits(heard & !(1 << slot)).any(|other| self.reaches_node(slot, other));
            heard != 0 && connected >> slot & 1 == 1 && (self.reaches_router(slot) || has_neighbour)
        });
        let hearing = self.slots(|slot| {
            let is_new = now_ns < self.nodes[usize::from(slot)].daemon.started_ns + SAME_OUTAGE_NS;
            is_new || (0..self.plan.nodes).any(|other| other != slot && self.reaches_node(slot, other))
        });
        // To the nodes, a switch without an uplink looks like a dead router, and its hosts may be clients.
        let has_neighbour = self
            .slots(|slot| (0..self.plan.nodes).any(|other| other != slot && self.reaches_node(slot, other)));
        let deaf_beside_neighbours =
            if connected == 0 && has_neighbour & servers != 0 { !has_neighbour } else { 0 };
        let grace_ns = self.facts.desired().map_or(0, |it| it.cluster.grace_period_ms * MS);
        let facts = &mut self.facts.ports;
        facts.ports.resize(self.plan.nodes.into(), Port::default());
        for (slot, port) in facts.ports.iter_mut().enumerate() {
            if (hearing | connected) >> slot & 1 == 1 {
                port.deaf_ns = now_ns;
            }
            if answered >> slot & 1 == 0 {
                port.unproven_ns = now_ns;
            }
            if connected >> slot & 1 == 0 {
                if port.failed_ns.is_none() && now_ns > port.mended_ns + UNNOTICED_NS {
                    port.troubled_ns = now_ns;
                }
                port.failed_ns.get_or_insert(now_ns);
            } else if port.failed_ns.take().is_some() {
                port.mended_ns = now_ns;
                port.recovered_ns.get_or_insert(now_ns);
            }
        }

        // A node that has shared the outage is better off only once it has been back for a while. It cannot know of a short one,
        // nor can a daemon that has started since.
        let started_ns: Vec<u64> = self.nodes.iter().map(|node| node.daemon.started_ns).collect();
        let before = facts.ports.clone();
        for (own, port) in facts.ports.iter_mut().enumerate() {
            let Some(failed_ns) = port.failed_ns.filter(|at_ns| now_ns >= at_ns + SAME_OUTAGE_NS) else {
                continue;
            };
            let is_better = |(slot, other): (usize, &Port)| {
                servers >> slot & 1 == 1
                    && other.failed_ns.is_none()
                    && (other.mended_ns <= failed_ns.max(port.deaf_ns) + SLACK_NS
                        || other.mended_ns <= started_ns[slot] + SLACK_NS
                        || now_ns + SLACK_NS >= other.mended_ns + SHARED_OUTAGE_WAIT_NS)
            };
            if before.iter().enumerate().any(is_better) || deaf_beside_neighbours >> own & 1 == 1 {
                port.worse_ns = Some(now_ns);
                facts.was_any_worse = true;
            }
            facts.was_any_worse_for_long |=
                facts.was_any_worse && now_ns + SLACK_NS / 2 >= port.troubled_ns + grace_ns;
        }
    }
}
