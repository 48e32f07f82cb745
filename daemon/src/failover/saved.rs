//! The runtime file `control.restart`: what the next daemon on this node cannot find out by itself.
//!
//! The attributes that agents have set are written as they change. They describe running resources, so they also count after a
//! crash if resources were left running. So are the unmanaged addresses. The rest is written at the exit, and counts only for the same incarnation.

use std::collections::BTreeMap;
use std::path::Path;

use ringbeat_core::failover::{Input, SavedState};
use ringbeat_core::node::controller::{Controller, UnmanagedAddress};
use ringbeat_core::state::StoreRole;
use serde::{Deserialize, Serialize};

use crate::persist::StateFile;
use crate::sys::clock::boot_ns;

#[derive(Default, Serialize, Deserialize)]
struct Content {
    attributes: BTreeMap<String, String>,
    addresses: Vec<UnmanagedAddress>,
    graceful: Option<GracefulRestart>,
}

#[derive(Serialize, Deserialize)]
struct GracefulRestart {
    incarnation: u64,
    until_ns: u64,
    store: StoreRole,
    failover: SavedState,
}

/// The file, and what it holds.
pub struct RestartFile {
    file: StateFile,
    incarnation: u64,
    content: Content,
}

impl RestartFile {
    /// Reads and removes it, so that no later daemon finds an outdated one.
    pub(crate) fn take(control: &Path, incarnation: u64) -> Self {
        let file = StateFile::volatile(control.with_extension("restart"));
        let read = serde_json::from_str::<Content>(&file.text()).ok();
        let mut content = read.filter(|_| file.remove()).unwrap_or_default();
        // After a downgrade, a daemon that does not know this file may have run in the same incarnation.
        if content.graceful.take_if(|it| boot_ns() >= it.until_ns).is_some() {
            content.attributes.clear();
        }
        content.graceful.take_if(|it| it.incarnation != incarnation);
        Self { file, incarnation, content }
    }

    /// The role of the previous daemon's store, after a graceful restart.
    pub(crate) fn store_role(&self) -> StoreRole {
        self.content.graceful.as_ref().map(|it| it.store).unwrap_or_default()
    }

    /// Gives the content to a controller that knows the resources that were left running.
    pub(super) fn restore(&mut self, controller: &mut Controller) {
        let Content { attributes, addresses, graceful } = std::mem::take(&mut self.content);
        graceful.iter().for_each(|it| controller.restore(&it.failover));
        if graceful.is_some() || controller.machine().running().next().is_some() {
            for (name, value) in attributes {
                controller.handle(Input::Attribute { name, value: Some(value) }, boot_ns());
            }
        }
        addresses.into_iter().for_each(|address| controller.resume(address, boot_ns()));
        self.update_addresses(controller);
    }

    /// Writes the unmanaged addresses if they have changed.
    pub(super) fn update_addresses(&mut self, controller: &Controller) {
        let addresses = controller.unmanaged_addresses();
        if addresses != self.content.addresses {
            self.content.addresses = addresses;
            self.write();
        }
    }

    /// Writes the agents' attributes if they have changed.
    pub(super) fn update<'a>(&mut self, attributes: impl Iterator<Item = (&'a String, &'a String)> + Clone) {
        let known = &self.content.attributes;
        let is_known = |(name, value): (&String, &String)| known.get(name) == Some(value);
        if attributes.clone().count() != known.len() || !attributes.clone().all(is_known) {
            self.content.attributes = attributes.map(|(name, value)| (name.clone(), value.clone())).collect();
            self.write();
        }
    }

    /// The daemon exits for a graceful restart that ends at `until_ns`.
    pub(super) fn save(&mut self, controller: &Controller, store: StoreRole, until_ns: u64) {
        let (incarnation, failover) = (self.incarnation, controller.machine().save());
        self.content.graceful = Some(GracefulRestart { incarnation, until_ns, store, failover });
        self.write();
    }

    fn write(&self) {
        if let Err(error) = self.file.write(&serde_json::to_string(&self.content).unwrap_or_default()) {
            self.file.remove();
            tracing::warn!(%error, file = %self.file.path().display(), "cannot save the state for a restart; promotion scores would be lost");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_of_a_graceful_restart_expires_with_it() {
        let folder = tempfile::tempdir().unwrap();
        let control = folder.path().join("control");
        for (until_ns, counts) in [(u64::MAX, true), (boot_ns(), false)] {
            let mut file = RestartFile::take(&control, 7);
            let (store, failover) = Default::default();
            file.content.graceful = Some(GracefulRestart { incarnation: 7, until_ns, store, failover });
            file.content.attributes.insert("master-db".to_owned(), "100".to_owned());
            file.write();
            let content = RestartFile::take(&control, 7).content;
            assert_eq!((content.graceful.is_some(), !content.attributes.is_empty()), (counts, counts));
        }
    }
}
