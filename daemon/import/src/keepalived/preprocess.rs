//! Expands a file for one node: comments, `include`, `@id` conditions, `$NAME` parameters, `~SEQ` and `~LST`.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use crate::draft::Findings;
use crate::error::{ImportError, Location};
use crate::imported::InputFile;
use crate::text::{FILE_BYTES_MAX, decode, read_bytes};

/// `include` and its variants with stricter checks.
pub(super) const INCLUDES: [&str; 6] =
    ["include", "includer", "includem", "includew", "includeb", "includea"];
/// Levels of includes, multi-line parameters and repetitions together.
const DEPTH_MAX: usize = 16;
/// All text that is handled for one node, in bytes. Each line and each file counts a little more than its length.
const WORK_BYTES_MAX: usize = 4 * FILE_BYTES_MAX;
const LINE_COST: usize = 16;
const FILE_COST: usize = 2048;

/// A line without comments.
pub(super) struct Line {
    pub(super) at: Location,
    pub(super) text: String,
}

/// The result of an expansion.
#[derive(Default)]
pub(super) struct Expanded {
    pub(super) lines: Vec<Line>,
    /// The ids in conditions, in the order of their first use.
    pub(super) ids: Vec<String>,
}

struct Expander<'a> {
    id: &'a str,
    parameters: BTreeMap<String, String>,
    /// Of the file that is being read; none for standard input.
    directory: Option<PathBuf>,
    work: usize,
    out: Expanded,
    findings: &'a mut Findings,
}

/// `id` is keepalived's `--config-id`, which defaults to the short host name.
pub(super) fn expand(file: &InputFile, id: &str, findings: &mut Findings) -> Result<Expanded, ImportError> {
    let (parameters, directory) = (BTreeMap::new(), file.directory.clone());
    let mut expander = Expander { id, parameters, directory, work: 0, out: Expanded::default(), findings };
    expander.file(&file.text, &Location::of_file(&file.name), 0)?;
    Ok(expander.out)
}

impl Expander<'_> {
    fn file(&mut self, text: &str, file: &Location, depth: usize) -> Result<(), ImportError> {
        let mut lines = text.lines().map(without_comment).zip(1..);
        while let Some(((mut line, mut continues), number)) = lines.next() {
            while continues && let Some(((next, more), _)) = lines.next() {
                let is_definition = line.split_whitespace().take(2).any(|word| definition(word).is_some());
                line.push(if is_definition { '\n' } else { ' ' });
                line.push_str(&next);
                continues = more;
            }
            self.line(&line, &file.at_line(number), depth)?;
        }
        Ok(())
    }

    fn line(&mut self, line: &str, at: &Location, depth: usize) -> Result<(), ImportError> {
        self.spend(line.len() + LINE_COST, at)?;
        if depth > DEPTH_MAX {
            let message = format!("includes, parameters or conditions are nested more than {DEPTH_MAX} deep");
            return Err(at.error(
                "import.too_deep",
                message,
                "check for a file or parameter that uses itself",
            ));
        }
        let line = line.trim();
        let (first, rest) = line.split_once([' ', '\t']).unwrap_or((line, ""));
        if let Some(condition) = first.strip_prefix('@') {
            let id = condition.strip_prefix('^').unwrap_or(condition);
            if self.out.ids.len() <= crate::draft::NODES_MAX && !self.out.ids.iter().any(|known| known == id)
            {
                self.out.ids.push(id.to_owned());
            }
            let holds = (id == self.id) != condition.starts_with('^');
            return if holds { self.line(rest, at, depth + 1) } else { Ok(()) };
        }
        if let Some((name, value)) = definition(line) {
            self.parameters.insert(name.to_owned(), value.trim().to_owned());
            return Ok(());
        }
        if line.starts_with("~SEQ") || line.starts_with("~LST") {
            return self.repeat(line, at, depth);
        }
        // A multi-line parameter is expanded line by line, because its lines may define others.
        let name = line.strip_prefix('$').map(|name| name.trim_start_matches('{').trim_end_matches('}'));
        if let Some(body) = name.and_then(|name| self.parameters.get(name)).cloned() {
            return body.lines().try_for_each(|line| self.line(line, at, depth + 1));
        }
        let text = self.substitute(line, at, 0)?;
        if line.starts_with('$') && !text.starts_with('$') {
            self.line(&text, at, depth + 1)
        } else if INCLUDES.contains(&first) {
            self.include(first, text[first.len()..].trim().trim_matches('"'), at, depth)
        } else {
            self.out.lines.extend((!text.is_empty()).then(|| Line { at: at.clone(), text }));
            Ok(())
        }
    }

    fn spend(&mut self, bytes: usize, at: &Location) -> Result<(), ImportError> {
        self.work += bytes;
        if self.work > WORK_BYTES_MAX {
            let message = format!("the configuration expands to more than {WORK_BYTES_MAX} bytes");
            return Err(at.error(
                "import.too_large",
                message,
                "check its includes, parameters and ~SEQ lines",
            ));
        }
        Ok(())
    }

    /// Replaces `${NAME}`, and `$NAME` before white space. Undefined names stay, as in keepalived.
    fn substitute(&mut self, text: &str, at: &Location, depth: usize) -> Result<String, ImportError> {
        if depth > DEPTH_MAX {
            return Err(at.error(
                "import.too_deep",
                "a parameter is defined by itself",
                "correct its definition",
            ));
        }
        let mut parts = text.split('$');
        let mut out = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (name, rest) = match part.strip_prefix('{').and_then(|part| part.split_once('}')) {
                Some(braced) => braced,
                None => part.split_at(part.find(char::is_whitespace).unwrap_or(part.len())),
            };
            if let Some(bounds) = name.strip_prefix("_RANDOM") {
                let least = bounds.split_whitespace().next().unwrap_or("0");
                self.findings.note(at, "${_RANDOM}", format!("its lowest value, {least}, is used"));
                out.extend([least, rest]);
                continue;
            }
            match self.value_of(name) {
                Some(value) => {
                    self.spend(value.len() + LINE_COST, at)?;
                    out += &self.substitute(&value, at, depth + 1)?;
                    out += rest;
                }
                None => out.extend(["$", part]),
            }
        }
        Ok(out)
    }

    fn value_of(&self, name: &str) -> Option<String> {
        match name {
            "_HASH" => Some("#".to_owned()),
            "_BANG" => Some("!".to_owned()),
            "_INSTANCE" => Some(self.id.to_owned()),
            "_PWD" => {
                let directory = Path::new(".").join(self.directory.as_deref()?);
                Some(std::path::absolute(directory).ok()?.to_string_lossy().into_owned())
            }
            _ => self.parameters.get(name).cloned(),
        }
    }

    /// `~SEQ(var, start, step, end) LINE`, `~LST(var, a, b) LINE` or `~LST({x, y}, {1, 2}, {3, 4}) LINE`.
    fn repeat(&mut self, line: &str, at: &Location, depth: usize) -> Result<(), ImportError> {
        let invalid = || at.invalid("this ~SEQ or ~LST is malformed", "see keepalived.conf(5)");
        let (keyword, rest) = line.split_once('(').ok_or_else(invalid)?;
        let (arguments, body) = rest.split_once(')').ok_or_else(invalid)?;
        let arguments = self.substitute(arguments, at, 0)?;
        let items = |text: &str| text.split(',').map(|it| it.trim().to_owned()).collect::<Vec<_>>();
        let rows: Vec<Vec<String>> = if arguments.contains('{') {
            arguments.split('{').skip(1).map(|row| items(row.split('}').next().unwrap_or(row))).collect()
        } else {
            items(&arguments).into_iter().map(|item| vec![item]).collect()
        };
        let (names, rows) = rows.split_first().ok_or_else(invalid)?;
        let rows: Box<dyn Iterator<Item = Vec<String>>> = if keyword.starts_with("~LST") {
            Box::new(rows.iter().cloned())
        } else {
            let numbers: Result<Vec<i32>, _> = rows.iter().flatten().map(|it| it.parse()).collect();
            let (start, step, end) = match numbers.map_err(|_| invalid())?[..] {
                [end] if end < 0 => (-1, -1, end),
                [end] => (1, 1, end),
                [start, end] => (start, if end < start { -1 } else { 1 }, end),
                [start, step, end] if step != 0 => (start, step, end),
                _ => return Err(invalid()),
            };
            let values = std::iter::successors(Some(start), move |value| value.checked_add(step));
            let values = values.take_while(move |value| if step > 0 { *value <= end } else { *value >= end });
            let is_hex = keyword.starts_with("~SEQx");
            Box::new(values.map(move |it| vec![if is_hex { format!("{it:x}") } else { it.to_string() }]))
        };
        for row in rows {
            self.spend(names.iter().map(|name| name.len() + 1).sum(), at)?;
            let values = row.into_iter().chain(std::iter::repeat(String::new()));
            self.parameters.extend(names.iter().cloned().zip(values));
            self.line(body, at, depth + 1)?;
        }
        Ok(())
    }

    fn include(
        &mut self,
        keyword: &str,
        pattern: &str,
        at: &Location,
        depth: usize,
    ) -> Result<(), ImportError> {
        let Some(directory) = self.directory.clone() else {
            return Err(
                at.invalid("`include` needs the file's directory", "name the file instead of piping it")
            );
        };
        self.spend(FILE_COST + pattern.len(), at)?;
        if let Some((head, tail)) = pattern.split_once('}')
            && let Some((head, choices)) = head.rsplit_once('{')
        {
            let mut lines = choices.split(',').map(|choice| format!("{keyword} {head}{choice}{tail}"));
            return lines.try_for_each(|line| self.line(&line, at, depth + 1));
        }
        // In glob(3), `**` does not descend into subdirectories.
        let parts = pattern.split('/').map(|part| if part == "**" { "*" } else { part });
        let base = PathBuf::from(glob::Pattern::escape(&directory.to_string_lossy()));
        let pattern_path = base.join(parts.collect::<Vec<_>>().join("/"));
        let options = glob::MatchOptions { require_literal_leading_dot: true, ..glob::MatchOptions::new() };
        let paths = glob::glob_with(&pattern_path.to_string_lossy(), options)
            .map_err(|error| at.invalid(format!("the pattern is invalid: {error}"), "correct it"))?;
        let mut is_found = false;
        for path in paths {
            self.spend(FILE_COST, at)?;
            let path =
                path.map_err(|it| Location::of_file(&it.path().to_string_lossy()).unreadable(it.error()))?;
            if path.metadata().is_ok_and(|file| file.is_file() && file.mode() & 0o111 != 0) {
                let text =
                    format!("{} is skipped, as in keepalived, because it is executable", path.display());
                self.findings.note(at, keyword, text);
            } else if path.is_file() {
                let name = path.to_string_lossy();
                let text = decode(&read_bytes(&path)?, &name)?;
                self.spend(text.len(), at)?;
                self.directory = path.parent().map(Path::to_owned);
                self.file(&text, &Location::of_file(&name), depth + 1)?;
                is_found = true;
            }
        }
        self.directory = Some(directory);
        if !is_found {
            let text = format!("no file matches {pattern}; if this is another host's file, correct the path");
            self.findings.lost(at, keyword, text);
        } else if pattern.starts_with('/') {
            let text = format!(
                "{pattern} was read on this machine; in another host's file, name a copy of that host's"
            );
            self.findings.note(at, keyword, text);
        }
        Ok(())
    }
}

/// The name and the value in `$NAME=VALUE`.
fn definition(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.strip_prefix('$')?.split_once('=')?;
    let is_name = !name.is_empty() && name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_');
    is_name.then_some((name, value))
}

/// The line up to a `#` or `!` outside double quotes, and whether a final backslash continues it.
fn without_comment(line: &str) -> (String, bool) {
    let (mut out, mut chars) = (String::new(), line.trim().chars());
    let (mut is_quoted, mut continues) = (false, false);
    while let Some(char) = chars.next() {
        match char {
            '#' | '!' if !is_quoted => {
                continues = !out.is_empty() && chars.as_str().ends_with('\\');
                break;
            }
            '\\' => match chars.next() {
                None => continues = true,
                Some(next @ ('#' | '!')) if !is_quoted => out.push(next),
                Some(next) => out.extend([char, next]),
            },
            _ => {
                is_quoted ^= char == '"';
                out.push(char);
            }
        }
    }
    (out.trim_end().to_owned(), continues)
}
