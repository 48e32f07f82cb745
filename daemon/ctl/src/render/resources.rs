//! `ringbeat resources`: lines of `key: value`, then a record for each place where something runs, or should.

use ringbeat_control::{FailoverPhase, FenceDeviceReport, InstanceState};
use ringbeat_policy::desired::Moment;

use crate::failed_actions;
use crate::overview::{Overview, Row};
use crate::table::Column::{Left, Right};
use crate::table::{Cell, Screen, Table, Tone, one_line};

pub(crate) fn overview(overview: &Overview, screen: Screen) -> String {
    let mut text = String::new();
    let mut line = |key: &str, tone: Tone, value: &str| {
        text.extend([key, ": ", &screen.paint.apply(tone, &one_line(value)), "\n"]);
    };
    let tone = match overview.standing {
        FailoverPhase::Idle => Tone::Good,
        FailoverPhase::Empty => Tone::Plain,
        _ => Tone::Warning,
    };
    if overview.quorate {
        line("cluster", tone, overview.standing.name());
    } else {
        line("cluster", Tone::Bad, "no quorum");
    }
    line("coordinator", Tone::Plain, overview.coordinator.as_deref().unwrap_or_default());
    line("version", Tone::Plain, overview.version.as_deref().unwrap_or_default());
    if let Some(trouble) = &overview.trouble {
        line("trouble", Tone::Bad, trouble);
    }
    if let Some(stale) = &overview.stale {
        line("warning", Tone::Bad, stale);
    }
    for FenceDeviceReport { device, node, error, since_ms } in &overview.fence_devices {
        if let Some(error) = error {
            let since = Moment(since_ms / 1000);
            line(
                "fence device",
                Tone::Bad,
                &format!("{device} fails its test from {node} since {since}: {error}"),
            );
        }
    }
    for act in &overview.acts {
        let (seconds, tenths) = (act.for_ms / 1000, act.for_ms / 100 % 10);
        line("doing", Tone::Warning, &format!("{} {} for {seconds}.{tenths} s", act.task, act.resource));
    }
    if overview.resources.is_empty() && overview.stale.is_some() {
        return text + "\nthis node knows of no resources\n";
    } else if overview.resources.is_empty() {
        return text + "\nthere are no resources; add one with `ringbeat resource add`\n";
    }
    text + "\n" + &rows(&overview.resources, screen) + &failed_actions::section(&overview.failed_actions)
}

/// The records alone.
pub(crate) fn rows(rows: &[Row], screen: Screen) -> String {
    let mut table = Table::new([
        Left("RESOURCE"),
        Left("PARENT"),
        Left("NODE"),
        Left("STATE"),
        Right("FAILURES"),
        Left("NEXT"),
        Left("WHY"),
    ])
    .spare(&["PARENT", "FAILURES"]);
    for row in rows {
        let tone = match row.state {
            InstanceState::Failed | InstanceState::Failing | InstanceState::Gated | InstanceState::Lost => {
                Tone::Bad
            }
            InstanceState::Stopped | InstanceState::Unknown if !row.is_well => Tone::Bad,
            InstanceState::Stopped => Tone::Plain,
            _ if row.is_well => Tone::Good,
            _ => Tone::Warning,
        };
        table.push([
            Cell::from(&row.resource),
            Cell::from(row.within.join(",")),
            Cell::maybe(row.node.as_ref()),
            Cell::toned(row.state.name(), tone),
            Cell::from(row.failures.to_string()),
            Cell::maybe(row.next.as_ref()),
            Cell::from(&row.why),
        ]);
    }
    table.render(screen)
}
