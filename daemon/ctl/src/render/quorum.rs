//! `ringbeat quorum`: lines of `key: value`, then a record for each node.

use ringbeat_control::{ChangeStage, QuorumChange, QuorumReport, TakeoverRule};

use crate::table::Column::{Left, Right};
use crate::table::{Cell, Screen, Table, Tone, one_line};

pub(crate) fn quorum(report: &QuorumReport, screen: Screen) -> String {
    let mut text = String::new();
    let mut line = |key: &str, tone: Tone, value: &str| {
        text.extend([key, ": ", &screen.paint.apply(tone, &one_line(value)), "\n"]);
    };
    let (tone, quorate) = if report.quorate { (Tone::Good, "yes") } else { (Tone::Bad, "no") };
    line("quorate", tone, quorate);
    line("why", Tone::Plain, &report.why);
    line("view", Tone::Plain, &report.view.as_ref().map(ToString::to_string).unwrap_or_default());
    line("expected_votes", Tone::Plain, &report.expected_votes.to_string());
    if report.highest_expected != 0 {
        line("highest_expected", Tone::Plain, &report.highest_expected.to_string());
    }
    line("total_votes", Tone::Plain, &report.total_votes.to_string());
    line("quorum", Tone::Plain, &report.quorum.to_string());
    line("flags", Tone::Plain, &report.flags.join(" "));
    let (tone, takeover) = match report.takeover {
        TakeoverRule::Lease => (Tone::Good, "after the previous node's lease has expired"),
        TakeoverRule::Fenced => (Tone::Warning, "only after the previous node has been fenced"),
        TakeoverRule::Never => (Tone::Plain, "not without quorum"),
        TakeoverRule::Unknown => (Tone::Plain, report.takeover.name()),
    };
    line("takeover", tone, takeover);
    if let Some(node) = report.survivor.as_ref().or(report.stored_survivor.as_ref()) {
        line("survivor", Tone::Warning, node);
    }
    if let Some(node) = &report.tie_breaker {
        line("tie_breaker", Tone::Plain, node);
    }
    if let Some(change) = &report.change {
        let tone = if change.can_begin { Tone::Warning } else { Tone::Bad };
        line("change", tone, &change_progress(change));
    }
    let mut table = Table::new([Right("ID"), Left("NAME"), Right("VOTES"), Left("MEMBER"), Left("WITNESS")]);
    for node in &report.nodes {
        table.push([
            Cell::from(node.id.to_string()),
            Cell::from(&node.name),
            Cell::from(node.votes.to_string()),
            Cell::yes_or_no(node.member),
            Cell::from(if node.witness { "yes" } else { "no" }),
        ]);
    }
    text + "\n" + &table.render(screen)
}

/// How far a change is, and what it waits for.
pub(crate) fn change_progress(change: &QuorumChange) -> String {
    let QuorumChange { from, to, stage, waits_for, can_begin } = change;
    let nodes = waits_for.join(", ");
    let how = match stage {
        _ if !can_begin => "cannot start: the remaining nodes must be a majority before and after, and one \
             change cannot remove the votes of a majority; change fewer nodes at a time"
            .to_owned(),
        ChangeStage::Ready if waits_for.is_empty() => "starts immediately".to_owned(),
        ChangeStage::Ready => format!("starts when these nodes also run the new version: {nodes}"),
        _ if waits_for.is_empty() => {
            "almost done; until then quorum needs a majority of both the old and the new voters".to_owned()
        }
        _ => format!(
            "quorum needs a majority of both the old and the new voters, until enough of these \
             nodes have persisted the change: {nodes}"
        ),
    };
    format!("version {from} to {to}: {how}")
}

#[cfg(test)]
mod tests {
    use ringbeat_control::{QuorumNode, ViewReport};

    use super::*;
    use crate::render::assert_golden;

    #[test]
    fn golden() {
        let node =
            |id: u8| QuorumNode { id, name: format!("n{id}"), votes: 1, witness: id == 3, member: id != 1 };
        let members = vec!["n2".to_owned(), "n3".to_owned()];
        let mut report = QuorumReport {
            tie_breaker: None,
            quorate: true,
            why: "enough votes".to_owned(),
            view: Some(ViewReport { epoch: 9, proposer: "n2".to_owned(), members, config: 1 }),
            expected_votes: 3,
            highest_expected: 0,
            total_votes: 2,
            quorum: 2,
            flags: vec!["Quorate".to_owned(), "WaitForAll".to_owned()],
            takeover: TakeoverRule::Lease,
            survivor: None,
            stored_survivor: None,
            change: None,
            nodes: (1..4).map(node).collect(),
        };
        assert_golden("quorum.txt", &quorum(&report, Screen::PIPE));
        (report.quorate, report.view, report.highest_expected) = (false, None, 5);
        (report.takeover, report.why) = (TakeoverRule::Never, "there is no view yet".to_owned());
        assert_golden("quorum_none.txt", &quorum(&report, Screen::PIPE));
        let change = QuorumChange { from: 1, to: 2, can_begin: true, ..QuorumChange::default() };
        let all = [("ready", "n2,n4"), ("ready", ""), ("joint", "n2"), ("joint", "")];
        let all = all.map(|(stage, nodes)| QuorumChange {
            stage: ChangeStage::of(stage),
            waits_for: nodes.split(',').filter(|node| !node.is_empty()).map(str::to_owned).collect(),
            ..change.clone()
        });
        let never = QuorumChange { can_begin: false, ..change };
        let lines: Vec<_> = all.iter().chain([&never]).map(change_progress).collect();
        assert_golden("quorum_change.txt", &(lines.join("\n") + "\n"));
    }
}
