//! The figures of a snapshot that come from histograms. The control socket's thread adds them, so that a monitor does not make
//! the main loop read and sum up kilobytes for each peer.

use ringbeat_admin::snapshot::NodeSample;
use ringbeat_common::maps::Trips;
use ringbeat_control::PeerTimings;

use crate::plane::cell_reader::CellReader;
use crate::plane::reading::{SILENCES_MS, buckets, quantiles, silence_counts};

/// The name of a count in `stats`.
pub(crate) fn silences_name(ms: u64) -> String {
    format!("silences_over_{ms}_ms")
}

/// The histograms of one peer on one link, as a snapshot has them.
pub(crate) fn timings(link: u8, peer: String, trips: &Trips) -> PeerTimings {
    PeerTimings {
        link,
        peer,
        round_trip: buckets(&trips.round_trip),
        jitter: buckets(&trips.jitter),
        silence: buckets(&trips.silence),
    }
}

/// Does nothing on the socket plane, whose histograms the main loop has read under their lock.
pub(crate) fn add(sample: &mut NodeSample, cells: &CellReader) {
    for link in &mut sample.links {
        for peer in sample.peers.iter().filter(|peer| !peer.own) {
            let Some(trips) = cells.trips(link.id, peer.id - 1) else { return };
            if let Some(edge) = link.peers.iter_mut().find(|edge| edge.id == peer.id) {
                (edge.round_trip_us, edge.jitter_us) =
                    (quantiles(&trips.round_trip), quantiles(&trips.jitter));
            }
            for (ms, count) in SILENCES_MS.into_iter().zip(silence_counts(&trips)) {
                *sample.stats.extra.entry(silences_name(ms)).or_default() += count;
            }
            sample.timings.push(timings(link.id, peer.name.clone(), &trips));
        }
    }
}
