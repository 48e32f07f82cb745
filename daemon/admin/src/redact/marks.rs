//! Finds the values of a configuration that came from a redacted copy. Applying them would replace secrets with the mark.

use std::collections::BTreeSet;

use toml::{Table, Value};

use super::{HIDDEN, passwords};

/// The keys in `text` whose values the redaction can have written, such as `resource.db.parameters.password`.
///
/// A value that the `stored` configuration has under the same key is the user's own.
pub fn hidden_keys(text: &str, stored: impl FnOnce() -> String) -> Vec<String> {
    let marked: BTreeSet<MarkedValue> = marked_values(text);
    if marked.is_empty() {
        return Vec::new();
    }
    marked.difference(&marked_values(&stored())).map(|value| value.key.clone()).collect()
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct MarkedValue {
    key: String,
    text: String,
}

fn marked_values(text: &str) -> BTreeSet<MarkedValue> {
    let mut found = BTreeSet::new();
    if text.contains(HIDDEN) {
        for (key, value) in &text.parse::<Table>().unwrap_or_default() {
            collect(key, value, &mut found);
        }
    }
    found
}

fn collect(key: &str, value: &Value, found: &mut BTreeSet<MarkedValue>) {
    match value {
        Value::String(text) if is_redacted(text) => {
            found.insert(MarkedValue { key: key.to_owned(), text: text.clone() });
        }
        Value::Table(table) => {
            for (name, value) in table {
                collect(&format!("{key}.{name}"), value, found);
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                // By name where there is one, because an edit may reorder the resources.
                match item.get("name").and_then(Value::as_str) {
                    Some(name) => collect(&format!("{key}.{name}"), item, found),
                    None => collect(&format!("{key}[{index}]"), item, found),
                }
            }
        }
        _ => {}
    }
}

/// The redaction replaces a whole value, or a password inside one.
fn is_redacted(text: &str) -> bool {
    text == HIDDEN || passwords(text).into_iter().any(|range| text[range].contains(HIDDEN))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redact::Redactor;

    fn node(name: &str, note: &str) -> String {
        format!("[[node]]\nname = '{name}'\nattributes = {{ note = {note:?} }}\n")
    }

    #[test]
    fn each_form_of_the_redaction_is_found() {
        for note in
            ["pg://app:s3cr@db/shop", "a password=s3cr b", "--token s3cr", "pw='s3cr'", "x://a:b@c/?key=d&e"]
        {
            let stored = node("n1", note);
            for mut redactor in [Redactor::default(), Redactor::for_answers()] {
                let shown = redactor.configuration(&stored);
                assert_eq!(hidden_keys(&shown, || stored.clone()), ["node.n1.attributes.note"], "{shown}");
            }
        }
    }

    #[test]
    fn the_users_own_text_is_not() {
        let text = node("n1", "port (hidden) behind the rack") + "# (hidden)\n[defaults]\n'(hidden)' = 1\n";
        assert!(hidden_keys(&text, String::new).is_empty());
    }

    #[test]
    fn a_stored_mark_excuses_only_its_own_key() {
        let stored = node("n1", HIDDEN) + &node("n2", "s3cr");
        let text = node("n2", HIDDEN) + &node("n1", HIDDEN);
        assert_eq!(hidden_keys(&text, || stored), ["node.n2.attributes.note"]);
    }
}
