//! Reads TOML as people type it, into any serde type: both ringbeat.toml and the cluster configuration go through here.
//!
//! The target type drives the reading, so a new key or table needs no entry in this module.
//!
//! | the type asks for | also accepted |
//! |---|---|
//! | a field or an enum variant | any letter case, `-` for `_` |
//! | a field named `*_ms` or `*_us` | a duration with a unit, and then the key without its suffix |
//! | a number | the number in quotes |
//! | `bool` | `yes`, `no`, `on`, `off`, `y`, `n`, `1`, `0` |
//! | a score, or a `u32` limit | `infinity`, `inf` |
//!
//! These words need no quotes. Strings, and the keys of maps such as `parameters`, are never changed. Each departure from the
//! canonical spelling is reported as a [`Rewrite`], so that a caller can store a text that plain `toml::from_str` reads.

mod error;
mod reader;
mod unquoted;
mod words;

use std::borrow::Cow;
use std::cell::RefCell;

use serde::de::{DeserializeOwned, Deserializer, Error as _, Visitor};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

pub use error::{Problem, ReadError};
pub(crate) use unquoted::mask;
pub use words::{field_named, parse_duration, same_word, variant_named};

/// A file that was read.
#[derive(Debug)]
pub struct Reading<'t, T> {
    /// Its contents.
    pub value: T,
    /// Its text as valid TOML: each unquoted word is masked by a number, and has a rewrite.
    pub toml: Cow<'t, str>,
    /// The changes that make the text canonical, to be applied in this order.
    pub rewrites: Vec<Rewrite>,
}

/// One change toward the canonical spelling.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rewrite {
    /// The way from the top of the file to the value, with keys as they are written.
    pub path: Vec<PathStep>,
    /// The canonical form of its key or value.
    pub to: Canonical,
}

/// One step into a table or list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PathStep {
    /// A key of a table.
    Key(String),
    /// A position in a list.
    Index(usize),
}

/// A canonical spelling.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Canonical {
    /// Of the key.
    Key(&'static str),
    /// Of a string value.
    Text(String),
    /// Of a number.
    Integer(i64),
    /// Of a boolean.
    Boolean(bool),
}

/// Reads `text` into a `T`, or reports the first problem with its place.
pub fn read<T: DeserializeOwned>(text: &str) -> Result<Reading<'_, T>, ReadError> {
    let (toml, unquoted) = mask(text);
    let table = DeTable::parse(&toml).map_err(|error| ReadError {
        problem: Problem::Syntax(syntax_message(text, &error)),
        key: String::new(),
        span: Some(error.span().unwrap_or(0..0)),
    })?;
    let root = Spanned::new(table.span(), DeValue::Table(table.into_inner()));
    let file = reader::File { text, unquoted, rewrites: RefCell::default() };
    let value = T::deserialize(reader::ValueReader::root(&file, &root))?;
    Ok(Reading { value, rewrites: file.rewrites.into_inner(), toml })
}

/// Names what was pasted along from a web page or a word processor: a code fence, or a character that looks like a correct one.
fn syntax_message(text: &str, error: &toml::de::Error) -> String {
    let (before, after) = error.span().and_then(|span| text.split_at_checked(span.start)).unwrap_or_default();
    let line = [before.rsplit('\n').next(), after.split('\n').next()].into_iter().flatten();
    if line.clone().any(|part| part.trim_start().starts_with("```")) {
        return "this line is a Markdown code fence; remove it, and the one that closes it".to_owned();
    }
    let lookalike = line.flat_map(str::chars).find_map(|char| match char {
        '\u{2018}'..='\u{201e}' => Some((char, "a typographic quote", "\"")),
        '\u{2010}'..='\u{2015}' | '\u{2212}' => Some((char, "a typographic dash", "-")),
        '\u{a0}' | '\u{2000}'..='\u{200b}' | '\u{202f}' | '\u{3000}' => {
            Some((char, "a special space", "a plain space"))
        }
        _ => None,
    });
    let hint = lookalike.map(|(char, name, plain)| {
        format!(" (the line has {name}, U+{:04X}; write {plain})", u32::from(char))
    });
    format!("{}{}", error.message(), hint.unwrap_or_default())
}

/// The keys of a struct that derives `Deserialize`.
pub fn fields_of<T: DeserializeOwned>() -> &'static [&'static str] {
    let mut fields: &[&str] = &[];
    let _ = T::deserialize(FieldProbe(&mut fields));
    fields
}

struct FieldProbe<'f>(&'f mut &'static [&'static str]);

impl<'de> Deserializer<'de> for FieldProbe<'_> {
    type Error = ReadError;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, ReadError> {
        Err(ReadError::custom("no value"))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        *self.0 = fields;
        self.deserialize_any(visitor)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}
