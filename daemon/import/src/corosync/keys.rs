//! Every key of corosync.conf(5) and votequorum(5) in Corosync 1.x, 2.x and 3.x, and what becomes of it.
//!
//! The tables of `docs/reference/corosync-conf.md` are generated from this one.

/// What becomes of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Support {
    /// It takes effect.
    Applied,
    /// Clients read it from cmap.
    Cmap,
    /// It has no effect, and the conversion says what stands in its place.
    Replaced,
}

/// Keys of one section that are treated alike.
#[derive(Debug, Clone, Copy)]
pub struct KeyGroup {
    /// The sections around them; empty at the top level.
    pub section: &'static str,
    /// Separated by spaces. A `*` stands for any text.
    pub keys: &'static str,
    /// What becomes of them.
    pub support: Support,
    /// Their effect, or their replacement.
    pub text: &'static str,
}

const fn applied(section: &'static str, keys: &'static str, text: &'static str) -> KeyGroup {
    KeyGroup { section, keys, support: Support::Applied, text }
}

const fn replaced(section: &'static str, keys: &'static str, text: &'static str) -> KeyGroup {
    KeyGroup { section, keys, support: Support::Replaced, text }
}

const INTERFACE: &str = "totem.interface";
const NODE: &str = "nodelist.node";
const SUBSYS: &str = "logging.logger_subsys";

/// All known keys. The first match counts.
pub const KEYS: &[KeyGroup] = &[
    applied("totem", "version", "must be 2"),
    applied("totem", "cluster_name", "`corosync.cluster_name`; in lower case, `cluster.name`"),
    KeyGroup {
        support: Support::Cmap,
        ..applied("totem", "cluster_uuid", "with a new key, marks a new cluster")
    },
    applied("totem", "config_version", "`cluster.version`"),
    applied("totem", "keyfile key", "`cluster.authkey`"),
    applied("totem", "token token_coefficient", "the timeout of each link, and `cluster.daemon_stall_ms`"),
    applied("totem", "transport", "`udp` sends the ring by multicast; `udpu` and `knet` by unicast"),
    applied("totem", "link_mode rrp_mode", "`ring.link_mode`"),
    applied("totem", "nodeid", "this node's id, if the file lists no nodes"),
    applied("totem", "clear_node_high_bit", "clears bit 31 of generated node ids"),
    applied(
        "totem",
        "join send_join merge downcheck fail_recv_const seqno_unchanged_const window_size max_messages \
         miss_count_const netmtu",
        "the `[ring]` key of that name, if the value is in its range",
    ),
    applied("totem", "knet_mtu", "`ring.netmtu`"),
    replaced(
        "totem",
        "secauth crypto_cipher crypto_hash crypto_model crypto_type crypto_accept crypto_compat",
        "heartbeats are always authenticated, and the ring is encrypted with AES-256-GCM",
    ),
    replaced(
        "totem",
        "token_retransmit token_retransmits_before_loss_const hold consensus max_network_delay \
         cancel_token_hold_on_retransmit",
        "heartbeats detect failures, and the ring's own timers follow from `token`",
    ),
    replaced(
        "totem",
        "token_warning heartbeat_failures_allowed",
        "heartbeats always run; `ringbeat link` shows their losses",
    ),
    replaced(
        "totem",
        "rrp_problem_count_timeout rrp_problem_count_threshold rrp_problem_count_mcast_threshold \
         rrp_token_expired_timeout rrp_autorecovery_check_timeout",
        "heartbeats watch each link, and a failed link recovers by itself",
    ),
    replaced(
        "totem",
        "ip_version",
        "a host name resolves to IPv4 if it can, else to IPv6; write addresses to choose",
    ),
    replaced("totem", "ip_dscp", "the ring's packets have no configurable DSCP"),
    replaced("totem", "threads", "one thread encrypts and sends the ring's packets"),
    replaced("totem", "vsftype", "quorum is always decided by votes"),
    replaced("totem", "block_unlisted_ips", "only the cluster's nodes are ever accepted"),
    replaced("totem", "knet_pmtud_interval", "packets are limited by the interface's MTU and by `knet_mtu`"),
    replaced(
        "totem",
        "knet_compression_model knet_compression_threshold knet_compression_level",
        "messages are not compressed",
    ),
    applied(INTERFACE, "linknumber ringnumber", "`link.id`"),
    applied(
        INTERFACE,
        "bindnetaddr broadcast",
        "the network on which nodes are discovered, if the file lists none",
    ),
    applied(
        INTERFACE,
        "mcastaddr ttl",
        "`link.mcastaddr` and `link.ttl`, unless the transport is `udpu` or `knet`",
    ),
    applied(INTERFACE, "mcastport", "`link.port`; the port below it is `link.ring_port`"),
    applied(INTERFACE, "knet_link_priority", "`link.priority`"),
    applied(
        INTERFACE,
        "member.memberaddr",
        "a `[[node]]`, if there is no `nodelist`; rings list their members in the same order",
    ),
    replaced(
        INTERFACE,
        "knet_ping_interval knet_ping_timeout knet_ping_precision knet_pong_count",
        "the link's heartbeat interval and timeout follow from `token`",
    ),
    replaced(INTERFACE, "knet_transport", "all links use UDP"),
    applied(NODE, "ring*_addr", "`node.addresses`"),
    applied(NODE, "name", "`node.name`"),
    applied(NODE, "nodeid", "`node.nodeid`"),
    applied(NODE, "quorum_votes", "`node.votes`"),
    applied(NODE, "ringbeat_id", "`node.id`; not a key of Corosync"),
    applied("quorum", "provider", "`corosync_votequorum`; votes are counted without it too"),
    applied(
        "quorum",
        "expected_votes two_node wait_for_all last_man_standing last_man_standing_window auto_tie_breaker \
         auto_tie_breaker_node allow_downscale expected_votes_tracking",
        "the `[quorum]` key of that name",
    ),
    applied("quorum", "votes", "this node's votes, if the file lists no nodes"),
    applied(
        "quorum.device",
        "votes timeout sync_timeout master_wins",
        "the `[quorum.device]` key of that name",
    ),
    KeyGroup {
        section: "quorum.device",
        keys: "model net.* heuristics.*",
        support: Support::Cmap,
        text: "read by corosync-qdevice",
    },
    applied("logging", "to_stderr to_syslog", "`logging.stderr` and `logging.syslog`"),
    applied(
        "logging",
        "to_logfile to_file logfile logfile_priority",
        "`logging.file` and `logging.file_priority`",
    ),
    applied("logging", "syslog_facility syslog_priority fileline", "the `[logging]` key of that name"),
    applied("logging", "debug timestamp", "`logging.level` and `logging.timestamps`"),
    replaced("logging", "function_name", "each line names its module; `fileline` adds the source line"),
    replaced("logging", "blackbox", "`corosync-blackbox` always shows the recent events"),
    replaced("logging", "tags syslog_level", "`debug: trace` logs everything"),
    replaced("logging", "logging_daemon.* logger.*", "other daemons keep their own log settings"),
    applied(SUBSYS, "subsys debug", "`[logging.subsystems]`"),
    replaced(SUBSYS, "tags", "`debug: trace` logs everything"),
    replaced(
        SUBSYS,
        "to_stderr to_syslog to_logfile logfile logfile_priority syslog_facility syslog_priority",
        "all subsystems share the destinations and priorities of `logging`",
    ),
    applied("uidgid", "uid gid", "`corosync.users` and `corosync.groups`"),
    applied("aisexec", "user group", "the same; the daemon itself runs as root"),
    applied("service", "name ver", "`pacemaker` with `ver: 0` sets `corosync.start_pacemaker`"),
    replaced(
        "service",
        "use_logd use_mgmtd clustername",
        "Pacemaker reads its options from /etc/default/pacemaker",
    ),
    replaced("amf", "mode", "there is no AMF service; Pacemaker or Ringbeat manages the resources"),
    replaced("event", "*", "there is no OpenAIS event service"),
    applied("system", "sched_rr", "`cluster.realtime`"),
    replaced("system", "priority move_to_root_cgroup", "`sched_rr` and the systemd unit set the scheduling"),
    replaced("system", "qb_ipc_type", "clients always connect through shared memory"),
    replaced("qb", "ipc_type", "clients always connect through shared memory"),
    replaced("system", "state_dir", "the state is in /var/lib/ringbeat, or in `ringbeat.state`"),
    replaced("system", "allow_knet_handle_fallback", "`ringbeat.datapath` falls back to sockets by default"),
    replaced(
        "resources",
        "watchdog_device watchdog_timeout",
        "use sbd with Pacemaker, or `ringbeat.watchdog` for Ringbeat's resources",
    ),
    replaced(
        "resources",
        "system.* process.*",
        "memory, load and processes are not monitored; use a health resource",
    ),
    replaced(
        "nozzle",
        "name ipaddr ipprefix macaddr",
        "there is no tunnel device; use the links' own addresses",
    ),
    replaced("", "compatibility", "Ringbeat talks to no version of Corosync or OpenAIS"),
    applied(
        "ringbeat",
        "node state control datapath realtime kernel_pacing daemon_stall_ms watchdog sysrq",
        "the `[cluster]` key of that name; Corosync ignores this section",
    ),
    applied("ringbeat", "http_listen", "`http.listen`"),
];

impl KeyGroup {
    /// The keys with their sections.
    pub fn paths(&self) -> impl Iterator<Item = String> {
        let section = self.section;
        self.keys
            .split(' ')
            .map(move |key| if section.is_empty() { key.to_owned() } else { format!("{section}.{key}") })
    }

    fn has(&self, path: &str) -> bool {
        let key = match self.section {
            "" => Some(path),
            section => path.strip_prefix(section).and_then(|rest| rest.strip_prefix('.')),
        };
        let matches = |key: &str, pattern: &str| match pattern.split_once('*') {
            Some((head, tail)) => key.strip_prefix(head).is_some_and(|rest| rest.ends_with(tail)),
            None => key == pattern,
        };
        key.is_some_and(|key| self.keys.split(' ').any(|pattern| matches(key, pattern)))
    }
}

pub(super) fn find(path: &str) -> Option<&'static KeyGroup> {
    KEYS.iter().find(|group| group.has(path))
}

/// Whether Corosync or Ringbeat defines the key's top-level section. Any other belongs to a client.
pub(super) fn is_in_known_section(path: &str) -> bool {
    let top = path.split('.').next();
    matches!(top, Some("runtime" | "stats" | "internal_configuration"))
        || KEYS.iter().any(|group| group.section.split('.').next() == top)
}

/// The known key that this one may be a misspelling of.
pub(super) fn nearest(path: &str) -> Option<String> {
    let close = KEYS.iter().flat_map(KeyGroup::paths).filter(|known| known.len().abs_diff(path.len()) <= 2);
    close.map(|known| (strsim::osa_distance(path, &known), known)).min().filter(|it| it.0 <= 2).map(|it| it.1)
}
