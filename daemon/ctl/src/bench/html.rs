//! The report of `ringbeat bench --html`: one file with inline SVG plots, no script and no external reference.

use std::fmt::Write as _;
use std::fs::{self, OpenOptions};
use std::io;
use std::path::Path;

use super::detect::{Detection, DetectionReport, PeerResult};
use super::latency::{Latency, histogram, round_step};
use super::refusal;
use crate::failure::Failure;
use crate::table::one_line;

const STYLE: &str = "body{font:15px/1.5 system-ui,sans-serif;color:#1f2933;max-width:62em;margin:2em auto;padding:0 1em}\
h1{margin-bottom:0}h2{margin-top:1.6em}.meta{color:#52606d;margin-top:0}\
.figures{display:flex;gap:3em;color:#52606d}.figures b{display:block;font-size:1.8em;color:#1f2933}\
table{border-collapse:collapse;width:100%;font-variant-numeric:tabular-nums}\
th,td{padding:.25em .6em;text-align:right;border-bottom:1px solid #e4e7eb}th[colspan]{text-align:center}\
.name{text-align:left}.all{font-weight:600}.note{background:#fff8e1;padding:.4em .8em}\
.plots{display:flex;flex-wrap:wrap;gap:1em}svg{flex:1 1 24em;font-size:12px}text{fill:#52606d}\
.grid{stroke:#e4e7eb}.bar,.run{fill:#2f6fb2}.outliers,.stalled{fill:#d9730d}.timeout{stroke:#c62828;stroke-dasharray:5 3}";

/// The size of a plot, and the edges of the area inside its axes.
const SIZE: (f64, f64) = (480.0, 250.0);
const LEFT: f64 = 52.0;
const RIGHT: f64 = 462.0;
const TOP: f64 = 26.0;
const BOTTOM: f64 = 210.0;
const PLOT_BUCKETS: u64 = 30;
/// Of more runs, a plot shows the slowest of each few.
const POINTS_MAX: usize = 2000;

/// Fails before the benchmark, not after it. A file that exists keeps its content, and none is left behind.
pub(super) fn check_writable(path: &Path) -> Result<(), Failure> {
    let checked = match OpenOptions::new().write(true).create_new(true).open(path) {
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            OpenOptions::new().append(true).open(path).map(drop)
        }
        Err(error) => Err(error),
    };
    checked.map_err(|error| unwritable(path, &error))
}

pub(super) fn write(path: &Path, report: &DetectionReport) -> Result<(), Failure> {
    fs::write(path, page(report)).map_err(|error| unwritable(path, &error))
}

fn unwritable(path: &Path, error: &io::Error) -> Failure {
    let what = format!("cannot write {}: {error}", one_line(&path.to_string_lossy()));
    refusal(what, "give --html a file in a directory that exists and is writable")
}

fn escape(text: &str) -> String {
    let text = one_line(text).replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    text.replace('"', "&quot;").replace('\'', "&#39;")
}

fn page(report: &DetectionReport) -> String {
    let (cluster, node) = (escape(&report.cluster), escape(&report.node));
    let Latency { p50, p99, max, .. } = report.total.event_ms;
    let mut page = format!(
        "<!DOCTYPE html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width\">\
         <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'\">\
         <title>Ringbeat detection latency: {cluster}</title><style>{STYLE}</style></head><body>\n\
         <h1>Detection latency</h1><p class=\"meta\">Cluster {cluster}, measured on {node}, {}, {} runs</p>\n\
         <p>Time from a peer falling silent on all links until the daemon has the event.</p>\n\
         <div class=\"figures\"><div>p50<b>{p50:.2} ms</b></div><div>p99<b>{p99:.2} ms</b></div>\
         <div>maximum<b>{max:.2} ms</b></div></div>\n",
        escape(&report.time),
        report.total.completed
    );
    for note in report.notes() {
        let _ = writeln!(page, "<p class=\"note\">{}</p>", escape(&note.replace('`', "")));
    }
    page.push_str(&table(report));
    for peer in &report.peers {
        let (name, plots) = (escape(&peer.peer), histogram_plot(peer) + &runs_plot(peer));
        let _ = writeln!(page, "<h2>Peer {name}</h2><div class=\"plots\">{plots}</div>");
    }
    page + "</body></html>\n"
}

fn table(report: &DetectionReport) -> String {
    let quantiles = "<th>p50</th><th>p99</th><th>max</th>";
    let mut table = format!(
        "<h2>Peers and links</h2><table><tr><th colspan=\"5\"></th><th colspan=\"3\">Kernel verdict, ms</th>\
         <th colspan=\"3\">Daemon event, ms</th></tr>\n<tr><th class=\"name\">Peer</th><th class=\"name\">Link</th>\
         <th class=\"name\">Datapath</th><th>Timeout, ms</th><th>Runs</th>{quantiles}{quantiles}</tr>\n"
    );
    let mut row = |class: &str, names: [&str; 3], timeout: &str, it: &Detection| {
        let names: String = names.map(|name| format!("<td class=\"name\">{}</td>", escape(name))).concat();
        let figures = [it.verdict_ms, it.event_ms].map(|Latency { p50, p99, max, .. }| {
            format!("<td>{p50:.2}</td><td>{p99:.2}</td><td>{max:.2}</td>")
        });
        let (runs, figures) = (it.completed, figures.concat());
        let _ =
            writeln!(table, "<tr class=\"{class}\">{names}<td>{timeout}</td><td>{runs}</td>{figures}</tr>");
    };
    for peer in &report.peers {
        for link in &peer.links {
            let name = format!("{} ({})", link.link, link.interface);
            row("link", [&peer.peer, &name, link.hook.name()], &link.timeout_ms.to_string(), &link.detection);
        }
        if peer.links.len() > 1 {
            row("all", [&peer.peer, "all", "-"], "-", &peer.all_links);
        }
    }
    table + "</table>\n"
}

/// A range of values, and where it lies in the picture.
#[derive(Clone, Copy)]
struct Axis {
    values: (f64, f64),
    pixels: (f64, f64),
}

impl Axis {
    fn at(self, value: f64) -> f64 {
        let part = (value - self.values.0) / (self.values.1 - self.values.0).max(f64::EPSILON);
        self.pixels.0 + part * (self.pixels.1 - self.pixels.0)
    }

    /// About five round values, `least_step` or more apart.
    fn ticks(self, least_step: f64) -> impl Iterator<Item = f64> {
        let thousandths = |value: f64| (value * 1000.0).round() as u64;
        let step = round_step(thousandths(((self.values.1 - self.values.0) / 6.0).max(least_step)));
        let steps = thousandths(self.values.0).div_ceil(step)..=thousandths(self.values.1) / step;
        steps.map(move |index| (index * step) as f64 / 1000.0)
    }
}

/// A whole plot around its marks. Each axis comes with the least distance of its ticks.
fn plot(
    (title, x_label): (&str, &str),
    (x, x_step): (Axis, f64),
    (y, y_step): (Axis, f64),
    marks: &str,
) -> String {
    let (width, height) = SIZE;
    let mut svg = format!(
        "<svg viewBox=\"0 0 {width} {height}\" role=\"img\" aria-label=\"{title}\"><text x=\"{LEFT}\" y=\"14\">{title}</text>\
         <text x=\"{}\" y=\"{}\" text-anchor=\"middle\">{x_label}</text>",
        LEFT.midpoint(RIGHT),
        height - 5.0
    );
    for value in y.ticks(y_step) {
        let (at, left) = (y.at(value), LEFT - 6.0);
        let _ = write!(
            svg,
            "<path class=\"grid\" d=\"M{LEFT} {at:.1}H{RIGHT}\"/>\
             <text x=\"{left}\" y=\"{at:.1}\" dy=\"4\" text-anchor=\"end\">{value}</text>"
        );
    }
    for value in x.ticks(x_step) {
        let at = x.at(value);
        let _ =
            write!(svg, "<text x=\"{at:.1}\" y=\"{BOTTOM}\" dy=\"16\" text-anchor=\"middle\">{value}</text>");
    }
    svg + marks + "</svg>"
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
    plot((title, "daemon event, ms"), (x, 0.001), (y, 1.0), &marks)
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
        (x, 1.0),
        (y, 0.001),
        &marks,
    )
}

#[cfg(test)]
mod tests {
    use ringbeat_control::{Mode, TestSample};

    use super::super::detect::LinkResult;
    use super::super::session::Skipped;
    use super::*;

    #[test]
    fn names_stay_text_and_one_run_can_be_plotted() {
        let name = "<script>\"&\x1b[2J".to_owned();
        let detection = || Detection::new(vec![TestSample { verdict_ns: 1, event_ns: 2, credit_ns: 0 }], 0);
        let (interface, mode) = (name.clone(), Mode::Native);
        let link = LinkResult {
            link: 0,
            interface,
            mode,
            hook: ringbeat_control::DatapathHook::Native,
            interval_ms: 5.0,
            timeout_ms: 20.0,
            detection: detection(),
        };
        let peer = PeerResult {
            peer: name.clone(),
            all_links: detection(),
            samples_ms: Vec::new(),
            links: vec![link],
        };
        let skipped = Skipped { peer: name.clone(), link: None, reason: name.clone() };
        let page = page(&DetectionReport::new((name.clone(), name), 1, vec![peer], vec![skipped]));
        assert_eq!(page.matches("&lt;script&gt;&quot;&amp;").count(), 8);
        assert!(["<script", "\x1b", "NaN", "inf\""].iter().all(|it| !page.contains(it)), "{page}");
        assert_eq!(page.matches("<svg").count(), 2);
    }
}
