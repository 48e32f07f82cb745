//! `[quorum]`: the options of votequorum(5) by their names, as the rule that the core goes by.
//!
//! What they mean, and which cannot be together, is known to `ringbeat_cluster::quorum` alone; here a refusal gets its
//! place. An option that says what would be so without it gives the same rule as none.

use ringbeat_cluster::quorum::{
    DEVICE_SYNC_TIMEOUT_MS, DEVICE_TIMEOUT_MS, Device, Odds, Rule, TieBreaker, Voters, WINDOW_MS,
};
use ringbeat_common::limits::NODES_MAX;
use serde::ser::{Serialize, SerializeStruct, Serializer};
use toml::Spanned;

use crate::Node;
use crate::error::ConfigError;
use crate::raw::{RawDevice, RawQuorum};
use crate::validate::Check;

/// More votes than all nodes and a quorum device can have.
const VOTES_MAX: u64 = 2 * NODES_MAX as u64 * u8::MAX as u64;
/// The longest time for an answer or a window, in ms: an hour.
const TIME_MAX_MS: u64 = 3_600_000;
/// The shortest window, in ms: longer than it takes to see who is there.
const WINDOW_LEAST_MS: u64 = 1_000;
/// The shortest time for an answer of the quorum device, in ms.
const ANSWER_LEAST_MS: u64 = 100;

pub(crate) fn voters(nodes: &[Node]) -> Voters {
    Voters::new(nodes.iter().map(|node| (node.slot(), node.votes())))
}

/// The rule, checked against the nodes.
pub(crate) fn rule(
    check: &Check<'_>,
    raw: Option<&Spanned<RawQuorum>>,
    nodes: &[Node],
) -> Result<Rule, ConfigError> {
    let Some(table) = raw else { return Ok(Rule::default()) };
    let (raw, voters) = (table.get_ref(), voters(nodes));
    let set = |option: &Option<Spanned<bool>>| option.as_ref().is_some_and(|value| *value.get_ref());
    let device = raw.device.as_ref().map(|raw| device(check, raw, &voters)).transpose()?;
    let (two_node, allow_downscale) = (set(&raw.two_node), set(&raw.allow_downscale));
    let all = u64::from(voters.all()) + device.map_or(0, |device| u64::from(device.votes));
    let expected: u32 =
        check.number("quorum.expected_votes", raw.expected_votes.as_ref(), 1, VOTES_MAX, all)?;
    let window = raw.last_man_standing_window_ms.as_ref();
    let rule = Rule {
        expected_votes: Some(expected).filter(|votes| u64::from(*votes) != all),
        two_node,
        wait_for_all: raw
            .wait_for_all
            .as_ref()
            .map(|value| *value.get_ref())
            .filter(|value| *value != two_node),
        last_man_standing: set(&raw.last_man_standing),
        last_man_standing_window_ms: check.number(
            "quorum.last_man_standing_window_ms",
            window,
            WINDOW_LEAST_MS,
            TIME_MAX_MS,
            WINDOW_MS.into(),
        )?,
        auto_tie_breaker: tie_breaker(check, raw, nodes)?,
        expected_votes_tracking: set(&raw.expected_votes_tracking),
        allow_downscale,
        device,
        provisional: false,
    };
    if let Some(value) =
        raw.expected_votes_tracking.as_ref().filter(|value| allow_downscale && !*value.get_ref())
    {
        return Err(ConfigError::AtOdds {
            key: "quorum.expected_votes_tracking",
            value: "false".into(),
            reason: "allow_downscale requires it: otherwise departed nodes could restart and form a \
             second quorum"
                .to_owned(),
            help: "remove this key".to_owned(),
            at: check.place(value.span(), "conflicts with other settings"),
        });
    }
    rule.check(&voters).map_err(|odds| refused(check, table, &odds, all))?;
    Ok(rule)
}

fn device(check: &Check<'_>, raw: &RawDevice, voters: &Voters) -> Result<Device, ConfigError> {
    let time =
        |key, value, default: u32| check.number(key, value, ANSWER_LEAST_MS, TIME_MAX_MS, default.into());
    let usual = u64::from(voters.all()).saturating_sub(1).max(1);
    Ok(Device {
        votes: check.number("quorum.device.votes", raw.votes.as_ref(), 1, VOTES_MAX / 2, usual)?,
        timeout_ms: time("quorum.device.timeout_ms", raw.timeout_ms.as_ref(), DEVICE_TIMEOUT_MS)?,
        sync_timeout_ms: time(
            "quorum.device.sync_timeout_ms",
            raw.sync_timeout_ms.as_ref(),
            DEVICE_SYNC_TIMEOUT_MS,
        )?,
        master_wins: raw.master_wins.as_ref().is_some_and(|value| *value.get_ref()),
    })
}

/// `lowest`, `highest`, or ids with spaces between them, as in corosync.conf(5).
fn tie_breaker(
    check: &Check<'_>,
    raw: &RawQuorum,
    nodes: &[Node],
) -> Result<Option<TieBreaker>, ConfigError> {
    let is_set = raw.auto_tie_breaker.as_ref().is_some_and(|value| *value.get_ref());
    let Some(value) = &raw.auto_tie_breaker_node else {
        return Ok(is_set.then_some(TieBreaker::Lowest));
    };
    let slot = |word: &str| nodes.iter().find(|node| word.parse() == Ok(node.id())).map(Node::slot);
    let breaker = match value.get_ref().trim().to_ascii_lowercase().as_str() {
        "lowest" => Some(TieBreaker::Lowest),
        "highest" => Some(TieBreaker::Highest),
        ids => {
            let slots: Option<Vec<u8>> = ids.split_whitespace().map(slot).collect();
            let is_each_once = |slots: &Vec<u8>| {
                !slots.is_empty() && slots.iter().enumerate().all(|(at, slot)| !slots[..at].contains(slot))
            };
            slots.filter(is_each_once).map(TieBreaker::Nodes)
        }
    };
    let odds = |reason: &str, help: &str| ConfigError::AtOdds {
        key: "quorum.auto_tie_breaker_node",
        value: format!("{:?}", value.get_ref()).into(),
        reason: reason.to_owned(),
        help: help.to_owned(),
        at: check.place(value.span(), "here"),
    };
    match breaker {
        None => Err(odds(
            "it must list at least one node, and each node only once",
            "write \"lowest\", \"highest\", or node ids separated by spaces, as in \"1 3 5\"",
        )),
        Some(TieBreaker::Lowest) if !is_set => Ok(None),
        Some(_) if !is_set => Err(odds(
            "it has no effect unless auto_tie_breaker is set",
            "add auto_tie_breaker = true, or remove this key",
        )),
        breaker => Ok(breaker),
    }
}

/// The core's refusal, at the option that it names; at the table, if that has its default.
fn refused(check: &Check<'_>, table: &Spanned<RawQuorum>, odds: &Odds, all: u64) -> ConfigError {
    let raw = table.get_ref();
    let device = raw.device.as_ref();
    let of_flag = |value: &Option<Spanned<bool>>| {
        value.as_ref().map(|value| (value.get_ref().to_string(), value.span()))
    };
    let of_number =
        |value: Option<&Spanned<i128>>| value.map(|value| (value.get_ref().to_string(), value.span()));
    let (key, given) = match odds.key {
        "two_node" => ("quorum.two_node", of_flag(&raw.two_node)),
        "last_man_standing" => ("quorum.last_man_standing", of_flag(&raw.last_man_standing)),
        "auto_tie_breaker" => ("quorum.auto_tie_breaker", of_flag(&raw.auto_tie_breaker)),
        "allow_downscale" => ("quorum.allow_downscale", of_flag(&raw.allow_downscale)),
        "device.votes" => ("quorum.device.votes", of_number(device.and_then(|raw| raw.votes.as_ref()))),
        "device.master_wins" => {
            ("quorum.device.master_wins", device.and_then(|raw| of_flag(&raw.master_wins)))
        }
        _ => ("quorum.expected_votes", of_number(raw.expected_votes.as_ref())),
    };
    let (value, span) = given.unwrap_or_else(|| (all.to_string(), table.span()));
    let at = check.place(span, "conflicts with other settings");
    ConfigError::AtOdds {
        key,
        value: value.into(),
        reason: odds.why.to_owned(),
        help: odds.help.to_owned(),
        at,
    }
}

/// The rule as `config check -o json` shows it: every option as it is in force.
pub(crate) struct Shown<'a>(pub(crate) &'a Rule, pub(crate) &'a Voters);

impl Serialize for Shown<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self(rule, voters) = self;
        let breaker = rule.auto_tie_breaker.as_ref().map(|breaker| match breaker {
            TieBreaker::Lowest => "lowest".to_owned(),
            TieBreaker::Highest => "highest".to_owned(),
            TieBreaker::Nodes(slots) => {
                let ids: Vec<_> = slots.iter().map(|slot| (u32::from(*slot) + 1).to_string()).collect();
                ids.join(" ")
            }
        });
        let mut view = serializer.serialize_struct("Quorum", 10)?;
        view.serialize_field("expected_votes", &rule.expected(voters))?;
        view.serialize_field("two_node", &rule.two_node)?;
        view.serialize_field("wait_for_all", &rule.waits_for_all())?;
        view.serialize_field("last_man_standing", &rule.last_man_standing)?;
        view.serialize_field("last_man_standing_window_ms", &rule.last_man_standing_window_ms)?;
        view.serialize_field("auto_tie_breaker", &breaker.is_some())?;
        view.serialize_field("auto_tie_breaker_node", &breaker)?;
        view.serialize_field("expected_votes_tracking", &rule.tracks())?;
        view.serialize_field("allow_downscale", &rule.allow_downscale)?;
        view.serialize_field("device", &rule.device.as_ref().map(ShownDevice))?;
        view.end()
    }
}

struct ShownDevice<'a>(&'a Device);

impl Serialize for ShownDevice<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut view = serializer.serialize_struct("Device", 4)?;
        view.serialize_field("votes", &self.0.votes)?;
        view.serialize_field("timeout_ms", &self.0.timeout_ms)?;
        view.serialize_field("sync_timeout_ms", &self.0.sync_timeout_ms)?;
        view.serialize_field("master_wins", &self.0.master_wins)?;
        view.end()
    }
}
