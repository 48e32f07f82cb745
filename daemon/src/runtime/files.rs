//! The files of the state directory that membership depends on.

use std::path::PathBuf;

use ringbeat_cluster::detector;
use ringbeat_cluster::handshake;
use ringbeat_cluster::limits::CONFIRM_WAIT_NS;
use ringbeat_cluster::membership::joint::Outgoing;
use ringbeat_cluster::membership::{self, NodeConfig, ResourceConfig, Timing, ViewTerms};
use ringbeat_common::limits::LINKS_MAX;
use ringbeat_config::{Config, Totem};
use ringbeat_core::node::supervisor::{self, PreviousConfig, WatchdogConfig};

use super::NodeInfo;
use crate::configuration::agreed::{config_id, digest_of};
use crate::configuration::guest::guest_config;
use crate::disk::electorate::{Kept, address_positions};
use crate::disk::reserve::Reserve;
use crate::disk::standing::KeptStanding;

/// A peer that is heard and sends no message is left out so long after its daemon or its links would have failed, in ns.
const MUTE_BEYOND_STALL_NS: u64 = 1_000_000_000;

/// The files, and the thread that writes them.
pub struct StateFiles {
    /// The reserved epochs.
    pub reserve: Reserve,
    /// The nodes and votes that this node has run with.
    pub electorate: Kept,
    /// What the quorum rule remembers.
    pub standing: KeptStanding,
    /// Where a clean shutdown is recorded.
    pub clean_note: PathBuf,
    /// Nothing is announced before, because an earlier daemon may have granted a lease until then.
    pub quiet_until_ns: u64,
}

/// The writes that membership waits for.
#[derive(Default)]
pub(super) struct PendingWrites {
    /// The ceiling of epochs that it knows to be durable.
    pub(super) ceiling: u64,
    /// The number of the write that says that this node has left the outgoing voters.
    pub(super) parting: Option<u64>,
    /// The number of the write that ends a change of the address list. A graceful restart waits for it.
    pub(super) new_list: u64,
}

impl PendingWrites {
    /// An input for a write that has become durable.
    pub(super) fn poll(&mut self, reserve: &Reserve) -> Option<membership::Input> {
        if reserve.durable() > self.ceiling {
            self.ceiling = reserve.durable();
            return Some(membership::Input::Reserved { ceiling: self.ceiling });
        }
        self.parting.take_if(|number| reserve.is_written(*number)).map(|_| membership::Input::Parted)
    }
}

impl StateFiles {
    /// The supervisor's configuration, by the node configuration and these files.
    pub(super) fn supervisor_config(&self, info: &NodeInfo, cluster_id: u64) -> supervisor::Config {
        let (config, incarnation, config_version) = (&info.config, info.incarnation, config_id(&info.config));
        let (own, totem) = (config.own().slot(), config.ring().totem());
        let peers: Vec<u8> = config.nodes().iter().map(|node| node.slot()).collect();
        let stall_ns = ns(config.cluster().daemon_stall_ms());
        let times = link_times(config);
        let mute_ns = |config: &Config| stall_ns.max(config.timeout_ns()) + MUTE_BEYOND_STALL_NS;
        let outgoing = self.electorate.outgoing();
        let mut standing = self.electorate.standing();
        // A list that is never quorate need not wait for all its nodes. Without a view, Pacemaker is slow to shut down.
        standing.confirmed |= config.quorum().provisional;
        let membership = membership::Config {
            own,
            incarnation,
            config_version: digest_of(config_version).into(),
            lease_us: config.lease_us(),
            nodes: nodes_of(config),
            rule: config.quorum().clone(),
            tracked: self.standing.most(),
            resources: resources_of(config),
            interval_ns: times.iter().map(|link| link.interval_ns).max().unwrap_or(0),
            timing: timing(totem),
            ceiling: self.reserve.durable(),
            announced_floor: 0,
            front: 0,
            mute_ns: mute_ns(config),
            promised_ns: CONFIRM_WAIT_NS,
            quiet_until_ns: self.quiet_until_ns,
            started_ns: 0,
            standing,
            outgoing: outgoing.map(|(before, has_parted)| Outgoing {
                config_version: digest_of(config_id(before)).into(),
                nodes: nodes_of(before),
                rule: before.quorum().clone(),
                has_parted,
            }),
            adopted: None,
        };
        supervisor::Config {
            detector: detector::Config {
                own,
                peers: peers.clone(),
                links: times.clone(),
                absent: absent_nodes(config),
                daemon_stall_ns: stall_ns,
                damping: detector::Damping::default(),
            },
            handshake: handshake::Config {
                own,
                incarnation,
                cluster_id,
                config_version,
                peers,
                links: times.iter().map(|times| times.link).collect(),
                merge_ns: ns(totem.merge_ms),
            },
            membership,
            blip_timeout_ns: config.blip_timeout_ns(),
            guest: guest_config(config),
            has_ungated_clients: config.corosync().is_some() && !config.quorum().two_node,
            watchdog: WatchdogConfig {
                has_device: config.cluster().watchdog().is_some(),
                is_witness: config.own().witness(),
                is_pair: config.is_even_pair(),
                was_pair: outgoing.is_some_and(|(before, _)| before.is_even_pair()),
            },
            previous: outgoing.map(|(before, _)| PreviousConfig {
                terms: ViewTerms {
                    lease_us: before.lease_us(),
                    resources: resources_of(before),
                    positions: address_positions(before, config),
                },
                links: link_times(before),
                blip_timeout_ns: before.blip_timeout_ns(),
                mute_ns: mute_ns(before),
            }),
        }
    }
}

fn ns(ms: u32) -> u64 {
    u64::from(ms) * 1_000_000
}

fn link_times(config: &Config) -> Vec<detector::LinkTimes> {
    config.links().iter().map(|link| crate::plane::PlaneLink::new(config, link).times()).collect()
}

fn absent_nodes(config: &Config) -> [u64; LINKS_MAX] {
    let mut absent: [u64; LINKS_MAX] = [0; LINKS_MAX];
    for (index, link) in config.links().iter().enumerate() {
        absent[usize::from(link.id())] = config.absent_from(index);
    }
    absent
}

fn resources_of(config: &Config) -> Vec<ResourceConfig> {
    config.services().iter().map(|it| ResourceConfig { failback: it.failback() }).collect()
}

fn nodes_of(config: &Config) -> Vec<NodeConfig> {
    let node = |node: &ringbeat_config::Node| NodeConfig {
        slot: node.slot(),
        votes: node.votes(),
        witness: node.witness(),
    };
    config.nodes().iter().map(node).collect()
}

fn timing(totem: &Totem) -> Timing {
    Timing {
        join_ns: ns(totem.join_ms),
        send_join_ns: ns(totem.send_join_ms),
        consensus_ns: ns(totem.consensus_ms),
    }
}
