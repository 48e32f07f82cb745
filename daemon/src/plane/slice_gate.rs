//! The gate of services on the slice of systemd units. Its pins are named like those on the daemon's own cgroup, and are kept and
//! removed by the same rules.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use ringbeat_agents::SliceGate;

use super::attach::InterfaceProgram;
use super::pins::{Pins, cgroup_pin, gated_cgroup};
use crate::sys::bpf;

/// The word in a pin's name, and whether that is the egress.
const DIRECTIONS: [(&str, bool); 2] = [("out", true), ("in", false)];

/// The program `gate_cgroup`.
#[derive(Debug)]
pub struct SliceProgram(pub(super) InterfaceProgram);

impl SliceGate for SliceProgram {
    fn attach(&self, cgroup: &Path) -> io::Result<()> {
        let pins: &Pins = self.0.pins().ok_or_else(|| io::Error::other("bpffs is not mounted"))?;
        let _open = pins.hold_open()?;
        let folder: File = File::open(cgroup)?;
        let id: u64 = folder.metadata()?.ino();
        for (word, is_egress) in DIRECTIONS {
            let pin: String = cgroup_pin(word, id);
            if pins.has(&pin) {
                // It may be the program of an earlier release, which reads the same maps.
                bpf::replace(bpf::open_pin(&pins.path(&pin))?.as_fd(), self.0.fd())?;
            } else {
                let link: OwnedFd = bpf::attach_to_cgroup(self.0.fd(), folder.as_fd(), is_egress)?;
                bpf::pin(link.as_fd(), &pins.path(&pin))?;
            }
        }
        Ok(())
    }

    fn cgroups(&self) -> Vec<u64> {
        let Some(pins) = self.0.pins() else { return Vec::new() };
        let has_both = |id: &u64| DIRECTIONS.iter().all(|(word, _)| pins.has(&cgroup_pin(word, *id)));
        pins.names().iter().filter_map(|pin| gated_cgroup(pin)).filter(has_both).collect()
    }
}
