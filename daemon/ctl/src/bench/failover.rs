//! `ringbeat bench failover`: says what it will do, asks, and reports how long each move of the resource took.

use std::fmt::Write as _;

use clap::Args;
use ringbeat_admin::outlook::Outlook;
use ringbeat_admin::span::Span;
use ringbeat_core::limits::STATE_HISTORY_MAX;
use serde::Serialize;

use super::latency::Latency;
use super::moves::{self, Move, Subject};
use super::{progress_bar, refusal, supervisor};
use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::table::Column::{Left, Right};
use crate::table::{Cell, Screen, Table, one_line};

/// Each move is a change of the configuration. More would push most of the user's own changes out of the history.
const RUNS_MAX: i64 = 15;

/// The arguments of `ringbeat bench failover`.
#[derive(Debug, Args)]
pub(super) struct FailoverOptions {
    /// The resource, group or promotable clone to move
    #[arg(long, value_name = "NAME")]
    pub(super) resource: String,
    /// How often to move it away and back, at most 15
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=RUNS_MAX))]
    pub(super) runs: u32,
    /// Give up if one move takes longer
    #[arg(long, value_name = "TIME", default_value = "60s")]
    pub(super) timeout: Span,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Be the process that makes the moves, for a resource that runs on this node
    #[arg(long, hide = true, value_name = "NODE")]
    worker: Option<String>,
}

/// The result, as `-o json` prints it.
#[derive(Debug, Serialize)]
struct FailoverResult {
    resource: String,
    /// Where it ran before, and runs again.
    node: String,
    /// Of all moves.
    total_ms: Latency,
    moves: Vec<Move>,
    /// Other resources that are not where they were.
    displaced: Vec<String>,
}

pub(super) fn run(cluster: Cluster<'_>, options: &FailoverOptions) -> Result<Exit, Failure> {
    if options.timeout.0.is_zero() {
        return Err(refusal(
            "--timeout is zero",
            "give the time that one move may take, as in --timeout 60s",
        ));
    }
    if let Some(home) = &options.worker {
        return supervisor::work(cluster, options, home);
    }
    let subject = Subject::find(cluster, &options.resource, options.timeout.0)?;
    let plan = plan_text(&subject, &subject.preview()?, options.runs);
    cluster.output.confirm(&plan, options.yes)?;
    let before = moves::placement(&cluster)?;
    let (bar, mut moves) = (progress_bar(2 * u64::from(options.runs), "moves"), Vec::new());
    supervisor::supervise(&subject, options, &bar, |done| moves.push(done))?;
    drop(bar);
    let after = moves::placement(&cluster)?;
    let displaced = before.iter().filter(|place| !after.contains(place));
    let result = FailoverResult {
        resource: options.resource.clone(),
        node: subject.home.clone(),
        total_ms: Latency::of(moves.iter().map(|it| (it.total_ms * 1e6).round() as u64)),
        moves,
        displaced: displaced
            .map(|(name, node, state)| format!("{name} is no longer {state} on {node}"))
            .collect(),
    };
    cluster.output.value(&result, text)?;
    Ok(if result.displaced.is_empty() { Exit::Fine } else { Exit::NotAsWanted })
}

fn plan_text(subject: &Subject<'_>, outlook: &Outlook, runs: u32) -> String {
    let (name, home) = (one_line(&subject.name), one_line(&subject.home));
    let often = if runs == 1 { "once".to_owned() } else { format!("{runs} times") };
    let mut text = format!(
        "This moves {name} away from {home} and back, {often}. Every move interrupts it.\nThe first move will:\n"
    );
    for step in &outlook.steps {
        let line = format!("{} {} on {}", step.task, step.resource.as_deref().unwrap_or_default(), step.node);
        let _ = writeln!(text, "  {}", one_line(&line));
    }
    let changes = 2 * runs + 1;
    text + &format!(
        "Its constraints are removed at the end.\n\
         It uses {changes} of the {STATE_HISTORY_MAX} entries that `config history` keeps.\n"
    )
}

fn text(result: &FailoverResult, screen: Screen) -> String {
    let mut table =
        Table::new([Left("FROM"), Left("TO"), Right("STOP ms"), Right("START ms"), Right("TOTAL ms")]);
    for it in &result.moves {
        let times = [it.stop_ms, it.start_ms, Some(it.total_ms)].map(|ms| Cell::maybe_decimal(ms, 1));
        table.push([&it.from, &it.to].map(Cell::from).into_iter().chain(times));
    }
    let Latency { p50, p99, max, .. } = result.total_ms;
    let mut text = format!(
        "{}\nMove: p50 {p50:.1} ms, p99 {p99:.1} ms, max {max:.1} ms\n\
         After a node failure, add the detection time (`ringbeat bench`) and any fencing.\n{} is back on {}.\n",
        table.render(screen),
        one_line(&result.resource),
        one_line(&result.node)
    );
    for line in &result.displaced {
        let _ = writeln!(text, "warning: {}", one_line(line));
    }
    text
}
