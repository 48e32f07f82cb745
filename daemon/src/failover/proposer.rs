//! Turns the controller's notes into changes of the cluster configuration, and reports their answers.

use std::borrow::Cow;
use std::sync::Arc;

use ringbeat_adapters::legacy;
use ringbeat_admin::stored;
use ringbeat_core::failover::Version;
use ringbeat_core::node::controller::{Controller, ControllerInput, Proposal};
use ringbeat_core::policy::desired::Notes;
use ringbeat_core::state::{Change, Entry, OWN_AUTHOR};
use tokio::sync::oneshot::{Receiver, error::TryRecvError};

use crate::messages::{Answer, StateDoor};
use crate::sys::clock::{boot_ns, wall_ns};

#[derive(Default)]
pub(super) struct NoteProposer {
    /// The last configuration that the controller was given.
    pub(super) committed: Option<Arc<Entry>>,
    pending: Option<(Version, Receiver<Answer>)>,
}

impl NoteProposer {
    pub(super) fn propose(&mut self, proposal: &Proposal, state: &StateDoor, controller: &mut Controller) {
        match self.change(proposal) {
            Ok(change) => self.pending = Some((proposal.from, state.propose(change))),
            Err(why) => controller
                .handle(ControllerInput::ProposalEnded { from: proposal.from, result: Err(why) }, boot_ns()),
        }
    }

    fn change(&self, proposal: &Proposal) -> Result<Change, String> {
        let last = self.committed.as_ref().ok_or("there is no cluster configuration to store it in")?;
        let last_text = last.change.text();
        let (text, notes) = Notes::split(&last_text);
        // The controller has not seen notes that this version cannot read, and would overwrite them.
        stored::parse_notes(notes).map_err(|error| error.to_string())?;
        let Proposal { mut notes, author, reason, .. } = proposal.clone();
        let (text, author, reason) = match legacy::remove_stop(&mut notes, text) {
            Some((text, reason)) => (Cow::Owned(text), "cluster start".to_owned(), reason),
            None => (Cow::Borrowed(text), author.unwrap_or_else(|| OWN_AUTHOR.to_owned()), reason),
        };
        let notes = stored::notes_text(&notes).map_err(|error| error.to_string())?;
        Ok(Change {
            from: last.version,
            author,
            time_ms: wall_ns() / 1_000_000,
            reason,
            value: Notes::join(&text, &notes).into(),
        })
    }

    pub(super) fn withdraw(&mut self) {
        self.pending = None;
    }

    pub(super) fn poll(&mut self, controller: &mut Controller) {
        let Some((from, answer)) = &mut self.pending else { return };
        let result = match answer.try_recv() {
            Err(TryRecvError::Empty) => return,
            Err(TryRecvError::Closed) => Err("the ring has stopped".to_owned()),
            Ok(answer) => answer.map(drop).map_err(|error| error.to_string()),
        };
        controller.handle(ControllerInput::ProposalEnded { from: *from, result }, boot_ns());
        self.pending = None;
    }
}
