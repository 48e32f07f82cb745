//! Follows the network: finds each link's interface, opens its sockets and attaches its programs, at the start and after
//! every change.
//!
//! A thread with normal scheduling does that, because it waits for the kernel's RTNL lock and for drivers. It publishes a
//! [`LinkBinding`] for each link, which the real-time threads read without a lock.

mod datapath;
mod interfaces;
mod link;
mod resolver;
pub mod selfcheck;
mod watcher;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ringbeat_mailbox::Wake;

pub(crate) use self::interfaces::changed_interfaces;
pub use self::interfaces::{InterfaceTable, Interfaces};
use self::selfcheck::Symptom;
pub use self::watcher::NetworkWatcher;
pub use crate::plane::link::{DatapathState, LinkBinding, SharedLink};
pub use crate::sockets::{BoundInterface, LinkPath};

/// The main loop's end of the network thread.
pub struct Network {
    /// The links, in the order of the configuration.
    pub links: Vec<Arc<SharedLink>>,
    /// The interfaces of this machine.
    pub interfaces: InterfaceTable,
    nudge: Wake,
}

impl Network {
    /// Has the datapath of the link at this position repaired.
    pub fn report(&self, index: usize, symptom: Symptom) {
        self.links[index].symptoms[symptom as usize].store(true, Ordering::Release);
        self.nudge.signal();
    }

    /// The links that can be used.
    pub fn paths(&self) -> Vec<LinkPath> {
        self.links.iter().filter_map(|link| link.binding().path.clone()).collect()
    }
}

fn take_symptom(link: &SharedLink) -> Option<Symptom> {
    let seen = [Symptom::NotReceiving, Symptom::AnswersLost]
        .map(|symptom| link.symptoms[symptom as usize].swap(false, Ordering::AcqRel).then_some(symptom));
    seen.into_iter().flatten().next()
}
