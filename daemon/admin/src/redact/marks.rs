//! Finds the values of a configuration that came from a redacted copy. Applying them would replace secrets with the mark.

use std::collections::BTreeMap;

use toml::{Table, Value};

use super::{HIDDEN, SECRET_BYTES_MIN, passwords};

/// The keys in `text` whose values the redaction can have written, such as `resource.db.parameters.password`.
///
/// A value that the `stored` configuration has under the same key is the user's own.
pub fn hidden_keys(text: &str, stored: impl FnOnce() -> String) -> Vec<String> {
    if !text.contains(HIDDEN) {
        return Vec::new();
    }
    let stored: BTreeMap<String, String> = strings_by_key(&stored());
    let mut values: BTreeMap<String, String> = strings_by_key(text);
    values.retain(|key, value| match stored.get(key) {
        Some(before) => value != before && (is_redacted(value) || hides_part_of(value, before)),
        None => is_redacted(value),
    });
    values.into_keys().collect()
}

fn strings_by_key(text: &str) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    for (key, value) in &text.parse::<Table>().unwrap_or_default() {
        collect(key, value, &mut found);
    }
    found
}

fn collect(key: &str, value: &Value, found: &mut BTreeMap<String, String>) {
    match value {
        Value::String(text) => {
            found.insert(key.to_owned(), text.clone());
        }
        Value::Table(table) => {
            for (name, value) in table {
                collect(&format!("{key}.{name}"), value, found);
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                // By name where there is one, because an edit may reorder the resources.
                match item.get("name").and_then(Value::as_str).map(|name| format!("{key}.{name}")) {
                    Some(named) if !found.contains_key(&format!("{named}.name")) => {
                        collect(&named, item, found)
                    }
                    _ => collect(&format!("{key}[{index}]"), item, found),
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

/// A bug report also replaces a password wherever else it occurs, as `postgres` in `/var/lib/postgresql`.
fn hides_part_of(text: &str, before: &str) -> bool {
    let (Some((start, _)), Some((_, end))) = (text.split_once(HIDDEN), text.rsplit_once(HIDDEN)) else {
        return false;
    };
    let replaced: Option<&str> = before.strip_prefix(start).and_then(|rest| rest.strip_suffix(end));
    replaced.is_some_and(|replaced| replaced.len() >= SECRET_BYTES_MIN && !replaced.contains(HIDDEN))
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
    fn so_is_a_path_that_a_bug_report_has_garbled() {
        let stored = "[[resource]]\nname = 'db'\nparameters = { directory = '/var/lib/postgresql', password = 'postgres' }";
        let mut redactor = Redactor::default();
        let shown = redactor.configuration(stored);
        let repaired = redactor.text(&shown).replace("\"(hidden)\"", "'postgres'");
        assert_eq!(hidden_keys(&repaired, || stored.to_owned()), ["resource.db.parameters.directory"]);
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
