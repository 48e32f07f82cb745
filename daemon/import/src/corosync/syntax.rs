//! The syntax of corosync.conf: `name {`, `key: value`, `}` and comments, each on a line of its own.

use std::fmt::Display;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::str::FromStr;

use crate::error::{ImportError, Location};

/// Corosync's own sections are three deep.
const DEPTH_MAX: usize = 16;
/// Of all files together. 64 nodes with 8 links take 800.
const ITEMS_MAX: usize = 10_000;
const LINE_BYTES_MAX: usize = 8192;
/// As in cmap.
const PATH_BYTES_MAX: usize = 255;

/// A `key: value` line.
pub(super) struct Entry {
    /// Its index in [`Document::entries`].
    pub(super) index: usize,
    /// With the sections around it, as in `totem.interface.ttl`.
    pub(super) path: String,
    /// Without a trailing comment.
    pub(super) value: String,
    /// The rest of the line, as Corosync reads it. Commands and keys may contain `#`.
    pub(super) whole_value: String,
    pub(super) at: Location,
}

/// A `name { }` block.
pub(super) struct Section {
    pub(super) path: String,
    pub(super) at: Location,
    pub(super) entries: Vec<usize>,
    pub(super) sections: Vec<usize>,
}

/// The contents of corosync.conf and of the files beside it, in their order.
#[derive(Default)]
pub(super) struct Document {
    pub(super) entries: Vec<Entry>,
    pub(super) sections: Vec<Section>,
}

enum Line<'a> {
    Open(&'a str),
    Value(&'a str, &'a str),
    Close,
}

impl Document {
    /// Adds a file's contents. With `only`, any other top-level name is refused.
    pub(super) fn add(&mut self, text: &str, file: &Location, only: Option<&str>) -> Result<(), ImportError> {
        let mut open: Vec<usize> = Vec::new();
        for (number, line) in (1..).zip(text.lines()) {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let at = file.at_line(number);
            if self.entries.len() + self.sections.len() >= ITEMS_MAX {
                let message = format!("there are more than {ITEMS_MAX} keys and sections");
                return Err(syntax(&at, message, "check that this is the right file"));
            }
            let parent = open.last().copied();
            match classify(line, &at)? {
                Line::Close if open.pop().is_some() => {}
                Line::Close => {
                    return Err(syntax(
                        &at,
                        "this `}` closes no section",
                        "remove it, or add the missing `name {`",
                    ));
                }
                Line::Open(_) if open.len() == DEPTH_MAX => {
                    let message = format!("sections are nested more than {DEPTH_MAX} deep");
                    return Err(syntax(&at, message, "close each section with `}`"));
                }
                Line::Open(name) => {
                    let (path, index) = (self.path(parent, name, only, &at)?, self.sections.len());
                    parent.into_iter().for_each(|parent| self.sections[parent].sections.push(index));
                    self.sections.push(Section { path, at, entries: Vec::new(), sections: Vec::new() });
                    open.push(index);
                }
                Line::Value(key, whole) => {
                    let (path, index) = (self.path(parent, key, only, &at)?, self.entries.len());
                    let value = without_comment(whole);
                    if value.contains(|char: char| char == '\u{fffd}' || char.is_control() && char != '\t') {
                        let message = format!("the value of `{path}` is not UTF-8 text");
                        return Err(syntax(&at, message, "retype it, and save the file as UTF-8"));
                    }
                    parent.into_iter().for_each(|parent| self.sections[parent].entries.push(index));
                    self.entries.push(Entry {
                        index,
                        path,
                        value: value.into(),
                        whole_value: whole.into(),
                        at,
                    });
                }
            }
        }
        // A missing brace makes the next top-level section a child of the section that lacks it.
        let Some(unclosed) = open.last().map(|index| &self.sections[*index]) else { return Ok(()) };
        let message = format!("the section `{}` is not closed", unclosed.path);
        Err(syntax(&unclosed.at, message, "add the missing `}` to it, or to a section inside it"))
    }

    fn path(
        &self,
        parent: Option<usize>,
        name: &str,
        only: Option<&str>,
        at: &Location,
    ) -> Result<String, ImportError> {
        if name.is_empty()
            || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-/".contains(&byte))
        {
            let help = "write `name {` or `key: value`; names have letters, digits, '_', '-', '.' and '/'";
            // The line is not quoted: it may be a piece of the cluster key.
            return Err(syntax(at, "the name of the key or section is missing or invalid", help));
        }
        if let Some(only) = only.filter(|only| parent.is_none() && name != *only) {
            let message = format!("`{name}` is not allowed in {only}.d");
            return Err(syntax(at, message, format!("keep only `{only}` sections in this directory")));
        }
        let path = parent.map_or_else(|| name.to_owned(), |it| format!("{}.{name}", self.sections[it].path));
        if path.len() > PATH_BYTES_MAX {
            let message = format!("the name, with its sections, is longer than {PATH_BYTES_MAX} bytes");
            return Err(syntax(at, message, "shorten it, or close the sections above with `}`"));
        }
        Ok(path)
    }
}

fn classify<'a>(line: &'a str, at: &Location) -> Result<Line<'a>, ImportError> {
    if line.len() > LINE_BYTES_MAX {
        return Err(syntax(at, format!("the line is longer than {LINE_BYTES_MAX} bytes"), "shorten it"));
    }
    let code = without_comment(line);
    let pair = line.split_once(':').filter(|(key, _)| !key.contains(['{', '}', '#']));
    match (code.strip_suffix('{'), pair) {
        _ if code == "}" => Ok(Line::Close),
        (Some(name), _) if !name.contains(['{', '}']) => {
            Ok(Line::Open(name.trim_end().trim_end_matches(':')))
        }
        (_, Some((key, value))) => Ok(Line::Value(key.trim_end(), value.trim_start())),
        _ if code.contains(['{', '}']) => Err(syntax(
            at,
            "there is other text beside a brace",
            "put `name {` and `}` on lines of their own",
        )),
        _ => Err(syntax(
            at,
            "the line is neither a section nor a key with a value",
            "write `name {`, `key: value` or `}`; comments start with `#`",
        )),
    }
}

/// A comment starts with a `#` that follows white space or a brace.
fn without_comment(text: &str) -> &str {
    let starts = |at: &usize| *at == 0 || text[..*at].ends_with([' ', '\t', '{', '}']);
    text[..text.match_indices('#').map(|(at, _)| at).find(starts).unwrap_or(text.len())].trim_end()
}

fn syntax(at: &Location, message: impl Into<String>, help: impl Into<String>) -> ImportError {
    at.error("import.syntax", message, help)
}

impl Entry {
    /// The key without its sections.
    pub(super) fn key(&self) -> &str {
        self.path.rsplit('.').next().unwrap_or_default()
    }

    pub(super) fn refuse(&self, expected: impl Display) -> ImportError {
        self.at.invalid(format!("`{}` cannot be {:?}", self.path, self.value), format!("write {expected}"))
    }

    pub(super) fn number<T: FromStr + PartialOrd + Display>(
        &self,
        range: RangeInclusive<T>,
    ) -> Result<T, ImportError> {
        let number = self.value.parse().ok().filter(|number| range.contains(number));
        number.ok_or_else(|| self.refuse(format!("a whole number from {} to {}", range.start(), range.end())))
    }

    pub(super) fn flag(&self) -> Result<bool, ImportError> {
        match self.value.to_ascii_lowercase().as_str() {
            "yes" | "on" | "1" | "true" => Ok(true),
            "no" | "off" | "0" | "false" => Ok(false),
            _ => Err(self.refuse(if self.path.starts_with("quorum.") { "1 or 0" } else { "yes or no" })),
        }
    }

    pub(super) fn word(&self, known: &[&'static str]) -> Result<&'static str, ImportError> {
        let word = known.iter().find(|word| word.eq_ignore_ascii_case(&self.value));
        word.copied().ok_or_else(|| self.refuse(format!("one of: {}", known.join(", "))))
    }

    pub(super) fn address(&self) -> Result<IpAddr, ImportError> {
        self.value.parse().map_err(|_| self.refuse("an IP address, without a prefix length"))
    }
}
