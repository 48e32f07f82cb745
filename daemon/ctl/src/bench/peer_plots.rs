//! The plots of one peer on the page of `ringbeat bench`.

use std::fmt::Write as _;

use super::detect::PeerResult;
use super::latency::histogram;
use super::report::svg::{Axis, BOTTOM, LEFT, RIGHT, TOP, Ticks, plot};

const PLOT_BUCKETS: u64 = 30;
/// Of more runs, a plot shows the slowest of each few.
const POINTS_MAX: usize = 2000;

/// The histogram, and the runs in their order.
pub(super) fn both(peer: &PeerResult) -> String {
    histogram_plot(peer) + &runs_plot(peer)
}

fn histogram_plot(peer: &PeerResult) -> String {
    let buckets = histogram(peer.all_links.samples.iter().map(|sample| sample.event_ns), PLOT_BUCKETS);
    let (Some(first), Some(last)) = (buckets.first(), buckets.last()) else { return String::new() };
    let width_ms = first.to_ms.map_or(1.0, |ms| ms - first.from_ms);
    let highest = buckets.iter().map(|bucket| bucket.count).max().unwrap_or(1);
    let x = Axis { values: (first.from_ms, last.from_ms + width_ms), pixels: (LEFT, RIGHT) };
    let y = Axis { values: (0.0, highest as f64), pixels: (BOTTOM, TOP) };
    let mut marks = String::new();
    for bucket in &buckets {
        let (left, top) = (x.at(bucket.from_ms), y.at(bucket.count as f64));
        let (width, height) = (x.at(bucket.from_ms + width_ms) - left - 1.0, BOTTOM - top);
        let class = if bucket.to_ms.is_some() { "bar" } else { "outliers" };
        let _ = write!(
            marks,
            "<rect class=\"{class}\" x=\"{left:.1}\" y=\"{top:.1}\" width=\"{width:.1}\" height=\"{height:.1}\"/>"
        );
    }
    let title =
        if last.to_ms.is_some() { "Runs by latency" } else { "Runs by latency (orange: all slower runs)" };
    plot((title, "daemon event, ms"), (x, Ticks::Linear(0.001)), (y, 1.0), &marks)
}

fn runs_plot(peer: &PeerResult) -> String {
    let samples = &peer.all_links.samples;
    let timeout_ms = peer.links.iter().map(|link| link.timeout_ms).fold(0.0, f64::max);
    let x = Axis { values: (0.0, samples.len() as f64), pixels: (LEFT, RIGHT) };
    let y = Axis { values: (0.0, peer.all_links.event_ms.max.max(timeout_ms) * 1.1), pixels: (BOTTOM, TOP) };
    let (mut marks, stride) = (String::new(), samples.len().div_ceil(POINTS_MAX).max(1));
    for (index, chunk) in samples.chunks(stride).enumerate() {
        let Some(sample) = chunk.iter().max_by_key(|sample| sample.event_ns) else { continue };
        let (left, top) = (x.at((index * stride + 1) as f64), y.at(sample.event_ns as f64 / 1e6));
        let class = if sample.credit_ns == 0 { "run" } else { "stalled" };
        let _ = write!(marks, "<circle class=\"{class}\" cx=\"{left:.1}\" cy=\"{top:.1}\" r=\"1.7\"/>");
    }
    let _ = write!(marks, "<path class=\"timeout\" d=\"M{LEFT} {:.1}H{RIGHT}\"/>", y.at(timeout_ms));
    plot(
        ("Latency in ms (dashed: timeout; orange: this machine stalled)", "run"),
        (x, Ticks::Linear(1.0)),
        (y, 0.001),
        &marks,
    )
}
