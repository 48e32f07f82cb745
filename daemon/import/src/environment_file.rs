//! Files of `NAME=value` lines, such as /etc/default/pacemaker.
//!
//! systemd reads them as an `EnvironmentFile`, and init scripts with a shell. Both forms are accepted, and the differences are reported.

use std::iter::Peekable;
use std::str::Chars;

use ringbeat_policy::desired::is_variable_name;

/// The doubt about a value that has taken the rest of the file.
pub(crate) const UNCLOSED_QUOTE: &str = "a quote is not closed";

/// A line that is not a comment.
#[derive(Default)]
pub(crate) struct Assignment {
    pub(crate) line: usize,
    /// Empty if the line is no assignment.
    pub(crate) name: String,
    pub(crate) value: String,
    /// It has `export` or a trailing comment, which systemd does not know.
    pub(crate) has_shell_syntax: bool,
    /// Why the value may be wrong.
    pub(crate) doubt: Option<&'static str>,
}

struct Scanner<'t> {
    chars: Peekable<Chars<'t>>,
    line: usize,
}

/// Reads a decoded text.
pub(crate) fn assignments(text: &str) -> Vec<Assignment> {
    let mut scanner = Scanner { chars: text.chars().peekable(), line: 1 };
    let mut found: Vec<Assignment> = Vec::new();
    loop {
        scanner.take_while(char::is_whitespace);
        match scanner.chars.peek() {
            None => return found,
            Some('#' | ';') => scanner.skip_line(),
            Some(_) => found.push(scanner.assignment()),
        }
    }
}

impl Scanner<'_> {
    fn next_if(&mut self, is_wanted: impl Fn(char) -> bool) -> Option<char> {
        let char: char = self.chars.next_if(|char| is_wanted(*char))?;
        self.line += usize::from(char == '\n');
        Some(char)
    }

    fn take_while(&mut self, is_wanted: impl Fn(char) -> bool) -> String {
        std::iter::from_fn(|| self.next_if(&is_wanted)).collect()
    }

    fn skip_line(&mut self) {
        self.take_while(|char| char != '\n');
    }

    fn assignment(&mut self) -> Assignment {
        let mut found = Assignment { line: self.line, ..Assignment::default() };
        let head: String = self.take_while(|char| char != '=' && char != '\n');
        let words: Vec<&str> = head.split_whitespace().collect();
        if let [name] | ["export", name] = words[..]
            && is_variable_name(name)
            && self.next_if(|char| char == '=').is_some()
        {
            (found.name, found.has_shell_syntax) = (name.to_owned(), words.len() > 1);
            self.value(&mut found);
        }
        self.skip_line();
        if found.value.contains('\u{fffd}') {
            found.doubt = Some("its value is not UTF-8");
        }
        found
    }

    fn value(&mut self, found: &mut Assignment) {
        let mut is_bare: bool = false;
        loop {
            let blanks: String = self.take_while(|char| char == ' ' || char == '\t');
            let Some(char) = self.next_if(|char| char != '\n') else { return };
            if char == '#' && !blanks.is_empty() {
                found.has_shell_syntax = true;
                return;
            }
            if !found.value.is_empty() && !blanks.is_empty() {
                found.value += &blanks;
                if found.has_shell_syntax || found.value.trim_end().ends_with(';') {
                    found.doubt = Some("a shell would end its value at the space");
                }
            }
            match char {
                '\'' | '"' if !is_bare => self.quoted(char, found),
                '\\' => found.value.extend(self.next_if(|_| true).filter(|next| *next != '\n')),
                _ => {
                    is_bare = true;
                    if ['\'', '"', '\u{201c}', '\u{2018}'].contains(&char) {
                        found.doubt = Some("a quote is part of its value");
                    }
                    self.push_expandable(char, found);
                }
            }
        }
    }

    fn quoted(&mut self, quote: char, found: &mut Assignment) {
        while let Some(char) = self.next_if(|_| true) {
            match char {
                _ if char == quote => return,
                _ if quote == '\'' => found.value.push(char),
                '\\' => match self.next_if(|next| "\"\\$`\n".contains(next)) {
                    Some('\n') => {}
                    escaped => found.value.push(escaped.unwrap_or(char)),
                },
                _ => self.push_expandable(char, found),
            }
        }
        found.doubt = Some(UNCLOSED_QUOTE);
    }

    fn push_expandable(&mut self, char: char, found: &mut Assignment) {
        let starts_name: bool =
            self.chars.peek().is_some_and(|next| next.is_ascii_alphabetic() || "_{(".contains(*next));
        if char == '`' || char == '$' && starts_name {
            found.doubt = Some("a shell would expand its value, and systemd would not");
        }
        found.value.push(char);
    }
}
