//! The shape of a line of output: its words, without the values that differ between runs and machines.

/// Stands for lines that a page leaves out, or for the rest of a line.
const OMISSION: &str = "...";
/// Stands for one value, or for several in a row.
const VALUE: &str = "0";
/// A time is printed in the unit that suits it.
const UNITS: [&str; 7] = ["ns", "us", "µs", "ms", "s", "min", "h"];

/// Whether a line of `printed` has the shape of `shown`.
pub(crate) fn is_among(shown: &str, printed: &str) -> bool {
    let start: Option<&str> = shown.trim_end().strip_suffix(OMISSION);
    let wanted: Vec<&str> = shape(start.unwrap_or(shown));
    let matches = |real: Vec<&str>| if start.is_some() { real.starts_with(&wanted) } else { real == wanted };
    wanted.is_empty() || printed.lines().map(shape).any(matches)
}

fn shape(line: &str) -> Vec<&str> {
    let mut words: Vec<&str> = Vec::new();
    for word in line.split_whitespace() {
        // Numbers, times, addresses, and the names of nodes and interfaces all have a digit.
        let is_value: bool = word.contains(|letter: char| letter.is_ascii_digit() || letter == '/');
        let is_unit: bool =
            UNITS.contains(&word.trim_end_matches(|letter: char| letter.is_ascii_punctuation()));
        let follows_value: bool = words.last() == Some(&VALUE);
        if !(follows_value && (is_value || is_unit)) {
            words.push(if is_value { VALUE } else { word });
        }
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRINTED: &str =
        "OK: 3 of 3 nodes\n  0 hb0  round trip 1.2 ms, native\nmembers: n1, n2\nwrote /tmp/a\n";

    #[test]
    fn values_and_spacing_may_differ() {
        for shown in [
            "OK: 2 of 2 nodes",
            "1 eth0 round trip 25 us, native",
            "members: n3",
            "wrote /etc/b",
            "OK: 3 of ...",
            "...",
            "",
        ] {
            assert!(is_among(shown, PRINTED), "{shown}");
        }
    }

    #[test]
    fn words_may_not() {
        for shown in ["WARNING: 3 of 3 nodes", "OK: 3 of 3", "OK: all of 3 nodes", "members:", "nodes ..."] {
            assert!(!is_among(shown, PRINTED), "{shown}");
        }
    }
}
