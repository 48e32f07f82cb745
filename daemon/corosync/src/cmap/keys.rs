//! The keys of the main map: what they say of the configuration and the membership, and which of them clients may write.

use std::fs;

use ringbeat_cluster::membership::choice::bits;
use ringbeat_cluster::quorum::TieBreaker;
use ringbeat_config::{Cipher, Config, CorosyncConfig, Link, Node};
use ringbeat_control::text::printable;

use super::store::{KeyStore, Value};
use crate::Command;
use crate::channel::QuorumVerdict;
use crate::cluster::Cluster;
use crate::sync::Membership;
use crate::wire::CsError;

/// Keys that Corosync acts on or maintains. Writing them here would have no effect.
const READ_ONLY: [&str; 14] = [
    "config.",
    "internal_configuration.",
    "logging.",
    "nodelist.",
    "nozzle.",
    "qb.",
    "quorum.",
    "resources.system.",
    "resources.watchdog",
    "runtime.",
    "stats.",
    "system.",
    "totem.",
    "uidgid.config.",
];

pub(super) const SHUTDOWN_TIMEOUT: &str = "cfg.shutdown_timeout";

const CANCEL_WAIT: &str = "quorum.cancel_wait_for_all";
const WAITING: &str = "runtime.votequorum.wait_for_all_status";
const DUMP_STATE: &str = "runtime.blackbox.dump_state";
const DUMP_EVENTS: &str = "runtime.blackbox.dump_flight_data";

/// The command that writing this value stands for.
pub(super) fn command_of(store: &KeyStore, key: &str, value: &Value) -> Option<Command> {
    match key {
        CANCEL_WAIT if store.get(WAITING) == Some(&true.into()) => {
            value.integer().filter(|value| *value != 0).map(|_| Command::CancelWait)
        }
        DUMP_EVENTS => (*value != "no".into()).then_some(Command::DumpEvents),
        _ => None,
    }
}

/// Whether the user `uid` may set a key to `value`, or delete it.
pub(super) fn check_write(key: &str, value: Option<&Value>, uid: u32) -> Result<(), CsError> {
    if key == CANCEL_WAIT && value.is_some_and(|value| value.integer().is_none()) {
        return Err(CsError::InvalidParam);
    }
    if READ_ONLY.iter().any(|prefix| key.starts_with(prefix))
        && ![CANCEL_WAIT, DUMP_STATE, DUMP_EVENTS].contains(&key)
    {
        tracing::warn!(
            "refused to write the cmap key {}: to change a setting, edit corosync.conf and run `corosync-cfgtool -R`",
            printable(key)
        );
        return Err(CsError::Access);
    }
    if key.starts_with("uidgid.") && uid != 0 {
        return Err(CsError::Access);
    }
    let Some(value) = value else { return Ok(()) };
    if (key.starts_with("uidgid.") || key == SHUTDOWN_TIMEOUT) && value.integer().is_none() {
        return Err(CsError::InvalidParam);
    }
    // These ask Corosync's watchdog service to reset the node when a process fails.
    let is_recovery = key.starts_with("resources.") && key.ends_with(".recovery");
    if is_recovery && ["watchdog", "reboot", "shutdown"].map(Value::from).contains(value) {
        return Err(CsError::NotSupported);
    }
    Ok(())
}

/// Fills the map from the configuration.
pub(super) fn set_configured(store: &mut KeyStore, cluster: &Cluster, settings: &CorosyncConfig) {
    for (key, value) in &settings.cmap {
        // Corosync gives the numbers of the totem section a type, and keeps all other values as strings.
        let number =
            value.parse::<u32>().ok().filter(|_| key.starts_with("totem.") && !key.ends_with("_uuid"));
        store.set(key, number.map_or_else(|| Value::from(value.as_str()), Value::from));
    }
    [DUMP_STATE, DUMP_EVENTS].into_iter().for_each(|key| store.set(key, "no"));
    for (kind, file, names) in
        [("uid", "/etc/passwd", &settings.users), ("gid", "/etc/group", &settings.groups)]
    {
        for name in names {
            match name.parse().ok().or_else(|| look_up(file, name)) {
                Some(id) => store.set(format!("uidgid.config.{kind}.{id}"), true),
                None => {
                    tracing::warn!("{name:?} is not in {file}, and gets no access; give its number instead")
                }
            }
        }
    }
    store.set("totem.cluster_name", settings.cluster_name.as_str());
    set_totem(store, &cluster.config);
    set_nodelist(store, &cluster.config);
    for (link, address) in cluster.addresses_of(cluster.own()) {
        let key = format!("totem.interface.{link}.bindnetaddr");
        if store.get(&key).is_none() {
            store.set(key, address.to_string().as_str());
        }
    }
    set_quorum(store, cluster);
}

/// Avoids the name service, so that a directory server that is down cannot delay the start.
fn look_up(file: &str, name: &str) -> Option<u32> {
    let bytes = fs::read(file).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.split(':').nth(1)?.parse().ok())
}

fn millis(nanos: u64) -> u32 {
    u32::try_from((nanos + 500_000) / 1_000_000).unwrap_or(u32::MAX).max(1)
}

fn set_totem(store: &mut KeyStore, config: &Config) {
    let (ring, totem) = (config.ring(), config.ring().totem());
    store.set("totem.version", 2u32);
    let written = config.cmap_value("totem.config_version").and_then(|version| version.parse::<u64>().ok());
    store.set("totem.config_version", written.unwrap_or(config.cluster().version()));
    store.set("totem.transport", "ringbeat");
    store.set("totem.link_mode", ring.link_mode().name());
    store.set("totem.crypto_cipher", ring.cipher().name());
    store.set("totem.secauth", if ring.cipher() == Cipher::None { "off" } else { "on" });
    // To its readers `token` is the time until a silent node is lost.
    let token = millis(config.links().iter().map(Link::deadline_ns).max().unwrap_or(0));
    store.set("totem.token", token);
    let in_effect = [
        ("token", token),
        ("token_retransmit", totem.token_retransmit_us.div_ceil(1000)),
        ("token_retransmits_before_loss_const", totem.token_retransmits_before_loss_const),
        ("hold", totem.hold_ms),
        ("join", totem.join_ms),
        ("send_join", totem.send_join_ms),
        ("consensus", totem.consensus_ms),
        ("merge", totem.merge_ms),
        ("downcheck", totem.downcheck_ms),
        ("fail_recv_const", totem.fail_recv_const),
        ("seqno_unchanged_const", totem.seqno_unchanged_const),
        ("window_size", totem.window_size),
        ("max_messages", totem.max_messages),
        ("miss_count_const", totem.miss_count_const),
        ("max_network_delay", totem.max_network_delay_us.div_ceil(1000)),
    ];
    for (name, value) in in_effect {
        store.set(format!("runtime.config.totem.{name}"), value);
    }
    for link in config.links() {
        let key = |name: &str| format!("totem.interface.{}.{name}", link.id());
        store.set(key("knet_link_priority"), link.priority());
        store.set(key("mcastport"), link.port());
        for (name, time_ns) in
            [("knet_ping_interval", link.interval_ns()), ("knet_ping_timeout", link.deadline_ns())]
        {
            store.set(key(name), millis(time_ns));
            store.set(format!("runtime.config.{}", key(name)), millis(time_ns));
        }
        if let Some(network) = link.network() {
            store.set(key("bindnetaddr"), network.addr().to_string().as_str());
        }
        if let Some(group) = link.mcastaddr() {
            store.set(key("mcastaddr"), group.to_string().as_str());
            store.set(key("ttl"), link.ttl());
        }
    }
}

fn set_nodelist(store: &mut KeyStore, config: &Config) {
    for (position, node) in (0u32..).zip(config.nodes()) {
        let key = |name: &str| format!("nodelist.node.{position}.{name}");
        // Without a name here, Pacemaker asks the node for its host name.
        if let Some(name) = node.corosync_name() {
            store.set(key("name"), name);
        }
        store.set(key("nodeid"), node.nodeid());
        store.set(key("quorum_votes"), u32::from(node.votes()));
        for (link, address) in config.links().iter().zip(node.addresses()) {
            if *address == ringbeat_config::NodeAddress::Absent {
                continue;
            }
            store.set(key(&format!("ring{}_addr", link.id())), address.to_string().as_str());
        }
        if node == config.own() {
            store.set("nodelist.local_node_pos", position);
        }
    }
}

fn set_quorum(store: &mut KeyStore, cluster: &Cluster) {
    let rule = cluster.config.quorum();
    store.set("quorum.provider", "corosync_votequorum");
    store.set("quorum.expected_votes", rule.expected(&cluster.config.voters()));
    store.set("runtime.votequorum.this_node_id", cluster.own().nodeid());
    let nodeids = || cluster.config.nodes().iter().map(Node::nodeid);
    store.set("runtime.votequorum.lowest_node_id", nodeids().min().unwrap_or(0));
    store.set("runtime.votequorum.highest_node_id", nodeids().max().unwrap_or(0));
    store.set("runtime.votequorum.two_node", rule.two_node);
    // As in Corosync, an option that the file does not name has no key. corosync-qdevice depends on that.
    if let Some(waits) = rule.wait_for_all {
        store.set("quorum.wait_for_all", waits);
    }
    let options = [
        ("two_node", rule.two_node),
        ("last_man_standing", rule.last_man_standing),
        ("auto_tie_breaker", rule.auto_tie_breaker.is_some()),
        ("expected_votes_tracking", rule.expected_votes_tracking),
        ("allow_downscale", rule.allow_downscale),
    ];
    for (name, _) in options.into_iter().filter(|(_, is_on)| *is_on) {
        store.set(format!("quorum.{name}"), true);
    }
    if rule.last_man_standing {
        store.set("quorum.last_man_standing_window", rule.last_man_standing_window_ms);
    }
    if let Some(breaker) = &rule.auto_tie_breaker {
        let nodes = match breaker {
            TieBreaker::Lowest => vec!["lowest".to_owned()],
            TieBreaker::Highest => vec!["highest".to_owned()],
            TieBreaker::Nodes(slots) => slots.iter().map(|slot| cluster.nodeid(*slot).to_string()).collect(),
        };
        store.set("quorum.auto_tie_breaker_node", nodes.join(" ").as_str());
    }
    if let Some(device) = rule.device {
        store.set("quorum.device.votes", device.votes);
        store.set("quorum.device.timeout", device.timeout_ms);
        store.set("quorum.device.sync_timeout", device.sync_timeout_ms);
        store.set("runtime.votequorum.qdevice_master_wins", device.master_wins);
    }
}

pub(super) fn set_verdict(store: &mut KeyStore, verdict: QuorumVerdict, cluster: &Cluster) {
    if cluster.config.quorum().waits_for_all() || store.get(WAITING).is_some() {
        store.set(WAITING, verdict.is_waiting);
    }
    store.set("runtime.votequorum.ev_barrier", verdict.expected);
}

/// Updates `runtime.members`. The status is written last, because corosync-notifyd reads the address when it changes.
pub(super) fn set_membership(store: &mut KeyStore, membership: Membership, cluster: &Cluster) {
    for slot in bits(membership.left) {
        store.set(format!("runtime.members.{}.status", cluster.nodeid(slot)), "left");
    }
    for node in cluster.nodes().filter(|node| membership.members >> node.slot() & 1 != 0) {
        let key = |name: &str| format!("runtime.members.{}.{name}", node.nodeid());
        let addresses =
            cluster.addresses_of(node).into_iter().map(|(link, ip)| format!("r({link}) ip({ip}) "));
        store.set(key("ip"), addresses.collect::<String>().as_str());
        if store.get(&key("status")) != Some(&"joined".into()) {
            let count = store.get(&key("join_count")).and_then(|count| count.adjusted(1).ok());
            store.set(key("join_count"), count.unwrap_or(1u32.into()));
            store.set(key("status"), "joined");
        }
    }
}
