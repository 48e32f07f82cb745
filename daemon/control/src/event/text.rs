//! The `text` field of an event. Programs parse it, so its wording is fixed; [`Message`](super::Message) is for people.

use std::time::Duration;

use super::{Event, LinkUpCause};

impl Event {
    /// The `text` of a record with this event about `node`.
    pub fn text(&self, node: &str) -> Option<String> {
        let text = match self {
            Self::Handover { ms } => format!("this daemon may be away for {ms} ms"),
            Self::ConfigChanged { version, author, reason, .. } => format!("{version} by {author}: {reason}"),
            Self::Keys { used, accepted } if accepted.is_empty() => format!("uses {used}"),
            Self::Keys { used, accepted } => format!("uses {used}, accepts {}", accepted.join(" and ")),
            Self::LinkUp { cause: LinkUpCause::First } => "first".to_owned(),
            Self::LinkUp { cause: LinkUpCause::Recovered } => "recovered".to_owned(),
            Self::LinkUp { cause: LinkUpCause::Damped } => "damped".to_owned(),
            Self::PeerRunning { was_failed: true } => "it had counted as failed".to_owned(),
            Self::PeerRestarted { previous } | Self::IncarnationRolledBack { previous } => {
                format!("after {previous}")
            }
            Self::NodePaused { ms } => format!("{ms} ms"),
            Self::FailoverWaits { wait_ms, .. } => format!("{wait_ms} ms"),
            Self::DuplicateSelf => {
                "another machine runs with this node's id; this one takes no part until it is restarted"
                    .to_owned()
            }
            Self::DuplicatePeer { superseded } => {
                format!("two machines have this id; {superseded} is ignored")
            }
            Self::ConfigDiffers { version, digest: 0 } => {
                format!("it runs config version {version} in an older build, with which no view is shared")
            }
            Self::ConfigDiffers { version, digest } => format!(
                "it runs config version {version}, content {digest:08x}: nodes, votes, lease or addresses differ"
            ),
            Self::Announce { grant_wait_us: us } => format!("grants wait {}.{:03} ms", us / 1000, us % 1000),
            Self::RingUnreachable { ports } => {
                let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
                format!(
                    "{node} answers heartbeats but not on the ring's UDP port {}; open it in the firewalls of {node} and of this node",
                    ports.join(" or ")
                )
            }
            Self::QuorumGained { rule, votes, expected, needed, needs_fencing: true } => format!(
                "{rule}: {votes} of {expected} votes, {needed} needed; what others hold can be taken over only after fencing them"
            ),
            Self::QuorumGained { rule, votes, expected, needed, .. }
            | Self::QuorumLost { rule, votes, expected, needed } => {
                format!("{rule}: {votes} of {expected} votes, {needed} needed")
            }
            Self::QuorumJoint { from, to } | Self::QuorumChanged { from, to } => {
                format!("version {from} to {to}")
            }
            Self::LeaseLost => "no quorum grants it".to_owned(),
            Self::GateClosed { first_pass_ns, last_pass_ns } => {
                format!("first pass {first_pass_ns}, last pass {last_pass_ns}")
            }
            Self::AddressAdded { was_removed: true } => "it had been taken away".to_owned(),
            Self::AddressConflict { mac } => {
                format!("{mac} says that it has this address; it is not fought over")
            }
            Self::Ordered { action, target: Some(target), reason, .. } => {
                format!("{action} {target}: {reason}")
            }
            Self::Ordered { action, target: None, reason, .. } => format!("{action}: {reason}"),
            Self::ResourceStarted { from: Some(from) } => format!("it was on {from}"),
            Self::ResourceFailed { action, reason, .. } => {
                format!("{} has failed: {reason}", action.as_deref().unwrap_or("it"))
            }
            Self::ServiceDied { exit, restart_in_ms: Some(ms) } => {
                format!("{exit}; again in {:?}", Duration::from_millis(*ms))
            }
            Self::ServiceDied { exit, restart_in_ms: None } => format!("{exit}; it stays down"),
            Self::ServiceRestarted { pid } => format!("process {pid}"),
            Self::FenceDeviceFailed { tested_from, error } => format!("tested from {tested_from}: {error}"),
            Self::FenceDeviceRecovered { tested_from } => format!("tested from {tested_from}"),
            Self::WatchdogArmed { device, timeout_s } => format!("{device}, {timeout_s} s"),
            Self::LinkDatapath { reason: text }
            | Self::SoleSurvivor { warning: text }
            | Self::AddressFailed { reason: text }
            | Self::AddressStuck { reason: text }
            | Self::ClientNetworkLost { interface: text }
            | Self::ClientNetworkRestored { interface: text }
            | Self::Done { action: text }
            | Self::FaultBegan { problem: text, .. }
            | Self::FaultEnded { problem: text, .. }
            | Self::ResourceNowhere { reason: text }
            | Self::FencingFailed { reason: text } => text.clone(),
            _ => return None,
        };
        Some(text).filter(|text| !text.is_empty())
    }
}
