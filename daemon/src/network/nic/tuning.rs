//! `tune = true`: turns interrupt moderation and energy-efficient Ethernet off on a dedicated NIC, and moves its interrupts to a
//! quiet CPU.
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
use super::interrupts::{InterruptTable, numbers_of};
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
                [false, true] => tune(&self.note, ifindex, is_live),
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
    for (ifindex, former) in read(&note) {
        restore(&note, ifindex, if former.is_shared { NicUse::OtherTraffic } else { NicUse::Nothing });
    }
    note.remove();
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

fn affinity_file(number: u32) -> String {
    format!("/proc/irq/{number}/smp_affinity_list")
}

fn tune(note: &StateFile, ifindex: u32, is_live: bool) {
    let (Some(interface), Ok(mut ethtool)) = (interface_name(ifindex), Ethtool::open()) else { return };
    let is_moderated: Option<Moderation> = ethtool.moderation(ifindex).filter(|now| *now != now.turned_off());
    let saves_energy: bool = ethtool.energy_saving(ifindex).is_some_and(|state| state.is_enabled);
    let may_moderate: bool = !is_live || NicDriver::of(&interface).moderates_without_reset();
    let (moderation, ends_saving) = (is_moderated.filter(|_| may_moderate), saves_energy && !is_live);
    if (moderation, ends_saving) != (is_moderated, saves_energy) {
        tracing::warn!(
            interface,
            "some tuning would reset the link; it waits until ringbeatd is stopped and started"
        );
    }
    let numbers: BTreeSet<u32> = numbers_of(&interface, ifindex);
    let cpu: Option<u32> = InterruptTable::read().quietest_cpu(&numbers);

    // After a crash, the note has the settings from before the first daemon.
    let mut former: FormerSettings = read(note).remove(&ifindex).unwrap_or_default();
    former.moderation = former.moderation.or(moderation);
    former.had_energy_saving |= ends_saving;
    former.is_shared = false;
    for number in numbers.iter().copied().filter(|_| cpu.is_some()) {
        if let Ok(list) = fs::read_to_string(affinity_file(number)) {
            former.affinities.entry(number).or_insert(list);
        }
    }
    if let Err(error) = record(note, ifindex, &former) {
        return tracing::warn!(interface, %error, "cannot record the NIC's settings, so it is not tuned");
    }

    if let Some(Err(error)) = moderation.map(|now| ethtool.set_moderation(ifindex, now.turned_off())) {
        tracing::warn!(interface, %error, "cannot turn interrupt moderation off");
    }
    if ends_saving && let Err(error) = ethtool.set_energy_saving(ifindex, false) {
        tracing::warn!(interface, %error, "cannot turn energy-efficient Ethernet off");
    }
    if let Some(cpu) = cpu {
        for number in former.affinities.keys() {
            // The kernel manages some interrupts itself, and refuses.
            let _ = fs::write(affinity_file(*number), cpu.to_string());
        }
    }
    if former != FormerSettings::default() {
        tracing::info!(interface, cpu, "the NIC is tuned for low latency");
    }
}

/// What could reset a live link stays in the note.
fn restore(note: &StateFile, ifindex: u32, usage: NicUse) {
    let is_live: bool = usage != NicUse::Nothing;
    let Some(mut former) = read(note).remove(&ifindex) else { return };
    let (Some(interface), Ok(mut ethtool)) = (interface_name(ifindex), Ethtool::open()) else { return };
    for (number, list) in std::mem::take(&mut former.affinities) {
        let _ = fs::write(affinity_file(number), list);
    }
    let may_moderate: bool = !is_live || NicDriver::of(&interface).moderates_without_reset();
    if let Some(moderation) = former.moderation.take_if(|_| may_moderate)
        && let Err(error) = ethtool.set_moderation(ifindex, moderation)
    {
        tracing::warn!(interface, %error, rx_usecs = moderation.rx_usecs, "cannot restore interrupt moderation");
    }
    if !is_live
        && std::mem::take(&mut former.had_energy_saving)
        && let Err(error) = ethtool.set_energy_saving(ifindex, true)
    {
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
}
