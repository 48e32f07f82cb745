//! Every case in which a promise is not due. Each is a limit that docs/reference/guarantees.md states to users.
//!
//! A check asks for an exemption only after it has found the promise broken, so the counts show what the limits cost.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

macro_rules! exemptions {
    ($($(#[$doc:meta])* $name:ident: $title:literal,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Exemption {
            $($(#[$doc])* $name,)*
        }

        /// The names of the limits in the manual.
        const TITLES: &[&str] = &[$($title),*];
    };
}

exemptions! {
    /// A resource that nothing protects starts while a node that was left out of the view has yet to stop it.
    UnprotectedOverlap: "Overlap without fencing",
    /// A change has protected a resource, and the cluster has not been healthy and at rest since.
    NewProtection: "Protection that was just enabled",
    /// The clock of a machine has missed a pause, and no frame has proved that yet.
    MissedPause: "Paused virtual machine",
    /// An action or a resource has failed, and the configuration says to wait for a cleanup.
    FailedResource: "Failed resource",
    /// A lost node may run a resource that has no gate, and neither a device nor its watchdog can fence it.
    NoFencing: "No fencing",
    /// One of two nodes cannot know that its peer has not gone on alone.
    NotCurrent: "One of two nodes",
    /// A disk hangs or returns errors, and a daemon has started, the voters have changed or a database needs a promotion since.
    FailedDisk: "Failed disk",
    /// The stores that are left cannot prove that they have every change.
    LostStore: "Lost state",
    /// The stores are of two clusters.
    ForeignStore: "State of another cluster",
    /// A recovery discards what only the absent nodes have, and a majority waits for its survivor.
    Recovery: "Recovery",
    /// Heartbeats pass and the ring's frames do not, and no majority is free of that.
    BlockedRing: "Blocked ring port",
    /// A MASTER script has ended on a node that is cut off, and that daemon has not returned to report it.
    LateScript: "Late notify script",
    /// A node has lost its link to another, and no grace period covers a view that leaves it out for a moment.
    EitherEnd: "Either end of a broken link",
    /// A daemon is stalled or restarting, and its kernel answers for it, so no view can change.
    StalledDaemon: "Stalled or restarting daemon",
    /// A resource needs a held one, has to run with it, or has its address.
    UnmanagedMember: "Unmanaged resources",
    /// Members differ in what is no message: quorum, the survivor's role and what their clocks decide. A new daemon
    /// differs in more until its configuration is confirmed.
    LocalStatus: "Status of each node",
    /// A new daemon loses its lease before it has probed its resources, or is shut down without a configuration.
    Unprobed: "Before the first probe",
    /// A node has been absent since the others started, and may be booting.
    LateNode: "Late node",
    /// A node has really failed in a benchmark's silence, and its protection has yet to end.
    SilencedNode: "Failure during a benchmark",
    /// By a database agent's own records, no instance that can run is fit for a promotion.
    NoCandidate: "No replica to promote",
    /// PAF compares only the instances that run, and none of them has an acknowledged write.
    AbsentWrite: "Write on no running replica",
    /// Two nodes have lost each other on the clients' network, and no router or third node shows which of them is cut off.
    NoThirdHost: "No third host",
    /// A node cannot read the configuration.
    OldBuild: "Older release",
}

thread_local! {
    /// The exemptions of the present history, and the number of earlier histories that have used each.
    static USES: RefCell<(BTreeSet<Exemption>, BTreeMap<Exemption, u64>)> = RefCell::default();
}

impl Exemption {
    /// Returns `applies`, and counts the use.
    pub(crate) fn excuses(self, applies: bool) -> bool {
        USES.with_borrow_mut(|(present, _)| present.extend(applies.then_some(self)));
        applies
    }
}

pub(crate) fn end_history() {
    USES.with_borrow_mut(|(present, counts)| {
        std::mem::take(present).into_iter().for_each(|it| *counts.entry(it).or_default() += 1);
    });
}

/// How many histories of this test have used each exemption since the last call.
pub(crate) fn take_counts() -> BTreeMap<Exemption, u64> {
    USES.take().1
}

#[test]
fn the_manual_states_each_exemption() {
    let page = include_str!("../../../docs/reference/guarantees.md");
    for title in TITLES {
        assert!(page.contains(&format!("**{title}.**")), "guarantees.md lacks the limit {title:?}");
    }
}
