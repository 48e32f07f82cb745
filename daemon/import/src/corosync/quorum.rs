//! The `quorum` section becomes `[quorum]`. Options that votequorum would turn off are turned off, with a note.

use super::nodes::Node;
use super::reader::Reader;
use super::syntax::Entry;
use crate::error::ImportError;
use crate::toml_writer::TomlWriter;

const TIME_MAX_MS: u32 = 3_600_000;

/// `nodes` is empty while they have not been discovered; the options are then written as they are.
pub(super) fn write(reader: &Reader<'_>, nodes: &[Node], out: &mut TomlWriter) -> Result<(), ImportError> {
    let get = |key: &str| reader.get(&format!("quorum.{key}"));
    let if_set = |key: &str| {
        Ok::<_, ImportError>(
            get(key).map(|it| Ok((it, it.flag()?))).transpose()?.filter(|it| it.1).map(|it| it.0),
        )
    };
    if let Some(entry) = get("provider").filter(|entry| entry.value != "corosync_votequorum") {
        reader.note(entry, "quorum is always decided by votes, as with corosync_votequorum");
    }
    out.table("[quorum]", reader.sections("quorum").first().map(|section| &section.at));
    let node_votes: u32 = nodes.iter().map(|node| u32::from(node.votes)).sum();
    let has_device = get("device.model").is_some_and(|entry| !entry.value.is_empty());
    let given =
        has_device.then(|| get("device.votes")).flatten().map(|it| it.number(1..=u32::from(u16::MAX)));
    // votequorum's default lets a single node be quorate with the device.
    let device_votes = given.transpose()?.or(has_device.then(|| node_votes.saturating_sub(1).max(1)));

    let mut tie_breaker = if_set("auto_tie_breaker")?;
    if let Some(entry) = if_set("two_node")? {
        if nodes.len() > 2 || nodes.len() == 1 {
            reader.note(
                entry,
                format!("off, because it needs exactly two nodes and there are {}", nodes.len()),
            );
        } else if tie_breaker.is_some() {
            reader.note(entry, "off, as in Corosync, because auto_tie_breaker is set");
        } else {
            out.value("two_node", true, Some(&entry.at));
        }
    }
    let waits = get("wait_for_all").map(|entry| Ok((entry, entry.flag()?))).transpose()?;
    // In votequorum two_node implies wait_for_all even where two_node is then turned off.
    let waits = waits.or(if_set("two_node")?
        .filter(|_| tie_breaker.is_some() || nodes.len() > 2)
        .map(|entry| (entry, true)));
    if let Some((entry, value)) = waits {
        out.value("wait_for_all", value, Some(&entry.at));
    }
    let is_odd = node_votes % 2 == 1 && !waits.is_some_and(|(_, waits)| waits);
    let has_last_man = if_set("last_man_standing")?.is_some();
    if let Some(entry) = tie_breaker.take_if(|_| is_odd && !has_last_man) {
        reader.note(entry, "off, as in Corosync, because an odd number of votes needs wait_for_all with it");
    }
    if let Some(entry) = tie_breaker {
        out.value("auto_tie_breaker", true, Some(&entry.at));
        write_tie_breaker(reader, get("auto_tie_breaker_node"), nodes, out)?;
    }
    for key in ["last_man_standing", "allow_downscale", "expected_votes_tracking"] {
        if let Some(entry) = if_set(key)? {
            out.value(key, true, Some(&entry.at));
        }
    }
    if let Some(entry) = get("last_man_standing_window") {
        out.value("last_man_standing_window_ms", time(reader, entry, 1000)?, Some(&entry.at));
    }
    if let Some(entry) = get("expected_votes") {
        let (expected, all) = (entry.number(0..=u32::MAX)?, node_votes + device_votes.unwrap_or(0));
        if expected < all && if_set("allow_downscale")?.is_none() {
            reader.note(
                entry,
                format!(
                    "raised to {all}, the sum of all votes, so that two partitions cannot both be quorate"
                ),
            );
        } else if expected != 0 {
            out.value("expected_votes", expected, Some(&entry.at));
        }
    }

    let Some(votes) = device_votes else { return Ok(()) };
    let at = get("device.votes").or(get("device.model")).map(|entry| &entry.at);
    out.table("[quorum.device]", at);
    if !nodes.is_empty() || get("device.votes").is_some() {
        out.value("votes", votes, at);
    }
    for key in ["timeout", "sync_timeout"] {
        if let Some(entry) = get(&format!("device.{key}")) {
            out.value(&format!("{key}_ms"), time(reader, entry, 100)?, Some(&entry.at));
        }
    }
    if let Some(entry) = if_set("device.master_wins")? {
        out.value("master_wins", true, Some(&entry.at));
    }
    Ok(())
}

fn time(reader: &Reader<'_>, entry: &Entry, least_ms: u32) -> Result<u32, ImportError> {
    let given = entry.number(0..=u32::MAX)?;
    let used = given.clamp(least_ms, TIME_MAX_MS);
    if used != given {
        reader.note(entry, format!("{used} applies, because the range is {least_ms} to {TIME_MAX_MS} ms"));
    }
    Ok(used)
}

/// Corosync ranks nodes by nodeid, and Ringbeat by id. Where the two orders differ, the ids are listed.
fn write_tie_breaker(
    reader: &Reader<'_>,
    entry: Option<&Entry>,
    nodes: &[Node],
    out: &mut TomlWriter,
) -> Result<(), ImportError> {
    let mut ranked: Vec<(u32, u8)> = nodes.iter().filter_map(|node| node.nodeid.zip(node.id)).collect();
    ranked.sort_unstable();
    let is_same_order = ranked.is_sorted_by_key(|(_, id)| *id);
    let value = entry.map_or("lowest", |entry| &entry.value);
    let at = entry.map(|entry| &entry.at);
    match (value, entry) {
        ("lowest" | "highest", _) if is_same_order => {
            out.string("auto_tie_breaker_node", value, at);
            return Ok(());
        }
        ("highest", _) => ranked.reverse(),
        ("lowest", _) | (_, None) => {}
        (_, Some(entry)) => {
            let nodeids: Result<Vec<u32>, _> = value.split_whitespace().map(str::parse).collect();
            let nodeids =
                nodeids.map_err(|_| entry.refuse("lowest, highest, or nodeids separated by spaces"))?;
            let find = |nodeid: &u32| ranked.iter().find(|(known, _)| known == nodeid).copied();
            let named: Vec<_> = nodeids.iter().filter_map(find).collect();
            if nodes.is_empty() {
                out.comment(&format!(
                    "FILL IN: auto_tie_breaker_node = the ids of the nodes with the nodeids {value}."
                ));
                return Ok(());
            } else if named.len() < nodeids.len() {
                reader.note(entry, "nodeids that no node has are left out");
            }
            ranked = named;
        }
    }
    let ids: Vec<_> = ranked.iter().map(|(_, id)| id.to_string()).collect();
    out.string("auto_tie_breaker_node", &ids.join(" "), at);
    Ok(())
}
