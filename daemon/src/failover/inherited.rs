//! Addresses of the desired state that a daemon before this one has handed over: they run on, and nobody has to start them anew.
//!
//! The kernel has them by their numbers, and the cluster knows them by names. The states on this node's disk have both. The last one need
//! not be committed. So an address to which they have given different names is taken off: what has the new one may run elsewhere.
//!
//! Deliberately not here: why they may stay on their interfaces (`crate::runtime::services`), and services, which have their names in
//! their cgroups.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use ringbeat_core::failover::{Input, Key, known_as};
use ringbeat_core::policy::desired::{Desired, Notes};

use super::addresses::wanted_as;
use super::reading::in_part;
use super::worker::Worker;
use crate::sys::clock::boot_ns;

impl Worker {
    /// Tells the machine what runs on, before the first view as with services. Gives the addresses; all others are taken off.
    pub(super) fn inherit(&mut self) -> BTreeSet<IpAddr> {
        let (inherited, mut kept) = (self.addresses.take_inherited(), BTreeSet::new());
        if inherited.is_empty() {
            return kept;
        }
        let wanted = self.wanted_so_far();
        for it in inherited {
            let Some(definition) = known_as(wanted.iter().map(|wanted| wanted_as(wanted, &it))) else {
                tracing::info!(address = %it.address, "a floating IP kept over the restart matches no known resource, and is not adopted");
                continue;
            };
            let key = Key { resource: definition.name.clone(), copy: None };
            if !it.is_leased {
                self.dangerous.insert(key.clone());
            }
            self.addresses.know(it.address, key.clone());
            kept.insert(it.address.addr());
            let left = Input::Left {
                key,
                is_gated: it.is_leased,
                definition: Some(Arc::new(definition)),
                is_unfinished: false,
            };
            self.machine.handle(left, boot_ns());
        }
        kept
    }

    /// The desired states as this node's disk has them, the last one first.
    fn wanted_so_far(&self) -> Vec<Desired> {
        let history = self.state.now().history;
        let texts = history.entries().iter().rev().map(|entry| entry.change.text());
        let mut texts: Vec<String> = texts.map(|text| Notes::split(&text).0.to_owned()).collect();
        // Most changes are of the notes behind them.
        texts.dedup();
        texts.iter().map(|text| in_part(text)).collect()
    }
}
