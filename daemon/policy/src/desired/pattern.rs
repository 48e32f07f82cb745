//! `resource_pattern` of a location constraint: which resources it matches.

use regex_lite::{Regex, RegexBuilder};

use super::Desired;

/// Bytes of a pattern.
const PATTERN_BYTES_MAX: usize = 256;
/// Bytes of a compiled pattern. This bounds the time of a match, which repetition counts multiply.
const COMPILED_BYTES_MAX: usize = 65_536;

/// A regular expression over resource names. A leading `!` inverts it.
#[derive(Clone, Debug)]
pub struct ResourcePattern {
    regex: Regex,
    is_inverted: bool,
}

impl ResourcePattern {
    /// Compiles a pattern.
    ///
    /// # Errors
    ///
    /// The reason why `text` is not a valid pattern.
    pub fn new(text: &str) -> Result<Self, String> {
        if text.len() > PATTERN_BYTES_MAX {
            return Err(format!("it is longer than {PATTERN_BYTES_MAX} bytes"));
        }
        let inverted = text.strip_prefix('!');
        let regex = RegexBuilder::new(inverted.unwrap_or(text)).size_limit(COMPILED_BYTES_MAX).build();
        Ok(Self { regex: regex.map_err(|error| error.to_string())?, is_inverted: inverted.is_some() })
    }

    /// Whether the pattern selects a name.
    pub fn matches(&self, name: &str) -> bool {
        self.regex.is_match(name) != self.is_inverted
    }

    /// Replaces `%0` to `%9` in `text` with the submatches of the pattern in `name`.
    pub fn expand(&self, name: &str, text: &str) -> String {
        let captures = text.contains('%').then(|| self.regex.captures(name)).flatten();
        let Some(captures) = captures else { return text.to_string() };
        let mut expanded = String::new();
        let mut chars = text.chars().peekable();
        while let Some(char) = chars.next() {
            match chars.next_if(|digit| char == '%' && digit.is_ascii_digit()).and_then(|it| it.to_digit(10))
            {
                Some(index) => expanded.push_str(captures.get(index as usize).map_or("", |it| it.as_str())),
                None => expanded.push(char),
            }
        }
        expanded
    }
}

impl Desired {
    /// The name of the outermost group or clone that contains a resource, or else its own. Patterns match this name.
    pub fn outermost_name<'a>(&'a self, resource: &'a str) -> &'a str {
        let group = self.groups.iter().find(|group| group.members.iter().any(|member| member == resource));
        let inner = group.map_or(resource, |group| &group.name);
        self.clones.iter().find(|clone| clone.of == inner).map_or(inner, |clone| &clone.name)
    }
}
