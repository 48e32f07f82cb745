//! Runs `ringbeat tune` on all nodes at once, and derives the shortest timeout that all links support.

use std::time::Duration;

use ringbeat_config::{Profile, Timing};
use ringbeat_control::{EdgeState, LinkReport};
use serde::Deserialize;

use super::super::error::SetupError;
use super::super::shell::{NodeShell, STEP_TIMEOUT, on_all};
use super::super::verify::failure;
use super::NodeSurvey;
use crate::bench::tune::{NO_ANSWER, STOPPED_EARLY};
use crate::output::Output;
use crate::timeout_advice;

/// The answers that may be on their way when a session ends, for each profile.
const IN_FLIGHT_MAX: u64 = 8;
/// `tune` lengthens itself by up to this much for each peer on each link.
const TIME_PER_EDGE: Duration = Duration::from_secs(2);

/// The needed fields of `ringbeat -o json tune`.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Measurement {
    pub(super) stall_max_ms: f64,
    #[serde(default)]
    pub(super) has_guests: bool,
    pub(super) links: Vec<LinkMeasurement>,
}

#[derive(Debug, Default, Deserialize)]
pub(super) struct LinkMeasurement {
    pub(super) link: u8,
    /// The fastest first.
    pub(super) profiles: Vec<ProfileMeasurement>,
    /// The same with the timeouts between the profiles; empty from a release before 0.5.0.
    #[serde(default)]
    pub(super) timeouts: Vec<ProfileMeasurement>,
}

#[derive(Debug, Default, Deserialize)]
pub(super) struct ProfileMeasurement {
    pub(super) timeout_ms: f64,
    pub(super) silence_max_ms: f64,
    pub(super) probes_due: u64,
    pub(super) probes_sent: u64,
    pub(super) probes_answered: u64,
    pub(super) objection: Option<String>,
}

impl Measurement {
    /// The longest time without an answer on a link, at the fastest profile that got answers.
    pub(super) fn silence_ms(&self, link: u8) -> Option<f64> {
        self.profiles(link)
            .iter()
            .find(|profile| profile.probes_answered != 0)
            .map(|profile| profile.silence_max_ms)
    }

    /// Whether all tested profiles fit, and the next faster one has a chance.
    fn may_be_faster(&self) -> bool {
        self.links.iter().all(|link| {
            let (untested, tested): (Vec<&ProfileMeasurement>, Vec<_>) =
                link.profiles.iter().partition(|profile| profile.probes_due == 0);
            tested.iter().all(|profile| profile.objection.is_none())
                && untested.last().is_none_or(|next| self.stall_max_ms < next.timeout_ms)
        })
    }

    fn has_untested(&self) -> bool {
        self.links.iter().flat_map(|link| &link.profiles).any(|profile| profile.probes_due == 0)
    }

    fn profiles(&self, link: u8) -> &[ProfileMeasurement] {
        self.links
            .iter()
            .find(|known| known.link == link)
            .map_or(&[], |known| if known.timeouts.is_empty() { &known.profiles } else { &known.timeouts })
    }

    /// At the fastest profile that fits, or else the slowest. A faster one may have overloaded the link.
    pub(super) fn loss_percent(&self, link: u8) -> Option<f64> {
        let profile: &ProfileMeasurement = self.fastest_fit(link).or(self.profiles(link).last())?;
        let lost: u64 = profile.probes_sent.saturating_sub(profile.probes_answered);
        (lost > IN_FLIGHT_MAX).then(|| lost as f64 * 100.0 / profile.probes_sent as f64)
    }

    /// All slower profiles have to fit too, because a fast one may have been lucky.
    fn fastest_fit(&self, link: u8) -> Option<&ProfileMeasurement> {
        self.profiles(link).iter().rev().take_while(|profile| profile.objection.is_none()).last()
    }

    /// Whether a timing leaves a margin on a link. One between two profiles is judged by the longest outage.
    fn fits(&self, link: u8, timeout_ms: f64, interval_ms: f64) -> bool {
        let (profiles, fit) = (self.profiles(link), self.fastest_fit(link));
        if fit.is_some_and(|fit| fit.timeout_ms <= timeout_ms) {
            return true;
        }
        let has_failed: bool =
            profiles.iter().any(|profile| profile.objection.is_some() && profile.timeout_ms >= timeout_ms);
        // The silence at any profile that ran throughout covers each outage. The slowest of those that failed also shows bursts of loss.
        let ran_throughout = |profile: &&ProfileMeasurement| {
            profile.probes_answered != 0
                && !matches!(profile.objection.as_deref(), Some(NO_ANSWER | STOPPED_EARLY))
        };
        let failed = profiles.iter().rfind(|profile| profile.objection.is_some()).filter(ran_throughout);
        let outage_ms: Option<f64> =
            failed.or(fit).map(|profile| profile.silence_max_ms.max(self.stall_max_ms));
        !has_failed
            && outage_ms.is_some_and(|outage_ms| timeout_advice::covers(outage_ms, interval_ms, timeout_ms))
    }

    pub(super) fn fits_configured(&self, link: &LinkReport) -> bool {
        self.fits(link.id, link.deadline_us as f64 / 1000.0, link.interval_us as f64 / 1000.0)
    }

    /// The shortest timeout that fits a link of this node, in ms.
    pub(super) fn timeout_ms(&self, link: u8) -> Option<f64> {
        let fits =
            |timing: &Timing| self.fits(link, timing.timeout_ms(), f64::from(timing.interval_us) / 1000.0);
        Timing::steps().find(fits).map(Timing::timeout_ms)
    }
}

pub(super) fn timeout_of(profile: Profile) -> f64 {
    f64::from(profile.interval_us() * profile.count()) / 1000.0
}

/// The shortest timeout that fits all links of all nodes, in ms. None if one fits none or was not measured.
pub(super) fn shortest_timeout(nodes: &[NodeSurvey]) -> Option<f64> {
    let mut longest_ms: Option<f64> = None;
    for node in nodes {
        for link in node.links.iter().filter(|link| !link.peers.is_empty()) {
            longest_ms = Some(node.measured.as_ref()?.timeout_ms(link.id)?.max(longest_ms.unwrap_or(0.0)));
        }
    }
    longest_ms
}

/// Faster profiles load a link more, so they run only after the slower ones have passed on all nodes.
pub(super) fn measure(
    output: Output,
    shells: &mut [&mut NodeShell],
    nodes: &[NodeSurvey],
    duration: Duration,
) -> Result<Vec<Option<Measurement>>, SetupError> {
    let mut run = |options: &str| {
        on_all(shells, |position, shell| {
            if !nodes[position]
                .links
                .iter()
                .flat_map(|link| &link.peers)
                .any(|peer| peer.state == EdgeState::Up)
            {
                return Ok(None);
            }
            let script: String =
                format!("ringbeat -o json tune --duration {}ms{options}", duration.as_millis());
            let edges: usize = nodes[position].links.iter().map(|link| link.peers.len()).sum();
            let longest: Duration = duration.max(TIME_PER_EDGE * edges as u32);
            let result = shell.run("run `ringbeat tune`", &script, STEP_TIMEOUT.saturating_add(longest))?;
            serde_json::from_str(&result.stdout)
                .map(Some)
                .map_err(|_| failure(shell, "tune", &(result.stdout + &result.stderr)))
        })
    };
    let is_short: bool = duration.as_secs() < nodes.len() as u64 - 1;
    let length: String = format!("{} s{}", duration.as_secs(), if is_short { " or more" } else { "" });
    output.narrate(|_| format!("Measuring for {length}\n"));
    let first: Vec<Option<Measurement>> = run("")?;
    let is_promising: bool = first.iter().all(|node| node.as_ref().is_some_and(Measurement::may_be_faster));
    if !is_promising || !first.iter().flatten().any(Measurement::has_untested) {
        return Ok(first);
    }
    output.narrate(|_| format!("Measuring the faster profiles for {length}\n"));
    run(" --all-profiles")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The longest silence at `lan`, if that was tested, and at `wan`.
    fn measured(lan_ms: Option<f64>, wan_ms: f64) -> Measurement {
        let profile = |(timeout_ms, silence_ms): (f64, Option<f64>)| ProfileMeasurement {
            timeout_ms,
            silence_max_ms: silence_ms.unwrap_or(0.0),
            probes_answered: silence_ms.map_or(0, |_| 9),
            objection: silence_ms
                .is_none_or(|ms| !timeout_advice::leaves_margin(ms, timeout_ms))
                .then(String::new),
            ..ProfileMeasurement::default()
        };
        let profiles = [(1.0, None), (5.0, None), (20.0, lan_ms), (500.0, Some(wan_ms))].map(profile).into();
        Measurement {
            stall_max_ms: 0.0,
            has_guests: false,
            links: vec![LinkMeasurement { link: 0, profiles, timeouts: Vec::new() }],
        }
    }

    #[test]
    fn the_timeout_covers_the_longest_outage_that_the_probes_could_hide() {
        for (lan_ms, wan_ms, wanted) in [
            (Some(6.0), 101.0, Some(20.0)),
            (Some(25.0), 101.0, Some(50.0)),
            (None, 101.0, Some(200.0)),
            (Some(6.0), 900.0, Some(2000.0)),
            (None, 1600.0, None),
        ] {
            assert_eq!(measured(lan_ms, wan_ms).timeout_ms(0), wanted, "{lan_ms:?}, {wan_ms}");
        }
        assert_eq!(measured(Some(6.0), 101.0).timeout_ms(1), None);
    }

    #[test]
    fn a_configured_timeout_between_the_steps_can_fit() {
        let stalled = measured(Some(40.0), 101.0);
        assert_eq!([20.0, 60.0, 80.0].map(|ms| stalled.fits(0, ms, ms / 5.0)), [false, false, true]);
    }
}
