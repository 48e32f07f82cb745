//! Escapes control characters in finished output, which mixes the command's own colour codes with text from outside.

use std::borrow::Cow;

use ringbeat_control::text::printable_lines;
use serde::Serialize;

use crate::table::{Paint, Screen};

/// Renders `value` and escapes the result. A value with an escape character in it is rendered without colour, so that no
/// sequence of its own can pass for one of ours.
pub(crate) fn rendered<T: Serialize + ?Sized>(
    value: &T,
    mut screen: Screen,
    render: impl FnOnce(&T, Screen) -> String,
) -> String {
    if screen.paint == Paint::Colour
        && serde_json::to_string(value).is_ok_and(|json| json.contains("\\u001b"))
    {
        screen.paint = Paint::Plain;
    }
    painted(&render(value, screen), screen.paint)
}

/// Escapes everything but newlines, tabs and, with [`Paint::Colour`], colour codes.
pub(crate) fn painted(mut text: &str, paint: Paint) -> String {
    let mut escaped = String::with_capacity(text.len());
    while let Some(start) = text.find("\x1b[").filter(|_| paint == Paint::Colour) {
        let after = text[start + 2..].trim_start_matches(|char: char| char.is_ascii_digit() || char == ';');
        let end = text.len() - after.len();
        if let Some(rest) = after.strip_prefix('m') {
            escaped.extend([&*printable_lines(&text[..start]), &text[start..=end]]);
            text = rest;
        } else {
            escaped.push_str(&printable_lines(&text[..end]));
            text = after;
        }
    }
    escaped + &printable_lines(text)
}

/// A TOML text for the standard output. The escapes are TOML's own, so they rarely change its meaning. Where they would, a
/// file or pipe gets the exact text, because it may be applied again.
pub(crate) fn toml_text(text: &str, is_terminal: bool) -> Cow<'_, str> {
    let lines: Vec<_> = text.split("\r\n").map(printable_lines).collect();
    let escaped = lines.join("\r\n");
    let meaning = |text: &str| text.parse::<toml::Table>().ok();
    if escaped == text || !is_terminal && meaning(&escaped) != meaning(text) && meaning(text).is_some() {
        return text.into();
    }
    escaped.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::Tone;

    #[test]
    fn only_the_commands_own_colours_pass() {
        let screen = Screen { paint: Paint::Colour, columns: None };
        let show =
            |name: &str| rendered(name, screen, |name, screen| screen.paint.apply(Tone::Bad, name) + "\n");
        assert_eq!(show("a\u{9b}\r"), "\x1b[31ma\\u009b\\r\x1b[0m\n");
        assert_eq!(show("\x1b[8mhidden"), "\\u001b[8mhidden\n");
        assert_eq!(painted("\x1b[2J\x1b[1;31m\x1b[", Paint::Colour), "\\u001b[2J\x1b[1;31m\\u001b[");
    }

    #[test]
    fn a_redirected_configuration_keeps_its_meaning() {
        assert_eq!(toml_text("a = \"\u{202e}\"\r\n", false), "a = \"\\u202e\"\r\n");
        assert_eq!(toml_text("a = '\u{202e}'\n", false), "a = '\u{202e}'\n");
        assert_eq!(toml_text("a = '\u{202e}'\n", true), "a = '\\u202e'\n");
    }
}
