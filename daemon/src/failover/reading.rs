//! The text of the desired state, as far as this build can read it.
//!
//! Another build may have proposed it, while this node was away: `config apply` asks only who is there. Then this node goes on by the state
//! before, and what it can read of this one is enough to find what runs here, and to stop it. Deliberately not here: what follows from that
//! (`ringbeat_core::failover`).

use std::sync::Arc;

use ringbeat_admin::stored::{self, in_part};
pub(super) use ringbeat_failover_node::node::Reading;
use ringbeat_policy::desired::{Desired, Notes};

use crate::ring::protocol::unknown;

/// Reads a state that was proposed.
pub(super) fn read(state: &str) -> Reading {
    let (text, _) = Notes::split(state);
    match parse(text) {
        Ok(desired) => {
            // Whoever proposed it was told of nodes that there are not. Here it may speak of one that comes, or has just gone.
            let fault = desired.check(&[]).first().map(ToString::to_string);
            with_notes(desired, fault, state)
        }
        Err(why) => with_notes(in_part(text), Some(why), state),
    }
}

/// Reads the rest of a state whose text was read already, with or without a fault.
pub(super) fn with_notes(desired: Desired, fault: Option<String>, state: &str) -> Reading {
    let notes = stored::parse_notes(Notes::split(state).1);
    let why = fault.or_else(|| notes.as_ref().err().map(|error| error.message().to_owned()));
    (Arc::new(Desired { notes: notes.unwrap_or_default(), ..desired }), why)
}

/// A text that somebody wants, or why this build cannot read it.
pub(super) fn parse(text: &str) -> Result<Desired, String> {
    if let Some(word) = unknown().filter(|word| text.contains(word)) {
        return Err(format!("unknown field `{word}`"));
    }
    stored::parse(text).map_err(|error| error.message().to_owned())
}

#[cfg(test)]
mod tests {
    use ringbeat_policy::desired::Kind;

    use super::*;

    const WEB: &str =
        "[[resource]]\nname = \"web\"\nkind = \"service\"\nparameters = { command = [\"/bin/web\"] }\n";

    #[test]
    fn what_a_later_build_has_added_hides_nothing_that_runs() {
        let later = |kind: &str| {
            format!(
                "[cluster]\ncolour = \"red\"\noperation_timeout_ms = 120000\n\
                 {WEB}shape = \"round\"\noperations = [{{ action = \"stop\", timeout_ms = 90000, colour = \"red\" }}]\n\
                 [[resource]]\nname = \"vm\"\nkind = \"{kind}\"\n\
                 [[clone]]\nname = \"all\"\nof = \"web\"\npromotable = true\nshape = \"round\"\n"
            )
        };
        // A strange kind is no strange key: then less is left.
        for (kind, resources) in [("systemd", 2), ("unikernel", 1)] {
            let (partial, why) = read(&later(kind));
            assert!(why.is_some() && partial.resources.len() == resources, "{why:?} {partial:?}");
            assert_eq!(partial.cluster.operation_timeout_ms, Some(120_000));
            let web = &partial.resources[0];
            assert_eq!((web.name.as_str(), web.kind), ("web", Some(Kind::Service)));
            assert_eq!(web.operations[0].timeout_ms, Some(90_000));
            assert!(web.parameters.contains_key("command") && partial.clones[0].promotable);
        }
    }

    #[test]
    fn a_state_with_faults_is_read_and_not_carried_out() {
        let (whole, why) = read(WEB);
        assert_eq!((whole.resources.len(), why), (1, None));
        let (partial, why) = read(&format!("{WEB}{WEB}"));
        assert!(partial.resources.len() == 2 && why.is_some_and(|why| why.contains("web")));
        let (nothing, why) = read("\u{fffd} = [");
        assert!(*nothing == Desired::default() && why.is_some());
    }
}
