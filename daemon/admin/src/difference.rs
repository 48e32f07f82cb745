//! What is another between two texts of the desired state, value by value, whatever order they are written in.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::redact::shown_value;

/// One value that is not what it was.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Difference {
    /// As in `resource.web.agent`.
    pub place: String,
    /// None: the value is new.
    pub before: Option<String>,
    /// None: the value is removed.
    pub after: Option<String>,
}

/// What is new, gone or another, in the order of the places. Passwords are hidden.
pub fn differences(before: &str, after: &str) -> Vec<Difference> {
    if before == after {
        return Vec::new();
    }
    let (before, after) = (values(before), values(after));
    let places: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let differ = places.into_iter().filter(|place| before.get(*place) != after.get(*place));
    differ
        .map(|place| Difference {
            place: place.clone(),
            before: before.get(place).map(|value| shown_value(place, value)),
            after: after.get(place).map(|value| shown_value(place, value)),
        })
        .collect()
}

/// All values of a text by their places; what has a name is found by it.
fn values(text: &str) -> BTreeMap<String, toml::Value> {
    let mut values = BTreeMap::new();
    if let Ok(table) = toml::from_str::<toml::Table>(text) {
        flatten("", &toml::Value::Table(table), &mut values);
    }
    values
}

fn flatten(place: &str, value: &toml::Value, values: &mut BTreeMap<String, toml::Value>) {
    let below = |key: &str| if place.is_empty() { key.to_owned() } else { format!("{place}.{key}") };
    match value {
        toml::Value::Table(table) => {
            table.iter().for_each(|(key, value)| flatten(&below(key), value, values));
        }
        toml::Value::Array(items) if items.iter().any(toml::Value::is_table) => {
            for (index, item) in items.iter().enumerate() {
                let name = item.get("name").and_then(toml::Value::as_str);
                flatten(&below(name.unwrap_or(&index.to_string())), item, values);
            }
        }
        value => {
            values.insert(place.to_owned(), value.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_hidden_when_they_come_change_and_go() {
        let with = |secret: &str| {
            format!(
                "[[resource]]\nname = 'keys'\nparameters = {{ password = '/{secret}', key_file = '/etc/key', port = 81, \
                 url = 'pg://app:{secret}@db', environment = ['API_TOKEN={secret}'], command = ['/bin/db', '--password', '{secret}'] }}"
            )
        };
        for (before, after) in [
            (String::new(), with("made-up-1")),
            (with("made-up-1"), with("made-up-2")),
            (with("made-up-2"), String::new()),
        ] {
            let lines = format!("{:?}", differences(&before, &after));
            assert!(!lines.contains("made-up") && lines.contains("parameters.password"), "{lines}");
        }
        let added = format!("{:?}", differences("", &with("made-up-1")));
        assert!(["/etc/key", "81", "/bin/db"].iter().all(|shown| added.contains(shown)), "{added}");
    }

    #[test]
    fn a_difference_is_found_by_name_and_not_by_place() {
        let before = "[[resource]]\nname = \"a\"\nkind = \"ocf\"\n[[resource]]\nname = \"b\"\npriority = 1\n";
        let after = "[[resource]]\nname = \"b\"\npriority = 2\n[[resource]]\nname = \"c\"\n";
        let found = differences(before, after);
        let found: Vec<_> =
            found.iter().map(|it| (&*it.place, it.before.as_deref(), it.after.as_deref())).collect();
        let wanted = [
            ("resource.a.kind", Some("\"ocf\""), None),
            ("resource.a.name", Some("\"a\""), None),
            ("resource.b.priority", Some("1"), Some("2")),
            ("resource.c.name", None, Some("\"c\"")),
        ];
        assert_eq!(found, wanted);
        assert!(differences(before, before).is_empty());
    }
}
