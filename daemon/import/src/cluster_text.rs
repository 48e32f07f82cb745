//! Writes a cluster configuration as a person would: one table for each entry, with inline values.

use ringbeat_cluster::limits::STATE_VALUE_MAX;
use ringbeat_config::FileKind;
use ringbeat_policy::desired::Desired;
use toml_edit::{DocumentMut, Item, Table, Value};

use crate::error::{ImportError, Location};
use crate::imported::Note;
use crate::toml_writer::TomlWriter;

/// An array that is longer than this gets a line for each element.
const LINE_COLUMNS: usize = 100;

/// The text of `desired`, below comments with the title, the open values and the notes. Defaults of `[cluster]` are left out.
pub fn cluster_text(desired: &Desired, title: &str, notes: &[Note], open: &[ImportError]) -> String {
    let mut head = TomlWriter::default();
    head.comment(title);
    for error in open {
        head.comment(&format!("FILL IN {error}; {}", error.help));
    }
    for note in notes {
        head.comment(&format!("{}: {}: {}", note.at, note.key, note.text));
    }
    let mut text = head.text();
    let defaults = document(&Desired::default());
    for (name, item) in document(desired).iter() {
        match item {
            Item::Table(table) => {
                let body = entries(table, defaults.get(name).and_then(Item::as_table));
                if !body.is_empty() {
                    text += &format!("\n[{name}]\n{body}");
                }
            }
            Item::ArrayOfTables(tables) => {
                text.extend(tables.iter().map(|table| format!("\n[[{name}]]\n{}", entries(table, None))));
            }
            Item::None | Item::Value(_) => {}
        }
    }
    // A node configuration has `[cluster]` and `[[node]]` too, so `config check` could take a short text for one.
    if desired.resources.is_empty() && FileKind::of(&text) != Some(FileKind::Cluster) {
        text += "\n[defaults]\n";
    }
    text
}

/// The mark for a text that no cluster can store.
pub(crate) fn excess_length(text: &str, at: &Location) -> Option<ImportError> {
    (text.len() > STATE_VALUE_MAX).then(|| {
        let message: String =
            format!("the cluster configuration exceeds the limit of {STATE_VALUE_MAX} bytes");
        at.error(
            "import.too_large",
            message,
            "delete its comments, or move repeated settings into a [[template]]",
        )
    })
}

/// `toml::Table` would sort the keys, and `name` belongs first.
fn document(desired: &Desired) -> DocumentMut {
    let text = toml::to_string(desired).expect("a cluster configuration has a TOML form");
    text.parse().expect("the TOML was just written")
}

fn entries(table: &Table, defaults: Option<&Table>) -> String {
    let mut text = String::new();
    for (key, item) in table {
        let Ok(value) = item.clone().into_value() else { continue };
        let line = inline(&value);
        let default = defaults.and_then(|defaults| defaults.get(key)?.as_value());
        if line == "{}" || default.is_some_and(|default| inline(default) == line) {
            continue;
        }
        let key: String = key_text(key);
        text += &match value {
            Value::Array(items) if line.len() > LINE_COLUMNS => {
                let items: String = items.iter().map(|item| format!("    {},\n", inline(item))).collect();
                format!("{key} = [\n{items}]\n")
            }
            _ => format!("{key} = {line}\n"),
        };
    }
    text
}

fn inline(value: &Value) -> String {
    match value {
        Value::String(text) => crate::toml_writer::quoted(text.value()),
        Value::Array(items) => format!("[{}]", items.iter().map(inline).collect::<Vec<_>>().join(", ")),
        Value::InlineTable(table) if table.is_empty() => "{}".to_owned(),
        Value::InlineTable(table) => {
            let pairs = table.iter().map(|(key, value)| format!("{} = {}", key_text(key), inline(value)));
            format!("{{ {} }}", pairs.collect::<Vec<_>>().join(", "))
        }
        other => other.clone().decorated("", "").to_string(),
    }
}

fn key_text(key: &str) -> String {
    let is_bare =
        !key.is_empty() && key.chars().all(|char| char.is_ascii_alphanumeric() || "-_".contains(char));
    if is_bare { key.to_owned() } else { crate::toml_writer::quoted(key) }
}
