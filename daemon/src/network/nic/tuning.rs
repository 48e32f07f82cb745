//! `tune = true`: turns interrupt moderation and energy-efficient Ethernet off on a dedicated NIC, and moves its interrupts to a
//! quiet CPU that no other link uses.
//!
//! A note beside the control socket has the former settings, so that a later daemon's clean shutdown restores them too. It is
//! written before any change. A change that can reset the link is made only before the link is in use, or after the shutdown.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::sync::{Mutex, PoisonError};

use ringbeat_admin::ports::Moderation;
use ringbeat_config::Config;
use ringbeat_core::node::state_files::RuntimeFile;
use serde::{Deserialize, Serialize};

use super::super::driver::NicDriver;
use super::interrupts::{InterruptTable, affinity_file, numbers_of};
use super::moderation::{self, EthtoolNic};
use crate::disk::persist::StateFile;
use crate::netstack::netlink::Ethtool;
use crate::sys::socket::interface_name;

/// The daemon is stopping, and has restored the settings.
static IS_FINAL: Mutex<bool> = Mutex::new(false);

/// The former settings of one NIC. Only those that were changed are set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct FormerSettings {
    moderation: Option<Moderation>,
    had_energy_saving: bool,
    /// `smp_affinity_list` of each interrupt.
    affinities: BTreeMap<u32, String>,
    /// The NIC may carry other traffic by now, so not even a shutdown may reset it.
    is_shared: bool,
}

/// A NIC of a link, as the network thread sees it.
pub(in crate::network) struct TunedNic {
    pub(in crate::network) link: u8,
    pub(in crate::network) ifindex: u32,
    /// Its link has `tune`, and it carries nothing else.
    pub(in crate::network) is_wanted: bool,
    pub(in crate::network) is_shared: bool,
}

/// What a reset of a NIC would interrupt.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NicUse {
    Nothing,
    Heartbeats,
    OtherTraffic,
}

pub(in crate::network) struct NicTuner {
    note: StateFile,
    /// The NICs of the links, and whether each was to be tuned at the last update.
    known: BTreeMap<u32, bool>,
    /// Every NIC that has been a link's. One whose address was briefly gone is still in use.
    used: BTreeSet<u32>,
    /// The links of the first update are in use already: the previous daemon has not shut down cleanly.
    starts_live: bool,
}

impl NicTuner {
    pub(in crate::network) fn new(config: &Config, was_running: bool) -> Self {
        let note: StateFile = note_of(config);
        // A NIC that the previous daemon has tuned is restored if it is no longer wanted.
        let tuned = read(&note).into_keys().filter(|_| was_running);
        Self {
            known: tuned.map(|ifindex| (ifindex, true)).collect(),
            used: BTreeSet::new(),
            note,
            starts_live: was_running,
        }
    }

    pub(in crate::network) fn update(&mut self, nics: &[TunedNic]) {
        let is_final = IS_FINAL.lock().unwrap_or_else(PoisonError::into_inner);
        let wanted: BTreeMap<u32, bool> = nics.iter().map(|nic| (nic.ifindex, nic.is_wanted)).collect();
        let starts_live: bool = std::mem::take(&mut self.starts_live);
        if *is_final || wanted == self.known {
            return;
        }
        let before: BTreeMap<u32, bool> = std::mem::replace(&mut self.known, wanted);
        for ifindex in before.keys().chain(self.known.keys()).copied().collect::<BTreeSet<u32>>() {
            let is_live: bool = !self.used.insert(ifindex) || starts_live;
            match [&before, &self.known].map(|state| state.get(&ifindex) == Some(&true)) {
                [false, true] => tune(&self.note, ifindex, is_live, &cpus_of_other_links(nics, ifindex)),
                [true, false] => {
                    // A NIC that has left its link may carry other traffic too.
                    let is_dedicated: bool = nics.iter().any(|nic| nic.ifindex == ifindex && !nic.is_shared);
                    restore(
                        &self.note,
                        ifindex,
                        if is_dedicated { NicUse::Heartbeats } else { NicUse::OtherTraffic },
                    );
                }
                _ => {}
            }
        }
    }
}

pub(super) fn restore_all(config: &Config) {
    *IS_FINAL.lock().unwrap_or_else(PoisonError::into_inner) = true;
    let note: StateFile = note_of(config);
    let mut has_failed: bool = false;
    for (ifindex, former) in read(&note) {
        let usage: NicUse = if former.is_shared { NicUse::OtherTraffic } else { NicUse::Nothing };
        has_failed |= !restore(&note, ifindex, usage);
    }
    // Otherwise the next daemon would take the tuned settings for the former ones.
    if !has_failed {
        note.remove();
    }
}

/// The CPU to which each other link's NIC is pinned. The kernel is asked, because an earlier daemon may have set it.
fn cpus_of_other_links(nics: &[TunedNic], ifindex: u32) -> Vec<u32> {
    let link: Option<u8> = nics.iter().find(|nic| nic.ifindex == ifindex).map(|nic| nic.link);
    let table = InterruptTable::read();
    let cpu_of = |nic: &TunedNic| table.pinned_cpu(&numbers_of(&interface_name(nic.ifindex)?, nic.ifindex));
    nics.iter().filter(|nic| Some(nic.link) != link).filter_map(cpu_of).collect()
}

fn note_of(config: &Config) -> StateFile {
    StateFile::volatile(RuntimeFile::Tuning.beside(config.cluster().control()))
}

fn read(note: &StateFile) -> BTreeMap<u32, FormerSettings> {
    serde_json::from_str(&note.text()).unwrap_or_default()
}

fn record(note: &StateFile, ifindex: u32, former: &FormerSettings) -> std::io::Result<()> {
    let mut all: BTreeMap<u32, FormerSettings> = read(note);
    all.insert(ifindex, former.clone());
    all.retain(|_, former| *former != FormerSettings::default());
    note.write(&serde_json::to_string(&all)?)
}

fn tune(note: &StateFile, ifindex: u32, is_live: bool, taken_cpus: &[u32]) {
    let (Some(interface), Ok(mut ethtool)) = (interface_name(ifindex), Ethtool::open()) else { return };
    let driver = NicDriver::of(&interface);
    let is_moderated: Option<Moderation> =
        ethtool.moderation(ifindex).filter(|now| !now.is_off(driver.name()));
    let saves_energy: bool = ethtool.energy_saving(ifindex).is_some_and(|state| state.is_enabled);
    let may_moderate: bool = !is_live || driver.moderates_without_reset();
    let (moderation, ends_saving) = (is_moderated.filter(|_| may_moderate), saves_energy && !is_live);
    if (moderation, ends_saving) != (is_moderated, saves_energy) {
        tracing::warn!(
            interface,
            "some tuning would reset the link; it waits until ringbeatd is stopped and started"
        );
    }
    let table = InterruptTable::read();
    let numbers: BTreeSet<u32> = table.exclusive_to(&interface, ifindex);
    let cpu: Option<u32> = table.quietest_cpu(&numbers, taken_cpus).filter(|_| !numbers.is_empty());

    // After a crash, the note has the settings from before the first daemon.
    let mut former: FormerSettings = read(note).remove(&ifindex).unwrap_or_default();
    former.moderation = former.moderation.or(moderation);
    former.had_energy_saving |= ends_saving;
    former.is_shared = false;
    // A driver may have allocated its interrupts anew, and another device may have the former numbers.
    former.affinities.retain(|number, _| numbers.contains(number));
    for number in numbers.iter().copied().filter(|_| cpu.is_some()) {
        if let Ok(list) = fs::read_to_string(affinity_file(number)) {
            former.affinities.entry(number).or_insert(list);
        }
    }
    if let Err(error) = record(note, ifindex, &former) {
        return tracing::warn!(interface, %error, "cannot record the NIC's settings, so it is not tuned");
    }

    let mut has_failed: bool = false;
    if moderation.is_some()
        && let Err(error) =
            moderation::turn_off(&mut EthtoolNic { ethtool: &mut ethtool, ifindex }, driver.name())
    {
        has_failed = true;
        tracing::warn!(interface, %error, "cannot turn interrupt moderation off");
    }
    if ends_saving && let Err(error) = ethtool.set_energy_saving(ifindex, false) {
        has_failed = true;
        tracing::warn!(interface, %error, "cannot turn energy-efficient Ethernet off");
    }
    if let Some(cpu) = cpu {
        for number in former.affinities.keys() {
            // The kernel manages some interrupts itself, and refuses.
            let _ = fs::write(affinity_file(*number), cpu.to_string());
        }
    }
    if former != FormerSettings::default() && !has_failed {
        tracing::info!(interface, cpu, "the NIC is tuned for low latency");
    }
}

/// What could reset a live link stays in the note, and so does what the driver has refused. Returns false after such a refusal.
fn restore(note: &StateFile, ifindex: u32, usage: NicUse) -> bool {
    let is_live: bool = usage != NicUse::Nothing;
    let Some(mut former) = read(note).remove(&ifindex) else { return true };
    let (Some(interface), Ok(mut ethtool)) = (interface_name(ifindex), Ethtool::open()) else { return true };
    let numbers: BTreeSet<u32> = InterruptTable::read().exclusive_to(&interface, ifindex);
    for (number, list) in std::mem::take(&mut former.affinities) {
        if numbers.contains(&number) {
            let _ = fs::write(affinity_file(number), list);
        }
    }
    let mut is_restored: bool = true;
    let may_moderate: bool = !is_live || NicDriver::of(&interface).moderates_without_reset();
    if may_moderate
        && let Some(wanted) = former.moderation.take()
        && let Err(error) = moderation::set(&mut EthtoolNic { ethtool: &mut ethtool, ifindex }, wanted)
    {
        (former.moderation, is_restored) = (Some(wanted), false);
        tracing::warn!(interface, %error, rx_usecs = wanted.rx_usecs, "cannot restore interrupt moderation");
    }
    if !is_live
        && std::mem::take(&mut former.had_energy_saving)
        && let Err(error) = ethtool.set_energy_saving(ifindex, true)
    {
        (former.had_energy_saving, is_restored) = (true, false);
        tracing::warn!(interface, %error, "cannot turn energy-efficient Ethernet on again");
    }
    former.is_shared =
        usage == NicUse::OtherTraffic && (former.moderation.is_some() || former.had_energy_saving);
    if former.is_shared {
        tracing::warn!(
            interface,
            "the NIC may carry other traffic, so settings that would reset it stay tuned until the next boot"
        );
    }
    let _ = record(note, ifindex, &former);
    is_restored
}
