//! The SVG chart of the node crash: one row for each engine, and one panel for each time.
//!
//! The background is transparent, and all colours are mid-tones that read on both white and black. A media query would
//! follow the reader's system, not the page that shows the image.

use std::fmt::Write as _;

use super::results::{EngineResult, FaultSeries, rounded};
use crate::bench::Quantiles;

const TEXT: &str = "#737d89";
const RINGBEAT: &str = "#2479e8";
const PEER: &str = "#8b949e";

const LABELS_WIDTH: f64 = 214.0;
const PANEL_WIDTH: f64 = 222.0;
/// The part of a panel that the axis takes. The rest is for the label of the longest bar.
const AXIS_WIDTH: f64 = 164.0;
const TOP: f64 = 62.0;
const ROW_HEIGHT: f64 = 25.0;
const BAR_HEIGHT: f64 = 14.0;

type Panel = (&'static str, fn(&FaultSeries) -> Option<Quantiles>);
const PANELS: [Panel; 3] = [
    ("Failure detected", |series| series.detection_ms),
    ("Address answers again", |series| series.address_ms),
    ("TCP client served again", |series| series.tcp_ms),
];

/// A logarithmic axis between two powers of ten, in ms.
struct LogAxis {
    first: i32,
    last: i32,
}

impl LogAxis {
    /// Even the smallest value gets a visible bar.
    fn around(values: &[f64]) -> Option<Self> {
        let (least, most) =
            (values.iter().copied().reduce(f64::min)?, values.iter().copied().reduce(f64::max)?);
        let first = (least / 1.1).log10().floor() as i32;
        Some(Self { first, last: ((most / 1.5).log10().ceil() as i32).max(first + 1) })
    }

    fn offset(&self, ms: f64) -> f64 {
        (ms.log10() - f64::from(self.first)) / f64::from(self.last - self.first) * AXIS_WIDTH
    }
}

/// None if no crash was measured.
pub(super) fn render(engines: &[EngineResult]) -> Option<String> {
    let rows: Vec<_> = engines.iter().filter_map(|result| Some((result, result.crash.as_ref()?))).collect();
    let medians = rows.iter().flat_map(|(_, series)| PANELS.iter().filter_map(|(_, time)| time(series)));
    let axis = LogAxis::around(&medians.map(|times| times.p50).collect::<Vec<_>>())?;
    let (width, bottom) = (LABELS_WIDTH + 3.0 * PANEL_WIDTH, TOP + rows.len() as f64 * ROW_HEIGHT);
    let mut svg = format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" role="img" viewBox="0 0 {width} {height}" width="{width}" height="{height}" font-family="Helvetica, Arial, sans-serif" font-size="13" fill="{TEXT}">
<title>Median time from a node crash to detection, address takeover and TCP recovery, by engine</title>
<text x="2" y="18" font-size="15"><tspan font-weight="bold">Time from a node crash.</tspan> Medians on a logarithmic scale; shorter is better. Ringbeat runs with reset_connections.</text>
"#,
        height = bottom + 24.0
    );
    let left = |panel: usize| LABELS_WIDTH + panel as f64 * PANEL_WIDTH;
    for (panel, (title, _)) in PANELS.iter().enumerate() {
        _ = writeln!(
            svg,
            r#"<text x="{}" y="{}" font-weight="bold">{title}</text>"#,
            left(panel),
            TOP - 10.0
        );
        for power in axis.first..=axis.last {
            let ms = 10_f64.powi(power);
            let x = left(panel) + axis.offset(ms);
            let from = if power == axis.first { TOP } else { bottom };
            let tick = if power < 3 { format!("{ms} ms") } else { format!("{} s", ms / 1000.0) };
            _ = writeln!(svg, r#"<path d="M{x:.1} {from}V{}" stroke="{TEXT}"/>"#, bottom + 4.0);
            _ = writeln!(
                svg,
                r#"<text x="{x:.1}" y="{}" font-size="10" text-anchor="middle">{tick}</text>"#,
                bottom + 17.0
            );
        }
        _ = writeln!(svg, r#"<path d="M{} {bottom}h{AXIS_WIDTH}" stroke="{TEXT}"/>"#, left(panel));
    }
    for (row, (result, series)) in rows.iter().enumerate() {
        let y = TOP + row as f64 * ROW_HEIGHT + (ROW_HEIGHT - BAR_HEIGHT) / 2.0;
        let (colour, style) = if result.engine.is_ringbeat() {
            (RINGBEAT, format!(r#" fill="{RINGBEAT}" font-weight="bold""#))
        } else {
            (PEER, String::new())
        };
        let text =
            |x: f64, words: &str| format!(r#"<text x="{x:.1}" y="{}"{style}>{words}</text>"#, y + 11.5);
        _ = writeln!(svg, "{}", text(2.0, &result.label));
        for (panel, (_, time)) in PANELS.iter().enumerate() {
            let x = left(panel);
            let Some(times) = time(series) else {
                let why = if panel > 0 && !result.engine.has_address() { "detection only" } else { "missed" };
                _ = writeln!(svg, "{}", text(x + 6.0, why));
                continue;
            };
            let length = axis.offset(times.p50);
            _ = writeln!(
                svg,
                r#"<rect x="{x}" y="{y}" width="{length:.1}" height="{BAR_HEIGHT}" fill="{colour}"/>"#
            );
            _ = writeln!(svg, "{}", text(x + length + 5.0, &duration(times.p50)));
        }
    }
    Some(svg + "</svg>\n")
}

fn duration(ms: f64) -> String {
    match ms {
        ..99.95 => format!("{ms:.1} ms"),
        ..999.5 => format!("{} ms", rounded(ms)),
        _ => format!("{:.1} s", ms / 1000.0),
    }
}
