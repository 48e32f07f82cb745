//! Splits expanded lines into words, and nests them by their braces.

use super::preprocess::Line;
use crate::draft::Findings;
use crate::error::{ImportError, Location};

/// Levels of blocks. keepalived's own grammar has five.
const DEPTH_MAX: usize = 16;

/// A keyword with its arguments, and its block if it has one.
pub(super) struct Statement {
    pub(super) at: Location,
    /// Never empty.
    pub(super) words: Vec<String>,
    pub(super) block: Vec<Statement>,
    /// The opening brace touches a word, as in `group{`. To keepalived it is then part of that word.
    pub(super) has_glued_brace: bool,
}

impl Statement {
    pub(super) fn keyword(&self) -> &str {
        self.words.first().map_or("", String::as_str)
    }

    fn is_section(&self) -> bool {
        super::SECTIONS.contains(&self.keyword())
    }

    pub(super) fn argument(&self) -> Result<&str, ImportError> {
        let missing =
            || self.at.invalid(format!("`{}` has no value", self.keyword()), "add one, or remove the line");
        self.words.get(1).map(String::as_str).ok_or_else(missing)
    }
}

/// A word, and whether any part of it was quoted.
type Word = (String, bool);

/// The statements so far.
#[derive(Default)]
struct BlockStack {
    /// The levels around the current one. The last statement of each owns the next level.
    outer: Vec<Vec<Statement>>,
    level: Vec<Statement>,
}

impl BlockStack {
    fn open(&mut self, at: &Location) -> Result<(), ImportError> {
        if self.outer.len() == DEPTH_MAX {
            let message = format!("blocks are nested more than {DEPTH_MAX} deep");
            return Err(at.error("import.too_deep", message, "check for missing `}`"));
        }
        self.outer.push(std::mem::take(&mut self.level));
        Ok(())
    }

    /// The statement whose block has ended; none at the top of the file.
    fn close(&mut self) -> Option<&Statement> {
        let block = std::mem::replace(&mut self.level, self.outer.pop()?);
        let owner = self.level.last_mut()?;
        owner.block.extend(block);
        Some(owner)
    }

    /// The end of the file closes all blocks, as in keepalived. A block that has swallowed another section is refused,
    /// because keepalived mixes the settings of the two.
    fn finish(mut self, findings: &mut Findings) -> Result<Vec<Statement>, ImportError> {
        while let Some(owner) = self.close() {
            if let Some(inner) = owner.block.iter().find(|it| it.is_section()) {
                let message = format!("the block of `{}` is not closed", owner.keyword());
                return Err(owner.at.invalid(message, format!("add `}}` before {}", inner.at)));
            }
            findings.note(&owner.at, owner.keyword(), "the block is not closed, so it ends with the file");
        }
        Ok(self.level)
    }
}

pub(super) fn parse(lines: Vec<Line>, findings: &mut Findings) -> Result<Vec<Statement>, ImportError> {
    let (mut blocks, mut awaits_brace) = (BlockStack::default(), false);
    for Line { at, text } in lines {
        let keyword = text.split_whitespace().next().unwrap_or_default();
        let Some(words) = split(&text, keyword.starts_with("notify") || keyword == "script") else {
            findings.note(&at, keyword, "the line is ignored, because a quote is not closed");
            continue;
        };
        if awaits_brace && !text.starts_with('{') {
            findings.note(
                &at,
                keyword,
                "a `{` is missing before this line, and is assumed, as in keepalived",
            );
            blocks.open(&at)?;
        }
        let mut continues = false;
        for parts in words.into_iter().map(detach_braces) {
            let is_glued = parts.len() > 1;
            for (word, is_quoted) in parts {
                let is_brace = !is_quoted && matches!(word.as_str(), "{" | "}");
                match blocks.level.last_mut() {
                    Some(last) if !is_brace && continues => last.words.push(word),
                    _ if !is_brace => {
                        let (at, words) = (at.clone(), vec![word]);
                        blocks.level.push(Statement { at, words, block: Vec::new(), has_glued_brace: false });
                    }
                    _ if word == "}" => {
                        if blocks.close().is_none() {
                            findings.note(&at, "}", "ignored, as in keepalived, because it closes no block");
                        }
                    }
                    None => {
                        findings.note(&at, "{", "ignored, as in keepalived, because it follows no keyword")
                    }
                    Some(owner) => {
                        owner.has_glued_brace = is_glued;
                        if is_glued && owner.words.len() == 1 {
                            let text = "keepalived needs spaces around `{`, so it has misread this block and the \
                                        rest of the section; check that you want these settings";
                            findings.note(&at, owner.keyword(), text);
                        }
                        blocks.open(&at)?;
                    }
                }
                continues = !is_brace;
            }
        }
        awaits_brace =
            continues && blocks.outer.is_empty() && blocks.level.last().is_some_and(Statement::is_section);
    }
    blocks.finish(findings)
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
