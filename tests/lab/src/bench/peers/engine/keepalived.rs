//! keepalived with one VRRP version 3 instance on the service network. The settings follow keepalived.conf(5).

use std::{fmt::Write as _, fs, time::Duration};

use anyhow::{Context as _, Result};

use super::{Engine, FailureReport, FailureWatch, version_of, watch_log};
use crate::{Lab, Node, bench::peers::wait_until, web};

const PROGRAM: &str = "keepalived";
/// A backup waits a further (256 - priority) / 256 of an advert interval. So the priorities are high, and far enough apart
/// that two backups do not take over together.
const PRIORITIES: [u8; 3] = [254, 240, 200];
const BECOMES_MASTER: &str = "Entering MASTER STATE";

pub(super) struct Keepalived {
    pub(super) advert_ms: u32,
    /// Missed adverts after which the master is down.
    pub(super) adverts: u32,
    /// A lost session raises the priority, which shortens only the skew: keepalived still waits for the missed adverts.
    pub(super) has_bfd: bool,
}

impl Keepalived {
    fn configuration(&self, priority: u8, peers: &[String]) -> String {
        let (mut sessions, mut tracks) = (String::new(), String::new());
        for (index, peer) in peers.iter().enumerate().filter(|_| self.has_bfd) {
            _ = writeln!(
                sessions,
                "bfd_instance peer{index} {{\nneighbor_ip {peer}\nmin_rx 1\nmin_tx 1\nmultiplier 5\nvrrp\n}}"
            );
            _ = writeln!(tracks, "track_bfd {{\npeer{index} weight -14 reverse\n}}");
        }
        // Its real-time priority is the highest below the client's.
        let (advert_s, adverts, address) = (f64::from(self.advert_ms) / 1000.0, self.adverts, web::ADDRESS);
        // The default of vrrp_rlimit_rttime would kill the process during a stall of 10 ms. The lower_prio and higher_prio
        // keys repair the clients' ARP caches at once if there have been two masters.
        format!(
            "global_defs {{
    vrrp_version 3
    vrrp_rt_priority 89
    bfd_rt_priority 89
    bfd_rlimit_rttime 1000000
    vrrp_rlimit_rttime 1000000
    vrrp_no_swap
    vrrp_garp_master_repeat 5
    vrrp_garp_master_delay 1
    vrrp_garp_lower_prio_repeat 5
    vrrp_higher_prio_send_advert true
}}
{sessions}vrrp_instance bench {{
    {tracks}
    state BACKUP
    nopreempt
    interface svc0
    virtual_router_id 77
    priority {priority}
    advert_int {advert_s}
    down_timer_adverts {adverts}
    virtual_ipaddress {{
        {address}/24
    }}
}}
"
        )
    }
}

impl Engine for Keepalived {
    fn label(&self) -> String {
        let bfd = if self.has_bfd { ", BFD" } else { "" };
        format!("keepalived, {} ms × {}{bfd}", self.advert_ms, self.adverts)
    }

    fn version(&self) -> Result<String> {
        version_of(PROGRAM, "--version")
    }

    fn timeout(&self) -> Duration {
        self.heartbeat() * self.adverts
    }

    fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.advert_ms.into())
    }

    fn daemon(&self) -> &'static str {
        PROGRAM
    }

    fn start_node(&self, lab: &Lab, node: &Node<'_>) -> Result<()> {
        let priority = PRIORITIES.get(usize::from(node.id()?) - 1).context("too many nodes")?;
        let path = node.etc().join("keepalived.conf");
        let peers = lab.nodes().filter(|peer| peer.name() != node.name()).map(|peer| peer.address(0));
        fs::write(&path, self.configuration(*priority, &peers.collect::<Result<Vec<_>>>()?))?;
        let file = format!("--use-file={}", path.display());
        let line = ["/usr/sbin/keepalived", "--dont-fork", "--log-console", "--no-syslog", &file];
        node.start_program(PROGRAM, &line).map(drop)
    }

    fn settle(&self, lab: &Lab) -> Result<()> {
        wait_until("keepalived has one master and two backups", || {
            let mut states = Vec::new();
            for node in lab.nodes() {
                let log = fs::read_to_string(node.program_log(PROGRAM))?;
                let Some((_, log)) = log.rsplit_once("Starting Keepalived") else { return Ok(false) };
                let is_up =
                    |peer: usize| last_word(log, &format!("BFD instance peer{peer} is ")) == Some("UP");
                let state =
                    last_word(log, "(bench) Entering ").filter(|_| !self.has_bfd || (0..2).all(is_up));
                states.extend(state.map(str::to_owned));
            }
            states.sort();
            Ok(states == ["BACKUP", "BACKUP", "MASTER"])
        })
    }

    fn watch(&self, _: &Lab, node: &Node<'_>) -> Result<Box<dyn FailureWatch>> {
        watch_log(node.program_log(PROGRAM), |at_ns, line| {
            line.contains(BECOMES_MASTER).then_some(FailureReport { at_ns, node: None })
        })
    }
}

/// The word after the last occurrence of `prefix`.
fn last_word<'a>(log: &'a str, prefix: &str) -> Option<&'a str> {
    log.rsplit_once(prefix)?.1.split_whitespace().next()
}
