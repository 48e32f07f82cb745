//! Values that people write without quotes and TOML refuses: `yes`, `30s`, `INFINITY`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;

use toml::de::DeTable;

/// The parser's recovery from one error can hide the next, so the text is parsed again, up to this often.
const PASSES_MAX: usize = 8;
/// No word or duration is longer.
const WORD_BYTES_MAX: usize = 64;

/// Overwrites each unquoted word with a number of the same length, so that the text parses and all positions stay the same.
/// Also returns the start and end of each word.
pub(crate) fn mask(text: &str) -> (Cow<'_, str>, BTreeMap<usize, usize>) {
    let (mut masked, mut words) = (Cow::Borrowed(text), BTreeMap::new());
    for _ in 0..PASSES_MAX {
        let (known, errors) = (words.len(), DeTable::parse_recoverable(&masked).1);
        for word in errors.iter().filter_map(|error| word_at(text, error.span()?.start)) {
            if words.insert(word.start, word.end).is_none() {
                masked.to_mut().replace_range(word.clone(), &"1".repeat(word.len()));
            }
        }
        if words.len() == known {
            break;
        }
    }
    (masked, words)
}

/// The whole value after an `=` that `position` is in, if it has only the characters of words and durations.
fn word_at(text: &str, position: usize) -> Option<Range<usize>> {
    let is_part = |char: &char| char.is_alphanumeric() || matches!(char, '+' | '-' | '_' | '.' | ' ' | '\t');
    let (before, after) = text.split_at_checked(position)?;
    let start = position
        - before.chars().rev().take(WORD_BYTES_MAX).take_while(is_part).map(char::len_utf8).sum::<usize>();
    let end =
        position + after.chars().take(WORD_BYTES_MAX).take_while(is_part).map(char::len_utf8).sum::<usize>();
    let is_value = text[..start].ends_with('=')
        && text[end..].chars().next().is_none_or(|next| matches!(next, ',' | '}' | '#' | '\r' | '\n'));
    let word = text[start..end].trim();
    let start = end - text[start..end].trim_start().len();
    // A valid value beside an error, such as a missing brace, stays as it is.
    (is_value && !word.is_empty() && toml::de::DeValue::parse(word).is_err())
        .then(|| start..start + word.len())
}
