//! Draws the screen of `ringbeat top`.

use std::ops::Range;

use ratatui::Frame;
use ratatui::layout::Constraint::{Fill, Length};
use ratatui::layout::{Layout, Rect};
use ratatui::style::{Color, Style, Stylize};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, Borders, Paragraph, RenderDirection, Sparkline};
use ringbeat_control::text::printable;
use ringbeat_control::{EdgeState, HealthLevel, ResourceSnapshot, Severity};

use super::model::{Pane, TimingSample, TopModel};
use crate::mon::words::{self, Toned};
use crate::table::Tone;

/// From this width on, resources and events are side by side.
const WIDE: u16 = 150;
const PROBLEMS_SHOWN: usize = 3;
/// The tallest sparkline, in rows.
const SPARKLINE_ROWS_MAX: u16 = 4;
/// A sample's margin is shown as the least of this many seconds, so that a brief dip stays readable.
const MARGIN_SAMPLES: usize = 10;

fn span((tone, text): Toned) -> Span<'static> {
    let style = match tone {
        Tone::Plain => Style::new(),
        Tone::Good => Style::new().green(),
        Tone::Warning => Style::new().yellow(),
        Tone::Bad => Style::new().red(),
    };
    Span::styled(printable(&text).into_owned(), style)
}

fn plain(text: impl Into<String>) -> Span<'static> {
    span((Tone::Plain, text.into()))
}

fn rows(count: usize) -> u16 {
    u16::try_from(count).unwrap_or(u16::MAX)
}

pub(super) fn draw(frame: &mut Frame<'_>, model: &mut TopModel) {
    let header = header(model);
    let [top, body, footer] =
        Layout::vertical([Length(rows(header.len())), Fill(1), Length(1)]).areas(frame.area());
    frame.render_widget(Paragraph::new(header), top);
    frame.render_widget(Line::from("q quit   Tab next pane   Up/Down/PgUp/PgDn scroll").dim(), footer);

    // The links get up to half of the screen: a title, a heading, and equal rows. A tall row needs a blank line.
    let edges = rows(model.snapshot.timings.len()).max(1);
    let room = (body.height / 2).saturating_sub(2).max(1);
    let row_height = Some((room / edges).min(SPARKLINE_ROWS_MAX)).filter(|height| *height > 2).unwrap_or(1);
    let [upper, lower] = Layout::vertical([Length((edges * row_height).min(room) + 2), Fill(1)]).areas(body);
    let listed = model.snapshot.failover.resources.len() + model.snapshot.status.addresses.len();
    let [left, right] = if body.width >= WIDE {
        Layout::horizontal([Fill(2), Fill(3)]).spacing(2).areas(lower)
    } else {
        Layout::vertical([Length(rows(listed.max(1) + 1).min(lower.height / 2)), Fill(1)]).areas(lower)
    };
    links(frame, model, upper, row_height);
    resources(frame, model, left);
    events(frame, model, right);
}

fn header(model: &TopModel) -> Vec<Line<'static>> {
    let snapshot = &model.snapshot;
    let (status, time) = (&snapshot.status, words::local_time(snapshot.time_ms, "%H:%M:%S"));
    let first = match &model.error {
        Some(error) => {
            vec![span((Tone::Bad, format!("NO DATA since {time}"))).bold(), plain(format!(": {error}"))]
        }
        None => vec![
            span(words::health(snapshot.health)).bold(),
            plain(format!(" {time} {} on {}: {}", status.cluster, status.node_name, words::totals(snapshot))),
        ],
    };
    let lease = match status.lease.margin_us {
        Some(us) if status.lease.valid => (Tone::Good, format!("{} left", words::duration(us as f64))),
        _ if status.lease.valid => (Tone::Good, "held".to_owned()),
        _ => (Tone::Bad, "none".to_owned()),
    };
    let coordinator = snapshot.failover.coordinator.as_deref().unwrap_or("none");
    let second = vec![
        plain("Quorum: "),
        span(words::quorum(snapshot)),
        plain(format!("  Coordinator: {coordinator}  Lease: ")),
        span(lease),
    ];
    // Nodes that need attention come first, because the line may be cut.
    let mut nodes: Vec<_> = snapshot.nodes.iter().map(|node| (words::node_state(node), &node.name)).collect();
    nodes.sort_by_key(|((tone, _), _)| *tone == Tone::Good);
    let nodes =
        nodes.into_iter().flat_map(|(state, name)| [plain(format!(" {name} ")), span(state), plain(" ")]);
    let mut lines = vec![
        first.into(),
        second.into(),
        std::iter::once(plain("Nodes:")).chain(nodes).collect::<Line<'_>>(),
    ];
    for (position, problem) in snapshot.problems.iter().enumerate().take(PROBLEMS_SHOWN) {
        let tone = if problem.severity == HealthLevel::Critical { Tone::Bad } else { Tone::Warning };
        let more = snapshot.problems.len() - position - 1;
        let more = if position + 1 == PROBLEMS_SHOWN && more != 0 {
            format!("(+{more} more) ")
        } else {
            String::new()
        };
        lines.push(vec![plain(format!("* {more}")), span((tone, problem.text.clone()))].into());
    }
    lines
}

/// Draws a pane's title. Returns the area below it and which of `total` entries fit; `room` counts those from the height.
fn pane(
    frame: &mut Frame<'_>,
    model: &mut TopModel,
    (pane, title): (Pane, &str),
    area: Rect,
    total: usize,
    room: impl FnOnce(u16) -> u16,
) -> (Rect, Range<usize>) {
    let block = Block::new().borders(Borders::TOP).border_style(Style::new().dim());
    let inner = block.inner(area);
    let window = model.window(pane, total, room(inner.height).into());
    let part = if !window.is_empty() && window.len() < total {
        format!(" {}-{} of {total}", window.start + 1, window.end)
    } else {
        String::new()
    };
    let title = Span::from(format!(" {title}{part} ")).not_dim().bold();
    frame.render_widget(block.title(if model.focus == pane { title.reversed() } else { title }), area);
    (inner, window)
}

fn links(frame: &mut Frame<'_>, model: &mut TopModel, area: Rect, row_height: u16) {
    let total = model.snapshot.timings.len();
    let title = (Pane::Links, "Links: one sample per second");
    let (inner, window) =
        pane(frame, model, title, area, total, |height| height.saturating_sub(1) / row_height);
    let edges =
        || model.snapshot.links.iter().flat_map(|link| link.peers.iter().map(move |peer| (link, peer)));
    let names =
        edges().map(|(link, peer)| link.interface.len() + peer.name.len() + 1).max().unwrap_or_default();
    let columns = [
        Length(rows(names).clamp(9, 24)),
        Length(5),
        Length(7),
        Fill(1),
        Length(7),
        Fill(1),
        Length(16),
        Length(6),
    ];
    let columns = Layout::horizontal(columns).spacing(1);
    let mut areas = inner.rows();
    let Some(heading) = areas.next() else { return };
    // The graphs of a column share the scale in its heading.
    let width = usize::from(columns.split(heading)[3].width);
    let scale = |name: &str, value: fn(&TimingSample) -> Option<u64>| {
        let top = model.samples.values().flat_map(|all| all.iter().take(width)).filter_map(value).max();
        let title = top
            .map_or_else(|| name.to_owned(), |ns| format!("0-{} {name}", words::duration(ns as f64 / 1e3)));
        (top.unwrap_or(1), shortened(&title, width))
    };
    let (trip_top, trip_title) = scale("median", |it| it.round_trip);
    let (jitter_top, jitter_title) = scale("p99", |it| it.jitter);
    let titles = [
        "LINK PEER",
        "STATE",
        "    RTT",
        &trip_title,
        " JITTER",
        &jitter_title,
        " MARGIN/DEADLINE",
        "  LOST",
    ];
    for (title, area) in titles.into_iter().zip(columns.split(heading).iter()) {
        frame.render_widget(Span::from(title).dim(), *area);
    }
    for ((link, peer), row) in
        edges().skip(window.start).take(window.len()).zip(areas.step_by(row_height.into()))
    {
        // A blank line parts tall sparklines. The text is on their last line.
        let height = (row_height - 1).max(1);
        let [name, state, trip, trips, jitter, jitters, margin, lost] =
            columns.areas(Rect { height, ..row }.intersection(inner));
        let samples = model.samples.get(&(link.id, peer.name.clone()));
        let samples = || samples.into_iter().flatten();
        let mut text = |line: Line<'_>, area: Rect| {
            frame.render_widget(line, area.rows().next_back().unwrap_or_default())
        };
        let time = |ns: Option<u64>| ns.map_or("-".to_owned(), |ns| words::duration(ns as f64 / 1e3));
        let is_heard = matches!(peer.state, EdgeState::Up | EdgeState::Late);
        let word = if is_heard { peer.state.name() } else { "down" };
        let longest = samples().take(MARGIN_SAMPLES).filter_map(|it| it.silence).max().filter(|_| is_heard);
        let left_us = longest.map(|ns| link.deadline_us as f64 - ns as f64 / 1e3);
        let tone = match left_us.map(|us| us / link.deadline_us as f64) {
            None => Tone::Plain,
            Some(..0.0) => Tone::Bad,
            Some(..0.25) => Tone::Warning,
            Some(_) => Tone::Good,
        };
        let deadline = plain(format!("/{}", words::duration(link.deadline_us as f64)));
        text(plain(format!("{} {}", link.interface, peer.name)).into(), name);
        text(span((Tone::of_state(word), word.to_owned())).into(), state);
        text(Line::from(time(samples().next().and_then(|it| it.round_trip))).right_aligned(), trip);
        text(Line::from(time(samples().next().and_then(|it| it.jitter))).right_aligned(), jitter);
        text(
            Line::from(vec![span((tone, left_us.map_or("-".to_owned(), words::duration))), deadline])
                .right_aligned(),
            margin,
        );
        let lost_before = model.lost_before.get(&(link.id, peer.name.clone())).copied().unwrap_or_default();
        text(Line::from(count(peer.lost.saturating_sub(lost_before))).right_aligned(), lost);
        let mut sparkline = |value: fn(&TimingSample) -> Option<u64>, top: u64, colour: Color, area: Rect| {
            let values: Vec<Option<u64>> = samples().take(area.width.into()).map(value).collect();
            // The smallest value still gets the lowest bar.
            let least = top.div_ceil(8 * u64::from(height));
            let bars = values.into_iter().map(|value| Some(value?.max(least)));
            let sparkline =
                Sparkline::default().data(bars).max(top).direction(RenderDirection::RightToLeft).fg(colour);
            frame.render_widget(
                sparkline.absent_value_symbol(".").absent_value_style(Style::new().red()),
                area,
            );
        };
        sparkline(|it| it.round_trip, trip_top, Color::Cyan, trips);
        sparkline(|it| it.jitter, jitter_top, Color::Magenta, jitters);
    }
}

/// At most six characters.
fn count(count: u64) -> String {
    match count {
        ..1_000_000 => count.to_string(),
        _ => format!("{}M", count / 1_000_000),
    }
}

fn resources(frame: &mut Frame<'_>, model: &mut TopModel, area: Rect) {
    let total = model.snapshot.failover.resources.len() + model.snapshot.status.addresses.len();
    let title =
        if model.snapshot.failover.stale.is_some() { "Resources (last known state)" } else { "Resources" };
    let (inner, window) = pane(frame, model, (Pane::Resources, title), area, total, |height| height);
    let snapshot = &model.snapshot;
    let mut resources: Vec<&ResourceSnapshot> = snapshot.failover.resources.iter().collect();
    resources.sort_by_key(|resource| resource.is_ok());
    let name = |it: &ResourceSnapshot| match it.clone.as_ref().or(it.group.as_ref()) {
        Some(outer) => format!("{outer}/{}", it.name),
        None => it.name.clone(),
    };
    let addresses = &snapshot.status.addresses;
    let names = resources.iter().map(|it| name(it).len()).chain(addresses.iter().map(|it| it.address.len()));
    let names = names.max().unwrap_or_default().min(usize::from(inner.width) / 2);
    let line = |position: usize| -> Line<'_> {
        let Some(resource) = resources.get(position) else {
            let address = &addresses[position - resources.len()];
            return vec![
                plain(format!("{:names$}  ", address.address)),
                span(words::holder(snapshot, address)),
            ]
            .into();
        };
        let mut spans = vec![plain(format!("{:names$}  ", name(resource)))];
        spans.extend(words::placement(resource).into_iter().flat_map(|entry| [span(entry), plain("  ")]));
        let failures = resource.instances.iter().fold(0u32, |sum, it| sum.saturating_add(it.fail_count));
        spans.extend((failures != 0).then(|| span((Tone::Warning, format!("fail count {failures}  ")))));
        spans.push(plain(words::remark(resource)));
        spans.into()
    };
    let lines = if total == 0 {
        vec![words::no_resources(snapshot).into()]
    } else {
        window.map(line).collect::<Vec<_>>()
    };
    frame.render_widget(Paragraph::new(lines), inner);
}

fn events(frame: &mut Frame<'_>, model: &mut TopModel, area: Rect) {
    let total = model.events.len();
    let (inner, window) =
        pane(frame, model, (Pane::Events, "Events: newest first"), area, total, |height| height);
    let lines = model.events.range(window).map(|event| {
        let time = event.wall.parse::<jiff::Timestamp>().unwrap_or_default().as_millisecond().unsigned_abs();
        let tone = if event.severity() == Severity::Warning { Tone::Warning } else { Tone::Plain };
        let time = words::local_time(time, "%H:%M:%S%.3f ");
        let room = usize::from(inner.width).saturating_sub(time.len());
        Line::from(vec![plain(time).dim(), span((tone, shortened(&event.message().to_string(), room)))])
    });
    frame.render_widget(Paragraph::new(lines.collect::<Vec<_>>()), inner);
}

/// Cuts after the last whole word that fits, and marks the cut.
fn shortened(text: &str, columns: usize) -> String {
    let Some((end, _)) = text.char_indices().nth(columns) else { return text.to_owned() };
    text[..end].rsplit_once(' ').map_or_else(|| text.to_owned(), |(words, _)| format!("{words}…"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn no_word_is_cut() {
        assert_eq!(
            [10, 9, 6, 5].map(|columns| super::shortened("né is down", columns)),
            ["né is down", "né is…", "né is…", "né…"]
        );
    }
}
