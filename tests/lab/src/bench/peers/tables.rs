//! The results as Markdown tables, with columns aligned for a terminal.

use std::fmt::Write as _;

use super::{
    Comparison,
    holder_stall::{HolderStalls, LENGTHS_MS},
    results::{EngineResult, FaultSeries, rounded},
    steady::FalseAlarms,
    targets::Bound,
};
use crate::bench::Quantiles;

const ABSENT: &str = "-";

pub(super) fn render(comparison: &Comparison) -> String {
    let rows = |cells: &dyn Fn(&EngineResult) -> Option<Vec<String>>| -> Vec<Vec<String>> {
        let row = |result: &EngineResult| Some([vec![result.label.clone()], cells(result)?].concat());
        comparison.engines.iter().filter_map(row).collect()
    };
    let faults = [
        "engine",
        "runs",
        "missed",
        "repeated",
        "detection",
        "address",
        "unanswered",
        "busy TCP",
        "blocked TCP",
    ];
    let alarms = [
        "engine",
        "seconds",
        "false alarms",
        "lease lapses",
        "moves",
        "longest outage, ms",
        "longest stall, ms",
        "stalls over the tolerance",
    ];
    let lengths: [String; 4] = LENGTHS_MS.map(|ms| format!("{ms} ms"));
    let stall_head: Vec<&str> =
        ["engine", "runs"].into_iter().chain(lengths.iter().map(String::as_str)).collect();
    let stall_cells = |stalls: HolderStalls| -> Vec<String> {
        [stalls.runs].into_iter().chain(stalls.failovers).map(|count| count.to_string()).collect()
    };
    let idle = rows(&|result| {
        result.idle.map(|idle| {
            [idle.cpu_pct, idle.threads_pct, idle.busiest_pct, idle.rss_mib, idle.pss_mib].map(rounded).into()
        })
    });
    let messages = [("Ringbeat", &comparison.messages.ringbeat), ("Corosync", &comparison.messages.corosync)];
    let messages = messages.into_iter().filter_map(|(name, rates)| {
        let rates = rates.as_ref()?;
        let medians = [rates.messages_per_s_1_kib, rates.messages_per_s_16_kib, rates.round_trip_us];
        Some([name.to_owned()].into_iter().chain(medians.map(|all| rounded(all.p50))).collect())
    });
    let targets = comparison.targets.iter().map(|result| {
        let target = match result.target {
            Some(Bound::AtLeast(least)) => format!("at least {least}"),
            Some(Bound::AtMost(most)) => format!("at most {most}"),
            None => String::new(),
        };
        let verdict = result.met.map_or("", |met| if met { "met" } else { "missed" });
        let value = result.value.map_or_else(|| "never".to_owned(), rounded);
        vec![result.what.clone(), value, target, verdict.to_owned()]
    });
    let machine = comparison.machine.iter();
    let machine =
        machine.map(|it| vec![it.stalls.to_string(), rounded(it.stall_max_ms), rounded(it.steal())]);
    [
        table("Node crash, ms, p50 / max", &faults, rows(&|it| it.crash.as_ref().map(fault_cells))),
        table("Daemon killed, ms, p50 / max", &faults, rows(&|it| it.kill.as_ref().map(fault_cells))),
        table(
            "Node crash under load, ms, p50 / max",
            &faults,
            rows(&|it| it.loaded_crash.as_ref().map(fault_cells)),
        ),
        table(
            "Node crash beside 10,000 sockets, ms, p50 / max",
            &faults,
            rows(&|it| it.crowded_crash.as_ref().map(fault_cells)),
        ),
        table(
            "Longest silence without an alarm",
            &["engine", "ms"],
            rows(&|it| Some(vec![rounded(it.tolerance_ms()?)])),
        ),
        table(
            "Failovers after a stall of the holder alone",
            &stall_head,
            rows(&|result| result.holder_stalls.map(stall_cells)),
        ),
        table("No fault, under load", &alarms, rows(&|it| it.under_load.map(alarm_cells))),
        table("No fault, under real-time hogs", &alarms, rows(&|it| it.under_hogs.map(alarm_cells))),
        table(
            "Idle, per node",
            &["engine", "CPU, %", "threads, %", "busiest node, %", "RSS, MiB", "PSS, MiB"],
            idle,
        ),
        table(
            "Ordered messages",
            &["engine", "1 KiB per s", "16 KiB per s", "round trip, µs"],
            messages.collect(),
        ),
        table("Targets", &["figure", "value", "target", "result"], targets.collect()),
        table("Machine", &["stalls", "longest stall, ms", "highest steal time, %"], machine.collect()),
    ]
    .concat()
}

fn fault_cells(series: &FaultSeries) -> Vec<String> {
    let times = |times: Option<Quantiles>| {
        times.map_or_else(|| ABSENT.to_owned(), |it| format!("{} / {}", rounded(it.p50), rounded(it.max)))
    };
    let blocked = match series.resets {
        0 if series.unanswered_ms.is_some() => "not reset".to_owned(),
        resets if resets == 0 || resets == series.runs => times(series.reset_ms),
        resets => format!("{} ({resets} runs)", times(series.reset_ms)),
    };
    let counts = [series.runs, series.missed, series.repeated].map(|count| count.to_string());
    let all = [series.detection_ms, series.address_ms, series.unanswered_ms, series.tcp_ms].map(times);
    counts.into_iter().chain(all).chain([blocked]).collect()
}

fn alarm_cells(alarms: FalseAlarms) -> Vec<String> {
    vec![
        format!("{:.0}", alarms.seconds),
        alarms.reports.to_string(),
        alarms.lease_lapses.map_or_else(|| ABSENT.to_owned(), |it| it.to_string()),
        alarms.moves.map_or_else(|| ABSENT.to_owned(), |moves| moves.to_string()),
        alarms.unanswered_ms.map_or_else(|| ABSENT.to_owned(), rounded),
        rounded(alarms.stall_max_ms),
        alarms.stalls_over_tolerance.to_string(),
    ]
}

/// Empty if there are no rows.
pub(super) fn table(title: &str, head: &[&str], mut rows: Vec<Vec<String>>) -> String {
    if rows.is_empty() {
        return String::new();
    }
    rows.insert(0, head.iter().map(|&cell| cell.to_owned()).collect());
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..head.len()).map(width).collect();
    rows.insert(1, widths.iter().map(|width| "-".repeat(*width)).collect());
    let mut text = format!("{title}\n\n");
    for row in rows {
        row.iter().zip(&widths).for_each(|(cell, width)| _ = write!(text, "| {cell:width$} "));
        text.push_str("|\n");
    }
    text + "\n"
}
