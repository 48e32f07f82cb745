//! Removes the values of secret parameters and variables from what an agent writes, before that reaches the log, events or the status.

use crate::Settings;

const HIDDEN: &str = "(hidden)";
/// Replacing shorter values would garble the text.
const BYTES_MIN: usize = 3;
/// Values of switches whose names look secret.
const SWITCHES: [&str; 5] = ["true", "false", "yes", "off", "none"];

/// The secret values of one order, the longest first, because one may contain another.
#[derive(Clone, Debug, Default)]
pub(crate) struct Secrets(Vec<String>);

impl Secrets {
    pub(crate) fn of<'v>(named: impl Iterator<Item = (&'v String, &'v String)>, settings: &Settings) -> Self {
        let values = named.flat_map(|(name, value)| {
            let whole: Option<String> = (settings.is_secret)(name).then(|| value.clone());
            (settings.passwords_in)(name, value).into_iter().chain(whole)
        });
        let mut values: Vec<String> =
            values.filter(|it| it.len() >= BYTES_MIN && !SWITCHES.contains(&&*it.to_lowercase())).collect();
        values.sort_by_key(|value| std::cmp::Reverse(value.len()));
        Self(values)
    }

    pub(crate) fn hide(&self, text: &str) -> String {
        self.0.iter().fold(text.to_owned(), |text, secret| text.replace(secret, HIDDEN))
    }
}
