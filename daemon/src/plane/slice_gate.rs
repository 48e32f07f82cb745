//! The gate of services on a cgroup: the slice of systemd units, or the daemon's own. The pins of both are named alike, and are kept and
//! removed by the same rules.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

use ringbeat_agents::{Former, SliceGate};

use super::attach::InterfaceProgram;
use super::pins::{Pins, cgroup_pin, gated_cgroup};
use super::service_cgroups::ServiceCgroups;
use crate::sys::bpf::{self, CgroupHook};

/// The word in a pin's name, and its hook.
const DIRECTIONS: [(&str, CgroupHook); 2] = [("out", CgroupHook::Egress), ("in", CgroupHook::Ingress)];
const OPTIONS: (&str, CgroupHook) = ("options", CgroupHook::SetOption);

/// All that makes the gate of services hold for a cgroup.
#[derive(Debug)]
pub struct SliceProgram {
    /// The program `gate_cgroup`.
    pub(super) packets: InterfaceProgram,
    /// The program `gate_options`.
    pub(super) options: InterfaceProgram,
    /// For the gates on interfaces.
    pub(super) cgroups: Arc<ServiceCgroups>,
}

impl SliceProgram {
    /// Brings the cgroups that an earlier daemon has gated up to date. Its release may have attached less.
    pub(super) fn renew(&self) -> io::Result<()> {
        for id in self.cgroups() {
            match ringbeat_agents::cgroup_path(id) {
                Ok(path) => self.attach(&path)?,
                Err(_) if Former::find(id) == Former::Gone => {}
                Err(_) => self.cgroups.add_gated(id)?,
            }
        }
        Ok(())
    }
}

impl SliceGate for SliceProgram {
    fn attach(&self, cgroup: &Path) -> io::Result<()> {
        let pins: &Pins = self.packets.pins().ok_or_else(|| io::Error::other("bpffs is not mounted"))?;
        let _open = pins.hold_open()?;
        let folder: File = File::open(cgroup)?;
        let id: u64 = folder.metadata()?.ino();
        self.cgroups.add_gated(id)?;
        let links = DIRECTIONS.map(|direction| (&self.packets, direction));
        for (program, (word, hook)) in [(&self.options, OPTIONS)].into_iter().chain(links) {
            let pin: String = cgroup_pin(word, id);
            if pins.has(&pin) {
                // It may be the program of an earlier release, which reads the same maps.
                bpf::replace(bpf::open_pin(&pins.path(&pin))?.as_fd(), program.fd())?;
            } else {
                let link: OwnedFd = bpf::attach_to_cgroup(program.fd(), folder.as_fd(), hook)?;
                bpf::pin(link.as_fd(), &pins.path(&pin))?;
            }
        }
        Ok(())
    }

    fn cgroups(&self) -> Vec<u64> {
        let Some(pins) = self.packets.pins() else { return Vec::new() };
        let has_both = |id: &u64| DIRECTIONS.iter().all(|(word, _)| pins.has(&cgroup_pin(word, *id)));
        let ids: BTreeSet<u64> = pins.names().iter().filter_map(|pin| gated_cgroup(pin)).collect();
        ids.into_iter().filter(has_both).collect()
    }
}
