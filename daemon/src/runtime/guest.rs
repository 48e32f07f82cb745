//! The main loop's part in the profile `guest`: the clocks that show a pause, the state file `pauses`, and a peer's choice of the profile.

use std::path::Path;
use std::sync::Arc;

use ringbeat_cluster::pause::PauseHistory;
use ringbeat_cluster::slots::bits;
use ringbeat_config::{Profile, Timing};
use ringbeat_core::node::state_files::DurableFile;
use ringbeat_core::node::supervisor::{ClockReadings, Input, PauseOutput};
use ringbeat_failover_node::pauses;

use super::Runtime;
use crate::configuration::agreed::config_id_with;
use crate::configuration::guest::with_guest_profile;
use crate::disk::persist::StateFile;
use crate::messages::Reload;
use crate::sys::clock::{boot_ns, wall_ns};

/// A damaged file counts as none: the peers have the history too.
pub(super) fn read_pauses(state: &Path) -> PauseHistory {
    serde_json::from_str(&StateFile::durable(state.join(DurableFile::Pauses.name())).text())
        .unwrap_or_default()
}

impl Runtime {
    /// Comes first in a round, so that the events of a pause are judged as such.
    pub(super) fn read_clocks(&mut self) {
        let transit = |(link, slot): (u8, u8)| self.kernel.plane.counters(link, slot).transit_ns;
        self.feed(Input::Clocks(ClockReadings {
            wall_s: wall_ns() / 1_000_000_000,
            late_ns: self.kernel.book.take_latest_ns(),
            transit_ns: self.supervisor.reference_cell().map_or(0, transit),
        }));
    }

    pub(super) fn store_or_log_pause(&mut self, output: &PauseOutput) {
        if let PauseOutput::Store(history) = output {
            let path = self.info.config.cluster().state().join(DurableFile::Pauses.name());
            self.files.reserve.write(path, serde_json::to_string(history).unwrap_or_default() + "\n");
        }
        if let Some((event, slot)) = pauses::event(output, |slot| self.events.name_of(slot)) {
            let slot: u8 = slot.unwrap_or(self.supervisor.own_slot());
            self.events.journal.tell(self.events.record_of(slot, event, boot_ns()));
        }
    }

    /// Takes the profile `guest` from a peer that runs the same file without a timeout. After a refusal, the next call tries again.
    pub(super) fn follow_guest_profile(&mut self) {
        let (config, kernel) = (&self.info.config, &self.kernel);
        if !config.has_default_timing() || config.is_guest() || self.reloading.is_some() {
            return;
        }
        let lease_us: u32 = Timing::from(Profile::Guest).timeout().as_micros() as u32;
        let wanted: u64 = config_id_with(config, config.cluster().version(), lease_us);
        let has_chosen = |slot: u8| {
            bits(kernel.heard_on(slot).into())
                .any(|link| kernel.plane.slot(link, slot).config_version == wanted)
        };
        if self.supervisor.peers().any(has_chosen)
            && let Some((file, text)) = with_guest_profile(config, self.files.electorate.own_text())
            && let Ok(plan) = config.plan_reload(&file)
        {
            let (reply, _) = tokio::sync::oneshot::channel();
            self.reload(Reload { config: Arc::new(plan.config), text, dry_run: false, reply });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use ringbeat_cluster::pause::Pause;

    use super::*;
    use crate::disk::electorate::saved_config;

    #[test]
    fn the_stored_files_of_a_guest_open() {
        let state = tempfile::tempdir().unwrap();
        fs::write(state.path().join("pauses"), include_str!("../../../tests/stored/guest-pauses")).unwrap();
        fs::write(state.path().join("electorate"), include_str!("../../../tests/stored/guest-electorate"))
            .unwrap();
        assert_eq!(
            read_pauses(state.path()).longest(),
            Some(Pause { length_ms: 1225, time_s: 1_799_423_449, slot: 2 })
        );
        let config = saved_config(state.path(), Some("n1")).unwrap();
        assert!(config.is_guest() && config.has_default_timing());
    }
}
