//! BIRD with a BFD session to each peer on each heartbeat link, without authentication.
//!
//! BFD only detects. As in Ringbeat, a node has failed when its sessions on all links are down.

use std::{collections::BTreeSet, fmt::Write as _, fs, net::Ipv4Addr, time::Duration};

use anyhow::Result;
use ringbeat_config::Profile;

use super::{Engine, FailureReport, FailureWatch, timers, version_of, watch_log};
use crate::{Lab, Node, bench::peers::wait_until};

const PROGRAM: &str = "bird";
const SOCKET: &str = "/run/bird.ctl";

/// With the interval and multiplier of this profile.
pub(super) struct Bird(pub(super) Profile);

impl Engine for Bird {
    fn label(&self) -> String {
        format!("BIRD BFD, {}", timers(self.0))
    }

    fn version(&self) -> Result<String> {
        version_of(PROGRAM, "--version")
    }

    fn timeout(&self) -> Duration {
        self.heartbeat() * self.0.count()
    }

    fn heartbeat(&self) -> Duration {
        Duration::from_micros(self.0.interval_us().into())
    }

    fn daemon(&self) -> &'static str {
        PROGRAM
    }

    fn start_node(&self, lab: &Lab, node: &Node<'_>) -> Result<()> {
        let mut neighbours = String::new();
        for peer in lab.nodes().filter(|peer| peer.name() != node.name()) {
            for link in 0..lab.spec().links {
                _ = writeln!(neighbours, "    neighbor {};", peer.address(link)?);
            }
        }
        let (id, interval_us, multiplier) = (node.address(0)?, self.0.interval_us(), self.0.count());
        let configuration = format!(
            "router id {id};
log stderr all;
protocol device {{}}
protocol bfd {{
    debug {{ events }};
    interface \"hb*\" {{ interval {interval_us} us; multiplier {multiplier}; idle tx interval 50 ms; }};
{neighbours}}}
"
        );
        let path = node.etc().join("bird.conf");
        fs::write(&path, configuration)?;
        // BIRD has no setting for its priority.
        let line =
            ["chrt", "--rr", "99", "/usr/sbin/bird", "-f", "-s", SOCKET, "-c", &path.to_string_lossy()];
        node.start_program(PROGRAM, &line).map(drop)
    }

    fn settle(&self, lab: &Lab) -> Result<()> {
        let sessions = usize::from(lab.spec().nodes - 1) * usize::from(lab.spec().links);
        lab.nodes().try_for_each(|node| {
            wait_until("all BFD sessions are up", || {
                let output = node.output("/usr/sbin/birdc", &["-s", SOCKET, "show", "bfd", "sessions"])?;
                Ok(String::from_utf8_lossy(&output.stdout).matches(" Up ").count() == sessions)
            })
        })
    }

    fn watch(&self, lab: &Lab, node: &Node<'_>) -> Result<Box<dyn FailureWatch>> {
        let mut sessions = DownSessions { links: lab.spec().links.into(), down: BTreeSet::new() };
        watch_log(node.program_log(PROGRAM), move |at_ns, line| {
            Some(FailureReport { at_ns, node: Some(sessions.lost_node(line)?) })
        })
    }
}

/// The neighbours whose session has gone down, by the log.
struct DownSessions {
    links: usize,
    down: BTreeSet<Ipv4Addr>,
}

impl DownSessions {
    /// The node whose last session this line takes down. A node's addresses end in its id.
    fn lost_node(&mut self, line: &str) -> Option<u8> {
        let (address, states) = line.split_once("Session to ")?.1.split_once(" changed state from ")?;
        let neighbour: Ipv4Addr = address.parse().ok()?;
        if states.ends_with(" to Up") {
            self.down.remove(&neighbour);
            return None;
        }
        let node = neighbour.octets()[3];
        let is_new = self.down.insert(neighbour);
        (is_new && self.down.iter().filter(|it| it.octets()[3] == node).count() == self.links).then_some(node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_lost_with_its_last_session() {
        let mut sessions = DownSessions { links: 2, down: BTreeSet::new() };
        let mut change = |address: &str, states: &str| {
            sessions.lost_node(&format!("bird: bfd1: Session to {address} changed state from {states}"))
                == Some(2)
        };
        assert!(!change("10.77.0.2", "Up to Down") && !change("10.77.1.3", "Up to Down"));
        assert!(!change("10.77.0.2", "Init to Up") && !change("10.77.1.2", "Up to Down"));
        assert!(change("10.77.0.2", "Up to Down"));
        assert!(!change("10.77.0.2", "Down to Init"), "it is lost once");
    }
}
