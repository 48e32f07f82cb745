//! Whether this node's knowledge of the cluster can be current, and how a command marks it if not.

use ringbeat_control::StateReport;

use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::failure::Failure;

/// Why the configuration and the status on this node may be out of date.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Stale {
    /// Other nodes may have quorum, and have gone on.
    NoQuorum,
    /// The configuration is the one on this node's disk: since the daemon's start no majority has confirmed it.
    Unconfirmed {
        /// The state of the store, as in `short of votes`.
        standing: String,
    },
}

impl Stale {
    pub(crate) fn reason(&self) -> String {
        match self {
            Self::NoQuorum => {
                "no quorum: this is the last state known to this node, and may be out of date".to_owned()
            }
            Self::Unconfirmed { standing } => format!(
                "this is the last state known to this node; no majority has confirmed it yet (the store is {standing})"
            ),
        }
    }

    pub(crate) const fn exit(&self) -> Exit {
        match self {
            Self::NoQuorum => Exit::NotQuorate,
            Self::Unconfirmed { .. } => Exit::NotAsWanted,
        }
    }
}

/// The newest version on this node's disk, if no version is known to be committed.
pub(crate) fn unconfirmed_version(report: &StateReport) -> Option<&str> {
    report.changes.last().filter(|_| report.version.is_none()).map(|change| change.version.as_str())
}

impl Cluster<'_> {
    /// None: what this node knows is current.
    pub(crate) fn stale(&self) -> Result<Option<Stale>, Failure> {
        let mut client = self.client()?;
        if !client.quorum()?.quorate {
            return Ok(Some(Stale::NoQuorum));
        }
        let report = client.state(None)?;
        Ok(unconfirmed_version(&report).is_some().then_some(Stale::Unconfirmed { standing: report.standing }))
    }

    /// Ends a command that has printed the cluster's state: with a warning and an exit code other than 0 if that may be out of date.
    pub(crate) fn end_listing(&self) -> Result<Exit, Failure> {
        Ok(self.warn_if(self.stale()?.as_ref()))
    }

    /// The same where that is known already.
    pub(crate) fn warn_if(&self, stale: Option<&Stale>) -> Exit {
        stale.map_or(Exit::Fine, |stale| {
            self.output.warn(&stale.reason());
            stale.exit()
        })
    }
}
