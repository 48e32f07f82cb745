//! Calls that the daemon carries out while the server goes on. Only the calling client waits for the result.

use std::collections::BTreeMap;

use crate::Engine;
use crate::ipc::{ClientId, Clients};
use crate::wire::{CsError, Fields};

/// Commands in progress, also of clients that have gone.
const PENDING_MAX: usize = 64;

/// What a client asks the daemon to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// Reload the node configuration, and wait until it is in force.
    Reload,
    /// `quorum.cancel_wait_for_all`: the absent nodes are off.
    CancelWait,
    /// `votequorum_setexpected` with so few votes that the members are enough: the absent nodes are off.
    LowerExpected(u32),
    /// Write the recent events for `corosync-blackbox`.
    DumpEvents,
}

/// Why a command has failed. Clients get only an error code, so the daemon logs the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandError {
    /// Nothing has changed.
    Refused,
    /// The change is accepted, and not in force yet.
    Pending,
    /// Ringbeat cannot do this while it runs.
    Unsupported,
}

/// The command of each waiting client, with the id of its response.
#[derive(Debug, Default)]
pub(crate) struct PendingCommands(BTreeMap<ClientId, (u32, Command)>);

impl PendingCommands {
    pub(crate) fn begin(
        &mut self,
        id: ClientId,
        response_id: u32,
        command: Command,
        clients: &mut Clients,
        engine: &dyn Engine,
    ) {
        if self.0.len() >= PENDING_MAX || self.0.contains_key(&id) {
            return clients.respond(id, response_id, Err(CsError::TryAgain));
        }
        self.0.insert(id, (response_id, command));
        engine.execute(id, command);
    }

    /// Answers the client, and returns its command if that has succeeded.
    pub(crate) fn complete(
        &mut self,
        id: ClientId,
        result: Result<(), CommandError>,
        clients: &mut Clients,
    ) -> Option<Command> {
        let (response_id, command) = self.0.remove(&id)?;
        let outcome = result.map(|()| Fields::new()).map_err(|error| match error {
            CommandError::Refused => CsError::InvalidParam,
            CommandError::Pending => CsError::Busy,
            CommandError::Unsupported => CsError::NotSupported,
        });
        clients.respond(id, response_id, outcome);
        result.is_ok().then_some(command)
    }
}
