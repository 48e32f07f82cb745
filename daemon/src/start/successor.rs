//! Whether the next daemon, with the files as they are now, could complete a graceful restart of this one.
//!
//! If it could not, this node would vanish with its resources running, and its peers would fence it.

use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use ringbeat_config::Config;

use super::{electorate, load, sysrq};
use crate::agreed::{config_id, digest_of};
use crate::exit::Refusal;
use crate::keys::Keys;

/// The running daemon's configuration, and where the next one reads its own.
pub(super) struct SuccessorCheck {
    pub(super) path: PathBuf,
    pub(super) running: Arc<ArcSwap<Config>>,
}

impl SuccessorCheck {
    /// Reads the files, so it may block. Returns the cluster id of the next daemon's key, or why it could not take over.
    pub(super) fn run(&self) -> Result<u64, String> {
        let refused =
            |refusal: Refusal| format!("ringbeatd would refuse to start again: {}", refusal.message);
        let (next, keys, text) = load(&self.path).map_err(refused)?;
        sysrq(&next).map_err(refused)?;
        let running = self.running.load_full();
        let (old, new) = (running.cluster(), next.cluster());
        let changes = [
            ("the cluster's name", old.name() != new.name()),
            ("the datapath", old.datapath() != new.datapath()),
            ("the state or control path", (old.state(), old.control()) != (new.state(), new.control())),
            ("a link", running.links() != next.links()),
            ("an [[address]]", running.services() != next.services()),
            ("this node's id", running.own().id() != next.own().id()),
            ("this node's address", running.own().addresses() != next.own().addresses()),
        ];
        if let Some((what, _)) = changes.iter().find(|(_, has_changed)| *has_changed) {
            return Err(format!("{what} has changed in {}", self.path.display()));
        }
        let voters = electorate(&next, &text).map_err(refused)?;
        let id = config_id(&running);
        if !voters.goes_on() || id != config_id(&next) && !voters.before().contains(&digest_of(id)) {
            return Err(format!(
                "the nodes or votes in {} are not a valid change from the current ones",
                self.path.display()
            ));
        }
        Ok(Keys::derive(&keys, new.name()).used.cluster_id)
    }
}
