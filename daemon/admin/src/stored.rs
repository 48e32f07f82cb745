//! Reads and writes the cluster configuration as daemons store it.
//!
//! Call these functions, and not `toml::from_str`. That one is generic, so each crate that calls it compiles and optimises
//! its own parser for every type of the configuration.

use ringbeat_policy::desired::{Desired, Notes};
use serde::de::DeserializeOwned;
use toml::{Table, Value};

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
const OWN_KEYS: [&str; 4] = ["agent_environment", "parameters", "attributes", "utilization"];
/// Words that are struck out of a text at the most.
const UNKNOWN_MAX: usize = 64;

/// Parses a configuration in canonical spelling.
pub fn parse(text: &str) -> Result<Desired, toml::de::Error> {
    toml::from_str(text).map(Desired::expand)
}

/// Parses the notes that follow a configuration.
pub fn parse_notes(text: &str) -> Result<Notes, toml::de::Error> {
    toml::from_str(text)
}

/// The text of such notes.
pub fn notes_text(notes: &Notes) -> Result<String, toml::ser::Error> {
    toml::to_string(notes)
}

/// What can be read of a text: all but the keys that this build does not know; and if that is not all that is strange to it, the resources,
/// what they are in, and how long things may take.
pub fn in_part(text: &str) -> Desired {
    let mut table = text.parse::<Table>().unwrap_or_default();
    for _ in 0..UNKNOWN_MAX {
        let error = match table.clone().try_into::<Desired>() {
            Ok(desired) => return desired.expand(),
            Err(error) => error,
        };
        let named = error.message().strip_prefix("unknown field `").and_then(|rest| rest.split_once('`'));
        let Some((word, _)) = named else { break };
        strike(&mut table, word);
    }
    Desired {
        cluster: by_key(&table, "cluster"),
        defaults: by_key(&table, "defaults"),
        agent_environment: by_key(&table, "agent_environment"),
        templates: all(&table, "template"),
        resources: all(&table, "resource"),
        nodes: all(&table, "node"),
        groups: all(&table, "group"),
        clones: all(&table, "clone"),
        ..Desired::default()
    }
    .expand()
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
