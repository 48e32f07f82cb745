//! The rule by which `tune`, `cluster qualify` and `cluster trial` advise a timeout.

use std::process::{Command, Stdio};

use ringbeat_config::{Profile, Timing};
use ringbeat_control::LinkReport;
use serde::{Serialize, Serializer};

/// The part of its timeout that the longest silence may use.
const SILENCE_SHARE_MAX: f64 = 0.75;

/// Whether the longest time between two answers leaves a margin.
pub(crate) fn leaves_margin(silence_ms: f64, timeout_ms: f64) -> bool {
    silence_ms <= timeout_ms * SILENCE_SHARE_MAX
}

/// The same for a timing that was not tested. An outage can begin just before a heartbeat is due.
pub(crate) fn covers(outage_ms: f64, interval_ms: f64, timeout_ms: f64) -> bool {
    leaves_margin(outage_ms + interval_ms, timeout_ms)
}

/// The fastest usual timing that covers an outage.
pub(crate) fn shortest_covering(outage_ms: f64) -> Option<Timing> {
    Timing::steps()
        .find(|timing| covers(outage_ms, f64::from(timing.interval_us) / 1000.0, timing.timeout_ms()))
}

/// Whether this node is a virtual machine, or has taken the profile `guest` from one.
pub(crate) fn has_guests(links: &[LinkReport]) -> bool {
    let mut detect = Command::new("systemd-detect-virt");
    detect.args(["--vm", "--quiet"]).stdin(Stdio::null()).stdout(Stdio::null());
    links.iter().any(is_guest) || detect.status().is_ok_and(|status| status.success())
}

fn is_guest(link: &LinkReport) -> bool {
    link.profile == Profile::Guest.name()
}

/// The timeout to set. As JSON it is the argument of `cluster timeout`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimeoutAdvice {
    /// The fastest timing that fits the measurement.
    measured: Timing,
    advised: Timing,
    is_configured: bool,
}

impl TimeoutAdvice {
    /// No measurement shows a live migration or a snapshot, so virtual machines get nothing shorter than the profile `guest`.
    pub(crate) fn new<'l>(
        measured: Timing,
        has_guests: bool,
        links: impl IntoIterator<Item = &'l LinkReport>,
    ) -> Self {
        let guest: Timing = Profile::Guest.into();
        let advised: Timing =
            if has_guests && measured.timeout() <= guest.timeout() { guest } else { measured };
        let has_it = |link: &LinkReport| {
            u128::from(link.deadline_us) == advised.timeout().as_micros()
                && is_guest(link) == (advised == guest)
        };
        Self { measured, advised, is_configured: links.into_iter().all(has_it) }
    }

    /// Whether a link would detect failures sooner than it does.
    pub(crate) fn is_shorter_than(&self, configured_ms: f64) -> bool {
        self.advised.timeout_ms() < configured_ms
    }

    /// One line, and a second one if the measurement allows less.
    pub(crate) fn text(&self) -> String {
        let action: String = match (self.is_configured, self.advised.profile()) {
            (true, Some(Profile::Guest)) => "keep the profile guest".to_owned(),
            (true, _) => format!("keep the timeout of {} ms", self.advised.timeout_ms()),
            (false, _) => self.advised.command(),
        };
        let mut text: String = format!("Recommended: {action}\n");
        if self.measured.timeout() < self.advised.timeout() {
            text += &format!(
                "The measurement allows {} ms, but a live migration or a snapshot pauses a virtual machine for longer.\n",
                self.measured.timeout_ms()
            );
        }
        text
    }
}

impl Serialize for TimeoutAdvice {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.advised.profile() {
            Some(Profile::Guest) => serializer.serialize_str(Profile::Guest.name()),
            _ => serializer.serialize_str(&self.advised.timeout_text()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_leaves_a_quarter_after_the_outage_and_an_interval() {
        let timeouts =
            [10.0, 10.1, 275.0, 276.0, 1401.0].map(|ms| shortest_covering(ms).map(Timing::timeout_ms));
        assert_eq!(timeouts, [Some(20.0), Some(50.0), Some(500.0), Some(1000.0), None]);
    }

    #[test]
    fn a_virtual_machine_gets_nothing_shorter_than_its_profile() {
        for (measured, has_guests, (profile, deadline_us), word, action, is_cautioned) in [
            ("50ms", false, ("wan", 500_000), "50ms", "`ringbeat cluster timeout 50ms`", false),
            ("500ms", false, ("wan", 500_000), "500ms", "keep the timeout of 500 ms", false),
            ("50ms", true, ("wan", 500_000), "guest", "`ringbeat cluster timeout guest`", true),
            ("50ms", true, ("guest", 500_000), "guest", "keep the profile guest", true),
            ("500ms", true, ("guest", 500_000), "guest", "keep the profile guest", false),
            ("1s", true, ("guest", 500_000), "1s", "`ringbeat cluster timeout 1s`", false),
        ] {
            let mut link = crate::render::samples::links().remove(0);
            (link.profile, link.deadline_us) = (profile.to_owned(), deadline_us);
            let advice = TimeoutAdvice::new(Timing::named(measured).unwrap(), has_guests, [&link]);
            let text = advice.text();
            assert!(text.starts_with(&format!("Recommended: {action}\n")), "{text}");
            assert_eq!(text.contains("live migration"), is_cautioned, "{text}");
            assert_eq!(serde_json::json!(advice), word);
        }
    }
}
