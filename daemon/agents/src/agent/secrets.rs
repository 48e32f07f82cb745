//! Removes the values of secret parameters from what an agent writes, before that reaches the log, events or the status.

use std::collections::BTreeMap;

const HIDDEN: &str = "(hidden)";
/// Replacing shorter values would garble the text.
const BYTES_MIN: usize = 3;
/// Values of switches whose names look secret.
const SWITCHES: [&str; 5] = ["true", "false", "yes", "off", "none"];

/// The secret values of one order, the longest first, because one may contain another.
#[derive(Clone, Debug, Default)]
pub(crate) struct Secrets(Vec<String>);

impl Secrets {
    pub(crate) fn of(parameters: &BTreeMap<String, String>, is_secret: fn(&str) -> bool) -> Self {
        let values = parameters.iter().filter(|(name, _)| is_secret(name)).map(|(_, value)| value.clone());
        let mut values: Vec<String> =
            values.filter(|it| it.len() >= BYTES_MIN && !SWITCHES.contains(&&*it.to_lowercase())).collect();
        values.sort_by_key(|value| std::cmp::Reverse(value.len()));
        Self(values)
    }

    pub(crate) fn hide(&self, text: &str) -> String {
        self.0.iter().fold(text.to_owned(), |text, secret| text.replace(secret, HIDDEN))
    }
}
