//! Turns the totals of the cells into seconds, and keeps their history.

use std::collections::BTreeMap;
use std::time::Duration;

use ringbeat_admin::measure::{
    EdgeHistory, EdgeRecorder, EdgeSecond, Hearing, LinkHearing, NodeHearing, NodeHistory, PeerHearing,
};
use ringbeat_common::histogram::Histogram;
use ringbeat_config::{Config, Link, Node};
use ringbeat_control::HistorySpan;
use ringbeat_health::watch::LossWatch;
use ringbeat_health::{Fault, FaultKind};

use crate::plane::cell_reader::{CellReader, CellSample};

/// The widest plot.
const COLUMNS_MAX: u16 = 256;
/// The offset of a clock is taken from the quickest of so many answers, which are at most this far apart.
const OFFSET_READINGS: u32 = 8;
const OFFSET_PAUSE_MAX: Duration = Duration::from_millis(5);

/// One peer on one link.
struct Edge {
    last: CellSample,
    /// The unanswered probes at the last sample, and those that two samples in a row have shown.
    unanswered: u64,
    lost: u64,
    was_heard: bool,
    /// The probes that were sent and lost since the peer fell silent. They count once that silence turns out to be no outage.
    pending: (u32, u32),
    /// A loss shows one sample late, so the second after an outage has some of it.
    had_outage: bool,
    recorder: EdgeRecorder,
    loss: LossWatch,
}

pub(super) struct EdgeTable {
    cells: CellReader,
    /// By link and slot.
    edges: BTreeMap<(u8, u8), Edge>,
    /// The first and the last second that was sampled.
    seconds: Option<(u32, u32)>,
}

/// The links that this node is on, each with the peers that share it.
fn links(config: &Config) -> impl Iterator<Item = (&Link, impl Iterator<Item = &Node>)> {
    let own: &Node = config.own();
    let peers = move |index: usize| {
        config.nodes().iter().filter(move |node| node.id() != own.id() && node.is_on(index))
    };
    config
        .links()
        .iter()
        .enumerate()
        .filter(|(index, _)| own.is_on(*index))
        .map(move |(index, link)| (link, peers(index)))
}

fn to_us(ns: u64) -> u32 {
    u32::try_from(ns.div_ceil(1000)).unwrap_or(u32::MAX)
}

impl EdgeTable {
    pub(super) const fn new(cells: CellReader) -> Self {
        Self { cells, edges: BTreeMap::new(), seconds: None }
    }

    /// Links and nodes that a reload has removed are forgotten.
    pub(super) fn sample(&mut self, config: &Config, now_s: u32) {
        self.seconds = Some((self.seconds.map_or(now_s, |(first_s, _)| first_s), now_s));
        let mut before: BTreeMap<(u8, u8), Edge> = std::mem::take(&mut self.edges);
        for (link, peers) in links(config) {
            for key in peers.map(|peer| (link.id(), peer.slot())) {
                let Some(sample) = self.cells.sample(key.0, key.1) else { continue };
                let edge: Edge = match before.remove(&key) {
                    Some(mut edge) => {
                        let second: EdgeSecond = edge.advance(sample, link.deadline_ns());
                        edge.recorder.record(second, now_s);
                        edge
                    }
                    None if sample.heard_ns == 0 => continue,
                    None => Edge::new(sample, link.deadline_ns(), now_s),
                };
                self.edges.insert(key, edge);
            }
        }
    }

    /// The paths that lose heartbeats. One that is down has another fault.
    pub(super) fn faults(&self, config: &Config) -> impl Iterator<Item = Fault> {
        self.edges.iter().filter(|(_, edge)| edge.was_heard).filter_map(|((link, slot), edge)| {
            let percent: u64 = edge.loss.percent()?;
            let peer: &Node = config.nodes().iter().find(|node| node.slot() == *slot)?;
            Some(Fault::new(FaultKind::LinkLossy).on_link(*link).about(peer.name()).with(percent))
        })
    }

    pub(super) fn hearing(&self, config: &Config) -> NodeHearing {
        let unheard = |id: u8| PeerHearing {
            id,
            state: Hearing::Down,
            round_trip_us: 0,
            silence_us: 0,
            loss_permille: 0,
        };
        let of_peer = |link: u8, peer: &Node| {
            self.edges
                .get(&(link, peer.slot()))
                .map_or_else(|| unheard(peer.id()), |edge| edge.recorder.hearing(peer.id()))
        };
        // Before the first sample, every peer would look down.
        let sampled = links(config).filter(|_| self.seconds.is_some());
        let of_link = sampled.map(|(link, peers)| LinkHearing {
            link: link.id(),
            timeout_us: link.deadline_ns() / 1000,
            peers: peers.map(|peer| of_peer(link.id(), peer)).collect(),
        });
        of_link.collect()
    }

    pub(super) fn history(&self, config: &Config, span: Option<HistorySpan>, columns: u16) -> NodeHistory {
        let Some((first_s, last_s)) = self.seconds else { return NodeHistory::default() };
        let span: HistorySpan = span.unwrap_or(HistorySpan::fitting(last_s - first_s));
        let mut edges: Vec<EdgeHistory> = Vec::new();
        for (link, peers) in links(config) {
            for peer in peers {
                let edge: Option<&Edge> = self.edges.get(&(link.id(), peer.slot()));
                let history = edge.map(|edge| edge.recorder.history(span, columns.min(COLUMNS_MAX).into()));
                edges.push(EdgeHistory {
                    link: link.id(),
                    peer: peer.name().to_owned(),
                    timeout_us: to_us(link.deadline_ns()),
                    ..history.unwrap_or_default()
                });
            }
        }
        NodeHistory { span, edges }
    }

    /// This node's clock less a peer's. An answer's transit time is that, and half a round trip if it was not held up.
    pub(super) fn clock_offset_ns(&self, config: &Config, peer: &str) -> Option<i64> {
        if config.own().name() == peer {
            return Some(0);
        }
        let slot: u8 = config.nodes().iter().find(|node| node.name() == peer)?.slot();
        let heard =
            config.links().iter().filter_map(|link| Some((link, self.edges.get(&(link.id(), slot))?)));
        let (link, edge) =
            heard.max_by_key(|(link, edge)| (edge.was_heard, std::cmp::Reverse(link.interval_us())))?;
        let reading = |_| {
            std::thread::sleep(Duration::from_micros(link.interval_us().into()).min(OFFSET_PAUSE_MAX));
            self.cells.transit_ns(link.id(), slot).cast_signed()
        };
        let transit_ns: i64 =
            (0..OFFSET_READINGS).map(reading).filter(|transit_ns| *transit_ns != 0).min()?;
        Some(transit_ns - (edge.last.round_trip.quantile_ns(100) / 2).cast_signed())
    }
}

impl Edge {
    /// What the cell has counted before, under a former daemon or while the peer was not heard, is left out.
    fn new(sample: CellSample, timeout_ns: u64, now_s: u32) -> Self {
        let unanswered: u64 = unanswered(&sample);
        let mut edge = Self {
            last: sample,
            unanswered,
            lost: unanswered,
            was_heard: true,
            pending: (0, 0),
            had_outage: false,
            recorder: EdgeRecorder::default(),
            loss: LossWatch::default(),
        };
        let first: EdgeSecond = edge.advance(CellSample { silence_max_ns: 0, ..sample }, timeout_ns);
        edge.recorder.record(first, now_s);
        edge
    }

    fn advance(&mut self, sample: CellSample, timeout_ns: u64) -> EdgeSecond {
        let before: CellSample = std::mem::replace(&mut self.last, sample);
        // A peer's restart clears the time of its last proof.
        self.last.heard_ns = sample.heard_ns.max(before.heard_ns);
        let lasting_ns: u64 = sample.time_ns.saturating_sub(self.last.heard_ns);
        let is_heard: bool = lasting_ns < timeout_ns;
        // In the second in which a peer falls silent, frames have arrived too.
        let was_heard: bool = std::mem::replace(&mut self.was_heard, is_heard);
        let is_one_way: bool = !was_heard && sample.counters.unproven > before.counters.unproven;
        // A probe that leaves in the middle of a reading looks lost in that one.
        let settled: u64 = std::mem::replace(&mut self.unanswered, unanswered(&sample)).min(self.unanswered);
        let lost: u64 = settled.saturating_sub(std::mem::replace(&mut self.lost, settled));
        let sent: u64 = sample.counters.probes_sent.saturating_sub(before.counters.probes_sent);
        let silence_ns: u64 = sample.silence_max_ns.max(lasting_ns);
        let has_answers: bool = sample.counters.answers > before.counters.answers;
        let (sent, lost) = self.count_loss((sent as u32, lost as u32), silence_ns >= timeout_ns, has_answers);
        let mut trips: Histogram = sample.round_trip;
        for (count, earlier) in trips.counts.iter_mut().zip(before.round_trip.counts) {
            *count = count.saturating_sub(earlier);
        }
        EdgeSecond {
            state: match (is_heard, is_one_way) {
                (true, _) => Hearing::Up,
                (false, true) => Hearing::OneWay,
                (false, false) => Hearing::Down,
            },
            silence_us: to_us(silence_ns),
            timeout_us: to_us(timeout_ns),
            sent,
            lost,
            round_trips_us: [0, 500, 1000].map(|permille| to_us(trips.quantile_ns(permille))),
        }
    }

    /// The probes of a second that count as sent and lost. A peer's downtime is no loss of the link.
    fn count_loss(&mut self, (sent, lost): (u32, u32), has_outage: bool, has_answers: bool) -> (u32, u32) {
        let counted: (u32, u32) = if std::mem::replace(&mut self.had_outage, has_outage) || has_outage {
            self.pending = (0, 0);
            (0, 0)
        } else {
            self.pending = (self.pending.0 + sent, self.pending.1 + lost);
            if has_answers { std::mem::take(&mut self.pending) } else { (0, 0) }
        };
        self.loss.record(counted.0, counted.1);
        counted
    }
}

/// The newest probe may still be on its way.
fn unanswered(sample: &CellSample) -> u64 {
    sample.counters.probes_sent.saturating_sub(sample.counters.answers + u64::from(sample.unanswered_ns != 0))
}
