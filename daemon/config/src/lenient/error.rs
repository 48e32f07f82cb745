//! Why a file cannot be read, in the user's terms and not in serde's.

use std::fmt;
use std::ops::Range;

use serde::de::{Expected, Unexpected};

use crate::error::nearest;

/// The first problem of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadError {
    /// The cause.
    pub problem: Problem,
    /// The dotted key of the value, such as `node.votes`; empty for the file as a whole.
    pub key: String,
    /// The place, in bytes.
    pub span: Option<Range<usize>>,
}

/// The cause of a [`ReadError`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem {
    /// The text is not TOML.
    Syntax(String),
    /// A key that the table does not have, and the keys that it has.
    UnknownKey(String, &'static [&'static str]),
    /// A required key is missing.
    MissingKey(&'static str),
    /// A value of the wrong kind.
    WrongType {
        /// The value, described.
        found: String,
        /// The kind of value that belongs here.
        expected: String,
    },
    /// A spelling that has several meanings, or none.
    Unclear {
        /// The cause; it follows the key in a sentence.
        cause: String,
        /// The remedy.
        help: String,
    },
}

impl From<Problem> for ReadError {
    fn from(problem: Problem) -> Self {
        Self { problem, key: String::new(), span: None }
    }
}

/// One line with the cause and the remedy, without the place.
impl fmt::Display for ReadError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = &self.key;
        let within = if key.is_empty() { String::new() } else { format!(" in `{key}`") };
        match &self.problem {
            Problem::Syntax(message) => write!(out, "syntax error: {message}"),
            Problem::UnknownKey(unknown, known) => {
                let known: Vec<String> = known.iter().map(|&known| known.to_owned()).collect();
                match nearest(unknown, &known) {
                    Some(near) => write!(out, "unknown key `{unknown}`{within}; did you mean `{near}`?"),
                    None => {
                        write!(out, "unknown key `{unknown}`{within}; the keys are: {}", known.join(", "))
                    }
                }
            }
            Problem::MissingKey(missing) => write!(out, "the key `{missing}` is missing{within}"),
            Problem::WrongType { found, expected } => write!(out, "`{key}` must be {expected}, not {found}"),
            Problem::Unclear { cause, help } => write!(out, "`{key}` {cause}; {help}"),
        }
    }
}

impl std::error::Error for ReadError {}

impl serde::de::Error for ReadError {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Problem::Unclear { cause: format!("is invalid: {message}"), help: "correct the value".to_owned() }
            .into()
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        let found = match found {
            Unexpected::Map => "table".to_owned(),
            Unexpected::Seq => "array".to_owned(),
            other => other.to_string(),
        };
        Problem::WrongType { found, expected: expected.to_string() }.into()
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::invalid_type(found, expected)
    }

    fn missing_field(field: &'static str) -> Self {
        Problem::MissingKey(field).into()
    }

    fn unknown_field(field: &str, known: &'static [&'static str]) -> Self {
        Problem::UnknownKey(field.to_owned(), known).into()
    }
}
