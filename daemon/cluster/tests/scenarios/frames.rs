//! Frames of the ring as a reader wants them, read by the table in daemon/cluster/src/srp/wire.md and not by the machine's own decoder: so a
//! frame that changes on the wire changes a trace.

/// A slot's name in a scenario.
pub(crate) type Names = [String];

/// The members of a set, as the papers write them.
pub(crate) fn set(names: &Names, slots: u64) -> String {
    let members = names.iter().enumerate().filter(|(slot, _)| slots >> slot & 1 == 1);
    format!("{{{}}}", members.map(|(_, name)| name.as_str()).collect::<Vec<_>>().join(","))
}

/// What kind of frame it is, as `lose` names it.
pub(crate) fn kind(bytes: &[u8]) -> &'static str {
    match bytes.first() {
        Some(1) => "packet",
        Some(2) => "token",
        Some(3) => "commit",
        Some(4) => "wake",
        Some(5) => "lost",
        Some(6) => "piece",
        _ => "nothing",
    }
}

fn word(bytes: &[u8], at: usize) -> u64 {
    bytes.get(at..).and_then(|bytes| bytes.first_chunk()).map_or(0, |word| u64::from_le_bytes(*word))
}

fn half(bytes: &[u8], at: usize) -> u32 {
    bytes.get(at..).and_then(|bytes| bytes.first_chunk()).map_or(0, |half| u32::from_le_bytes(*half))
}

/// A frame in words.
pub(crate) fn text(names: &Names, bytes: &[u8]) -> String {
    match kind(bytes) {
        "packet" => packet(names, bytes),
        "token" => token(names, bytes),
        "commit" => commit(names, bytes),
        "wake" => "wakes the token".to_owned(),
        other => other.to_owned(),
    }
}

fn packet(names: &Names, bytes: &[u8]) -> String {
    let (flags, number, payload) = (bytes[4], word(bytes, 16), &bytes[24..]);
    if flags & 2 != 0 {
        return format!("packet {number}, in it ring {}'s {}", word(payload, 8), packet(names, payload));
    }
    let is_own = bytes[5] == bytes[2];
    let origin = if is_own { String::new() } else { format!(" of {}", names[usize::from(bytes[5])]) };
    let safe = if flags & 1 != 0 { ", safe" } else { "" };
    format!("packet {number}{origin}: {}{safe}", messages(payload))
}

/// The messages that share a packet.
fn messages(mut payload: &[u8]) -> String {
    let mut all = Vec::new();
    while payload.len() >= 4 {
        let head = half(payload, 0);
        let end = 4 + (head & 0xff_ffff) as usize;
        let (first, last) = (head >> 24 & 1 == 1, head >> 25 & 1 == 1);
        let (before, after) = (if first { "" } else { "…" }, if last { "" } else { "…" });
        all.push(format!("{before}{}{after}", message(&payload[4..end])));
        payload = &payload[end..];
    }
    all.join(" ")
}

/// A message: a word, filled up with dots in some, or one of process groups (`daemon/cluster/src/cpg/wire.rs`).
pub(crate) fn message(bytes: &[u8]) -> String {
    if let [kind @ 1..=4, 1, ..] = bytes {
        return ["roll", "join", "leave", "multicast"][usize::from(*kind) - 1].to_owned();
    }
    let text = String::from_utf8_lossy(bytes);
    format!("\"{}\"", text.trim_end_matches('.'))
}

fn token(names: &Names, bytes: &[u8]) -> String {
    let (seq, aru, by) = (word(bytes, 24), word(bytes, 32), usize::from(bytes[5]));
    let by = names.get(by).map(|name| format!(" by {name}")).unwrap_or_default();
    let mut text = format!("token: seq {seq}, aru {aru}{by}");
    let backlog = half(bytes, 44);
    if backlog > 0 {
        text += &format!(", {} sent in this rotation, {backlog} wait", half(bytes, 40));
    }
    if bytes[4] == 1 {
        text += ", more to recover";
    }
    let requests: Vec<String> = (48..bytes.len()).step_by(8).map(|at| word(bytes, at).to_string()).collect();
    if !requests.is_empty() {
        text += &format!(", asks for {}", requests.join(" "));
    }
    text
}

fn commit(names: &Names, bytes: &[u8]) -> String {
    let (ring, members, from) = (word(bytes, 8), word(bytes, 24), bytes[2]);
    // In the second rotation all know all.
    if word(bytes, 16) > u64::from(members.count_ones()) + 1 {
        return format!("commit token of ring {ring}: all have told");
    }
    // What the others say has been read before.
    let place = (members & ((1 << from) - 1)).count_ones() as usize;
    let (name, entry) = (&names[usize::from(from)], &bytes[40 + 48 * place..]);
    let (old, aru, high) = (word(entry, 0), word(entry, 16), word(entry, 24));
    let (safe, bound) = (word(entry, 32), word(entry, 40));
    if old == 0 {
        return format!("commit token of ring {ring}: {name} comes from none");
    }
    let mut text = format!("commit token of ring {ring}: {name} comes from ring {old}, has all up to {aru}");
    if high > aru {
        text += &format!(", and {high}");
    }
    if safe < aru {
        text += &format!(", safe up to {safe}");
    }
    if bound != 0 {
        text += &format!(", bound to {}", set(names, bound));
    }
    text
}
