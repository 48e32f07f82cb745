//! The failover thread's channel to the main loop.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::mpsc::Sender;

use super::Said;

/// Sends a message and wakes the main loop.
pub(super) struct Teller {
    pub(super) say: Sender<Said>,
    pub(super) main: Arc<OwnedFd>,
}

impl Teller {
    pub(super) fn tell(&self, said: Said) {
        let _ = self.say.send(said);
        let _ = rustix::io::write(&*self.main, &1u64.to_ne_bytes());
    }
}
