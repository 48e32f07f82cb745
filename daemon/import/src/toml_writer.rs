//! Writes commented TOML, and remembers the source of each line, so that a validation error can name the user's line.

use ::toml_writer::ToTomlValue as _;

use crate::error::Location;

const COMMENT_COLUMNS: usize = 116;

#[derive(Default)]
pub(crate) struct TomlWriter {
    lines: Vec<(String, Option<Location>)>,
}

impl TomlWriter {
    /// Starts a table; `header` has its brackets.
    pub(crate) fn table(&mut self, header: &str, from: Option<&Location>) {
        self.lines.extend([(String::new(), None), (header.to_owned(), from.cloned())]);
    }

    /// `value` is TOML already.
    pub(crate) fn value(&mut self, key: &str, value: impl std::fmt::Display, from: Option<&Location>) {
        self.lines.push((format!("{key} = {value}"), from.cloned()));
    }

    pub(crate) fn string(&mut self, key: &str, value: &str, from: Option<&Location>) {
        self.value(key, quoted(value), from);
    }

    pub(crate) fn strings(&mut self, key: &str, values: &[String], from: Option<&Location>) {
        let values: Vec<_> = values.iter().map(|value| quoted(value)).collect();
        self.value(key, format!("[{}]", values.join(", ")), from);
    }

    /// Strings with a source each. Several get a line each, so that an error names the right source.
    pub(crate) fn strings_from<'a>(
        &mut self,
        key: &str,
        values: impl Iterator<Item = (&'a str, &'a Location)>,
    ) {
        let values: Vec<_> = values.collect();
        if let [(value, from)] = values[..] {
            return self.strings(key, &[value.to_owned()], Some(from));
        }
        self.value(key, "[", None);
        self.lines.extend(
            values.iter().map(|(value, from)| (format!("    {},", quoted(value)), Some((*from).clone()))),
        );
        self.lines.push(("]".to_owned(), None));
    }

    /// A comment, wrapped. The text may come from the user, so it cannot end the comment.
    pub(crate) fn comment(&mut self, text: &str) {
        let mut line = "#".to_owned();
        for word in text.split(' ') {
            if line.len() > 3 && line.len() + word.len() >= COMMENT_COLUMNS {
                self.lines.push((std::mem::replace(&mut line, "#  ".to_owned()), None));
            }
            line.push(' ');
            line.extend(word.chars().map(|char| if char.is_control() { ' ' } else { char }));
        }
        self.lines.push((line.trim_end().to_owned(), None));
    }

    pub(crate) fn append(&mut self, other: Self) {
        self.lines.extend(other.lines);
    }

    pub(crate) fn text(&self) -> String {
        self.lines.iter().flat_map(|(line, _)| [line, "\n"]).collect()
    }

    /// The source of a line of [`TomlWriter::text`], from 1.
    pub(crate) fn source_of(&self, line: usize) -> Option<&Location> {
        self.lines.get(line.checked_sub(1)?)?.1.as_ref()
    }
}

/// A TOML string on one line.
pub(crate) fn quoted(text: &str) -> String {
    ::toml_writer::TomlStringBuilder::new(text).as_basic().to_toml_value()
}
