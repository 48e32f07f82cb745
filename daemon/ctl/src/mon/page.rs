//! The text of `ringbeat mon`.

use ringbeat_control::text::printable;
use ringbeat_control::{
    ClusterSnapshot, EdgeState, FencingOutcome, FencingReport, HealthLevel, LinkState, ResourceSnapshot,
    ServiceRestarts,
};
use unicode_width::UnicodeWidthStr as _;

use super::words::{self, Toned, local_time};
use crate::failure::Failure;
use crate::table::{Paint, Tone};
use crate::terminal::Row;

const DATE_TIME: &str = "%Y-%m-%d %H:%M:%S";
/// Finished fencings that are shown. `ringbeat fence history` has the rest.
const FENCINGS_SHOWN: usize = 3;

/// Lines of coloured text without control characters.
#[derive(Clone, Debug, Default)]
pub(super) struct Page {
    lines: Vec<Vec<Toned>>,
    /// How many of them belong to the [head](Self::head).
    head_lines: usize,
}

fn plain(text: impl Into<String>) -> Toned {
    (Tone::Plain, text.into())
}

fn width<'a>(texts: impl Iterator<Item = &'a String>) -> usize {
    texts.map(|text| text.width()).max().unwrap_or_default()
}

impl Page {
    /// The whole cluster. If that needs more than `rows` lines, healthy resources are left out.
    pub(super) fn of(snapshot: &ClusterSnapshot, rows: Option<usize>) -> Self {
        let mut page = Self::build(snapshot, usize::MAX);
        if let Some(rows) = rows.filter(|rows| page.lines.len() >= *rows) {
            let mut healthy_max = rows.saturating_sub(Self::build(snapshot, 0).lines.len() + 1);
            page = Self::build(snapshot, healthy_max);
            // Groups and clones take a line of their own.
            while page.lines.len() >= rows && healthy_max > 0 {
                healthy_max = healthy_max.saturating_sub((page.lines.len() + 1 - rows).div_ceil(2));
                page = Self::build(snapshot, healthy_max);
            }
        }
        page
    }

    /// The lines above the resources. They have all times and measurements.
    pub(super) fn head(snapshot: &ClusterSnapshot) -> Self {
        let mut page = Self::default();
        page.summary(snapshot);
        page.nodes(snapshot);
        page.links(snapshot);
        page.head_lines = page.lines.len();
        page
    }

    /// Writes the head anew, for the same snapshot with later readings.
    pub(super) fn renew_head(&mut self, snapshot: &ClusterSnapshot) {
        let head = Self::head(snapshot);
        self.lines.splice(..self.head_lines, head.lines);
        self.head_lines = head.head_lines;
    }

    /// The page when the daemon gives no snapshot.
    pub(super) fn unknown(failure: &Failure) -> Self {
        let mut page = Self::default();
        page.push([(Tone::Bad, "UNKNOWN".to_owned()), plain(format!(": {}", failure.message()))]);
        failure.help().into_iter().for_each(|help| page.push([plain(format!("  help: {help}"))]));
        page
    }

    pub(super) fn reconnecting(mut self) -> Self {
        self.push([plain("Reconnecting; press Ctrl-C to quit.")]);
        self.head_lines = self.lines.len();
        self
    }

    /// The head, and the rest.
    pub(super) fn rows(self) -> (Vec<Row>, Vec<Row>) {
        let mut lines = self.lines.into_iter().map(Row::from_iter);
        (lines.by_ref().take(self.head_lines).collect(), lines.collect())
    }

    /// Every line in full.
    pub(super) fn whole(&self, paint: Paint) -> String {
        self.lines.iter().map(|line| painted(line, paint, usize::MAX) + "\n").collect()
    }

    /// Redraws a terminal of `size` in place, or appends to anything else. No terminal mode stays changed, so there is nothing
    /// to restore on a signal.
    pub(super) fn update(mut self, paint: Paint, size: Option<(usize, usize)>) -> String {
        let Some((columns, rows)) = size else { return self.whole(paint) + "\n" };
        // The cursor needs the last row.
        if self.lines.len() >= rows {
            let kept = rows.saturating_sub(2);
            let cut = self.lines.len() - kept;
            self.lines.truncate(kept);
            self.push([plain(format!("({cut} more lines; `ringbeat mon -1` prints all)"))]);
        }
        // Wrapping is off while drawing, because a character may be two columns wide.
        let lines: String =
            self.lines.iter().map(|line| format!("\x1b[K{}\n", painted(line, paint, columns))).collect();
        format!("\x1b[H\x1b[?7l{lines}\x1b[?7h\x1b[J")
    }

    fn push(&mut self, line: impl IntoIterator<Item = Toned>) {
        self.lines.push(line.into_iter().map(|(tone, text)| (tone, printable(&text).into_owned())).collect());
    }

    fn heading(&mut self, title: &str) {
        self.push([plain(format!("{title}:"))]);
    }

    fn build(snapshot: &ClusterSnapshot, healthy_max: usize) -> Self {
        let mut page = Self::head(snapshot);
        page.resources(snapshot, healthy_max);
        page.checks(snapshot);
        page.restarts(snapshot);
        page.failures(snapshot);
        page.fencing(snapshot);
        page
    }

    fn summary(&mut self, snapshot: &ClusterSnapshot) {
        let ClusterSnapshot { status, failover, configuration, problems, .. } = snapshot;
        self.push([
            words::health(snapshot.health),
            plain(format!(": cluster {}, {}", status.cluster, words::totals(snapshot))),
        ]);
        for problem in problems {
            let tone = if problem.severity == HealthLevel::Critical { Tone::Bad } else { Tone::Warning };
            self.push([plain("  * "), (tone, problem.text.clone())]);
        }
        for problem in snapshot.notices.iter().filter(|notice| notice.acknowledged) {
            self.push([plain(format!("  - acknowledged: {}", problem.text))]);
        }
        self.push([plain("Quorum:        "), words::quorum(snapshot)]);
        self.push([plain(format!("Coordinator:   {}", failover.coordinator.as_deref().unwrap_or("none")))]);
        if let (Some(version), Some(time_ms), Some(author)) =
            (&configuration.version, configuration.changed_ms, &configuration.changed_by)
        {
            self.push([plain(format!(
                "Configuration: {version}, changed {} by {author}",
                local_time(time_ms, DATE_TIME)
            ))]);
        }
        self.push([plain(format!(
            "Updated:       {} on {}",
            local_time(snapshot.time_ms, DATE_TIME),
            status.node_name
        ))]);
    }

    fn nodes(&mut self, snapshot: &ClusterSnapshot) {
        self.heading("Nodes");
        let names = width(snapshot.nodes.iter().map(|node| &node.name));
        for node in &snapshot.nodes {
            let load = match node.resources {
                _ if node.witness => " (witness)".to_owned(),
                0 => String::new(),
                1 => " (1 resource)".to_owned(),
                count => format!(" ({count} resources)"),
            };
            self.push([plain(format!("  {:names$}  ", node.name)), words::node_state(node), plain(load)]);
        }
    }

    fn links(&mut self, snapshot: &ClusterSnapshot) {
        self.heading("Links");
        let names = width(snapshot.links.iter().map(|link| &link.interface));
        for link in &snapshot.links {
            let mut line = vec![plain(format!("  {} {:names$}  ", link.id, link.interface))];
            if link.state == LinkState::Down {
                line.push((Tone::Bad, format!("down: {}", link.reason.as_deref().unwrap_or("cannot send"))));
                self.push(line);
                continue;
            }
            let (up, others): (Vec<_>, Vec<_>) =
                link.peers.iter().partition(|peer| peer.state == EdgeState::Up);
            let tone = if others.is_empty() { Tone::Good } else { Tone::Warning };
            line.push((tone, format!("{} of {} peers up", up.len(), link.peers.len())));
            for peer in others {
                let state = if peer.state == EdgeState::Late { "late" } else { "down" };
                line.extend([plain(", "), (Tone::of_state(state), format!("{} {state}", peer.name))]);
            }
            if let Some(us) = up.iter().map(|peer| peer.round_trip_us.p50).max_by(f64::total_cmp) {
                line.push(plain(format!(", round trip {}", words::duration(us))));
            }
            line.push(plain(format!(
                ", timeout {}, {}",
                words::duration(link.deadline_us as f64),
                // An older daemon has one mode for generic XDP and tc.
                snapshot.hooks.get(&link.id.to_string()).map_or(link.mode.name(), String::as_str)
            )));
            self.push(line);
        }
    }

    fn resources(&mut self, snapshot: &ClusterSnapshot, mut healthy_max: usize) {
        let (failover, addresses) = (&snapshot.failover, &snapshot.status.addresses);
        self.heading(if failover.stale.is_some() { "Resources (last known state)" } else { "Resources" });
        for address in addresses {
            let state = words::holder(snapshot, address);
            self.push([plain(format!("  {}  [[address]]  ", address.address)), state]);
        }
        if failover.resources.is_empty() && (addresses.is_empty() || !failover.known) {
            self.push([plain(format!("  {}", words::no_resources(snapshot)))]);
        }
        let is_shown = |it: &&ResourceSnapshot| {
            !it.is_ok() || healthy_max.checked_sub(1).map(|left| healthy_max = left).is_some()
        };
        let shown: Vec<&ResourceSnapshot> = failover.resources.iter().filter(is_shown).collect();
        let names = width(shown.iter().map(|it| &it.name))
            + if shown.iter().any(|it| container(it).is_some()) { 2 } else { 0 };
        let agents = width(shown.iter().map(|it| &it.agent));
        let mut current = None;
        for resource in &shown {
            let title = container(resource);
            if let Some(title) = title.as_ref().filter(|_| title != current) {
                self.push([plain(format!("  {title}:"))]);
            }
            let name = format!("{}{}", if title.is_some() { "  " } else { "" }, resource.name);
            current = title;
            let mut line = vec![plain(format!("  {name:names$}  {:agents$}  ", resource.agent))];
            for (position, entry) in words::placement(resource).into_iter().enumerate() {
                line.extend((position > 0).then(|| plain("; ")).into_iter().chain([entry]));
            }
            line.extend(
                Some(words::remark(resource)).filter(|it| !it.is_empty()).map(|it| plain(format!(" ({it})"))),
            );
            self.push(line);
            for server in words::servers(resource, |_| true) {
                self.push([plain("      "), server]);
            }
        }
        if shown.len() < failover.resources.len() {
            let hidden = failover.resources.len() - shown.len();
            self.push([plain(format!(
                "  ({hidden} healthy resources not shown; `ringbeat mon -1` prints all)"
            ))]);
        }
        if failover.resources_omitted != 0 {
            self.push([plain(format!(
                "  ({} more resources exceed the size limit of a snapshot)",
                failover.resources_omitted
            ))]);
        }
    }

    fn checks(&mut self, snapshot: &ClusterSnapshot) {
        if snapshot.checks().next().is_some() {
            self.heading("Checks");
        }
        let names: usize = width(snapshot.checks().map(|(_, name, _)| name));
        for (kind, name, results) in snapshot.checks() {
            self.push([plain(format!("  {name:names$}  {kind:10}  ")), words::check_state(results)]);
        }
    }

    fn restarts(&mut self, snapshot: &ClusterSnapshot) {
        if !snapshot.restarts.is_empty() {
            self.heading("Restarts");
        }
        for ServiceRestarts { resource, node, count, time_ms, exit } in &snapshot.restarts {
            self.push([
                plain(format!("  {resource} on {node}: ")),
                (Tone::Warning, format!("{count} restart{}", if *count == 1 { "" } else { "s" })),
                plain(format!(", last at {}: {exit}", local_time(*time_ms, DATE_TIME))),
            ]);
        }
    }

    fn failures(&mut self, snapshot: &ClusterSnapshot) {
        if !snapshot.failover.failed_actions.is_empty() {
            self.heading("Failed actions");
        }
        for failure in &snapshot.failover.failed_actions {
            let what = format!("{} of {} on {}", failure.operation, failure.resource, failure.node);
            let time = Some(failure.time_ms)
                .filter(|ms| *ms != 0)
                .map(|ms| format!(" at {}", local_time(ms, DATE_TIME)));
            let code = failure.exit_code.map(|code| format!(", exit code {code}"));
            self.push([
                plain("  "),
                (Tone::Bad, what),
                plain(time.unwrap_or_default() + &code.unwrap_or_default()),
            ]);
            let output = failure
                .output
                .last()
                .filter(|line| failure.reason.is_empty() || !line.ends_with(&failure.reason));
            for line in Some(&failure.reason).filter(|it| !it.is_empty()).into_iter().chain(output) {
                self.push([plain(format!("    {line}"))]);
            }
        }
    }

    fn fencing(&mut self, snapshot: &ClusterSnapshot) {
        let failover = &snapshot.failover;
        let (pending, finished): (Vec<_>, Vec<_>) =
            failover.fencings.iter().partition(|fencing| fencing.is_pending());
        let failing: Vec<_> =
            failover.fence_devices.iter().filter_map(|it| Some((it, it.error.as_ref()?))).collect();
        if !failover.fencings.is_empty() || !failing.is_empty() {
            self.heading("Fencing");
        }
        for FencingReport { node, by, reason, time_ms, outcome, text, .. } in
            pending.into_iter().chain(finished.into_iter().rev().take(FENCINGS_SHOWN))
        {
            let tone = match outcome {
                FencingOutcome::Pending => Tone::Warning,
                FencingOutcome::Failed => Tone::Bad,
                _ => Tone::Plain,
            };
            let time =
                if *time_ms == 0 { String::new() } else { format!(", {}", local_time(*time_ms, DATE_TIME)) };
            let detail = if text.is_empty() { String::new() } else { format!("; {text}") };
            self.push([
                plain(format!("  {node}: ")),
                (tone, outcome.to_string()),
                plain(format!("{time}, by {by}: {reason}{detail}")),
            ]);
        }
        for (test, error) in failing {
            let what = format!("device {} fails its test from {}", test.device, test.node);
            self.push([plain("  "), (Tone::Bad, what), plain(format!(": {error}"))]);
        }
    }
}

/// The heading above the members of a group or clone.
fn container(resource: &ResourceSnapshot) -> Option<String> {
    let kind = if resource.promotable { "Promotable clone" } else { "Clone" };
    match (&resource.clone, &resource.group) {
        (Some(clone), Some(group)) => Some(format!("{kind} {clone} of group {group}")),
        (Some(clone), None) => Some(format!("{kind} {clone}")),
        (None, group) => group.as_ref().map(|group| format!("Group {group}")),
    }
}

/// One line, cut after `columns` characters.
fn painted(line: &[Toned], paint: Paint, mut columns: usize) -> String {
    let part = |(tone, text): &Toned| {
        let kept: String = text.chars().take(columns).collect();
        columns -= kept.chars().count();
        paint.apply(*tone, &kept)
    };
    line.iter().map(part).collect()
}
