//! Addresses that this node has released and that stay shut off in the kernel's table, as they are the cluster's still.
//!
//! A socket that is bound to an address outlives it. For IPv4 the kernel refuses a source that is not this node's; an IPv6
//! socket, and a TCP connection over it, goes on sending from the address while another node serves it. So the gate has to
//! know it for as long as the desired state has it. Deliberately not here: the table.

use std::collections::{BTreeSet, VecDeque};
use std::net::IpAddr;

/// Which they are.
#[derive(Debug, Default)]
pub(super) struct Shut {
    /// The one released longest ago first.
    released: VecDeque<IpAddr>,
    /// Those of the desired state; none: nobody has told yet, so any may be.
    configured: Option<BTreeSet<IpAddr>>,
}

impl Shut {
    pub(super) fn len(&self) -> usize {
        self.released.len()
    }

    /// An address is on no interface any more. Whether it stays shut off.
    pub(super) fn release(&mut self, address: IpAddr) -> bool {
        self.hold(address);
        let stays = self.configured.as_ref().is_none_or(|configured| configured.contains(&address));
        if stays {
            self.released.push_back(address);
        }
        stays
    }

    /// An address is held anew, or taken off once more.
    pub(super) fn hold(&mut self, address: IpAddr) {
        self.released.retain(|released| *released != address);
    }

    /// The addresses of the desired state from here on; gives those that nobody needs shut off any more.
    pub(super) fn configure(&mut self, configured: BTreeSet<IpAddr>) -> Vec<IpAddr> {
        let (stays, goes): (Vec<_>, Vec<_>) =
            self.released.drain(..).partition(|released| configured.contains(released));
        (self.released, self.configured) = (stays.into(), Some(configured));
        goes
    }

    /// Gives up the one that was released longest ago.
    pub(super) fn give_up(&mut self) -> Option<IpAddr> {
        self.released.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_desired_state_has_stays_shut_off() {
        let [one, two, three] = [1, 2, 3].map(|end| IpAddr::from([10, 78, 0, end]));
        let mut shut = Shut::default();
        assert!(
            [one, two, one].map(|address| shut.release(address)).iter().all(|stays| *stays),
            "any may be"
        );
        assert_eq!(shut.configure(BTreeSet::from([one, three])), [two]);
        assert!(!shut.release(two) && shut.release(three));
        assert_eq!((shut.len(), shut.give_up()), (2, Some(one)), "released longest ago");
        shut.hold(three);
        assert_eq!((shut.len(), shut.give_up()), (0, None));
    }
}
