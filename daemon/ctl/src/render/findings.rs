//! `ringbeat doctor`: a record for each check, and what to do below it.

use ringbeat_admin::doctor::{Finding, Health};

use crate::table::{Screen, Tone, one_line};

pub(crate) fn findings(findings: &[Finding], screen: Screen) -> String {
    let mut text = String::new();
    for finding in findings {
        let (tone, word) = match finding.health {
            Health::Good => (Tone::Good, "ok"),
            Health::Warning => (Tone::Warning, "warning"),
            Health::Bad => (Tone::Bad, "bad"),
        };
        let word = screen.paint.apply(tone, word);
        text.push_str(&format!("{}: {word}: {}\n", one_line(&finding.check), one_line(&finding.found)));
        if !finding.advice.is_empty() {
            let label = if finding.health == Health::Good { "note" } else { "help" };
            text.push_str(&format!("  {label}: {}\n", one_line(&finding.advice)));
        }
    }
    text
}
