//! The text of the desired state, as far as this build can read it.
//!
//! Another build may have proposed it, while this node was away: `config apply` asks only who is there. Then this node goes on by the state
//! before, and what it can read of this one is enough to find what runs here, and to stop it. Deliberately not here: what follows from that
//! (`ringbeat_core::failover`).

use std::sync::Arc;

use ringbeat_core::policy::desired::{Desired, Notes};
use serde::de::DeserializeOwned;
use toml::{Table, Value};

use crate::protocol::unknown;

/// What has to be known of something to stop it.
const LEAST: [&str; 10] = [
    "name",
    "kind",
    "agent",
    "parameters",
    "template",
    "members",
    "of",
    "promotable",
    "globally_unique",
    "maintenance",
];
/// Tables whose keys are the user's own.
const OWN_KEYS: [&str; 3] = ["parameters", "attributes", "utilization"];
/// Words that are struck out of a text at the most.
const UNKNOWN_MAX: usize = 64;

/// A state; or what can be read of it, and why it cannot be carried out.
pub(super) type Reading = (Arc<Desired>, Option<String>);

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
    let notes = toml::from_str(Notes::split(state).1);
    let why = fault.or_else(|| notes.as_ref().err().map(|error| error.message().to_owned()));
    (Arc::new(Desired { notes: notes.unwrap_or_default(), ..desired }), why)
}

/// A text that somebody wants, or why this build cannot read it.
pub(super) fn parse(text: &str) -> Result<Desired, String> {
    if let Some(word) = unknown().filter(|word| text.contains(word)) {
        return Err(format!("unknown field `{word}`"));
    }
    toml::from_str(text).map_err(|error| error.message().to_owned())
}

/// What can be read of a text: all but the keys that this build does not know; and if that is not all that is strange to it, the resources,
/// what they are in, and how long things may take.
pub(super) fn in_part(text: &str) -> Desired {
    let mut table = text.parse::<Table>().unwrap_or_default();
    for _ in 0..UNKNOWN_MAX {
        let error = match table.clone().try_into::<Desired>() {
            Ok(desired) => return desired,
            Err(error) => error,
        };
        let named = error.message().strip_prefix("unknown field `").and_then(|rest| rest.split_once('`'));
        let Some((word, _)) = named else { break };
        strike(&mut table, word);
    }
    Desired {
        cluster: by_key(&table, "cluster"),
        defaults: by_key(&table, "defaults"),
        templates: all(&table, "template"),
        resources: all(&table, "resource"),
        nodes: all(&table, "node"),
        groups: all(&table, "group"),
        clones: all(&table, "clone"),
        ..Desired::default()
    }
}

/// Takes a key out, wherever it is.
fn strike(table: &mut Table, word: &str) {
    table.remove(word);
    for (_, value) in table.iter_mut().filter(|(name, _)| !OWN_KEYS.contains(&name.as_str())) {
        match value {
            Value::Table(table) => strike(table, word),
            Value::Array(values) => {
                values.iter_mut().filter_map(Value::as_table_mut).for_each(|table| strike(table, word));
            }
            _ => {}
        }
    }
}

/// A table of which each key can be left out: with those that can be read.
fn by_key<T: DeserializeOwned + Default>(table: &Table, name: &str) -> T {
    let found = table.get(name).and_then(Value::as_table).cloned().unwrap_or_default();
    let is_read = |(name, value): &(String, Value)| {
        Table::from_iter([(name.clone(), value.clone())]).try_into::<T>().is_ok()
    };
    found.into_iter().filter(is_read).collect::<Table>().try_into().unwrap_or_default()
}

/// Those that can be read, if need be without what is strange in them.
fn all<T: DeserializeOwned>(table: &Table, name: &str) -> Vec<T> {
    let found = table.get(name).and_then(Value::as_array).into_iter().flatten();
    let least = |value: &Value| {
        let mut value = value.as_table()?.clone();
        value.retain(|name, _| LEAST.contains(&name));
        value.try_into().ok()
    };
    found.filter_map(|value| value.clone().try_into().ok().or_else(|| least(value))).collect()
}

#[cfg(test)]
mod tests {
    use ringbeat_core::policy::desired::Kind;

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
            assert_eq!(partial.cluster.operation_timeout_ms, 120_000);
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
