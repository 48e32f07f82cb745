//! Why a file cannot be imported, and where.

use std::fmt;
use std::sync::Arc;

use serde::Serialize;
use thiserror::Error;

/// A file, and a line in it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Location {
    /// The file's name as it was given.
    pub file: Arc<str>,
    /// From 1; none if the whole file is meant.
    pub line: Option<usize>,
}

impl Location {
    /// The whole file.
    pub fn of_file(file: &str) -> Self {
        Self { file: file.into(), line: None }
    }

    /// The file cannot be read.
    pub fn unreadable(&self, error: &std::io::Error) -> ImportError {
        self.error("import.unreadable", format!("cannot be read: {error}"), "check the path, and run as root")
    }

    pub(crate) fn at_line(&self, line: usize) -> Self {
        Self { file: Arc::clone(&self.file), line: Some(line) }
    }

    /// A fault of the file at this place.
    pub(crate) fn invalid(&self, message: impl Into<String>, help: impl Into<String>) -> ImportError {
        self.error("import.invalid", message, help)
    }

    pub(crate) fn error(
        &self,
        code: &'static str,
        message: impl Into<String>,
        help: impl Into<String>,
    ) -> ImportError {
        ImportError { code, at: self.clone(), message: message.into(), help: help.into() }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(out, "{}:{line}", self.file),
            None => out.write_str(&self.file),
        }
    }
}

impl Serialize for Location {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// A file that is refused, or a value that it leaves open.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize)]
#[error("{at}: {message}")]
pub struct ImportError {
    /// The stable name of the cause.
    pub code: &'static str,
    /// Where.
    pub at: Location,
    /// What is wrong.
    pub message: String,
    /// What to do about it.
    pub help: String,
}
