//! The keys in force, changed while everything runs, and what is told of them.
//!
//! Deliberately not here: the files, which the command changes and the control socket's thread reads, and whom a change
//! would part (`ringbeat_cluster::keyring`).

use ringbeat_cluster::keyring::{Held, Step};
use ringbeat_cluster::membership::choice::bits;
use ringbeat_control::{ErrorReply, Event, KeyStep, KeysReport, NodeKeys, code};
use ringbeat_core::mutation::Mutation;

use super::Runtime;
use super::events::record;
use crate::configuration::keys::{Keys, fingerprint};
use crate::messages::RingMessage;
use crate::plane::load::chain;
use crate::sys::clock::boot_ns;
use ringbeat_core::node::supervisor::Input;

impl Runtime {
    /// Begins a rotation to the keys that a reload has read. Returns the id of the key that it replaces.
    pub(super) fn reload_keys(&mut self, keys: Keys, dry_run: bool) -> u64 {
        let before = self.key_change.replaced_key(&keys.held(), &self.supervisor);
        if !dry_run {
            let absent =
                self.supervisor.peers().filter(|slot| self.supervisor.detector().heard() >> slot & 1 == 0);
            for node in
                absent.filter(|_| keys.used.cluster_id != before).map(|slot| self.events.name_of(slot))
            {
                tracing::warn!(
                    "{node} is absent; to rejoin, it needs the new key file, and a reload or a start"
                );
            }
            self.key_change.begin(keys.held());
            self.reloaded_keys = Some(keys);
            self.continue_rotation();
        }
        before
    }

    pub(super) fn continue_rotation(&mut self) {
        let Some(Held { used, next, former }) = self.key_change.poll(&self.supervisor, Mutation::None) else {
            return;
        };
        let known = || self.keys.all().chain(self.reloaded_keys.iter().flat_map(Keys::all));
        let find = |id: u64| known().find(|key| key.cluster_id == id).copied();
        let keys =
            find(used).map(|used| Keys { used, next: next.and_then(find), former: former.and_then(find) });
        if keys.is_none_or(|keys| self.load_keys(keys).is_err()) {
            self.key_change.cancel();
        }
    }

    /// Uses and accepts these keys from now on, unless that parts this node from one that is not among `without`.
    pub fn take_keys(&mut self, keys: Keys, without: u64) -> Result<(), ErrorReply> {
        self.may_hold(&keys.held(), without)?;
        self.key_change.cancel();
        if keys.held() == *self.supervisor.keyring().held() { Ok(()) } else { self.load_keys(keys) }
    }

    fn load_keys(&mut self, keys: Keys) -> Result<(), ErrorReply> {
        let held = keys.held();
        // Everything accepts the keys before anybody is told that it does.
        let frames = keys.frames();
        self.kernel.identity.keys = frames;
        self.kernel.plane.rekey(frames).map_err(|error| {
            let text = format!("cannot load the keys into the kernel: {}; restart ringbeatd", chain(&error));
            tracing::error!("{text}");
            ErrorReply::new(code::INTERNAL, text)
        })?;
        self.links.rekey(&keys);
        self.threads.ring.send(RingMessage::Keys(Box::new(keys.clone())));
        let (path, text) = crate::disk::identity::key_file(&self.info.config, &keys);
        self.files.reserve.write(path, text);
        self.keys = keys;
        let now_ns = boot_ns();
        let accepted: Vec<String> = held.all().skip(1).map(fingerprint).collect();
        let event = Event::Keys { used: fingerprint(held.used), accepted };
        self.feed(Input::Keys(held));
        self.events.journal.tell(record(event, now_ns));
        Ok(())
    }

    /// Whether a step of a key change parts this node from none but those in `without`.
    pub fn may_change_keys(&self, step: KeyStep, without: u64) -> Result<(), ErrorReply> {
        let step = match step {
            KeyStep::Use => Step::Use,
            KeyStep::Drop => Step::Drop,
            KeyStep::DropNext => Step::DropNext,
        };
        // A step that was made already may be made again.
        self.supervisor.keyring().held().after(step).map_or(Ok(()), |after| self.may_hold(&after, without))
    }

    fn may_hold(&self, after: &Held, without: u64) -> Result<(), ErrorReply> {
        let parted = self.supervisor.keyring().in_the_way(after) & !without;
        if parted == 0 {
            return Ok(());
        }
        let why = |slot| match self.supervisor.keyring().said(slot) {
            None => "has not reported its keys".to_owned(),
            Some(said) if !said.accepts(after.used) => format!("does not accept {}", fingerprint(after.used)),
            Some(said) => format!("uses {}", fingerprint(said.used)),
        };
        let each: Vec<String> =
            bits(parted).map(|slot| format!("{} {}", self.events.name_of(slot), why(slot))).collect();
        let names: Vec<String> =
            bits(parted).map(|slot| format!("--without {}", self.events.name_of(slot))).collect();
        let text = format!(
            "this would split the cluster: {}. `ringbeat key status` shows the remaining steps; `{}` \
             continues without those nodes",
            each.join(", "),
            names.join(" ")
        );
        Err(ErrorReply::new(code::WRONG_STATE, text))
    }

    /// The keys, for the command.
    pub fn keys_report(&self) -> KeysReport {
        let held = self.supervisor.keyring().held();
        let waits = |step| {
            let parted = held.after(step).map_or(0, |after| self.supervisor.keyring().in_the_way(&after));
            bits(parted).map(|slot| self.events.name_of(slot)).collect()
        };
        let own = self.kernel.identity.slot;
        let nodes = self.info.config.nodes().iter().map(|node| {
            let said =
                if node.slot() == own { Some(held) } else { self.supervisor.keyring().said(node.slot()) };
            NodeKeys {
                id: node.id(),
                name: node.name().to_owned(),
                own: node.slot() == own,
                used: said.map(|said| fingerprint(said.used)),
                next: said.and_then(|said| said.next).map(fingerprint),
                former: said.and_then(|said| said.former).map(fingerprint),
            }
        });
        KeysReport {
            used: fingerprint(held.used),
            next: held.next.map(fingerprint),
            former: held.former.map(fingerprint),
            use_waits_for: waits(Step::Use),
            drop_waits_for: waits(Step::Drop),
            nodes: nodes.collect(),
        }
    }
}
