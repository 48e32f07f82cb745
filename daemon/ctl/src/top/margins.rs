//! The pane of the links: one node's margins to the timeout, now and over time.

use std::rc::Rc;

use ringbeat_admin::measure::{EdgeHistory, Hearing, NodeHistory, PLOT_LEVELS};
use ringbeat_control::{HistorySpan, MeasureRequest};
use unicode_width::UnicodeWidthStr as _;

use super::draw::{fitted, short_time};
use super::model::{Entry, PaneContent, Subject, TopModel};
use crate::table::Tone;
use crate::terminal::Row;

const BARS: [char; PLOT_LEVELS as usize] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
const ASCII_BARS: [char; PLOT_LEVELS as usize] = ['_', '.', '-', '=', '+', '*', '#', '@'];
const FIGURES: &str = " MARGIN LEAST AGO OVER  LOSS   RTT  BEST WORST ";
const NAME_LEAST: usize = 9;
/// From this share of the timeout on, a silence is a near miss.
const NEAR_LEVEL: usize = 6;

pub(super) fn pane(model: &mut TopModel, width: usize) -> PaneContent {
    let snapshot = &model.cluster.snapshot;
    let is_own: bool = model.listener() == snapshot.status.node_name;
    let link_name = |model: &TopModel, id: u8| if is_own { model.link_name(id) } else { id.to_string() };
    let peers: usize = snapshot.nodes.iter().map(|node| node.name.width()).max().unwrap_or(0);
    let links: usize = model.link_ids().into_iter().map(|id| model.link_name(id).width()).max().unwrap_or(0);
    let names: usize = (links + 1 + peers).min(width / 6).max(NAME_LEAST);
    let columns: usize = width.saturating_sub(1 + names + FIGURES.len());
    model.plot_columns = columns.try_into().unwrap_or(u16::MAX);
    let model: &TopModel = model;
    let node_of = |request: &MeasureRequest| {
        if let MeasureRequest::History { node, .. } = request { node.clone() } else { None }
    };
    let answer =
        model.history.as_ref().filter(|(request, _)| node_of(request) == node_of(&model.history_request()));
    let Some((_, Some(NodeHistory { span, edges }))) = answer else {
        let why: &str =
            if answer.is_some() { "no report; it is no member, or runs an older release" } else { "asking" };
        return PaneContent {
            title: format!("Links of {}: {why}", model.listener()),
            head: vec![Row::default()],
            ..PaneContent::default()
        };
    };
    let edges: Vec<&EdgeHistory> =
        edges.iter().filter(|edge| model.link.is_none_or(|only| only == edge.link)).collect();
    let mut timeouts: Vec<String> = edges.iter().map(|edge| short_time(edge.timeout_us.into())).collect();
    timeouts.dedup();
    let entry = |edge: &&EdgeHistory| {
        let name: String = format!("{} {}", link_name(model, edge.link), edge.peer);
        let is_near: bool = edge.least_margin_us.is_some_and(|us| margin_tone(us, edge) != Tone::Good);
        Entry {
            key: format!("{} {}", edge.link, edge.peer),
            subject: Some(Subject::Node(edge.peer.clone())),
            row: Row::of(fitted(&name, names)).then(figures(edge)).then(plot(&edge.plot, model.has_unicode)),
            needs_attention: edge.state != Hearing::Up || edge.timeouts != 0 || is_near,
        }
    };
    let plotted: usize = edges.iter().map(|edge| edge.plot.len()).max().unwrap_or(0);
    PaneContent {
        title: format!(
            "Links of {}: margin to the timeout of {}, last {}",
            model.listener(),
            timeouts.join(", "),
            span_name(*span)
        ),
        head: vec![Row::of(format!("{:names$}{FIGURES}{}", "LINK PEER", axis(*span, plotted)))],
        entries: edges.iter().map(entry).map(Rc::new).collect(),
        foot: Vec::new(),
    }
}

const fn span_name(span: HistorySpan) -> &'static str {
    match span {
        HistorySpan::Minutes => "2 minutes",
        HistorySpan::Hours => "2 hours",
        HistorySpan::Day => "24 hours",
    }
}

fn age(seconds: u32) -> String {
    match seconds {
        0..100 => format!("{seconds}s"),
        100..6000 => format!("{}m", (seconds + 30) / 60),
        _ => format!("{}h", (seconds + 1800) / 3600),
    }
}

/// Each label begins at its time, but for the last one.
fn axis(span: HistorySpan, columns: usize) -> String {
    let parts: usize = if columns >= 48 { 4 } else { 2 };
    let label = |part: usize| {
        let width: usize = (part + 1) * columns / parts - part * columns / parts;
        format!("{:width$}", format!("-{}", age(span.seconds() * (parts - part) as u32 / parts as u32)))
    };
    let labels: String = (0..parts).map(label).collect();
    format!("{labels:.0$}now", columns.saturating_sub(3))
}

fn margin_tone(margin_us: u32, edge: &EdgeHistory) -> Tone {
    if u64::from(margin_us) * 4 < u64::from(edge.timeout_us) { Tone::Warning } else { Tone::Good }
}

fn figures(edge: &EdgeHistory) -> Row {
    let time = |us: u32| if us == 0 { "-".to_owned() } else { short_time(us.into()) };
    let (tone, margin): (Tone, String) = match (edge.state, edge.timeout_us.saturating_sub(edge.silence_us)) {
        (Hearing::Down, _) => (Tone::Bad, "DOWN".to_owned()),
        (Hearing::OneWay, _) => (Tone::Bad, "1-WAY".to_owned()),
        (Hearing::Up, 0) => (Tone::Bad, "none".to_owned()),
        (Hearing::Up, us) => (margin_tone(us, edge), time(us)),
    };
    let (least_tone, least, ago): (Tone, String, String) = match edge.least_margin_us {
        Some(us) => (margin_tone(us, edge), short_time(us.into()), age(edge.least_margin_age_s)),
        None => (Tone::Plain, "-".to_owned(), "-".to_owned()),
    };
    let loss: String = match edge.loss_percent {
        0.0 => "0%".to_owned(),
        ..0.05 => "<0.1%".to_owned(),
        percent @ ..99.95 => format!("{percent:.1}%"),
        _ => "100%".to_owned(),
    };
    Row::default()
        .toned(tone, format!("{margin:>7}"))
        .toned(least_tone, format!("{least:>6}{ago:>4}"))
        .toned(
            if edge.timeouts == 0 { Tone::Plain } else { Tone::Bad },
            format!("{:>5}", edge.timeouts.min(9999)),
        )
        .plain(format!(
            "{loss:>6}{:>6}{:>6}{:>6} ",
            time(edge.round_trip_us),
            time(edge.best_us),
            time(edge.worst_us)
        ))
}

fn plot(levels: &str, has_unicode: bool) -> Row {
    let bar = |symbol: char| match symbol.to_digit(PLOT_LEVELS.into()).map(|level| level as usize) {
        Some(level) => {
            let tone: Tone = if level >= NEAR_LEVEL { Tone::Warning } else { Tone::Good };
            (tone, if has_unicode { BARS[level] } else { ASCII_BARS[level] }.to_string())
        }
        None => (Tone::Bad, symbol.to_string()),
    };
    levels.chars().map(bar).collect()
}
