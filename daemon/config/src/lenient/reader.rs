//! The serde deserializer: walks the parsed file as the target type directs, and records each rewrite.

use std::any::type_name;
use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use ringbeat_policy::desired::{Health, Moment};
use ringbeat_policy::score::Score;
use serde::de::value::{MapAccessDeserializer, StrDeserializer};
use serde::de::{DeserializeSeed, Deserializer, Error as _, IntoDeserializer, MapAccess, SeqAccess, Visitor};
use serde_spanned::de::{SpannedDeserializer, is_spanned};
use toml::Spanned;
use toml::de::{DeString, DeValue};

use super::words::{self, TimeUnit, field_named, split_unit, variant_named};
use super::{Canonical, PathStep, Problem, ReadError, Rewrite};

type Key<'a> = &'a Spanned<DeString<'a>>;
type Value<'a> = &'a Spanned<DeValue<'a>>;

const HEALTH_WORDS: [&str; 3] = ["green", "yellow", "red"];
const SCORE: &str = "a whole number, INFINITY or -INFINITY";

pub(super) struct File<'a> {
    pub(super) text: &'a str,
    /// The start and end of each unquoted word.
    pub(super) unquoted: BTreeMap<usize, usize>,
    pub(super) rewrites: RefCell<Vec<Rewrite>>,
}

#[derive(Clone, Copy)]
enum Step<'a> {
    /// The key as it is written, and the field that it means if the table is a struct.
    Key(&'a str, Option<&'static str>),
    Index(usize),
}

/// One value of the file.
#[derive(Clone, Copy)]
pub(super) struct ValueReader<'a> {
    file: &'a File<'a>,
    value: Value<'a>,
    parent: Option<(&'a ValueReader<'a>, Step<'a>)>,
}

impl<'a> ValueReader<'a> {
    pub(super) fn root(file: &'a File<'a>, value: Value<'a>) -> Self {
        Self { file, value, parent: None }
    }

    fn child(&'a self, step: Step<'a>, value: Value<'a>) -> Self {
        Self { file: self.file, value, parent: Some((self, step)) }
    }

    fn path(&self) -> Vec<PathStep> {
        let Some((parent, step)) = self.parent else { return Vec::new() };
        let mut path = parent.path();
        path.push(match step {
            Step::Key(key, _) => PathStep::Key(key.to_owned()),
            Step::Index(index) => PathStep::Index(index),
        });
        path
    }

    fn dotted_key(&self) -> String {
        let keys = self.path().into_iter().filter_map(|step| match step {
            PathStep::Key(key) => Some(key),
            PathStep::Index(_) => None,
        });
        keys.collect::<Vec<_>>().join(".")
    }

    /// Gives an error this value's place, unless it has one from further inside.
    fn locate(&self, error: ReadError) -> ReadError {
        match error.span {
            Some(_) => error,
            None => ReadError { key: self.dotted_key(), span: Some(self.value.span()), ..error },
        }
    }

    fn rewrite(&self, to: Canonical) {
        self.file.rewrites.borrow_mut().push(Rewrite { path: self.path(), to });
    }

    fn source(&self) -> &'a str {
        self.file.text.get(self.value.span()).unwrap_or_default()
    }

    fn is_unquoted(&self) -> bool {
        self.value.get_ref().is_integer() && self.file.unquoted.contains_key(&self.value.span().start)
    }

    /// The value if it is a plain TOML integer.
    fn plain_integer(&self) -> Option<i128> {
        let integer = self.value.get_ref().as_integer().filter(|_| !self.is_unquoted())?;
        i128::from_str_radix(integer.as_str(), integer.radix()).ok()
    }

    /// Any scalar as text; empty for a list or table.
    fn word(&self) -> Cow<'a, str> {
        match (self.value.get_ref(), self.plain_integer()) {
            (_, Some(integer)) => integer.to_string().into(),
            (DeValue::String(text), _) => text.trim().into(),
            (DeValue::Array(_) | DeValue::Table(_), _) => "".into(),
            _ => self.source().into(),
        }
    }

    fn wrong_type(&self, expected: impl Into<String>) -> ReadError {
        let found = match self.value.get_ref() {
            _ if self.is_unquoted() => format!("the unquoted word `{}`", self.source()),
            DeValue::String(text) => format!("string {text:?}"),
            value @ (DeValue::Array(_) | DeValue::Table(_)) => value.type_str().to_owned(),
            value => format!("{} `{}`", value.type_str(), self.source()),
        };
        self.locate(Problem::WrongType { found, expected: expected.into() }.into())
    }

    fn unclear(&self, cause: &str, help: String) -> ReadError {
        self.locate(Problem::Unclear { cause: format!("is {}: {cause}", self.source()), help }.into())
    }

    fn read<'de, S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, ReadError> {
        // `Health` and `Moment` do not tell a deserializer what they want, so they are recognised by name.
        let value = if type_name::<S::Value>() == type_name::<Health>() {
            match variant_named(&self.word(), &HEALTH_WORDS) {
                Some(word) => seed.deserialize(StrDeserializer::new(self.canonical_text(word))),
                None => self
                    .score("green, yellow, red or a score")
                    .and_then(|score| seed.deserialize(score.into_deserializer())),
            }
        } else if type_name::<S::Value>() == type_name::<Option<Moment>>()
            && Moment::parse(&self.word()).is_none()
            && let Some(moment) = words::parse_moment(&self.word())
        {
            let text = moment.to_string();
            let value = toml::Value::from(self.canonical_text(&text));
            seed.deserialize(value).map_err(ReadError::custom)
        } else {
            seed.deserialize(self)
        };
        value.map_err(|error| self.locate(error))
    }

    fn canonical_text<'t>(&self, text: &'t str) -> &'t str {
        if self.value.get_ref().as_str() != Some(text) {
            self.rewrite(Canonical::Text(text.to_owned()));
        }
        text
    }

    fn score(&self, expected: &str) -> Result<i64, ReadError> {
        let word = self.word();
        if let Some(infinity) = words::infinity(&word) {
            let is_negative = self.canonical_text(infinity).starts_with('-');
            return Ok((if is_negative { Score::MINUS_INFINITY } else { Score::INFINITY }).value().into());
        }
        let score = word.parse().map_err(|_| self.wrong_type(expected))?;
        if self.plain_integer().is_none() {
            self.rewrite(Canonical::Integer(score));
        }
        Ok(score)
    }

    /// A whole number within `range`. The field of a duration counts in the unit of its suffix.
    fn integer(&self, range: RangeInclusive<i128>) -> Result<i128, ReadError> {
        let word = self.word();
        let number = match self.parent {
            Some((_, Step::Key(key, Some(field)))) if let (_, Some(unit)) = split_unit(field) => {
                self.duration(split_unit(key).1, unit)?
            }
            // Pacemaker's way to say "no limit", as in `migration-threshold=INFINITY`.
            _ if *range.end() == u32::MAX.into() && words::infinity(&word) == Some("INFINITY") => {
                Score::INFINITY.value().into()
            }
            _ => word.parse().map_err(|_| self.wrong_type("a whole number"))?,
        };
        if !range.contains(&number) {
            let (least, most) = range.into_inner();
            return Err(self.wrong_type(format!("a whole number from {least} to {most}")));
        }
        if self.plain_integer() != Some(number)
            && let Ok(number) = number.try_into()
        {
            self.rewrite(Canonical::Integer(number));
        }
        Ok(number)
    }

    /// A duration in `unit`. `key_unit` is the suffix of the key as it is written.
    fn duration(&self, key_unit: Option<TimeUnit>, unit: TimeUnit) -> Result<i128, ReadError> {
        let word = self.word();
        let example = || "write a duration such as \"500ms\", \"30s\" or \"2min\"".to_owned();
        let nanos = match (word.parse::<i128>(), key_unit) {
            _ if word.is_empty() => return Err(self.wrong_type("a duration such as \"30s\"")),
            (Ok(number), Some(key_unit)) if key_unit == unit => return Ok(number),
            (Ok(..0), _) => return Err(self.unclear("a duration cannot be negative", example())),
            (Ok(number), Some(key_unit)) => number.unsigned_abs().saturating_mul(key_unit.nanos),
            (Ok(0), None) => 0,
            // Pacemaker reads such a number as seconds, Corosync as milliseconds.
            (Ok(number), None) => {
                let help = format!("write \"{number}s\" or \"{number}ms\"");
                return Err(self.unclear("a number without a unit can mean seconds or milliseconds", help));
            }
            (Err(_), _) => {
                words::parse_duration(&word).map_err(|cause| self.unclear(cause, example()))?.as_nanos()
            }
        };
        if !nanos.is_multiple_of(unit.nanos) {
            return Err(
                self.unclear(&format!("it is not a whole number of {}", unit.name), "round it".to_owned())
            );
        }
        Ok(i128::try_from(nanos / unit.nanos).unwrap_or(i128::MAX))
    }

    fn entries(&'a self, fields: Option<&'static [&'static str]>) -> Result<Entries<'a>, ReadError> {
        let Some(table) = self.value.get_ref().as_table() else {
            let key = self.dotted_key();
            return Err(self.wrong_type(match self.parent {
                Some((_, Step::Index(_))) => format!("a table, [[{key}]]"),
                _ => format!("one table, [{key}]"),
            }));
        };
        let mut left: Vec<_> = table.iter().collect();
        left.sort_by_key(|(key, _)| std::cmp::Reverse(key.span().start));
        Ok(Entries { table: self, fields, left, seen: Vec::new(), next: None })
    }
}

macro_rules! integers {
    ($($method:ident $type:ty,)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
            // TOML's integers have 64 bits and a sign.
            let most = i128::from(<$type>::MAX).min(i64::MAX.into());
            let number = self.integer(<$type>::MIN.into()..=most)?;
            visitor.visit_i64(number.try_into().map_err(ReadError::custom)?)
        }
    )*};
}

impl<'de> Deserializer<'de> for ValueReader<'_> {
    type Error = ReadError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        if type_name::<V::Value>() == type_name::<Score>() {
            return visitor.visit_i64(self.score(SCORE)?);
        }
        match self.value.get_ref() {
            _ if self.is_unquoted() => self.deserialize_str(visitor),
            DeValue::String(_) | DeValue::Datetime(_) => self.deserialize_str(visitor),
            DeValue::Integer(_) => {
                let number = self.plain_integer().and_then(|number| number.try_into().ok());
                visitor.visit_i64(
                    number.ok_or_else(|| self.wrong_type("in quotes, because the number is too large"))?,
                )
            }
            DeValue::Float(float) => visitor.visit_f64(float.as_str().parse().map_err(ReadError::custom)?),
            DeValue::Boolean(value) => visitor.visit_bool(*value),
            DeValue::Array(_) => self.deserialize_seq(visitor),
            DeValue::Table(_) => self.deserialize_map(visitor),
        }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        let value = words::parse_bool(&self.word()).ok_or_else(|| self.wrong_type("true or false"))?;
        if !self.value.get_ref().is_bool() {
            self.rewrite(Canonical::Boolean(value));
        }
        visitor.visit_bool(value)
    }

    integers! {
        deserialize_u8 u8, deserialize_u16 u16, deserialize_u32 u32, deserialize_u64 u64,
        deserialize_i8 i8, deserialize_i16 i16, deserialize_i32 i32, deserialize_i64 i64,
    }

    fn deserialize_i128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        visitor.visit_i128(self.integer(i128::MIN..=i128::MAX)?)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        match self.value.get_ref() {
            DeValue::String(text) => visitor.visit_str(text),
            DeValue::Datetime(_) => visitor.visit_str(self.canonical_text(self.source())),
            _ => Err(self.wrong_type("a string in quotes")),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        match self.value.get_ref() {
            DeValue::Array(elements) => {
                visitor.visit_seq(Elements { list: &self, left: elements.iter().enumerate() })
            }
            DeValue::Table(_) => Err(self.wrong_type(format!("a list of tables, [[{}]]", self.dotted_key()))),
            _ => Err(self.wrong_type("a list")),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, ReadError> {
        match self.value.get_ref() {
            DeValue::Array(elements) if elements.len() == length => self.deserialize_seq(visitor),
            _ => Err(self.wrong_type(format!("a list of {length} values"))),
        }
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        visitor.visit_map(self.entries(None)?)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        if is_spanned(name) {
            return visitor.visit_map(SpannedDeserializer::new(self, self.value.span()));
        }
        visitor.visit_map(self.entries(Some(fields))?).map_err(|error| self.locate(error))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        let one_of = || format!("one of {}", variants.join(", "));
        match self.value.get_ref() {
            DeValue::Table(table)
                if table.keys().all(|key| field_named(key.get_ref(), variants).is_some())
                    && table.len() == 1 =>
            {
                visitor.visit_enum(MapAccessDeserializer::new(self.entries(Some(variants))?))
            }
            DeValue::Table(_) => {
                Err(self.wrong_type(format!("a word or a table with one key, {}", one_of())))
            }
            _ => {
                let variant =
                    variant_named(&self.word(), variants).ok_or_else(|| self.wrong_type(one_of()))?;
                visitor.visit_enum(StrDeserializer::new(self.canonical_text(variant)))
            }
        }
    }

    serde::forward_to_deserialize_any! {
        u128 f32 f64 char bytes byte_buf unit unit_struct tuple_struct identifier ignored_any
    }
}

impl IntoDeserializer<'_, ReadError> for ValueReader<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

struct Elements<'a, I> {
    list: &'a ValueReader<'a>,
    left: I,
}

impl<'de, 'a, I: Iterator<Item = (usize, Value<'a>)>> SeqAccess<'de> for Elements<'a, I> {
    type Error = ReadError;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, ReadError> {
        self.left
            .next()
            .map(|(index, value)| self.list.child(Step::Index(index), value).read(seed))
            .transpose()
    }
}

struct Entries<'a> {
    table: &'a ValueReader<'a>,
    /// None: the keys are the user's own.
    fields: Option<&'static [&'static str]>,
    /// In reverse order of the file.
    left: Vec<(Key<'a>, Value<'a>)>,
    /// Each field so far, and its spelling.
    seen: Vec<(&'static str, &'a str)>,
    next: Option<ValueReader<'a>>,
}

impl<'de> MapAccess<'de> for Entries<'_> {
    type Error = ReadError;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, ReadError> {
        let Some((key, value)) = self.left.pop() else { return Ok(None) };
        let written: &str = key.get_ref();
        let field = self.fields.and_then(|fields| field_named(written, fields));
        let reader = self.table.child(Step::Key(written, field), value);
        if let Some((_, first)) = self.seen.iter().find(|(seen, _)| Some(*seen) == field) {
            let cause = format!("is another spelling of `{first}`, which this table has already");
            let problem = Problem::Unclear { cause, help: "use one spelling".to_owned() };
            return Err(ReadError { problem, key: reader.dotted_key(), span: Some(key.span()) });
        }
        self.seen.extend(field.map(|field| (field, written)));
        self.next = Some(reader);
        let read = seed.deserialize(StrDeserializer::<ReadError>::new(field.unwrap_or(written)));
        read.map(Some).map_err(|error| ReadError {
            key: self.table.dotted_key(),
            span: Some(key.span()),
            ..error
        })
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, ReadError> {
        let reader = self.next.take().ok_or_else(|| ReadError::custom("a value without a key"))?;
        let value = reader.read(seed)?;
        // After the rewrites within the value, whose paths have the key as it is written.
        if let Some((_, Step::Key(written, Some(field)))) = reader.parent
            && written != field
        {
            reader.rewrite(Canonical::Key(field));
        }
        Ok(value)
    }
}
