//! How long: `90s`, `10m`, `1h30m`, `2d`; a number alone is seconds, as for `pcs` and `crm`.

use std::str::FromStr;
use std::time::Duration;

/// The longest that can be asked for: ten years.
const LONGEST: Duration = Duration::from_secs(10 * 366 * 86_400);

/// A length of time on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span(pub Duration);

impl Span {
    /// In ms, as the desired state has it.
    pub fn ms(self) -> i64 {
        i64::try_from(self.0.as_millis()).unwrap_or(i64::MAX)
    }
}

impl FromStr for Span {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("`{text}` is not a time, as in 90s, 10m, 1h30m or 2d");
        let (mut whole, mut rest) = (Duration::ZERO, text);
        while !rest.is_empty() {
            let digits = rest.find(|char: char| !char.is_ascii_digit()).unwrap_or(rest.len());
            let number: u32 = rest[..digits].parse().map_err(|_| wrong())?;
            let after = &rest[digits..];
            let letters = after.find(|char: char| char.is_ascii_digit()).unwrap_or(after.len());
            let unit = match &after[..letters] {
                "ms" => Duration::from_millis(1),
                "" | "s" => Duration::from_secs(1),
                "m" | "min" => Duration::from_secs(60),
                "h" => Duration::from_secs(3600),
                "d" => Duration::from_secs(86_400),
                _ => return Err(wrong()),
            };
            whole = unit.checked_mul(number).and_then(|part| whole.checked_add(part)).ok_or_else(wrong)?;
            rest = &after[letters..];
        }
        if text.is_empty() || whole > LONGEST { Err(wrong()) } else { Ok(Self(whole)) }
    }
}

#[cfg(test)]
mod tests {
    use super::Span;

    #[test]
    fn times_are_read_with_their_units() {
        for (text, ms) in [
            ("90", 90_000),
            ("90s", 90_000),
            ("1h30m", 5_400_000),
            ("2d", 172_800_000),
            ("250ms", 250),
            ("0", 0),
        ] {
            assert_eq!(text.parse::<Span>().map(Span::ms), Ok(ms), "{text}");
        }
        for wrong in ["", "h", "1x", "-1", "1.5h", "99999999999", "4000000000d", "1 h", "ä"] {
            assert!(wrong.parse::<Span>().is_err(), "{wrong}");
        }
    }
}
