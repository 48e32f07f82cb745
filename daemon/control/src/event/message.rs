//! An event as a sentence, for the log, `events`, `why` and `top`.

use std::fmt::{self, Display, Formatter};

use super::{Event, LinkUpCause, ScriptEvent};
use crate::EventRecord;

/// Displays an event as one sentence. It may quote users' text, so a terminal needs it escaped.
#[derive(Clone, Copy, Debug)]
pub struct Message<'a>(pub(crate) &'a EventRecord);

/// Displays `: text`, or nothing for an empty text.
struct Detail<'a>(&'a str);

impl Display for Detail<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() { Ok(()) } else { write!(f, ": {}", self.0) }
    }
}

impl Display for Message<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let record = self.0;
        let node = record.node.as_deref().unwrap_or("this node");
        let resource = record.resource.as_deref().unwrap_or_default();
        let address = record.address.as_deref().unwrap_or_default();
        let link = record.link.unwrap_or_default();
        match &record.details {
            Event::DaemonStarted { version, graceful } => {
                let how = if *graceful { "completed a graceful restart" } else { "started" };
                write!(f, "ringbeatd {version} {how} on {node}")
            }
            Event::DaemonStopping => write!(f, "{node} began a clean shutdown"),
            Event::Handover { ms } => {
                write!(f, "graceful restart announced: the daemon has {ms} ms to return")
            }
            Event::ConfigChanged { version, author, reason, .. } => {
                write!(f, "{author} changed the cluster configuration to version {version}{}", Detail(reason))
            }
            Event::Reloaded { version, applied, needs_restart } => {
                let applied = if applied.is_empty() { "nothing".to_owned() } else { applied.join(", ") };
                write!(f, "reloaded version {version} of the node configuration, and applied {applied}")?;
                match &needs_restart[..] {
                    [] => Ok(()),
                    keys => write!(f, "; a restart is needed for {}", keys.join(", ")),
                }
            }
            Event::ReloadFailed { reason } => write!(f, "the reload changed nothing{}", Detail(reason)),
            Event::Keys { used, accepted } if accepted.is_empty() => write!(f, "uses key {used}"),
            Event::Keys { used, accepted } => {
                write!(f, "uses key {used} and accepts {}", accepted.join(", "))
            }

            Event::LinkLate => write!(f, "{node} missed the heartbeat timeout on link {link}"),
            Event::LinkDown => write!(f, "link {link} to {node} is down"),
            Event::LinkUp { cause: LinkUpCause::First } => write!(f, "link {link} to {node} is up"),
            Event::LinkUp { .. } => write!(f, "link {link} to {node} is up again"),
            Event::OwnLinkDown => {
                write!(f, "link {link} is down on this node; check its cable and interface")
            }
            Event::OwnLinkUp => write!(f, "link {link} is up again on this node"),
            Event::LinkDatapath { reason } => {
                write!(f, "the datapath of link {link} changed{}", Detail(reason))
            }
            Event::Alone => f.write_str("all links of this node are down; check its network"),
            Event::NotAlone => f.write_str("this node has a working link again"),

            Event::PeerUp => write!(f, "{node} answers heartbeats"),
            Event::PeerDown { missed, links } => {
                match missed {
                    0 => write!(f, "{node} stopped answering heartbeats")?,
                    1 => write!(f, "{node} missed 1 heartbeat")?,
                    _ => write!(f, "{node} missed {missed} heartbeats")?,
                }
                match links {
                    0 | 1 => f.write_str(" on the only link"),
                    2 => f.write_str(" on both links"),
                    _ => write!(f, " on all {links} links"),
                }
            }
            Event::PeerGone => {
                write!(f, "the daemon on {node} exited without a clean shutdown; its kernel still answers")
            }
            Event::PeerStalled => write!(f, "the daemon on {node} is stalled; its kernel still answers"),
            Event::PeerFailed => {
                write!(f, "the daemon on {node} stalled for longer than daemon_stall_ms and counts as failed")
            }
            Event::PeerRunning { .. } => write!(f, "the daemon on {node} runs again after a stall"),
            Event::PeerLeaving => write!(f, "{node} announced a clean shutdown"),
            Event::PeerLeft => write!(f, "{node} shut down cleanly"),
            Event::PeerHandover => write!(f, "{node} began a graceful restart"),
            Event::PeerHandoverDone => write!(f, "{node} completed its graceful restart"),
            Event::PeerRestarted { .. } => write!(f, "the daemon on {node} was restarted"),
            Event::NodePaused { ms } => write!(f, "{node} was paused for {ms} ms"),
            Event::FailoverWaits { wait_ms, pause } => {
                write!(f, "the failover waits until {node} has been silent for {wait_ms} ms, because ")?;
                match pause {
                    Some(pause) => write!(f, "{} was once paused for {} ms", pause.node, pause.ms),
                    None => f.write_str("this hypervisor is known for long pauses"),
                }
            }
            Event::DuplicateSelf => f.write_str(
                "another machine uses this node's id; stop that machine, then restart the daemon here",
            ),
            Event::DuplicatePeer { .. } => {
                write!(f, "two machines use the id of {node}; look for a cloned disk or image")
            }
            Event::IncarnationRolledBack { .. } => {
                write!(f, "the start counter of {node} went backwards; its disk may have been restored")
            }
            Event::ConfigDiffers { version, digest: 0 } => {
                write!(
                    f,
                    "{node} runs an incompatible older build (configuration version {version}); upgrade it"
                )
            }
            Event::ConfigDiffers { version, .. } => write!(
                f,
                "ringbeat.toml on {node} (version {version}) differs in nodes, votes, lease or addresses"
            ),

            Event::Announce { grant_wait_us: 0 } => f.write_str("new membership proposed"),
            Event::Announce { grant_wait_us: us } => {
                write!(
                    f,
                    "new membership proposed; earlier leases expire in {}.{} ms",
                    us / 1000,
                    us / 100 % 10
                )
            }
            Event::Install { members, joined, left } => {
                let word = if joined.is_empty() && left.is_empty() {
                    "membership confirmed"
                } else {
                    "new membership"
                };
                write!(f, "{word}: {}", members.join(", "))?;
                for (names, verb) in [(left, "left"), (joined, "joined")] {
                    if !names.is_empty() {
                        write!(f, " ({} {verb})", names.join(", "))?;
                    }
                }
                Ok(())
            }
            Event::RingFormed => f.write_str("the ring is operational"),
            Event::RingLost => f.write_str("the ring lost its token and is forming again"),
            Event::RingUnreachable { .. } => f.write_str(&record.details.text(node).unwrap_or_default()),
            Event::RingReachable => write!(f, "{node} answers on the ring's port again"),
            Event::QuorumGained { votes, expected, needed, needs_fencing, .. } => {
                write!(f, "quorum gained: {votes} of {expected} votes, {needed} needed")?;
                if *needs_fencing {
                    f.write_str("; no majority, so a failover needs fencing")
                } else {
                    Ok(())
                }
            }
            Event::QuorumLost { votes, expected, needed, .. } => {
                write!(f, "quorum lost: {votes} of {expected} votes, {needed} needed")
            }
            Event::QuorumJoint { from, to } => {
                write!(f, "began changing the node configuration from version {from} to {to}")
            }
            Event::QuorumChanged { from, to } => {
                write!(f, "changed the node configuration from version {from} to {to}")
            }
            Event::SoleSurvivor { warning } => f.write_str(warning),
            Event::LeaseGained => write!(f, "{node} holds its lease and may serve"),
            Event::LeaseLost => {
                write!(
                    f,
                    "the lease of {node} expired; its floating IPs and lease-protected services are silenced"
                )
            }

            Event::GateOpened => write!(f, "{address} answers on {node}"),
            Event::GateClosed { .. } => write!(f, "{address} no longer answers on {node}"),
            Event::AddressAdded { was_removed: false } => write!(f, "{address} added on {node}"),
            Event::AddressAdded { was_removed: true } => {
                write!(f, "{address} added again on {node} after another program removed it")
            }
            Event::AddressRemoved => write!(f, "{address} removed on {node}"),
            Event::AddressFailed { reason } => write!(f, "{address} failed on {node}{}", Detail(reason)),
            Event::AddressStuck { reason } => {
                write!(f, "cannot remove {address} on {node}, so it stays blocked{}", Detail(reason))
            }
            Event::AddressConflict { mac } => {
                write!(f, "address conflict: the host with MAC {mac} also uses {address}")
            }
            Event::ClientNetworkLost { interface } => {
                write!(f, "{node} is cut off from the client network on {interface}")
            }
            Event::ClientNetworkRestored { interface } => {
                write!(f, "{node} reaches the client network on {interface} again")
            }

            Event::Ordered { action, target: Some(target), reason, .. } if resource.is_empty() => {
                write!(f, "dispatched to {node}: {action} {target} ({reason})")
            }
            Event::Ordered { action, target: Some(target), reason, .. } => {
                write!(f, "dispatched to {node}: {action} {target} for {resource} ({reason})")
            }
            Event::Ordered { action, reason, .. } if resource.is_empty() => {
                write!(f, "dispatched to {node}: {action} ({reason})")
            }
            Event::Ordered { action, reason, .. } => {
                write!(f, "dispatched to {node}: {action} {resource} ({reason})")
            }
            Event::ResourceStarted { from: Some(from) } => {
                write!(f, "{resource} started on {node} (was on {from})")
            }
            Event::ResourceStarted { from: None } => write!(f, "{resource} started on {node}"),
            Event::ResourceStopped => write!(f, "{resource} stopped on {node}"),
            Event::Done { action } if action == "promote" || action == "demote" => {
                write!(f, "{resource} {action}d on {node}")
            }
            Event::Done { action } => write!(f, "{action} of {resource} succeeded on {node}"),
            Event::ResourceFailed { action: Some(action), reason, .. } => {
                write!(f, "{action} of {resource} failed on {node}{}", Detail(reason))
            }
            Event::ResourceFailed { reason, .. } => {
                write!(f, "{resource} failed on {node}{}", Detail(reason))
            }
            Event::ResourceNowhere { reason } => write!(f, "{resource} cannot be placed{}", Detail(reason)),
            Event::ServiceDied { exit, restart_in_ms } => {
                write!(f, "the process of {resource} on {node} {exit}")?;
                restart_in_ms.map_or(Ok(()), |ms| write!(f, "; restarting in {ms} ms"))
            }
            Event::ServiceRestarted { pid } => write!(f, "{resource} restarted on {node} as process {pid}"),
            Event::ServiceKilled => write!(f, "{resource} did not stop in time on {node}, and was killed"),

            Event::Fenced => write!(f, "{node} was fenced"),
            Event::FencingFailed { reason } => write!(f, "fencing of {node} failed{}", Detail(reason)),
            Event::FenceDeviceFailed { tested_from, error } => {
                write!(f, "fence device {resource} failed its test from {tested_from}{}", Detail(error))
            }
            Event::FenceDeviceRecovered { tested_from } => {
                write!(f, "fence device {resource} passed its test from {tested_from} again")
            }
            Event::WatchdogArmed { device, timeout_s } => {
                write!(f, "watchdog {device} armed with a timeout of {timeout_s} s")
            }
            Event::WatchdogDisarmed => f.write_str("watchdog disarmed"),
            Event::FaultBegan { problem, .. } => f.write_str(problem),
            Event::FaultEnded { problem, .. } => write!(f, "ended: {problem}"),

            Event::Unknown if ScriptEvent::of(record).is_some() => {
                f.write_str(record.text.as_deref().unwrap_or_default())
            }
            Event::Unknown => {
                f.write_str(&record.kind)?;
                let subjects = [&record.node, &record.resource, &record.address, &record.view];
                subjects.into_iter().flatten().try_for_each(|subject| write!(f, " {subject}"))?;
                Detail(record.text.as_deref().unwrap_or_default()).fmt(f)
            }
        }
    }
}
