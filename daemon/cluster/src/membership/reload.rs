//! A new configuration for a running node.
//!
//! A reload only makes the node ready for a [joint quorum](super::joint), or takes that back. Its views, rows and quorum stay as
//! they are. Until the change is done, views have the lease length and the address list of the outgoing configuration.
//!
//! Announcements and rows name an address by its position in the list of their own configuration. They are stored as they
//! came, and translated where they are used.

use thiserror::Error;

use super::choice::bits;
use super::electorate::{Confirmation, Electorate, Record, Tenure, Unsafe};
use super::joint::Change;
use super::{Announcement, Config, Input, Membership, NOBODY, ResourceConfig, witnesses};
use crate::mutation::Mutation;
use crate::quorum::Voters;

/// The lease length and the address list of the outgoing configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ViewTerms {
    /// The length of its lease, in µs.
    pub lease_us: u32,
    /// Its addresses.
    pub resources: Vec<ResourceConfig>,
    /// The position of each in the incoming list; none if it is removed.
    pub positions: Vec<Option<u8>>,
}

impl ViewTerms {
    /// Whether an incoming list of this length has the same addresses in the same order.
    pub fn keeps_list(&self, count: usize) -> bool {
        self.positions.iter().copied().eq((0..count as u8).map(Some))
    }

    /// A set of outgoing positions as incoming ones.
    pub fn forward(&self, set: u64) -> u64 {
        bits(set).filter_map(|old| *self.positions.get(usize::from(old))?).fold(0, |set, new| set | 1 << new)
    }

    /// The outgoing positions of the addresses that the incoming list lacks.
    pub fn removed(&self) -> u64 {
        (0..).zip(&self.positions).filter(|(_, new)| new.is_none()).fold(0, |set, (old, _)| set | 1 << old)
    }

    fn backward(&self, set: u64) -> u64 {
        (0..self.positions.len())
            .filter(|old| self.forward(1 << old) & set != 0)
            .fold(0, |set, old| set | 1 << old)
    }
}

impl Record {
    /// As [`Self::start`], for a file whose lease length or addresses are not those in force. The node becomes ready for them as by
    /// a reload, and so stays in one view with the nodes that have not loaded that file.
    pub fn start_with_terms(mut self, next: &Electorate, mutation: Mutation) -> Result<Self, Unsafe> {
        let has_parted = self.outgoing().is_some_and(|(_, has_parted)| has_parted);
        if !has_parted && self.in_force().is_some_and(|in_force| in_force.counts_like(next)) {
            if !self.is_confirmed() || mutation == Mutation::TermsAtStart {
                self.rename(next);
                return Ok(self);
            }
            // An earlier file has been restored. With the same voters that is safe, and a refusal would get the node fenced.
            self.0.retain(|(tenure, earlier)| *tenure != Tenure::Left || earlier != next);
        }
        self.start(next)
    }
}

/// Why a configuration cannot be applied now.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum ReloadError {
    #[error(
        "this node has not joined a cluster with its present nodes and votes yet, so it cannot change them by \
         a reload; restart ringbeatd"
    )]
    Unconfirmed,
    #[error("the previous change is still in progress; reload again when `ringbeat quorum` shows none")]
    InProgress,
    #[error(
        "the ring has not formed since the last change or start; see `ringbeat doctor`, and reload again"
    )]
    Unsettled,
    #[error("ringbeatd is stopping or restarting, or another machine has this node's id")]
    Inactive,
}

impl Membership {
    /// Whether the configuration with this id may replace the present one.
    ///
    /// `is_renumbered`: only its version or its lease length differs, so a node that has not joined yet keeps its voters.
    pub fn check_reload(&self, config_version: u64, is_renumbered: bool) -> Result<(), ReloadError> {
        if config_version == self.config.config_version {
            return Ok(());
        }
        if !self.is_confirmed() && !is_renumbered {
            return Err(ReloadError::Unconfirmed);
        }
        if self.has_change_begun() { Err(ReloadError::InProgress) } else { Ok(()) }
    }

    /// Applies a configuration that [`Self::check_reload`] has allowed and that is on disk.
    ///
    /// If its id is new, `config.outgoing` and `terms` describe the configuration in force, or are none if it is that one.
    pub fn reconfigure(&mut self, config: Config, terms: Option<ViewTerms>, now_ns: u64) {
        (self.config.resources, self.config.timing) = (config.resources, config.timing);
        if config.config_version != self.config.config_version {
            self.config.config_version = config.config_version;
            (self.config.nodes, self.config.rule) = (config.nodes, config.rule);
            (self.config.standing, self.config.outgoing) = (config.standing, config.outgoing);
            (self.config.lease_us, self.terms) = (config.lease_us, terms);
            self.become_ready(now_ns);
        }
        self.handle(Input::Timeout, now_ns);
    }

    fn become_ready(&mut self, now_ns: u64) {
        let config = &self.config;
        let votes = || config.nodes.iter().map(|node| (node.slot, node.votes));
        let incoming = Voters::new(votes());
        self.confirmation = Confirmation::new(&Electorate::new(votes()).under(&config.rule), config.standing);
        self.underway =
            config.outgoing.as_ref().map(|it| Change::new(it, incoming, config.config_version as u32));
        self.witnesses =
            witnesses(&config.nodes) | config.outgoing.as_ref().map_or(0, |it| witnesses(&it.nodes));
        let removed = std::mem::replace(&mut self.everybody, incoming.everybody) & !incoming.everybody;
        for slot in bits(removed) {
            self.forget(slot, now_ns);
            (self.lives[usize::from(slot)], self.heard_of[usize::from(slot)]) = (0, None);
        }
        (self.hears, self.restarting) = (self.hears & !removed, self.restarting & !removed);
        (self.choice_is_old, self.told_differs) = (true, 0);
        let words =
            self.underway.as_ref().map_or((self.confirmation.word(), 0), |it| (it.word(), it.incoming()));
        let id = self.underway.as_ref().map_or(self.config.config_version as u32, Change::config);
        self.change(|row| (row.config, (row.electorate, row.incoming)) = (id, words));
        if !self.is_confirmed() {
            // It has announced no view, so no lease of the former length exists.
            let lease_us = self.config.lease_us;
            self.change(|row| row.lease_us = lease_us);
        }
    }

    /// Sets the times that follow from the links' timing, in ns.
    pub const fn set_pace(&mut self, interval_ns: u64, mute_ns: u64, blip_timeout_ns: u64) {
        (self.config.interval_ns, self.config.mute_ns) = (interval_ns, mute_ns);
        self.ring_check.blip_timeout_ns = blip_timeout_ns;
    }

    /// The length of the lease in the views that this node proposes, in µs.
    pub fn lease_us(&self) -> u32 {
        self.own_row().lease_us
    }

    /// The owner of the address at this position of the list in force.
    pub fn owner_of(&self, position: usize) -> Option<u8> {
        let config = self.installed.view.config();
        let mut owners = self.installed.owners.iter().enumerate();
        let found = owners.find(|(at, _)| self.translate(config, 1 << at) == 1 << position);
        found.map(|(_, owner)| *owner).filter(|owner| *owner != NOBODY)
    }

    /// The members that could hold the address at this position. The first one that remains takes it over.
    pub fn candidates_for(&self, position: usize) -> impl Iterator<Item = u8> {
        let rows = super::choice::bits(self.installed.view.members).filter_map(|slot| self.row(slot));
        rows.filter(move |row| self.translate(row.config, row.able) >> position & 1 != 0).map(|row| row.slot)
    }

    /// The addresses of the list in force.
    pub(super) fn resources(&self) -> &[ResourceConfig] {
        let outgoing = self.terms.as_ref().filter(|_| self.underway.is_some());
        outgoing.map_or(&self.config.resources, |terms| &terms.resources)
    }

    /// How many owners a message needs. The last announcement may still be of the outgoing list.
    pub(super) fn owner_count(&self) -> usize {
        self.config.resources.len().max(self.terms.as_ref().map_or(0, |terms| terms.resources.len()))
    }

    /// Positions in the list of a view or row with this configuration id, as positions in the list in force.
    pub(super) fn translate(&self, config: u32, set: u64) -> u64 {
        let is_incoming = config == self.config.config_version as u32;
        match &self.terms {
            Some(terms) if is_incoming && self.underway.is_some() => terms.backward(set),
            Some(terms) if !is_incoming && self.underway.is_none() => terms.forward(set),
            _ => set,
        }
    }

    /// The addresses that a view gives to this node.
    pub(super) fn owned(&self, announcement: &Announcement) -> u64 {
        self.translate(announcement.view.config(), announcement.owned_by(self.config.own))
    }

    /// The change is done: the own row takes the incoming lease length and list.
    pub(super) fn switch_terms(&mut self) {
        let Some(terms) = &self.terms else { return };
        let row = self.own_row();
        let next = (self.config.lease_us, terms.forward(row.holds), terms.forward(row.able));
        self.change(|row| (row.lease_us, row.holds, row.able) = next);
    }
}
