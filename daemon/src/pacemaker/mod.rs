//! Pacemaker on top of this daemon: starting and stopping it, and finding resources that both would manage.
//!
//! All of it is off unless the Corosync service is on.

mod cib;
mod claims;
mod overlap;
mod supervisor;

use std::io;

use ringbeat_config::Config;
use ringbeat_core::node::state_files::RuntimeFile;

pub use self::overlap::OverlapCheck;
use self::supervisor::Supervisor;
use crate::messages::StateDoor;

/// The main loop's side. No method blocks.
#[derive(Default)]
pub struct Pacemaker {
    supervisor: Option<Supervisor>,
    overlaps: Option<OverlapCheck>,
}

impl Pacemaker {
    /// Starts the threads if the Corosync service is on. Call it from a thread with normal scheduling.
    pub fn watch(config: &Config, state: &StateDoor) -> io::Result<Self> {
        let Some(corosync) = config.corosync() else { return Ok(Self::default()) };
        let resume = RuntimeFile::Pacemaker.beside(config.cluster().control());
        Ok(Self {
            supervisor: Some(Supervisor::spawn(corosync.start_pacemaker, resume)?),
            overlaps: Some(OverlapCheck::spawn(config, state.clone())?),
        })
    }

    /// Clients can connect from now on, so Pacemaker may be started.
    pub fn service_is_up(&self) {
        self.supervisor.iter().for_each(Supervisor::service_is_up);
    }

    /// Holds a request to shut down back until Pacemaker has stopped, or until a second request. Returns whether a
    /// request takes effect now. Call it in every round.
    pub fn stop_first(&mut self, is_asked: bool) -> bool {
        self.supervisor.as_mut().map_or(is_asked, |supervisor| supervisor.stop_first(is_asked))
    }

    /// The check for changes of the cluster configuration.
    pub fn overlaps(&self) -> Option<OverlapCheck> {
        self.overlaps.clone()
    }
}
