//! Errors of `ringbeat cluster setup`: the node, the cause and the fix.

use thiserror::Error;

use crate::exit::Exit;
use crate::table::one_line;

/// Lines of ssh or journal output that an error quotes.
const QUOTED_LINES: usize = 15;
const QUOTED_LINE_CHARS: usize = 400;

/// The step that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ErrorKind {
    Usage,
    Unreachable,
    Node,
    Links,
    Exists,
    Files,
    Declined,
    Refused,
    Invalid,
    NoQuorum,
}

#[derive(Debug, Error)]
#[error("{message}")]
pub(crate) struct SetupError {
    kind: ErrorKind,
    message: String,
    pub(crate) help: String,
}

impl SetupError {
    pub(super) fn new(kind: ErrorKind, message: impl AsRef<str>, help: impl Into<String>) -> Self {
        Self { kind, message: one_line(message.as_ref()), help: help.into() }
    }

    /// Appends the last lines of a program's output, without control characters.
    pub(super) fn quoting(mut self, output: &str) -> Self {
        let lines: Vec<&str> = output.lines().map(str::trim_end).filter(|line| !line.is_empty()).collect();
        for line in &lines[lines.len().saturating_sub(QUOTED_LINES)..] {
            self.message.push_str("\n    ");
            self.message.extend(one_line(line).chars().take(QUOTED_LINE_CHARS));
        }
        self
    }

    /// All values, or one error that names every failed node, so that one run shows all there is to fix.
    pub(super) fn collect<T>(results: impl IntoIterator<Item = Result<T, Self>>) -> Result<Vec<T>, Self> {
        let (mut values, mut failure) = (Vec::new(), None::<Self>);
        for result in results {
            match (result, &mut failure) {
                (Ok(value), _) => values.push(value),
                (Err(error), None) => failure = Some(error),
                (Err(error), Some(first)) => {
                    first.message.push_str(&format!("\n  {}", error.message));
                    if !first.help.contains(&error.help) {
                        first.help.push_str(&format!("\n        {}", error.help));
                    }
                }
            }
        }
        failure.map_or(Ok(values), Err)
    }

    pub(crate) const fn exit(&self) -> Exit {
        match self.kind {
            ErrorKind::Usage => Exit::Usage,
            ErrorKind::NoQuorum => Exit::NotAsWanted,
            ErrorKind::Invalid => Exit::BadConfig,
            _ => Exit::Error,
        }
    }

    pub(crate) const fn code(&self) -> &'static str {
        match self.kind {
            ErrorKind::Usage => "setup.usage",
            ErrorKind::Unreachable => "setup.unreachable",
            ErrorKind::Node => "setup.node_failed",
            ErrorKind::Links => "setup.no_link",
            ErrorKind::Exists => "setup.exists",
            ErrorKind::Files => "setup.write_failed",
            ErrorKind::Declined => "setup.declined",
            ErrorKind::Refused => "setup.refused",
            ErrorKind::Invalid => "setup.invalid_config",
            ErrorKind::NoQuorum => "setup.no_quorum",
        }
    }
}
