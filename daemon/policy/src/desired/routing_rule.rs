//! The `rules` of an `address` resource. A rule is written as for `ip rule add`.

use core::net::IpAddr;
use core::str::FromStr;

use ipnet::IpNet;

use super::route::{MAIN_TABLE, RouteKind, parse, parse_table};
use super::track::is_interface_name;

/// Without a priority the kernel would choose a new one each time, and never find that the rule exists.
const DEFAULT_PRIORITY: u32 = 16384;

/// A policy routing rule that exists on the node that holds an address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RoutingRule {
    /// Its family; none: that of its floating IP.
    pub is_ipv6: Option<bool>,
    /// `not`.
    pub is_inverted: bool,
    /// `from`.
    pub source: Option<IpNet>,
    /// `to`.
    pub destination: Option<IpNet>,
    /// `iif`.
    pub incoming: Option<String>,
    /// `oif`.
    pub outgoing: Option<String>,
    /// `fwmark`, with its mask.
    pub mark: Option<(u32, u32)>,
    /// `priority`.
    pub priority: u32,
    /// [`RouteKind::Unicast`] looks the packet up in `table`.
    pub kind: RouteKind,
    /// `table`.
    pub table: u32,
}

impl FromStr for RoutingRule {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut rule = Self {
            is_ipv6: None,
            is_inverted: false,
            source: None,
            destination: None,
            incoming: None,
            outgoing: None,
            mark: None,
            priority: DEFAULT_PRIORITY,
            kind: RouteKind::Unicast,
            table: MAIN_TABLE,
        };
        let mut words = text.split_whitespace().peekable();
        words.peek().ok_or("it is empty")?;
        while let Some(word) = words.next() {
            let mut value = || words.next().ok_or_else(|| format!("`{word}` needs a value"));
            match word {
                "not" => rule.is_inverted = true,
                "from" => rule.source = rule.network(value()?)?,
                "to" => rule.destination = rule.network(value()?)?,
                "iif" | "dev" => rule.incoming = Some(interface(value()?)?),
                "oif" => rule.outgoing = Some(interface(value()?)?),
                "fwmark" => {
                    let text = value()?;
                    let (mark, mask) = text.split_once('/').unwrap_or((text, "0xffffffff"));
                    rule.mark = Some((mark_of(mark)?, mark_of(mask)?));
                }
                "priority" | "pref" | "preference" => rule.priority = parse(value()?, "a number")?,
                "table" | "lookup" => rule.table = parse_table(value()?)?,
                "blackhole" => rule.kind = RouteKind::Blackhole,
                "unreachable" => rule.kind = RouteKind::Unreachable,
                "prohibit" => rule.kind = RouteKind::Prohibit,
                _ => return Err(format!("`{word}` is not supported")),
            }
        }
        Ok(rule)
    }
}

impl RoutingRule {
    /// Reads a selector, which also sets the family.
    fn network(&mut self, text: &str) -> Result<Option<IpNet>, String> {
        if text == "all" {
            return Ok(None);
        }
        let network: IpNet = text.parse::<IpAddr>().map(IpNet::from).or_else(|_| parse(text, "a network"))?;
        if *self.is_ipv6.get_or_insert(network.addr().is_ipv6()) != network.addr().is_ipv6() {
            return Err("it mixes IPv4 and IPv6".to_owned());
        }
        Ok((network.prefix_len() > 0).then(|| network.trunc()))
    }
}

fn interface(name: &str) -> Result<String, String> {
    is_interface_name(name, false)
        .then(|| name.to_owned())
        .ok_or_else(|| format!("`{name}` is not an interface name"))
}

fn mark_of(text: &str) -> Result<u32, String> {
    let hex = text.strip_prefix("0x").and_then(|digits| u32::from_str_radix(digits, 16).ok());
    hex.map_or_else(|| parse(text, "a number"), Ok)
}
