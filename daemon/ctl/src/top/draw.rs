//! Lays out the screen of `ringbeat top`.

use ringbeat_control::HealthLevel;

use super::model::{Dialog, Pane, PaneContent, PaneState, TopModel};
use super::{keys, lists, margins, matrix};
use crate::mon::words;
use crate::table::Tone;
use crate::terminal::{Emphasis, Row};

/// A problem is shown for so many rows of the screen.
const ROWS_PER_PROBLEM: usize = 12;

pub(super) fn rows(model: &mut TopModel, width: usize, height: usize) -> Vec<Row> {
    let mut rows: Vec<Row> = header(model, width, (height / ROWS_PER_PROBLEM).max(1));
    // The verdict stays in view above a dialog.
    let below: usize = height.saturating_sub(1);
    match &mut model.dialog {
        Dialog::Help(pager) => {
            let text: Vec<Row> = keys::HELP.lines().map(Row::of).collect();
            rows.splice(1.., pager.rows(&text, "any key closes", width, below));
        }
        Dialog::Job { job, output, pager } => {
            let mut text: Vec<Row> =
                vec![Row::default(), Row::of(format!("# {}", job.text())).emphasised(Emphasis::Bold)];
            text.extend(output.as_ref().map_or("Running...", |(_, text)| text).lines().map(Row::of));
            let asks: bool = job.is_preview && matches!(output, Some((true, _)));
            rows.splice(
                1..,
                pager.rows(
                    &text,
                    if asks { "Make this change? [y/N]" } else { "any key closes" },
                    width,
                    below,
                ),
            );
        }
        _ => {
            rows.extend(panes(model, width, below.saturating_sub(rows.len())));
            rows.resize(below, Row::default());
            rows.push(footer(model));
        }
    }
    rows.truncate(height);
    rows
}

fn header(model: &TopModel, width: usize, problems_max: usize) -> Vec<Row> {
    let snapshot = &model.cluster.snapshot;
    let (status, time) = (&snapshot.status, words::local_time(snapshot.time_ms, "%H:%M:%S"));
    let verdict: Row = match &model.error {
        Some(error) => Row::default()
            .toned(Tone::Bad, format!("NO DATA since {time}"))
            .emphasised(Emphasis::Reverse)
            .plain(format!(": {error}")),
        None => Row::default().with(words::health(snapshot.health)).emphasised(Emphasis::Bold).plain(
            format!(" {time} {} on {}: {}", status.cluster, status.node_name, words::totals(snapshot)),
        ),
    };
    let lease =
        if status.lease.valid { (Tone::Good, "held".to_owned()) } else { (Tone::Bad, "none".to_owned()) };
    let coordinator: &str = snapshot.failover.coordinator.as_deref().unwrap_or("none");
    let quorum: Row = Row::of("Quorum: ")
        .with(words::quorum(snapshot))
        .plain(format!("  Coordinator: {coordinator}  Lease: "))
        .with(lease);
    let mut rows: Vec<Row> = vec![verdict, quorum];
    for (position, problem) in snapshot.problems.iter().enumerate().take(problems_max) {
        let tone: Tone = if problem.severity == HealthLevel::Critical { Tone::Bad } else { Tone::Warning };
        let more: usize =
            if position + 1 == problems_max { snapshot.problems.len() - problems_max } else { 0 };
        let bullet: String = if more == 0 { "* ".to_owned() } else { format!("* (+{more} more) ") };
        let text: String = lists::shortened(&problem.text, width.saturating_sub(bullet.len()));
        rows.push(Row::of(bullet).toned(tone, &text));
    }
    rows
}

fn footer(model: &TopModel) -> Row {
    let actions: &str = match model.focus {
        Pane::Nodes if model.may_change => "  s standby",
        Pane::Resources if model.may_change => "  m move  c clear",
        Pane::Links => "  t time",
        _ => "",
    };
    match (&model.dialog, model.hint) {
        (Dialog::Filter, _) => Row::of(format!("Filter: {}_   Enter keeps it, Esc clears it", model.filter)),
        (Dialog::Move { job, typed, .. }, _) => {
            Row::of(format!("Move {} to: {typed}_   Tab next node, Enter preview, Esc cancel", job.names[0]))
        }
        (_, Some(hint)) => Row::of(hint),
        _ if !model.filter.is_empty() => Row::of(format!(
            "FILTER {} (Esc clears)  q quit  ? help  Tab pane  Enter why{actions}",
            model.filter
        )),
        _ => Row::of(format!("q quit  ? help  Tab pane  z zoom  / filter  l link  Enter why{actions}")),
    }
    .emphasised(Emphasis::Reverse)
}

fn panes(model: &mut TopModel, width: usize, height: usize) -> Vec<Row> {
    // A filter searches the whole message of an event.
    let event_width: Option<usize> = model.filter.is_empty().then_some(width);
    let events: PaneContent = match model.event_pane.take() {
        Some((known, events)) if known == event_width => events,
        _ => lists::events(model, event_width),
    };
    let resources: PaneContent = model.resource_pane.take().unwrap_or_else(|| lists::resources(model));
    (model.resource_pane, model.event_pane) = (Some(resources.clone()), Some((event_width, events.clone())));
    let mut contents: [PaneContent; 4] =
        [matrix::pane(model, width), margins::pane(model, width), resources, events];
    let filter: String = model.filter.to_lowercase();
    for content in contents.iter_mut().filter(|_| !filter.is_empty()) {
        content.entries.retain(|entry| entry.row.text().to_lowercase().contains(&filter));
    }
    let rooms: [Option<usize>; 4] = share(&contents, model.focus, model.is_zoomed, height);
    let mut rows: Vec<Row> = Vec::new();
    for ((pane, content), room) in Pane::ALL.into_iter().zip(contents).zip(rooms) {
        let state: &mut PaneState = &mut model.panes[pane as usize];
        let drawn: Vec<Row> =
            draw_pane((pane, model.focus == pane), content, state, room.unwrap_or(1), width);
        rows.extend(drawn.into_iter().filter(|_| room.is_some()));
    }
    rows
}

/// The entries that each pane has room for; none for a pane that is not shown. Events get what the others leave.
fn share(contents: &[PaneContent; 4], focus: Pane, is_zoomed: bool, height: usize) -> [Option<usize>; 4] {
    const EVENTS_LEAST: usize = 2;
    let frame = |pane: Pane| 1 + contents[pane as usize].head.len() + contents[pane as usize].foot.len();
    let least: usize = Pane::ALL.into_iter().map(|pane| frame(pane) + 1).sum();
    if is_zoomed || least > height {
        return Pane::ALL.map(|pane| (pane == focus).then(|| height.saturating_sub(frame(pane))));
    }
    let wanted = |pane: Pane| match contents[pane as usize].entries.len() {
        count if pane == Pane::Events && pane != focus => count.min(EVENTS_LEAST),
        count => count,
    };
    let (mut rooms, mut left): ([usize; 4], usize) = ([1; 4], height - least);
    for _ in 0..height {
        // The pane with the focus grows twice as fast.
        for pane in [focus].into_iter().chain(Pane::ALL) {
            if left != 0 && rooms[pane as usize] < wanted(pane) {
                rooms[pane as usize] += 1;
                left -= 1;
            }
        }
    }
    rooms[Pane::Events as usize] += left;
    rooms.map(Some)
}

fn draw_pane(
    (pane, has_focus): (Pane, bool),
    content: PaneContent,
    state: &mut PaneState,
    room: usize,
    width: usize,
) -> Vec<Row> {
    let PaneContent { title, head, mut entries, foot } = content;
    let total: usize = entries.len();
    if total > room {
        entries.sort_by_key(|entry| !entry.needs_attention);
    }
    (state.entries, state.room) = (entries, room);
    // A selection out of sight must not hide the lines that need attention, unless the user is at work in this pane.
    let position: usize = state.position();
    let kept: usize = if has_focus { position } else { 0 };
    state.offset =
        state.offset.min(kept).max((kept + 1).saturating_sub(room)).min(total.saturating_sub(room));
    let part: String = if total > room {
        format!(" ({}-{} of {total})", state.offset + 1, state.offset + room)
    } else {
        String::new()
    };
    let title: String = format!("{} {title}{part}", pane as usize + 1);
    let (marks, emphasis) =
        if has_focus { (["[", "]"], Emphasis::Reverse) } else { ([" ", " "], Emphasis::Bold) };
    let rule: Row = Row::of(if has_focus { "=" } else { "-" }.repeat(width)).emphasised(Emphasis::Dim);
    let mut rows: Vec<Row> =
        vec![Row::of(format!("{}{title}{}", marks[0], marks[1])).emphasised(emphasis).then(rule)];
    rows.extend(head.into_iter().map(|row| Row::of(" ").then(row).emphasised(Emphasis::Dim)));
    for (index, entry) in state.entries.iter().enumerate().skip(state.offset).take(room) {
        let is_marked: bool = index == position && (has_focus || pane == Pane::Nodes);
        let row: Row = Row::of(if is_marked { ">" } else { " " }).then(entry.row.clone());
        rows.push(if is_marked && has_focus { row.emphasised(Emphasis::Bold) } else { row });
    }
    rows.extend(std::iter::repeat_n(Row::default(), room.saturating_sub(total)));
    rows.extend(foot.into_iter().map(|row| Row::of(" ").then(row)));
    rows
}

/// A time in at most five characters.
pub(super) fn short_time(us: u64) -> String {
    match us {
        0..1000 => format!("{us}us"),
        1000..9950 => format!("{:.1}ms", us as f64 / 1e3),
        9950..999_500 => format!("{:.0}ms", us as f64 / 1e3),
        999_500..99_950_000 => format!("{:.1}s", us as f64 / 1e6),
        _ => ">99s".to_owned(),
    }
}

/// Pads or cuts a name. The end of a long one is kept, because names of nodes differ there.
pub(super) fn fitted(name: &str, width: usize) -> String {
    match name.chars().count().checked_sub(width) {
        Some(excess @ 1..) => format!("~{}", name.chars().skip(excess + 1).collect::<String>()),
        _ => format!("{name:width$}"),
    }
}
