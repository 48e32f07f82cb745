//! A new node configuration for a running supervisor. `docs/design/membership.md` has the argument.

use ringbeat_cluster::detector::LinkTimes;
use ringbeat_cluster::membership::electorate::Electorate;
use ringbeat_cluster::membership::{self, ReloadError, ViewTerms};

use super::{Config, Kernel, Output, Supervisor};
use crate::node::controller::Roster;
use crate::node::messages::{ToController, ToReplication};

/// Links keep their interim timing for so long after a view with the new lease length is installed, in ns. By then all members
/// have installed it, and grants of the new length have replaced the carried lease.
const INTERIM_NS: u64 = 1_000_000_000;

/// The configuration in force while a change is under way, beyond its voters.
#[derive(Clone, Debug)]
pub struct PreviousConfig {
    /// Its lease length and addresses.
    pub terms: ViewTerms,
    /// The timing of its links.
    pub links: Vec<LinkTimes>,
    /// See [`Config::blip_timeout_ns`].
    pub blip_timeout_ns: u64,
    /// See [`membership::Config::mute_ns`].
    pub mute_ns: u64,
}

impl PreviousConfig {
    /// A timing that suits both lease lengths: the shorter interval and the longer deadline.
    fn interim(&self, new: &LinkTimes) -> LinkTimes {
        let slowest = self.links.iter().max_by_key(|link| link.deadline_ns);
        let old = self.links.iter().find(|old| old.link == new.link).or(slowest).unwrap_or(new);
        let longer: &LinkTimes = if old.deadline_ns > new.deadline_ns { old } else { new };
        LinkTimes { link: new.link, interval_ns: old.interval_ns.min(new.interval_ns), ..*longer }
    }
}

impl Config {
    /// Of all links, also under the outgoing configuration.
    pub(super) fn longest_timeout_ns(&self) -> u64 {
        let links = self.detector.links.iter().chain(self.previous.iter().flat_map(|it| &it.links));
        links.map(|it| it.deadline_ns).fold(self.blip_timeout_ns, u64::max)
    }

    /// The outgoing terms, if their address list is not the configured one.
    pub(super) fn other_list(&self) -> Option<&ViewTerms> {
        let terms = self.previous.as_ref().map(|previous| &previous.terms);
        terms.filter(|terms| !terms.keeps_list(self.membership.resources.len()))
    }
}

impl Supervisor {
    /// Whether the configuration with this id (`membership.config_version`) may replace the present one.
    pub fn check_reload(
        &self,
        config_version: u64,
        is_renumbered: bool,
        now_ns: u64,
    ) -> Result<(), ReloadError> {
        if self.is_stopping() || self.is_handing_over(now_ns) || self.duplicate.is_some() {
            return Err(ReloadError::Inactive);
        }
        self.membership.check_reload(config_version, is_renumbered)?;
        let present = self.config.membership.config_version;
        // The replica and the controller switch to the present nodes when their ring forms, and must not skip them.
        let is_settled = self.ring_view.config() == present as u32 && self.gates.step_at_ns.is_none();
        let begins_change = config_version != present
            && self.membership.is_confirmed()
            && self.membership.underway().is_none();
        if begins_change && !is_settled { Err(ReloadError::Unsettled) } else { Ok(()) }
    }

    /// Applies a reload. `config` and `roster` are what a start with the new file would use, with `config.previous` wherever
    /// there is a `config.membership.outgoing`. The record of voters and a longer lease must be on disk.
    ///
    /// # Errors
    /// As [`Self::check_reload`]. Nothing has changed then.
    pub fn reconfigure(
        &mut self,
        mut config: Config,
        roster: Roster,
        kernel: &mut impl Kernel,
        now_ns: u64,
    ) -> Result<(), ReloadError> {
        let version = config.membership.config_version;
        let [old, new] =
            [&self.config.membership, &config.membership].map(|it| (&it.nodes, &it.rule, &it.resources));
        self.check_reload(version, old == new, now_ns)?;
        if version == self.config.membership.config_version {
            config.previous = self.config.previous.take();
        } else {
            (self.interim_until_ns, self.gates.retired) = (None, 0);
            // Before any view of the new configuration can form.
            let id = config.membership.outgoing.as_ref().map(|_| version as u32);
            let voters = Electorate::new(config.membership.nodes.iter().map(|node| (node.slot, node.votes)));
            self.outputs.extend([
                Output::Replication(ToReplication::NextVoters(id.map(|id| (id, voters)))),
                Output::Controller(ToController::NextRoster(id.map(|id| (id, roster)))),
            ]);
        }
        self.config = config;
        self.watchdog.config = self.config.watchdog;
        self.detector.reconfigure(&self.config.detector, now_ns);
        self.handshake.reconfigure(&self.config.handshake, now_ns);
        self.keyring.set_peers(self.peers().fold(0, |set, slot| set | 1 << slot));
        self.apply_timing(kernel);
        self.aim(kernel);
        let terms = self.config.previous.as_ref().map(|previous| previous.terms.clone());
        self.membership.reconfigure(self.config.membership.clone(), terms, now_ns);
        self.drain_views(kernel);
        self.peers_changed(kernel, now_ns);
        self.drain_peers(kernel, now_ns);
        Ok(())
    }

    /// Whether a graceful restart is safe. The next daemon takes each address's position for its gate.
    pub fn may_hand_over(&self) -> bool {
        let is_installed =
            self.membership.installed().view.config() == self.config.membership.config_version as u32;
        (is_installed || self.config.other_list().is_none()) && self.gates.is_in_order()
    }

    /// The kernel's gate of the address at this position, if it has one yet.
    pub fn kernel_gate(&self, position: usize) -> Option<usize> {
        self.gates.kernel_gates.get(position).copied().flatten().map(usize::from)
    }

    /// Whether the links have the timing that suits both lease lengths, and not yet the configured one.
    pub fn has_interim_timing(&self) -> bool {
        let lease_us = self.config.membership.lease_us;
        self.config.previous.as_ref().is_some_and(|previous| previous.terms.lease_us != lease_us)
    }

    /// Gives the links their configured timing, or the interim one while the lease length changes.
    pub(super) fn apply_timing(&mut self, kernel: &mut impl Kernel) {
        let Config { detector, membership, blip_timeout_ns, previous, .. } = &self.config;
        let previous = previous.as_ref().filter(|previous| previous.terms.lease_us != membership.lease_us);
        let links: Vec<LinkTimes> = detector
            .links
            .iter()
            .map(|new| previous.map_or(*new, |previous| previous.interim(new)))
            .collect();
        let blip_timeout_ns = previous.map_or(0, |previous| previous.blip_timeout_ns).max(*blip_timeout_ns);
        let mute_ns = previous.map_or(0, |previous| previous.mute_ns).max(membership.mute_ns);
        // Until the change is done, some peers may have only the outgoing timing, and membership waits for their heartbeats.
        let outgoing = previous.filter(|previous| previous.terms.lease_us == self.membership.lease_us());
        let slowest_ns =
            outgoing.map_or(&links, |previous| &previous.links).iter().map(|link| link.interval_ns).max();
        let interval_ns = slowest_ns.filter(|_| previous.is_some()).unwrap_or(membership.interval_ns);
        links.iter().for_each(|link| kernel.set_timing(link));
        self.detector.set_timing(&links, blip_timeout_ns);
        self.membership.set_pace(interval_ns, mute_ns, blip_timeout_ns);
    }

    /// The change is done, and its lease length and address list are in force.
    pub(super) fn switch_list(&mut self, kernel: &mut impl Kernel) {
        if self.has_interim_timing() {
            self.apply_timing(kernel);
        }
        if let Some(terms) = self.config.other_list() {
            let source = |new| terms.positions.iter().position(|it| *it == Some(new));
            let sources: Vec<_> = (0..self.config.membership.resources.len() as u8).map(source).collect();
            (self.able.0, self.able.1) = (terms.forward(self.able.0), terms.forward(self.able.1));
            self.gates.change_list(&sources, kernel, &mut self.outputs);
        }
    }

    /// The steps of a change that take time.
    pub(super) fn continue_change(&mut self, kernel: &mut impl Kernel, now_ns: u64) {
        self.gates.step(kernel);
        if self.able.0 & self.gates.usable() != self.able.1 {
            self.set_able(self.able.0, kernel, now_ns);
        }
        let Some(previous) = &self.config.previous else { return };
        if self.membership.installed().view.config() != self.config.membership.config_version as u32 {
            return;
        }
        // A shutdown waits for promises of the old length until then.
        let wait_ns = INTERIM_NS + u64::from(previous.terms.lease_us) * 1000;
        if now_ns >= *self.interim_until_ns.get_or_insert(now_ns + wait_ns) {
            (self.config.previous, self.interim_until_ns) = (None, None);
            self.apply_timing(kernel);
        }
    }

    /// Tells membership which addresses this node can hold. One without a gate is not among them.
    pub(super) fn set_able(&mut self, able: u64, kernel: &mut impl Kernel, now_ns: u64) {
        self.able = (able, able & self.gates.usable());
        self.update_views(membership::Input::Able { resources: self.able.1 }, kernel, now_ns);
    }
}
