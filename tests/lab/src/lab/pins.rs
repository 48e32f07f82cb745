//! The pins of a node's daemon, made what a daemon may find: those of a version back, those of a stranger.

use std::{collections::BTreeMap, fs, os::fd::AsFd as _, path::PathBuf};

use anyhow::{Context as _, Result, bail};
use aya::{
    EbpfLoader,
    maps::{Array, Map, MapData},
    programs::{
        ProgramInfo, Xdp,
        links::{FdLink, PinnedLink},
    },
};
use ringbeat_common::maps::{ABI, ABI_OLDEST};
use ringbeatd::sys::mapped::Mapped;

use super::Node;

/// Where the pins of the lab's cluster are, inside the node.
const PINS: &str = "sys/fs/bpf/ringbeat-lab";
/// What the newest version added.
const ADDED: [&str; 16] = [
    "LEADER_BEAT",
    "SERVICE_CGROUP",
    "STOPPED_CGROUPS",
    "RESETTING",
    "SEGMENTS",
    "OWN_ADDRESSES",
    "LEASE",
    "GATE_LOGS",
    "GATE_PASTS",
    "GATE_PASSES",
    "ADDRESSES",
    "DESIRED",
    "DESIRED_MORE",
    "MACS",
    "TESTS",
    "marked",
];

fn is_of_stub(pin: &str) -> bool {
    pin.ends_with("-slot") || pin.ends_with("-stub")
}

impl Node<'_> {
    /// The pins of this build's daemon, as seen from outside.
    pub fn pins(&self) -> Result<PathBuf> {
        Ok(self.root()?.join(format!("{PINS}/abi{ABI}")))
    }

    /// A pinned map of one value. It stands in the kernel, also when its programs have no daemon.
    pub fn pinned<T: Copy>(&self, name: &str) -> Result<Mapped<T>> {
        Ok(self.pinned_array(name, 1)?.1)
    }

    /// The same with so many values, and its number in the kernel.
    pub(crate) fn pinned_array<T: Copy>(&self, name: &str, values: usize) -> Result<(u32, Mapped<T>)> {
        let pin = MapData::from_pin(self.pins()?.join(name))
            .with_context(|| format!("{} has pinned no {name}", self.name()))?;
        let id = pin.info()?.id();
        let Map::Array(map) = Map::from_map_data(pin)? else {
            bail!("{name} of {} is no array", self.name())
        };
        Ok((id, Mapped::new(map.fd().as_fd(), values)?))
    }

    /// Makes them those of the version before: without what came with this one, in a folder of that name. Gives the folder.
    pub fn age_pins(&self) -> Result<PathBuf> {
        let folder = self.pins()?;
        let older = folder.with_file_name(format!("abi{ABI_OLDEST}"));
        fs::rename(&folder, &older).context("no pins to age")?;
        for entry in fs::read_dir(&older)? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            if ADDED.contains(&name.as_str()) || name.starts_with("gate_") {
                fs::remove_file(&path)?;
            }
        }
        Ok(older)
    }

    /// Pins a map that is not the daemon's at this path of the cluster's folder. Gives the whole path.
    pub fn pin_stranger(&self, at: &str) -> Result<PathBuf> {
        let object = ringbeat_ebpf_object::LAB_SWITCH.context("no kernel programs in this build")?;
        let path = self.root()?.join(PINS).join(at);
        fs::create_dir_all(path.parent().context("a folder")?)?;
        EbpfLoader::new().map_pin_path("CUTS", &path).load(object)?;
        anyhow::ensure!(path.exists(), "nothing was pinned at {}", path.display());
        Ok(path)
    }

    /// The names of the pins that begin so.
    fn pins_of(&self, beginnings: &[&str]) -> Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(self.pins()?)? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if beginnings.iter().any(|beginning| name.starts_with(beginning)) {
                names.push(name);
            }
        }
        Ok(names)
    }

    /// The programs on the pinned links, by the links' names: their numbers in the kernel.
    pub fn attached(&self) -> Result<BTreeMap<String, u32>> {
        let links = self.pins_of(&["xdp-", "tcx-", "gate_in-", "gate_out-", "gate_local-", "obituary"])?;
        let program = |name: String| {
            let link = FdLink::from(PinnedLink::from_pin(self.pins()?.join(&name))?);
            let called = name.strip_suffix("native").map(|prefix| self.slot_program(prefix)).transpose()?;
            Ok((name, called.flatten().unwrap_or(link.info()?.program_id())))
        };
        links.into_iter().filter(|name| !is_of_stub(name)).map(program).collect()
    }

    /// The program that an XDP stub calls.
    fn slot_program(&self, prefix: &str) -> Result<Option<u32>> {
        let slot = MapData::from_pin(self.pins()?.join(format!("{prefix}slot")))?;
        Ok(Array::<_, u32>::try_from(Map::Array(slot))?.get(&0, 0).ok())
    }

    /// Fails unless the pins are those of a clean shutdown: nothing but XDP stubs with empty slots.
    pub fn has_only_idle_pins(&self) -> Result<()> {
        let names = if self.pins()?.exists() { self.pins_of(&[""])? } else { Vec::new() };
        for name in names.into_iter().filter(|name| !is_of_stub(name)) {
            let prefix = name.strip_suffix("native").with_context(|| format!("the pin {name} is left"))?;
            anyhow::ensure!(self.slot_program(prefix)?.is_none(), "{name} still calls a program");
        }
        Ok(())
    }

    /// The programs that are kept for the next daemon, by their pins' names: their numbers in the kernel.
    pub fn kept(&self) -> Result<BTreeMap<String, u32>> {
        let program = |name: String| {
            let info = ProgramInfo::from_pin(self.pins()?.join(&name))?;
            Ok((name, info.id()))
        };
        self.pins_of(&["program-"])?.into_iter().map(program).collect()
    }

    /// Puts another program in the place of one that is kept.
    pub fn replace_kept(&self, name: &str) -> Result<()> {
        let object = ringbeat_ebpf_object::LAB_SWITCH.context("no kernel programs in this build")?;
        let mut ebpf = EbpfLoader::new().load(object)?;
        let program: &mut Xdp = ebpf.program_mut("pass").context("no program `pass`")?.try_into()?;
        program.load()?;
        let path = self.pins()?.join(name);
        fs::remove_file(&path)?;
        program.pin(&path)?;
        Ok(())
    }

    /// Removes all that is kept for the next daemon.
    pub fn forget_kept(&self) -> Result<()> {
        for name in self.pins_of(&["program-"])? {
            fs::remove_file(self.pins()?.join(name))?;
        }
        Ok(())
    }
}
