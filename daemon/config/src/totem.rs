//! The ring's parameters by the names that corosync.conf(5) gives them, with their units: what they are where the file does
//! not say it, and what they must be to one another.
//!
//! Each one that is not set follows from the others, and from the slowest link's deadline; so whoever sets one thing need not
//! know the rest. What each is for, and where that differs from Corosync, stands in `docs/design/ring.md`.
//!
//! Deliberately not here: what is done with them. That is `ringbeat_cluster::srp` and `ringbeat_cluster::membership`.

use serde::Serialize;
use toml::Spanned;

use crate::error::ConfigError;
use crate::raw::RawRing;
use crate::timeout::LinkTimeout;
use crate::validate::Check;

/// The least time in which a token is lost, if links are fast, in ms.
const TOKEN_MS: u64 = 500;
/// Deadlines of the slowest link in which it is, if they are not.
const TOKEN_DEADLINES: u64 = 10;
/// The longest time between two messages of membership, in ms: they also show that a daemon speaks.
const JOIN_MAX_MS: u64 = 200;
/// Where blips are ridden out, retransmissions are paced as on a link with at most this timeout, so that messages flow
/// again as soon as the blip is over.
const PACE_MAX_US: u64 = 100_000;
/// The largest value of any key.
const VALUE_MAX: u64 = u32::MAX as u64;

/// All of them, none at odds with another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Totem {
    /// A token that has not come for so long is lost.
    pub token_ms: u32,
    /// So often it is sent again before that.
    pub token_retransmits_before_loss_const: u32,
    /// After so long without a trace of it.
    pub token_retransmit_us: u32,
    /// For so long an idle token rests.
    pub hold_ms: u32,
    /// The longest time between two messages of membership.
    pub join_ms: u32,
    /// Over so much time nodes spread what they have to say at once.
    pub send_join_ms: u32,
    /// A view that was yielded to, and came to nothing, is given up after so long.
    pub consensus_ms: u32,
    /// Between two looks for a node that is not heard.
    pub merge_ms: u32,
    /// Between two looks at the own interfaces, should the kernel have told nothing.
    pub downcheck_ms: u32,
    /// Rotations in which somebody lacks the same packet, before the ring is given up.
    pub fail_recv_const: u32,
    /// Rotations without a packet before the token rests.
    pub seqno_unchanged_const: u32,
    /// Packets in a rotation.
    pub window_size: u32,
    /// Packets of one node in a visit of the token.
    pub max_messages: u32,
    /// Visits of the token before a packet that is missing is asked for.
    pub miss_count_const: u32,
    /// So long a packet may take from one node to another.
    pub max_network_delay_us: u32,
    /// The longest packet, with all headers from IP on.
    pub netmtu: u16,
}

type Given<'a> = Option<&'a Spanned<i128>>;

impl Totem {
    /// What the file says, and what follows from it, for links of which the slowest has this deadline.
    pub(crate) fn read(
        check: &Check<'_>,
        raw: Option<&RawRing>,
        timeout: LinkTimeout,
    ) -> Result<Self, ConfigError> {
        let deadline_us = timeout.us;
        let pace_us = if timeout.rides_out_blips { deadline_us.min(PACE_MAX_US) } else { deadline_us };
        let unset = RawRing::default();
        let raw = raw.unwrap_or(&unset);
        let number = |key, given: Given<'_>, least, most, default| -> Result<u64, ConfigError> {
            check.number(key, given, least, most, default)
        };
        // Only what is given can be at odds with the rest: what is not follows from it.
        let fits = |fits: bool, key, given: Given<'_>, reason: String, help: String| match given {
            Some(value) if !fits => {
                let at = check.place(value.span(), "conflicts with other settings");
                Err(ConfigError::AtOdds { key, value: value.get_ref().to_string().into(), reason, help, at })
            }
            _ => Ok(()),
        };

        let least_ms = (2 * deadline_us).div_ceil(1000).min(VALUE_MAX);
        let paced_ms = TOKEN_MS.max((TOKEN_DEADLINES * pace_us).div_ceil(1000));
        let usual = paced_ms.max(least_ms);
        let token_ms = number("ring.token_ms", raw.token_ms.as_ref(), 100, VALUE_MAX, usual)?;
        let token_us = token_ms * 1000;
        fits(
            token_ms >= least_ms,
            "ring.token_ms",
            raw.token_ms.as_ref(),
            format!(
                "heartbeats take up to {deadline_us} us to detect a dead node, and must detect it \
             before the token times out"
            ),
            format!("choose {least_ms} or more, twice the detection timeout of the slowest link"),
        )?;

        let key = "ring.max_network_delay_us";
        let given = raw.max_network_delay_us.as_ref();
        let delay_us = number(key, given, 50, 2_000_000, pace_us / 2)?;
        fits(
            2 * delay_us <= deadline_us,
            key,
            given,
            format!(
                "a heartbeat round trip would exceed the slowest link's detection timeout, \
                 {deadline_us} us"
            ),
            format!("choose {} or less, or a slower profile for the links", deadline_us / 2),
        )?;

        let (count, retransmit) =
            (raw.token_retransmits_before_loss_const.as_ref(), raw.token_retransmit_us.as_ref());
        let retransmit_given = retransmit.and_then(|value| u64::try_from(*value.get_ref()).ok());
        let usual = match retransmit_given {
            Some(us) => ((10 * token_us / us.max(1)).saturating_sub(2) / 10).min(token_us / delay_us),
            None => token_us / delay_us,
        };
        let key = "ring.token_retransmits_before_loss_const";
        let repetitions = number(key, count, 1, VALUE_MAX, usual.clamp(1, VALUE_MAX))?;
        fits(
            repetitions * delay_us <= token_us,
            key,
            count,
            format!("the token would be retransmitted before it can arrive, which takes up to {delay_us} us"),
            format!("choose {} or less, token_ms / max_network_delay_us", token_us / delay_us),
        )?;
        let usual = 10 * token_us / (10 * repetitions + 2);
        let key = "ring.token_retransmit_us";
        let retransmit_us = number(key, retransmit, 40, VALUE_MAX, usual.min(VALUE_MAX))?;
        // What follows from the repetitions lies up to a twentieth below.
        fits(
            21 * (retransmit_us + 1) >= 20 * delay_us,
            key,
            retransmit,
            format!("the token would be retransmitted before it can arrive, which takes up to {delay_us} us"),
            "choose max_network_delay_us or more".to_owned(),
        )?;
        fits(
            retransmit_us.saturating_mul(10 * repetitions + 2) <= 10 * token_us,
            key,
            retransmit,
            format!("{repetitions} retransmissions would not fit into token_ms = {token_ms}"),
            format!("choose {usual} or less, token_ms / (token_retransmits_before_loss_const + 0.2)"),
        )?;

        let most_ms = token_ms - retransmit_us.div_ceil(1000);
        let usual =
            (token_ms / 5).min(most_ms / 2).min(if timeout.rides_out_blips { paced_ms / 5 } else { 30_000 });
        let hold_ms = number("ring.hold_ms", raw.hold_ms.as_ref(), 5, 30_000, usual)?;
        fits(
            hold_ms < most_ms,
            "ring.hold_ms",
            raw.hold_ms.as_ref(),
            format!("a token held this long would be declared lost: token_ms is {token_ms}"),
            format!("choose less than {most_ms}, token_ms minus token_retransmit_us"),
        )?;

        let usual = (12 * token_ms).div_ceil(10).min(VALUE_MAX);
        let given = raw.consensus_ms.as_ref();
        let consensus_ms = number("ring.consensus_ms", given, 120, VALUE_MAX, usual)?;
        fits(
            consensus_ms >= usual,
            "ring.consensus_ms",
            given,
            format!(
                "consensus would time out before all nodes can detect a lost token: token_ms is {token_ms}"
            ),
            format!("choose {usual} or more, 1.2 x token_ms"),
        )?;
        let usual = JOIN_MAX_MS.min(consensus_ms / 3);
        let join_ms = number("ring.join_ms", raw.join_ms.as_ref(), 10, JOIN_MAX_MS, usual)?;
        fits(
            join_ms < consensus_ms,
            "ring.join_ms",
            raw.join_ms.as_ref(),
            format!(
                "consensus would time out before a join message is retransmitted: consensus_ms is \
             {consensus_ms}"
            ),
            "choose less than consensus_ms".to_owned(),
        )?;
        let given = raw.send_join_ms.as_ref();
        let send_join_ms = number("ring.send_join_ms", given, 0, JOIN_MAX_MS, 0)?;
        fits(
            send_join_ms < join_ms,
            "ring.send_join_ms",
            given,
            format!("join messages would be delayed past their retransmission: join_ms is {join_ms}"),
            "choose less than join_ms; below 32 nodes 0 is best".to_owned(),
        )?;

        let window_size = number("ring.window_size", raw.window_size.as_ref(), 1, 1024, 256)?;
        let (given, usual) = (raw.max_messages.as_ref(), window_size.div_ceil(4));
        let max_messages = number("ring.max_messages", given, 1, 1024, usual)?;
        fits(
            max_messages <= window_size,
            "ring.max_messages",
            given,
            format!("one node's limit would exceed that of the whole ring: window_size is {window_size}"),
            "choose window_size or less".to_owned(),
        )?;
        let miss_count = number("ring.miss_count_const", raw.miss_count_const.as_ref(), 1, 100, 2)?;
        let given = raw.fail_recv_const.as_ref();
        let fail_recv = number("ring.fail_recv_const", given, 10, 1_000_000, 2500)?;
        fits(
            fail_recv >= 10 * miss_count,
            "ring.fail_recv_const",
            given,
            format!(
                "a missing packet is requested only after {miss_count} token rotations, and needs \
             time to arrive"
            ),
            format!("choose {} or more, ten times miss_count_const", 10 * miss_count),
        )?;

        let unchanged = raw.seqno_unchanged_const.as_ref();
        // None is above `VALUE_MAX`.
        Ok(Self {
            token_ms: token_ms as u32,
            token_retransmits_before_loss_const: repetitions as u32,
            token_retransmit_us: retransmit_us as u32,
            hold_ms: hold_ms as u32,
            join_ms: join_ms as u32,
            send_join_ms: send_join_ms as u32,
            consensus_ms: consensus_ms as u32,
            merge_ms: check.number("ring.merge_ms", raw.merge_ms.as_ref(), 200, 10_000, 200)?,
            downcheck_ms: check.number("ring.downcheck_ms", raw.downcheck_ms.as_ref(), 100, 5000, 1000)?,
            fail_recv_const: fail_recv as u32,
            seqno_unchanged_const: check.number("ring.seqno_unchanged_const", unchanged, 2, 10_000, 3)?,
            window_size: window_size as u32,
            max_messages: max_messages as u32,
            miss_count_const: miss_count as u32,
            max_network_delay_us: delay_us as u32,
            netmtu: check.number("ring.netmtu", raw.netmtu.as_ref(), 576, 65_535, 65_535)?,
        })
    }
}
