//! What becomes of the keywords that are not converted.

use super::syntax::Statement;
use crate::draft::Findings;
use crate::error::ImportError;

#[derive(Clone, Copy)]
enum Fate {
    /// The import fails, with this help.
    Refused(&'static str),
    /// Marked FILL IN, because a failover depends on it.
    Lost,
    /// Listed as a difference.
    Noted,
    /// Ringbeat behaves the same without it.
    Unneeded,
}

/// Keywords, their fate and the reason. A `*` matches any prefix or suffix. The first match counts.
const KEYWORDS: &[(&str, Fate, &str)] = &[
    ("virtual_server virtual_server_group", Fate::Unneeded, "keepalived still reads this block itself"),
    (
        "use_ipvlan",
        Fate::Lost,
        "the addresses go on the parent interface; correct each [[track]] and script that names the ipvlan",
    ),
    (
        "net_namespace vrf",
        Fate::Refused("remove it, and start ringbeatd in that namespace or VRF"),
        "the daemon serves only the network that it is started in",
    ),
    (
        "virtual_router_id version vrrp_version native_ipv6 mcast_dst_ip vrrp_mcast_group* unicast_ttl \
         unicast_fault_no_peer *check_unicast_src old_unicast_checksum *skip_check_adv_addr *lower_prio_no_advert \
         *higher_prio_send_advert kernel_rx_buf_size vrrp_rx_bufs* log_unknown_vrids disable_local_igmp accept \
         vmac_* vrrp_vmac_*",
        Fate::Unneeded,
        "Ringbeat does not speak VRRP on the wire, so every router of the instance must run Ringbeat",
    ),
    ("authentication", Fate::Unneeded, "the cluster's key authenticates heartbeats"),
    (
        "garp_* vrrp_garp_* vrrp_gna_interval vrrp_min_garp",
        Fate::Unneeded,
        "addresses are announced seven times after a takeover, and then every 5 s",
    ),
    (
        "vrrp_strict strict_mode no_accept",
        Fate::Noted,
        "Ringbeat adds no firewall rules, so the holder accepts packets to the floating IP",
    ),
    (
        "notification_email* smtp_* no_email_faults",
        Fate::Noted,
        "Ringbeat sends no mail; send it from an [[alert]] script",
    ),
    (
        "enable_snmp* enable_traps snmp_socket enable_dbus dbus_*",
        Fate::Noted,
        "use the Prometheus metrics or events",
    ),
    (
        "fifo_write* *notify_priority_changes notify_deleted \
         notify_master_rx_lower_pri",
        Fate::Noted,
        "there is no such notification; follow `ringbeat events`, or use an [[alert]]",
    ),
    (
        "enable_script_security",
        Fate::Noted,
        "only the import checks the permissions of scripts; let only root write to them",
    ),
    (
        "static_ipaddress static_routes static_rules track_group",
        Fate::Lost,
        "move these to the host's network configuration, because keepalived removes them when it stops",
    ),
    (
        "track_bfd bfd_instance track_src_ip",
        Fate::Lost,
        "this kind of tracking is not converted; write a [[track]] with a command",
    ),
    (
        "startup_script* shutdown_script* vrrp_startup_delay",
        Fate::Lost,
        "use ExecStartPre or ExecStopPost in a drop-in for ringbeatd.service",
    ),
    ("interface_up_down_delays", Fate::Lost, "set rise and fall in the interface's [[track]]"),
    ("linkbeat_* dynamic_interfaces promote_secondaries", Fate::Unneeded, "the daemon does this by itself"),
    (
        "router_id lvs_* checker_* bfd_* *process_name process_names *_priority *_no_swap *_cpu_affinity \
         vrrp_rlimit* *_rcv_bufs *_rcv_bufs_force min_auto_priority_delay instance use_pid_dir child_wait_time \
         umask random_seed reload_* include_check config_save_dir tmp_config_directory data_use_instance debug \
         vrrp_iptables vrrp_ipsets nftables* namespace_with_ipsets net_namespace_ipvs rs_init_notifies \
         no_checker_emails SSL",
        Fate::Unneeded,
        "it concerns only keepalived's own processes",
    ),
];

/// Lists or refuses a statement that the reader has no use for. `section` is empty at the top of the file.
pub(super) fn unconverted(
    section: &str,
    statement: &Statement,
    findings: &mut Findings,
) -> Result<(), ImportError> {
    let (at, keyword) = (&statement.at, statement.keyword());
    let key = if section.is_empty() { keyword.to_owned() } else { format!("{section}: {keyword}") };
    let matches = |pattern: &str| match (pattern.strip_prefix('*'), pattern.strip_suffix('*')) {
        (Some(suffix), _) => keyword.ends_with(suffix),
        (_, Some(prefix)) => keyword.starts_with(prefix),
        _ => keyword == pattern,
    };
    match KEYWORDS.iter().find(|(patterns, ..)| patterns.split_whitespace().any(matches)) {
        Some((_, Fate::Refused(help), why)) => {
            return Err(at.error(
                "import.unsupported",
                format!("`{keyword}` is not supported: {why}"),
                *help,
            ));
        }
        Some((_, Fate::Lost, _)) if keyword.starts_with("static_") && statement.block.is_empty() => {
            findings.unneeded(at, &key, "the block is empty")
        }
        Some((_, Fate::Lost, why)) => findings.lost(at, &key, *why),
        Some((_, Fate::Noted, why)) => findings.note(at, &key, *why),
        Some((_, Fate::Unneeded, why)) => findings.unneeded(at, &key, *why),
        None => findings.note(at, &key, "this keyword is not known in this place, and has no effect"),
    }
    Ok(())
}
