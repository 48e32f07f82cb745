//! Applies a new node configuration: check it, make its record durable, then switch links, supervisor and ring in one round.

use std::sync::Arc;

use ringbeat_cluster::membership::choice::bits;
use ringbeat_config::{Config, Service};
use ringbeat_core::node::admin::version_to_adopt;
use ringbeat_core::node::floating::Input;
use ringbeat_core::node::reload::{NodeSettings, RunningNode};

use super::Runtime;
use super::floating::configured;
use crate::configuration::agreed::{config_id, config_id_at, config_id_with, digest_of, version_of};
use crate::disk::electorate::{Kept, renumbered};
use crate::failover::roster_of;
use crate::messages::{Reload, ReloadFailure, RingMessage};
use crate::netstack::carrier::Downcheck;
use crate::process::stop;

/// A reload that waits for the disk.
pub(super) struct PendingReload {
    reload: Reload,
    record: Kept,
    /// The last write of the running record when this one was made from it.
    base: u64,
}

impl Runtime {
    /// Begins a reload. It is answered once it is applied or refused.
    pub(super) fn reload(&mut self, reload: Reload) {
        if self.reloading.is_none() && !self.info.config.differs_in_protocol(&reload.config) {
            if !reload.dry_run {
                self.publish(reload.config);
            }
            return drop(reload.reply.send(Ok(())));
        }
        let prepared = self.check_reload(&reload.config).and_then(|()| {
            let record = self.files.electorate.reloaded(&self.info.config, &reload.config, &reload.text);
            record.map_err(|error| ReloadFailure::Host(error.to_string()))
        });
        match prepared {
            Ok(_) if reload.dry_run => drop(reload.reply.send(Ok(()))),
            Ok(mut record) => {
                self.files.reserve.want_lease(u64::from(reload.config.lease_us()) * 1000);
                record.save(&self.files.reserve);
                self.reloading =
                    Some(PendingReload { reload, record, base: self.files.electorate.last_write() });
            }
            // Whoever asked may be gone.
            Err(why) => drop(reload.reply.send(Err(why))),
        }
    }

    /// Takes the higher version of a peer that runs the same corosync.conf. After a refusal, the next call tries again.
    pub(super) fn follow_version(&mut self) {
        if !self.info.has_automatic_version || self.reloading.is_some() {
            return;
        }
        let (config, kernel) = (&self.info.config, &self.kernel);
        let version_at = |slot: u8| {
            let ids =
                bits(kernel.heard_on(slot).into()).map(|link| kernel.plane.slot(link, slot).config_version);
            ids.filter(|id| config_id_at(config, version_of(*id)) == *id).map(version_of).max()
        };
        let own = (digest_of(config_id(config)), config.cluster().version());
        if let Some(version) = version_to_adopt(&self.supervisor, own, version_at) {
            let (config, text) = renumbered(config, self.files.electorate.own_text(), version);
            let (reply, _) = tokio::sync::oneshot::channel();
            self.reload(Reload { config: Arc::new(config), text, dry_run: false, reply });
        }
    }

    /// Goes on with a reload whose record has become durable.
    pub(super) fn continue_reload(&mut self) {
        let is_durable =
            |pending: &mut PendingReload| self.files.reserve.is_written(pending.record.last_write());
        let Some(PendingReload { reload, record, base }) = self.reloading.take_if(is_durable) else { return };
        if base != self.files.electorate.last_write() {
            // A change has advanced meanwhile, and its record has replaced this one on disk.
            return self.reload(reload);
        }
        let result = self.apply(reload.config, record);
        if result.is_err() {
            self.files.electorate.save(&self.files.reserve);
        }
        let _ = reload.reply.send(result);
    }

    fn check_reload(&self, config: &Config) -> Result<(), ReloadFailure> {
        if self.reloading.is_some() {
            let text = "another reload is waiting for the disk; check the state directory";
            return Err(ReloadFailure::Host(text.to_owned()));
        }
        let (loaded, store) = (&self.info.config, self.threads.ring.state().condition().standing);
        let in_force = settings(self.files.electorate.outgoing().map_or(loaded, |(before, _)| before));
        let node = RunningNode { loaded: settings(loaded), in_force, supervisor: &self.supervisor, store };
        node.check(&settings(config), self.now_ns)?;
        self.links.check(loaded, config, &self.kernel).map_err(ReloadFailure::Host)?;
        let check =
            |address| self.floating.check_new(address, || self.address_port.interfaces.check_free(address));
        let is_checked = config_id(config) != config_id(loaded) && !config.own().witness();
        let mut addresses = config.services().iter().filter(|_| is_checked).map(Service::address);
        addresses.try_for_each(check).map_err(|error| ReloadFailure::Host(error.to_string()))
    }

    fn apply(&mut self, config: Arc<Config>, record: Kept) -> Result<(), ReloadFailure> {
        self.check_reload(&config)?;
        self.links.reconfigure(&config, &mut self.kernel).map_err(ReloadFailure::Host)?;
        stop::extend_watchdog(config.cluster().daemon_stall_ms());
        self.downcheck = Downcheck::new(config.ring().totem().downcheck_ms);
        self.events.learn_names(&config);
        self.files.standing.add_rule(config.quorum());
        self.threads.ring.send(RingMessage::Links(Arc::clone(&config)));
        self.files.electorate = record;
        self.publish(config);
        let supervised = self.files.supervisor_config(&self.info, self.keys.used.cluster_id);
        let roster = roster_of(&self.info.config);
        // It was checked above, in this round.
        let result = self.supervisor.reconfigure(supervised, roster, &mut self.kernel, self.now_ns);
        self.carry_out();
        self.follow_addresses();
        self.follow_links();
        self.look_at_carriers();
        result.map_err(|error| ReloadFailure::Refused(error.into()))
    }

    fn publish(&mut self, config: Arc<Config>) {
        self.info.running.store(Arc::clone(&config));
        self.info.config = config;
    }

    /// Switches to the `[[address]]` entries in force.
    pub(super) fn follow_addresses(&mut self) {
        let in_force = self.files.electorate.outgoing().map_or(&*self.info.config, |(before, _)| before);
        self.kernel.addresses.set_list(in_force.services());
        let resetting =
            in_force.services().iter().filter(|it| it.resets_connections()).map(Service::address).collect();
        self.feed_addresses(Input::List(configured(in_force.services())));
        self.feed_addresses(Input::ResettingEntries(resetting));
    }
}

fn settings(config: &Config) -> NodeSettings {
    NodeSettings {
        id: digest_of(config_id(config)),
        content_id: digest_of(config_id_with(config, 0, 0)),
        own: config.own().slot(),
        roster: roster_of(config),
        is_provisional: config.quorum().provisional,
    }
}
