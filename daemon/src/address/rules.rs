//! The netlink calls for the routing rules of floating IPs.
//!
//! The kernel takes a missing selector for a wildcard, both when it looks for a duplicate and when it deletes. So only its list
//! shows whether a rule is there.

use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE};
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleFlags, RuleMessage};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use ringbeat_policy::desired::{RouteKind, RoutingRule};

use super::routes::PROTOCOL;
use crate::netstack::netlink::{Netlink, NetlinkError};

/// The kernel's rules, listed when the first one is needed.
#[derive(Default)]
pub(super) struct RuleList(Option<Vec<RuleMessage>>);

impl RuleList {
    /// Adds a rule unless it is there.
    pub(super) fn add(&mut self, rule: &RoutingRule, netlink: &mut Netlink) -> Result<(), NetlinkError> {
        let listed = self.0.take().map_or_else(|| netlink.rules(), Ok)?;
        let (listed, wanted) = (self.0.insert(listed), rule_message(rule));
        netlink.pace();
        if !listed.iter().any(|found| is_same(&wanted, found)) {
            netlink.exchange(
                RouteNetlinkMessage::NewRule(wanted.clone()),
                NLM_F_ACK | NLM_F_CREATE,
                |_| Ok(()),
            )?;
            listed.push(wanted);
        }
        Ok(())
    }

    /// Deletes a rule. A narrower one of another floating IP may go first, and is added again within a second.
    pub(super) fn delete(rule: &RoutingRule, netlink: &mut Netlink) -> Result<(), NetlinkError> {
        let unwanted = rule_message(rule);
        while netlink.rules()?.iter().any(|found| is_same(&unwanted, found)) {
            netlink.exchange(RouteNetlinkMessage::DelRule(unwanted.clone()), NLM_F_ACK, |_| Ok(()))?;
        }
        Ok(())
    }
}

fn is_same(one: &RuleMessage, other: &RuleMessage) -> bool {
    use RuleAttribute::{Destination, FwMark, FwMask, IifName, OifName, Priority, Protocol, Source, Table};
    let header = |RuleMessage { header: it, .. }: &RuleMessage| {
        (it.family, it.src_len, it.dst_len, it.action, it.flags.contains(RuleFlags::Invert))
    };
    // The kernel leaves most zeros out.
    let counts = |it: &&RuleAttribute| {
        matches!(it, Protocol(_) | Source(_) | Destination(_) | IifName(_) | OifName(_))
            || matches!(it, Priority(1..) | Table(1..) | FwMark(1..) | FwMask(1..))
    };
    let is_in = |part: &RuleMessage, whole: &RuleMessage| {
        part.attributes.iter().filter(counts).all(|it| whole.attributes.contains(it))
    };
    header(one) == header(other) && is_in(one, other) && is_in(other, one)
}

fn rule_message(rule: &RoutingRule) -> RuleMessage {
    let mut message = RuleMessage::default();
    let header = &mut message.header;
    header.family = if rule.is_ipv6 == Some(true) { AddressFamily::Inet6 } else { AddressFamily::Inet };
    [header.src_len, header.dst_len] =
        [rule.source, rule.destination].map(|net| net.map_or(0, |it| it.prefix_len()));
    header.action = match rule.kind {
        RouteKind::Unicast => RuleAction::ToTable,
        RouteKind::Blackhole => RuleAction::BlackHole,
        RouteKind::Unreachable => RuleAction::Unreachable,
        RouteKind::Prohibit => RuleAction::Prohibit,
    };
    header.flags.set(RuleFlags::Invert, rule.is_inverted);
    let attributes = [
        Some(RuleAttribute::Protocol(PROTOCOL.into())),
        Some(RuleAttribute::Priority(rule.priority)),
        (rule.kind == RouteKind::Unicast).then_some(RuleAttribute::Table(rule.table)),
        rule.source.map(|it| RuleAttribute::Source(it.addr())),
        rule.destination.map(|it| RuleAttribute::Destination(it.addr())),
        rule.incoming.clone().map(RuleAttribute::IifName),
        rule.outgoing.clone().map(RuleAttribute::OifName),
        rule.mark.map(|(mark, _)| RuleAttribute::FwMark(mark)),
        rule.mark.map(|(_, mask)| RuleAttribute::FwMask(mask)),
    ];
    message.attributes.extend(attributes.into_iter().flatten());
    message
}
