//! `token` becomes the heartbeat timeout, and the other Totem parameters become `[ring]`.

use super::reader::Reader;
use crate::error::ImportError;
use crate::toml_writer::TomlWriter;

/// The default of Corosync 3.1. Older releases had 1000, and a longer timeout rides out all that a shorter one does.
const TOKEN_DEFAULT_MS: u32 = 3000;
const COEFFICIENT_DEFAULT_MS: u32 = 650;
/// A shorter token is meant literally: the default coefficient would multiply it.
const COEFFICIENT_TOKEN_LEAST_MS: u32 = 100;
/// An outage is ridden out up to the timeout less two intervals, so long timeouts keep a short interval.
const INTERVAL_MAX_US: u64 = 100_000;

/// Corosync's keys, and the `[ring]` keys with the same meaning. A key comes after those that limit it.
const RING_KEYS: [(&str, &str); 10] = [
    ("join", "join_ms"),
    ("send_join", "send_join_ms"),
    ("merge", "merge_ms"),
    ("downcheck", "downcheck_ms"),
    ("miss_count_const", "miss_count_const"),
    ("fail_recv_const", "fail_recv_const"),
    ("seqno_unchanged_const", "seqno_unchanged_const"),
    ("window_size", "window_size"),
    ("max_messages", "max_messages"),
    ("netmtu", "netmtu"),
];

/// The heartbeat settings of every link.
#[derive(Clone, Copy)]
pub(super) struct Heartbeat {
    /// `token` with its coefficient.
    pub(super) timeout_ms: u32,
    pub(super) interval_us: u64,
    pub(super) count: u64,
}

/// `listed` is the length of the nodelist.
pub(super) fn heartbeat(reader: &Reader<'_>, listed: usize) -> Result<Heartbeat, ImportError> {
    let token = reader.get("totem.token").map_or(Ok(0), |entry| entry.number(0..=u32::MAX))?;
    let token = if token == 0 { TOKEN_DEFAULT_MS } else { token };
    let default = if token < COEFFICIENT_TOKEN_LEAST_MS { 0 } else { COEFFICIENT_DEFAULT_MS };
    let coefficient =
        reader.get("totem.token_coefficient").map_or(Ok(default), |it| it.number(0..=u32::MAX))?;
    let timeout_ms = token.saturating_add(coefficient.saturating_mul(listed.saturating_sub(2) as u32));
    let timeout_us = u64::from(timeout_ms) * 1000;
    // 1, 5 and 20 ms give the profiles metal, fast and lan.
    let count = match timeout_ms {
        2..=9 => 5,
        ..=49 => 4,
        _ => timeout_us.div_ceil(INTERVAL_MAX_US).max(10),
    };
    Ok(Heartbeat { timeout_ms, interval_us: timeout_us.div_ceil(count), count })
}

/// Writes `[ring]`. A value that suits only Corosync's protocol gives way to Ringbeat's default, with a note.
pub(super) fn write_ring(
    reader: &Reader<'_>,
    heartbeat: Heartbeat,
    out: &mut TomlWriter,
) -> Result<(), ImportError> {
    out.table("[ring]", None);
    let mode = match reader.get("totem.link_mode") {
        Some(entry) => Some((entry.word(&["passive", "active", "rr"])?, entry)),
        // Corosync 3 takes any word there.
        None => reader.get("totem.rrp_mode").and_then(|entry| {
            let word = entry.word(&["none", "passive", "active"]).ok();
            if word.is_none() {
                reader.note(entry, format!("{:?} is no mode, so the default applies: passive", entry.value));
            }
            word.map(|word| (word, entry))
        }),
    };
    // `rrp_mode: none` goes with a single ring, where the modes do not differ.
    let (word, at) = mode.filter(|(word, _)| *word != "none").map(|(word, entry)| (word, &entry.at)).unzip();
    out.string("link_mode", word.unwrap_or("passive"), at);

    let Heartbeat { interval_us, count, .. } = heartbeat;
    let mut accepted = format!("interval_us = {interval_us}\ncount = {count}\n[corosync]\n[ring]\n");
    for (theirs, ours) in RING_KEYS {
        let knet_mtu = (theirs == "netmtu").then(|| reader.get("totem.knet_mtu")).flatten();
        let entry = knet_mtu.filter(|it| it.value != "0").or_else(|| reader.get(&format!("totem.{theirs}")));
        // Corosync takes 0 for its default.
        let Some((entry, value @ 1..)) = entry.map(|it| Ok((it, it.number(0..=u32::MAX)?))).transpose()?
        else {
            continue;
        };
        let with_it = format!("{accepted}{ours} = {value}\n");
        match super::parse_fragment(&with_it) {
            Ok(_) => {
                accepted = with_it;
                out.value(ours, value, Some(&entry.at));
            }
            Err(error) => reader.note(entry, format!("Ringbeat's default applies, because {error}")),
        }
    }
    Ok(())
}
