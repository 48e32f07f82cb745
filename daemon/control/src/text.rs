//! Makes text from users, agents and peers safe to show on a terminal or write to a log.
//!
//! Control characters are replaced by the escapes that TOML and JSON use (`\n`, `\u001b`), so the reader still sees what was
//! there. Backslashes are left alone, which makes both functions idempotent.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Whether `char` can control a terminal, break a line or reorder text: C0, DEL, C1, the bidirectional controls, and the
/// Unicode line and paragraph separators.
pub fn is_unprintable(char: char) -> bool {
    char.is_control()
        || matches!(char, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// `text` on one line, with every [unprintable](is_unprintable) character escaped.
pub fn printable(text: &str) -> Cow<'_, str> {
    escape(text, is_unprintable)
}

/// Like [`printable`], but keeps newlines and tabs.
pub fn printable_lines(text: &str) -> Cow<'_, str> {
    escape(text, |char| is_unprintable(char) && !matches!(char, '\n' | '\t'))
}

fn escape(text: &str, needs_escape: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.chars().any(&needs_escape) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len() + 8);
    for char in text.chars() {
        match char {
            _ if !needs_escape(char) => escaped.push(char),
            '\n' => escaped.push_str("\\n"),
            '\r' => escaped.push_str("\\r"),
            '\t' => escaped.push_str("\\t"),
            _ => {
                let _ = write!(escaped, "\\u{:04x}", u32::from(char));
            }
        }
    }
    Cow::Owned(escaped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_text_is_borrowed() {
        assert!(matches!(printable("größe 数据库 C:\\dir"), Cow::Borrowed(_)));
    }

    #[test]
    fn controls_are_escaped_once() {
        let escaped = printable("a\x1b[2J\0\x7f\u{9b}\u{202e}\u{2066}\r\n\tb");
        assert_eq!(escaped, r"a\u001b[2J\u0000\u007f\u009b\u202e\u2066\r\n\tb");
        assert_eq!(printable(&escaped), escaped);
    }

    #[test]
    fn lines_keep_newlines_and_tabs_only() {
        assert_eq!(printable_lines("a\r\n\tb\x07\n"), "a\\r\n\tb\\u0007\n");
    }
}
