//! How long: `90s`, `10m`, `1h30m`, `2d`; a number alone is seconds, as for `pcs` and `crm`.

use std::str::FromStr;
use std::time::Duration;

use ringbeat_config::lenient::parse_duration;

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
        // A number without a unit at the end is seconds, as in `90` and `1m30`.
        let unit =
            if text.ends_with(|last: char| last.is_ascii_digit()) && !text.contains(':') { "s" } else { "" };
        let parsed = parse_duration(&format!("{text}{unit}"));
        let parsed =
            parsed.and_then(|time| if time > LONGEST { Err("the maximum is ten years") } else { Ok(time) });
        parsed
            .map(Self)
            .map_err(|cause| format!("`{text}` is not a duration such as 90s, 10m, 1h30m or 2d: {cause}"))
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
            ("1m30", 90_000),
            ("1.5 H", 5_400_000),
        ] {
            assert_eq!(text.parse::<Span>().map(Span::ms), Ok(ms), "{text}");
        }
        for wrong in ["", "h", "1x", "-1", "1,5h", "99999999999", "4000000000d", "ä"] {
            assert!(wrong.parse::<Span>().is_err(), "{wrong}");
        }
    }
}
