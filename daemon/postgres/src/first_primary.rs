//! Chooses the data from which the cluster begins. Every node comes to the same choice, and only the chosen one acts on it.

use std::collections::BTreeMap;

use crate::{
    Action, CopyFacts, DataFacts, Facts, NodeId, NodeSet, PrimaryRecord, Run, Score, ServerFacts,
    ServerState, Step,
};

impl Run {
    /// Without a record, or on a node that the administrator has forced.
    pub(crate) fn become_first(&self, facts: &Facts) -> Step {
        let cluster = &facts.cluster;
        let unready = |state: ServerState| Step::Done(state.with(Score::Never));
        match if cluster.is_forced { Ok(cluster.own) } else { choose(&cluster.data, &cluster.running) } {
            Ok(node) if node == cluster.own => {}
            Ok(node) => return unready(ServerState::AwaitsPrimary(node)),
            Err(state) => return unready(state),
        }
        let system_id: u64 = match (&facts.server, &cluster.record) {
            (ServerFacts::Down(DataFacts::Copy(copy)), _) => copy.system_id,
            // Only a copy of the recorded database is started.
            (ServerFacts::Starting { .. } | ServerFacts::Replica(_), Some(record)) => record.system_id,
            // During a start, the other instances may not count as running yet.
            (ServerFacts::Down(DataFacts::Empty), _)
                if self.action != Action::Start && !self.has_begun_job =>
            {
                return Step::Create;
            }
            (ServerFacts::Down(DataFacts::Empty), _) => return unready(ServerState::Starting),
            (ServerFacts::Busy, _) => return unready(ServerState::Busy),
            _ => return unready(ServerState::ForeignData),
        };
        Step::Store(PrimaryRecord { system_id, primary: cluster.own, holders: [cluster.own].into() })
    }
}

/// Without any data, it is the first node that has an instance.
fn choose(reports: &BTreeMap<NodeId, Option<DataFacts>>, running: &NodeSet) -> Result<NodeId, ServerState> {
    let nodes_with = |is_meant: fn(&Option<DataFacts>) -> bool| -> NodeSet {
        reports.iter().filter(|(_, data)| is_meant(data)).map(|(node, _)| *node).collect()
    };
    let silent: NodeSet = nodes_with(Option::is_none);
    let Some(first) = running.first().filter(|_| silent.is_empty()) else {
        return Err(ServerState::AwaitsReports(silent));
    };
    let filled: NodeSet = nodes_with(|data| *data != Some(DataFacts::Empty));
    let copy = |node: &NodeId| match reports[node] {
        Some(DataFacts::Copy(copy)) => Some((*node, copy)),
        _ => None,
    };
    let mut copies: Vec<(NodeId, CopyFacts)> = filled.iter().filter_map(copy).collect();
    if copies.len() < filled.len() || copies.iter().any(|(_, copy)| copy.system_id != copies[0].1.system_id) {
        return Err(ServerState::DifferentData(filled));
    }

    // The primary of the newest timeline has all writes. The control file of a server that has crashed does not tell its position.
    let timeline: Option<u32> = copies.iter().map(|(_, copy)| copy.timeline).max();
    let is_last_primary = |copy: &CopyFacts| copy.was_primary && Some(copy.timeline) == timeline;
    if copies.iter().any(|(_, copy)| is_last_primary(copy)) {
        copies.retain(|(_, copy)| is_last_primary(copy));
    }
    let best = copies.iter().min_by_key(|(_, copy)| std::cmp::Reverse((copy.timeline, copy.position)));
    let Some((node, best)) = best else { return Ok(*first) };
    let is_known = |copy: &CopyFacts| copy.is_clean && (!best.was_primary || copy.position == best.position);
    if copies.len() > 1 && !copies.iter().all(|(_, copy)| is_known(copy)) {
        return Err(ServerState::AmbiguousData(copies.iter().map(|(node, _)| *node).collect()));
    }
    Ok(*node)
}

#[cfg(test)]
mod tests {
    use super::*;

    const EMPTY: Option<DataFacts> = Some(DataFacts::Empty);
    const REPLICA: CopyFacts =
        CopyFacts { system_id: 7, timeline: 2, position: 500, was_primary: false, is_clean: true };
    const PRIMARY: CopyFacts = CopyFacts { was_primary: true, ..REPLICA };

    fn chosen(reports: [Option<DataFacts>; 3]) -> Result<NodeId, ServerState> {
        choose(&(1..).zip(reports).collect(), &[1, 2, 3].into())
    }

    fn copy(facts: CopyFacts) -> Option<DataFacts> {
        Some(DataFacts::Copy(facts))
    }

    #[test]
    fn the_only_data_or_the_newest_is_chosen() {
        let crashed = CopyFacts { position: 100, is_clean: false, ..PRIMARY };
        assert_eq!(chosen([EMPTY, EMPTY, EMPTY]), Ok(1));
        assert_eq!(chosen([EMPTY, EMPTY, copy(crashed)]), Ok(3));
        assert_eq!(chosen([copy(REPLICA), copy(crashed), copy(CopyFacts { timeline: 1, ..PRIMARY })]), Ok(2));
        assert_eq!(chosen([copy(REPLICA), copy(CopyFacts { position: 600, ..REPLICA }), EMPTY]), Ok(2));
        assert_eq!(chosen([EMPTY, copy(PRIMARY), copy(PRIMARY)]), Ok(2));
    }

    #[test]
    fn nothing_is_chosen_in_doubt() {
        let both: NodeSet = [1, 2].into();
        assert_eq!(chosen([EMPTY, None, EMPTY]), Err(ServerState::AwaitsReports([2].into())));
        for other in [copy(CopyFacts { system_id: 8, ..PRIMARY }), Some(DataFacts::Unreadable)] {
            assert_eq!(chosen([copy(PRIMARY), other, EMPTY]), Err(ServerState::DifferentData(both.clone())));
        }
        for (one, other) in [
            (PRIMARY, CopyFacts { position: 600, ..PRIMARY }),
            (REPLICA, CopyFacts { is_clean: false, ..REPLICA }),
        ] {
            assert_eq!(
                chosen([copy(one), copy(other), EMPTY]),
                Err(ServerState::AmbiguousData(both.clone()))
            );
        }
    }
}
