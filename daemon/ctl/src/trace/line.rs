//! One traced frame, as text and as JSON. Pure.

use std::net::{IpAddr, Ipv6Addr};

use ringbeat_common::drops::Drop;
use ringbeat_common::frame::{Kind, flags};
use ringbeat_common::trace::{TraceRecord, Verdict};
use ringbeat_config::Config;
use serde::Serialize;

use crate::table::{Screen, Tone};

pub(super) const HEADER: &str = "TIME             LINK  PEER        ADDRESS          FRAME        SEQUENCE          STAMP_MS  VERDICT   DETAIL\n";

const FLAGS: [(u8, &str); 4] = [
    (flags::GONE, "daemon gone"),
    (flags::RELEASED, "released"),
    (flags::LEAVING, "leaving"),
    (flags::HANDOVER, "graceful restart"),
];

#[derive(Debug, Serialize)]
pub(super) struct TracedFrame {
    /// Local time, with its offset.
    time: String,
    /// By this node's boot-time clock.
    boot_ns: u64,
    link: u8,
    /// The node that the frame names. A dropped frame may name any.
    peer: Option<String>,
    address: IpAddr,
    frame: &'static str,
    sequence: Option<u64>,
    /// When the frame left, by its sender's boot-time clock. A handshake has a nonce there, which is not shown.
    stamp_ns: Option<u64>,
    round_trip_ns: Option<u64>,
    flags: Vec<&'static str>,
    verdict: &'static str,
    /// The name of the counter in `ringbeat link`.
    drop: Option<&'static str>,
    detail: Option<String>,
}

impl TracedFrame {
    pub(super) fn new(record: &TraceRecord, config: &Config, time: &jiff::ZonedDateTime) -> Option<Self> {
        let verdict: Verdict = *Verdict::ALL.get(usize::from(record.verdict))?;
        let (kind, stamp_ns): (Option<Kind>, u64) = match (verdict, Kind::from_u8(record.kind)) {
            // The record is of the answer that was written over the probe.
            (Verdict::Answered, Some(Kind::TestAnswer)) => (Some(Kind::TestProbe), record.returned),
            (Verdict::Answered, _) => (Some(Kind::Probe), record.returned),
            (_, kind) => (kind, record.stamp),
        };
        let is_heartbeat: bool = matches!(kind, Some(Kind::Probe | Kind::Answer));
        let is_handshake: bool = matches!(kind, Some(Kind::Hello | Kind::Welcome | Kind::Confirm));
        let is_refused: bool = matches!(verdict, Verdict::Dropped | Verdict::Unsent);
        let reason: Option<Drop> = Drop::ALL.get(usize::from(record.reason)).copied().filter(|_| is_refused);
        let slot: u8 = if verdict.faces_peer() { record.target } else { record.sender };
        let at_peer_ns: u64 = record.stamp.wrapping_sub(record.received);
        let has_round_trip: bool = verdict == Verdict::Accepted && kind == Some(Kind::Answer);
        let has_flags: bool = is_heartbeat && matches!(verdict, Verdict::Accepted | Verdict::Sent);
        let detail: Option<String> = match reason {
            Some(reason) => Some(explain(reason, verdict, record)),
            None if verdict != Verdict::Passed => None,
            None if record.target != config.own().slot() => Some("for another node".to_owned()),
            None if is_handshake => Some("the daemon handles handshakes".to_owned()),
            None => Some("not for the address and port of a link on this interface".to_owned()),
        };
        let octets: Vec<u8> = record.address.iter().flat_map(|word| word.to_ne_bytes()).collect();
        Some(Self {
            time: time.strftime("%Y-%m-%dT%H:%M:%S%.6f%:z").to_string(),
            boot_ns: record.now_ns,
            link: record.link,
            peer: config.nodes().iter().find(|node| node.slot() == slot).map(|node| node.name().to_owned()),
            address: Ipv6Addr::from(<[u8; 16]>::try_from(octets).ok()?).to_canonical(),
            frame: kind_name(kind),
            sequence: is_heartbeat.then_some(record.sequence),
            stamp_ns: (!is_handshake && stamp_ns != 0).then_some(stamp_ns),
            round_trip_ns: has_round_trip
                .then(|| record.now_ns.saturating_sub(record.returned).saturating_sub(at_peer_ns)),
            flags: FLAGS
                .iter()
                .filter(|(bit, _)| has_flags && record.flags & bit != 0)
                .map(|flag| flag.1)
                .collect(),
            verdict: verdict_name(verdict),
            drop: reason.map(Drop::name),
            detail,
        })
    }

    pub(super) fn render(&self, screen: Screen) -> String {
        let or_dash = |value: Option<String>| value.unwrap_or_else(|| "-".to_owned());
        let mut details: Vec<String> = Vec::new();
        details.extend(self.round_trip_ns.map(|ns| format!("round trip {:.1} us", ns as f64 / 1e3)));
        details.extend(self.flags.iter().map(|flag| (*flag).to_owned()));
        details.extend(
            self.detail.iter().map(|text| self.drop.map_or(text.clone(), |name| format!("{name}: {text}"))),
        );
        let verdict: String = format!("{:<8}", self.verdict);
        let line: String = format!(
            "{}  {:>4}  {:<10}  {:<15}  {:<11}  {:>8}  {:>16}  {}  {}",
            self.time.get(11..26).unwrap_or_default(),
            self.link,
            or_dash(self.peer.clone()),
            self.address,
            self.frame,
            or_dash(self.sequence.map(|number| number.to_string())),
            or_dash(self.stamp_ns.map(|ns| format!("{}.{:03}", ns / 1_000_000, ns / 1000 % 1000))),
            if self.drop.is_some() { screen.paint.apply(Tone::Bad, &verdict) } else { verdict },
            details.join("; "),
        );
        format!("{}\n", line.trim_end())
    }
}

pub(super) const fn verdict_name(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Passed => "passed",
        Verdict::Answered => "answered",
        Verdict::Accepted => "accepted",
        Verdict::Dropped => "dropped",
        Verdict::Sent => "sent",
        Verdict::Unsent => "unsent",
    }
}

const fn kind_name(kind: Option<Kind>) -> &'static str {
    match kind {
        Some(Kind::Probe) => "probe",
        Some(Kind::Answer) => "answer",
        Some(Kind::Hello) => "hello",
        Some(Kind::Welcome) => "welcome",
        Some(Kind::Confirm) => "confirm",
        Some(Kind::TestProbe) => "test_probe",
        Some(Kind::TestAnswer) => "test_answer",
        None => "unknown",
    }
}

fn explain(reason: Drop, verdict: Verdict, record: &TraceRecord) -> String {
    match reason {
        Drop::WrongLink => {
            return format!("it was sent on link {}; check cables and ports", record.named_link);
        }
        Drop::Closed if verdict == Verdict::Unsent => "no handshake with this peer yet",
        Drop::Closed => "this node's daemon is starting or stopping",
        Drop::Version => "the sender's release is too new",
        Drop::Malformed => "invalid kind or node id",
        Drop::Foreign => "another cluster name or another key",
        Drop::UnknownKey => "signed with a key that this node lacks",
        Drop::Forged => "the signature is wrong; the frame was damaged or forged",
        Drop::SelfSent => "from this node's own id; a network loop or a cloned machine",
        Drop::Incarnation => "no handshake with this run of the sender's daemon",
        Drop::TargetIncarnation => "meant for an earlier run of this node's daemon",
        Drop::Replayed => "a duplicate, or overtaken by a later frame",
        Drop::Silenced => "`ringbeat bench crash` has silenced this node",
        Drop::FutureStamp => "it returns a timestamp that this node has not sent yet",
    }
    .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(verdict: Verdict, kind: Kind, change: impl FnOnce(&mut TraceRecord)) -> String {
        let config = Config::parse(Config::example(), "example", Some("n1")).unwrap();
        let mut record = TraceRecord {
            now_ns: 5_000_300_000,
            sequence: 7,
            stamp: 9_000_050_000,
            returned: 5_000_000_000,
            received: 9_000_000_000,
            address: ringbeat_common::maps::ipv4_key(u32::from_ne_bytes([192, 0, 2, 2])),
            verdict: verdict as u8,
            kind: kind as u8,
            sender: 1,
            ..TraceRecord::default()
        };
        change(&mut record);
        let time = "2027-01-02T03:04:05.678901[UTC]".parse().unwrap();
        let text = TracedFrame::new(&record, &config, &time).unwrap().render(Screen::PIPE);
        text.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn an_answer_has_its_round_trip_without_the_time_at_the_peer() {
        assert_eq!(
            line(Verdict::Accepted, Kind::Answer, |_| {}),
            "03:04:05.678901 0 n2 192.0.2.2 answer 7 9000.050 accepted round trip 250.0 us"
        );
    }

    #[test]
    fn an_answered_probe_is_shown_as_it_arrived() {
        let text = line(Verdict::Answered, Kind::Answer, |record| (record.sender, record.target) = (0, 2));
        assert!(text.ends_with("n3 192.0.2.2 probe 7 5000.000 answered"), "{text}");
    }

    #[test]
    fn a_nonce_is_not_shown() {
        let text = line(Verdict::Passed, Kind::Hello, |_| {});
        assert!(text.ends_with("hello - - passed the daemon handles handshakes"), "{text}");
    }

    #[test]
    fn a_drop_has_its_counter_and_its_cause() {
        let text = line(Verdict::Dropped, Kind::Probe, |record| {
            (record.reason, record.named_link, record.sender) = (Drop::WrongLink as u8, 1, 200);
        });
        assert!(
            text.contains(" 0 - 192.0.2.2 ") && text.contains("dropped wrong_link: it was sent on link 1"),
            "{text}"
        );
    }
}
