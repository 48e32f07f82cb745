//! The runs of one measurement, as reports compare them. They are also read from saved results.

use serde::{Deserialize, Serialize};

/// The runs of one timing, or the outages that `ringbeat probe` has seen.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::bench) struct Series {
    /// Where it is from.
    #[serde(skip)]
    pub(in crate::bench) label: String,
    /// The failures were not simulated.
    pub(in crate::bench) real: bool,
    pub(in crate::bench) timeout_ms: Option<f64>,
    pub(in crate::bench) interval_ms: Option<f64>,
    pub(in crate::bench) detection_ms: Vec<f64>,
    pub(in crate::bench) outage_ms: Vec<f64>,
    /// All real failures, also those without a figure; 0 if each has one.
    pub(in crate::bench) runs: usize,
    /// Those after which the failover did not end in time. They have no outage.
    pub(in crate::bench) missed: usize,
}

/// The needed fields of the JSON of `bench`, `bench crash` and `probe`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct SavedResult {
    series: Vec<Series>,
    /// A release before 0.5.0 has only these.
    peers: Vec<SavedPeer>,
    outages: Vec<SavedOutage>,
}

#[derive(Deserialize)]
struct SavedPeer {
    samples_ms: Vec<f64>,
    links: Vec<SavedLink>,
}

#[derive(Deserialize)]
struct SavedLink {
    timeout_ms: f64,
    interval_ms: f64,
}

#[derive(Deserialize)]
struct SavedOutage {
    outage_ms: f64,
    ended: bool,
}

impl Series {
    /// The series of a saved result, at least one.
    pub(in crate::bench) fn parse(text: &str, label: &str) -> Result<Vec<Self>, String> {
        let saved: SavedResult = serde_json::from_str(text).map_err(|error| error.to_string())?;
        let links = saved.peers.iter().flat_map(|peer| &peer.links);
        let slowest: Option<&SavedLink> =
            links.max_by(|one, other| one.timeout_ms.total_cmp(&other.timeout_ms));
        let only = Self {
            real: saved.peers.is_empty(),
            timeout_ms: slowest.map(|link| link.timeout_ms),
            interval_ms: slowest.map(|link| link.interval_ms),
            detection_ms: saved.peers.iter().flat_map(|peer| peer.samples_ms.iter().copied()).collect(),
            outage_ms: saved
                .outages
                .iter()
                .filter(|outage| outage.ended)
                .map(|outage| outage.outage_ms)
                .collect(),
            runs: saved.outages.len(),
            missed: saved.outages.iter().filter(|outage| !outage.ended).count(),
            ..Self::default()
        };
        let mut all: Vec<Self> = if saved.series.is_empty() { vec![only] } else { saved.series };
        all.retain(|series| series.runs() != 0);
        for series in &mut all {
            label.clone_into(&mut series.label);
        }
        if all.is_empty() { Err("it has no run and no outage".to_owned()) } else { Ok(all) }
    }

    pub(super) fn runs(&self) -> usize {
        self.detection_ms.len().max(self.outage_ms.len()).max(self.runs)
    }

    pub(super) const fn kind(&self) -> &'static str {
        if self.real { "real" } else { "simulated" }
    }

    /// As in `this run, simulated, timeout 20 ms`.
    pub(super) fn description(&self) -> String {
        let timeout: String = self.timeout_ms.map(|ms| format!(", timeout {ms} ms")).unwrap_or_default();
        format!("{}, {}{timeout}", self.label, self.kind())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ended_outages_of_a_probe_are_a_series_and_other_files_are_refused() {
        let saved = "{\"outages\": [{\"outage_ms\": 3.5, \"ended\": true}, {\"outage_ms\": 9, \"ended\": false}]}\r\n";
        let series = Series::parse(saved, "a").unwrap().remove(0);
        assert_eq!((series.runs(), series.missed), (2, 1));
        assert_eq!((series.description(), series.outage_ms), ("a, real".to_owned(), vec![3.5]));
        assert!(["", "{}", "<html>", "{\"peers\": 3}"].iter().all(|text| Series::parse(text, "a").is_err()));
    }
}
