//! The fields in which release 0.5.0 sends and reads a node's faults. They travel beside the set, for a rolling upgrade.

use std::collections::BTreeSet;

use ringbeat_health::{Fault, FaultKind, FaultLevel};
use serde::{Deserialize, Serialize};

use crate::failures::cut;

/// A health report has a size limit.
const WARNINGS_MAX: usize = 4;

/// The field `faults`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HostFaults {
    network: NetworkFaults,
    disk_error: Option<String>,
}

/// Each pair is a link and a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct NetworkFaults {
    down: BTreeSet<u8>,
    silent: BTreeSet<(u8, String)>,
    flapping: BTreeSet<(u8, String)>,
    ring_blocked: BTreeSet<(u8, String)>,
    ring_unreachable: BTreeSet<String>,
    warnings: Vec<String>,
}

impl HostFaults {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The fields `faults` and `full_disks` for the faults of a node.
pub(crate) fn encode(faults: &[Fault], node: &str) -> (HostFaults, Vec<String>) {
    let (mut network, mut disk_error, mut full_disks) = (NetworkFaults::default(), None, Vec::new());
    for fault in faults {
        let path = fault.link.map(|link| (link, fault.subject.clone()));
        match fault.kind {
            FaultKind::LinkDown => network.down.extend(fault.link),
            FaultKind::LinkSilent => network.silent.extend(path),
            FaultKind::LinkFlapping => network.flapping.extend(path),
            FaultKind::RingPortBlocked => network.ring_blocked.extend(path),
            FaultKind::RingPathBlocked => _ = network.ring_unreachable.insert(fault.subject.clone()),
            FaultKind::DiskFull => full_disks.push(fault.subject.clone()),
            FaultKind::DiskFailing => disk_error = Some(fault.detail.clone()),
            _ if fault.level == FaultLevel::Notice || network.warnings.len() == WARNINGS_MAX => {}
            _ => network.warnings.push(cut(&fault.text(node)).to_owned()),
        }
    }
    (HostFaults { network, disk_error }, full_disks)
}

/// The faults of a node that runs 0.5.0.
pub(crate) fn decode(HostFaults { network, disk_error }: HostFaults, full_disks: Vec<String>) -> Vec<Fault> {
    let NetworkFaults { down, silent, flapping, ring_blocked, ring_unreachable, warnings } = network;
    let is_down =
        |link: u8| Fault::new(FaultKind::LinkDown).on_link(link).about("its port").with("cannot send");
    let mut faults: Vec<Fault> = down.into_iter().map(is_down).collect();
    for (kind, paths) in [
        (FaultKind::LinkSilent, silent),
        (FaultKind::LinkFlapping, flapping),
        (FaultKind::RingPortBlocked, ring_blocked),
    ] {
        faults.extend(paths.into_iter().map(|(link, peer)| Fault::new(kind).on_link(link).about(peer)));
    }
    faults
        .extend(ring_unreachable.into_iter().map(|peer| Fault::new(FaultKind::RingPathBlocked).about(peer)));
    faults.extend(warnings.into_iter().map(|text| Fault::new(FaultKind::DaemonWarning).with(text)));
    faults.extend(full_disks.into_iter().map(|directory| Fault::new(FaultKind::DiskFull).about(directory)));
    faults.extend(disk_error.map(|error| Fault::new(FaultKind::DiskFailing).with(error)));
    faults
}
