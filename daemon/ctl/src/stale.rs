//! Whether this node's knowledge of the cluster can be current, and how a command marks it if not.

pub(crate) use ringbeat_admin::overview::{Stale, unconfirmed_version};
use ringbeat_control::Client;

use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::failure::Failure;

impl Cluster<'_> {
    /// None: what this node knows is current.
    pub(crate) fn stale(&self) -> Result<Option<Stale>, Failure> {
        read_stale(&mut self.client()?)
    }

    /// Ends a command that has printed the cluster's state: with a warning and an exit code other than 0 if that may be out of date.
    pub(crate) fn end_listing(&self) -> Result<Exit, Failure> {
        Ok(self.warn_if(self.stale()?.as_ref()))
    }

    /// The same where that is known already.
    pub(crate) fn warn_if(&self, stale: Option<&Stale>) -> Exit {
        stale.map_or(Exit::Fine, |stale| {
            self.output.warn(&stale.reason());
            match stale {
                Stale::NoQuorum => Exit::NotQuorate,
                Stale::Unconfirmed { .. } => Exit::NotAsWanted,
            }
        })
    }
}

/// Like [`Cluster::stale`], on an open connection.
pub(crate) fn read_stale(client: &mut Client) -> Result<Option<Stale>, Failure> {
    if !client.quorum()?.quorate {
        return Ok(Some(Stale::NoQuorum));
    }
    Ok(Stale::of(true, &client.state(None)?))
}
