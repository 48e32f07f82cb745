//! Splits expanded lines into words, and nests them by their braces.

use super::preprocess::Line;
use crate::error::{ImportError, Location};

/// Levels of blocks. keepalived's own grammar has five.
const DEPTH_MAX: usize = 16;

/// A keyword with its arguments, and its block if it has one.
pub(super) struct Statement {
    pub(super) at: Location,
    /// Never empty.
    pub(super) words: Vec<String>,
    pub(super) block: Vec<Statement>,
}

impl Statement {
    pub(super) fn keyword(&self) -> &str {
        self.words.first().map_or("", String::as_str)
    }

    pub(super) fn argument(&self) -> Result<&str, ImportError> {
        let missing =
            || self.at.invalid(format!("`{}` has no value", self.keyword()), "add one, or remove the line");
        self.words.get(1).map(String::as_str).ok_or_else(missing)
    }
}

/// A word, and whether any part of it was quoted.
type Word = (String, bool);

pub(super) fn parse(lines: Vec<Line>) -> Result<Vec<Statement>, ImportError> {
    let (mut open, mut level): (Vec<Vec<Statement>>, Vec<Statement>) = (Vec::new(), Vec::new());
    for Line { at, text } in lines {
        let is_script = text.starts_with("notify") || text.split_whitespace().next() == Some("script");
        let words = split(&text, is_script);
        let words = words.ok_or_else(|| at.invalid("a quote is not closed", "close it on the same line"))?;
        let mut continues = false;
        for (word, is_quoted) in words.into_iter().flat_map(detach_braces) {
            let is_brace = !is_quoted && matches!(word.as_str(), "{" | "}");
            match level.last_mut() {
                Some(last) if !is_brace && continues => last.words.push(word),
                _ if !is_brace => {
                    level.push(Statement { at: at.clone(), words: vec![word], block: Vec::new() })
                }
                _ if word == "}" => {
                    let outer =
                        open.pop().ok_or_else(|| at.invalid("this `}` closes no block", "remove it"))?;
                    let block = std::mem::replace(&mut level, outer);
                    if let Some(owner) = level.last_mut() {
                        owner.block.extend(block);
                    }
                }
                None => return Err(at.invalid("this `{` follows no keyword", "remove it")),
                Some(_) if open.len() == DEPTH_MAX => {
                    let message = format!("blocks are nested more than {DEPTH_MAX} deep");
                    return Err(at.error("import.too_deep", message, "check for missing `}`"));
                }
                Some(_) => open.push(std::mem::take(&mut level)),
            }
            continues = !is_brace;
        }
    }
    match open.last().and_then(|outer| outer.last()) {
        Some(owner) => {
            Err(owner.at.invalid(format!("the block of `{}` is not closed", owner.keyword()), "add `}`"))
        }
        None => Ok(level),
    }
}

/// People write `group{` and `{eth0}`.
fn detach_braces((word, is_quoted): Word) -> Vec<Word> {
    if is_quoted || word.contains("${") {
        return vec![(word, is_quoted)];
    }
    let (opens, rest) = word.strip_prefix('{').map_or(("", word.as_str()), |rest| ("{", rest));
    let (rest, closes) = rest.split_at(rest.strip_suffix(['{', '}']).map_or(rest.len(), str::len));
    [opens, rest, closes].into_iter().filter(|it| !it.is_empty()).map(|it| (it.to_owned(), false)).collect()
}

/// The words of a command line, by keepalived's rules for quotes and escapes. None if a quote is not closed.
pub(super) fn command_words(text: &str) -> Option<Vec<String>> {
    Some(split(text, true)?.into_iter().map(|(word, _)| word).collect())
}

/// Single quotes and backslashes are special only in the lines of scripts.
fn split(text: &str, is_script: bool) -> Option<Vec<Word>> {
    // A password may contain anything, and is never used.
    if text.starts_with("auth_pass") {
        let closes = text.ends_with(" }").then(|| ("}".to_owned(), false));
        return Some([("auth_pass".to_owned(), false)].into_iter().chain(closes).collect());
    }
    let (mut words, mut word): (Vec<Word>, Option<Word>) = (Vec::new(), None);
    let (mut chars, mut quote) = (text.chars(), None);
    while let Some(char) = chars.next() {
        match char {
            _ if quote == Some(char) => quote = None,
            '"' | '\'' if quote.is_none() && (is_script || char == '"') => {
                quote = Some(char);
                word.get_or_insert_default().1 = true;
            }
            '\\' if is_script => word.get_or_insert_default().0.push(unescape(&mut chars)?),
            _ if quote.is_none() && char.is_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().0.push(char),
        }
    }
    words.extend(word);
    quote.is_none().then_some(words)
}

/// The character that the text after a backslash stands for.
fn unescape(chars: &mut std::str::Chars<'_>) -> Option<char> {
    let rest = chars.as_str();
    for (digits, radix, most) in [(rest.strip_prefix('x').unwrap_or_default(), 16, 2), (rest, 8, 3)] {
        let length = digits.chars().take(most).take_while(|it| it.is_digit(radix)).count();
        if let Ok(code) = u8::from_str_radix(&digits[..length], radix) {
            *chars = digits[length..].chars();
            return Some(code.into());
        }
    }
    Some(match chars.next()? {
        'a' => '\x07',
        'b' => '\x08',
        'E' => '\x1b',
        'f' => '\x0c',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\x0b',
        other => other,
    })
}
