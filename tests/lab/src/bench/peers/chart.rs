//! The SVG chart of the node crash: each engine's outage against the silence that it tolerates.
//!
//! The background is transparent, and all colours are mid-tones that read on both white and black. A media query would
//! follow the reader's system, not the page that shows the image.

use std::fmt::Write as _;

use super::results::{EngineResult, rounded};

const TEXT: &str = "#737d89";
const RINGBEAT: &str = "#2479e8";
/// The plot is a square.
const LEFT: f64 = 76.0;
const TOP: f64 = 58.0;
const SIDE: f64 = 380.0;
const BOTTOM: f64 = TOP + SIDE;
/// The table beside it: where the names begin, and where its three columns of times end.
const NAMES: f64 = 480.0;
const COLUMNS: [f64; 3] = [745.0, 810.0, 875.0];
const ROW_HEIGHT: f64 = 19.0;

/// A logarithmic axis, in ms.
struct LogAxis {
    least: f64,
    most: f64,
}

impl LogAxis {
    fn offset(&self, ms: f64) -> f64 {
        (ms / self.least).ln() / (self.most / self.least).ln() * SIDE
    }
}

/// None unless an engine has both a crash and a tolerance.
pub(super) fn render(engines: &[EngineResult]) -> Option<String> {
    let times = |it: &EngineResult| {
        Some([it.tolerance_ms()?, it.crash.as_ref()?.address_ms?.p50, it.crash.as_ref()?.tcp_ms?.p50])
    };
    let mut points: Vec<(&EngineResult, [f64; 3])> =
        engines.iter().filter_map(|it| Some((it, times(it)?))).collect();
    points.sort_by(|one, other| one.1[1].total_cmp(&other.1[1]));
    let plotted = || points.iter().flat_map(|(_, times)| [times[0], times[1]]);
    let axis = LogAxis { least: plotted().reduce(f64::min)? / 1.5, most: plotted().reduce(f64::max)? * 1.5 };
    let mut svg: String = frame(&axis);
    let mut row: f64 = f64::MAX;
    for (index, (result, times)) in points.iter().enumerate() {
        let (x, y) = (LEFT + axis.offset(times[0]), BOTTOM - axis.offset(times[1]));
        row = y.min(row - ROW_HEIGHT).max(TOP + (points.len() - index) as f64 * ROW_HEIGHT - 8.0);
        let (colour, weight) =
            if result.engine.is_ringbeat() { (RINGBEAT, "bold") } else { (TEXT, "normal") };
        _ = writeln!(
            svg,
            r#"<g fill="{colour}" font-weight="{weight}"><circle cx="{x:.1}" cy="{y:.1}" r="4"/><path d="M{x:.1} {y:.1}L{} {row:.1}" stroke="{colour}" opacity="0.3"/>{}</g>"#,
            NAMES - 5.0,
            table_row(row + 4.0, &result.label, times.map(duration))
        );
    }
    Some(svg + "</svg>\n")
}

fn frame(axis: &LogAxis) -> String {
    let mut svg = format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" role="img" viewBox="0 0 880 {height}" width="880" height="{height}" font-family="Helvetica, Arial, sans-serif" font-size="13" fill="{TEXT}">
<title>Outage of a floating IP after a node crash, against the silence that each engine tolerates</title>
<text x="2" y="18" font-size="15"><tspan font-weight="bold">Outage against tolerance.</tspan> Medians; at an equal tolerance, lower is better.</text>
<path d="M{LEFT} {TOP}v{SIDE}h{SIDE}" stroke="{TEXT}" fill="none"/><path d="M{LEFT} {BOTTOM}l{SIDE} -{SIDE}" stroke="{TEXT}" stroke-dasharray="4"/>
<text x="{}" y="{}" text-anchor="middle">longest silence without an alarm</text>
<text transform="translate(16 {}) rotate(-90)" text-anchor="middle">outage of the address after a crash</text>
<g font-weight="bold">{}</g>
"#,
        LEFT + SIDE / 2.0,
        BOTTOM + 38.0,
        TOP + SIDE / 2.0,
        table_row(TOP - 8.0, "engine", ["tolerates", "address", "TCP"].map(str::to_owned)),
        height = BOTTOM + 46.0
    );
    for ms in (-1..6).map(|power| 10_f64.powi(power)).filter(|ms| (axis.least..axis.most).contains(ms)) {
        let (x, y, tick) = (LEFT + axis.offset(ms), BOTTOM - axis.offset(ms), duration(ms).replace(".0", ""));
        _ = writeln!(
            svg,
            r#"<path d="M{x:.1} {BOTTOM}v4M{LEFT} {y:.1}h-4" stroke="{TEXT}"/><g font-size="11"><text x="{x:.1}" y="{BOTTOM}" dy="17" text-anchor="middle">{tick}</text><text x="{LEFT}" y="{y:.1}" dx="-8" dy="4" text-anchor="end">{tick}</text></g>"#
        );
    }
    svg
}

fn table_row(y: f64, name: &str, cells: [String; 3]) -> String {
    let mut row = format!(r#"<text x="{NAMES}" y="{y:.1}">{name}</text>"#);
    COLUMNS
        .iter()
        .zip(cells)
        .for_each(|(x, cell)| _ = write!(row, r#"<text x="{x}" y="{y:.1}" text-anchor="end">{cell}</text>"#));
    row
}

fn duration(ms: f64) -> String {
    match ms {
        ..99.95 => format!("{ms:.1} ms"),
        ..999.5 => format!("{} ms", rounded(ms)),
        _ => format!("{:.1} s", ms / 1000.0),
    }
}
