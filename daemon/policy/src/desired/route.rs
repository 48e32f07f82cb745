//! The `routes` of an `address` resource. A route is written as for `ip route add`.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use core::str::FromStr;

use super::track::is_interface_name;

/// Routes of one address.
pub const ROUTES_MAX: usize = 256;
/// The number of the main routing table.
pub(super) const MAIN_TABLE: u32 = 254;

/// What a route does with packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RouteKind {
    /// Forwards them.
    Unicast,
    /// Drops them silently.
    Blackhole,
    /// Rejects them as unreachable.
    Unreachable,
    /// Rejects them as prohibited.
    Prohibit,
}

/// A route that exists on the node that holds an address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Route {
    /// Its type.
    pub kind: RouteKind,
    /// The destination network.
    pub destination: IpAddr,
    /// The destination's prefix length.
    pub prefix_len: u8,
    /// `via`.
    pub gateway: Option<IpAddr>,
    /// `dev`.
    pub interface: Option<String>,
    /// `src`.
    pub source: Option<IpAddr>,
    /// `metric`.
    pub metric: Option<u32>,
    /// `mtu`.
    pub mtu: Option<u32>,
    /// `table`.
    pub table: u32,
    /// `scope`, as the kernel's number.
    pub scope: Option<u8>,
    /// `onlink`.
    pub is_onlink: bool,
}

impl FromStr for Route {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut route = Self {
            kind: RouteKind::Unicast,
            destination: Ipv4Addr::UNSPECIFIED.into(),
            prefix_len: 0,
            gateway: None,
            interface: None,
            source: None,
            metric: None,
            mtu: None,
            table: MAIN_TABLE,
            scope: None,
            is_onlink: false,
        };
        let (mut words, mut destination) = (text.split_whitespace(), None);
        while let Some(word) = words.next() {
            let mut value = || words.next().ok_or_else(|| format!("`{word}` needs a value"));
            match word {
                "to" | "unicast" => {}
                "blackhole" => route.kind = RouteKind::Blackhole,
                "unreachable" => route.kind = RouteKind::Unreachable,
                "prohibit" => route.kind = RouteKind::Prohibit,
                "onlink" => route.is_onlink = true,
                "via" if route.gateway.is_some() => return Err("it has several gateways".to_owned()),
                "via" => route.gateway = Some(parse(value()?, "an IP address")?),
                "src" => route.source = Some(parse(value()?, "an IP address")?),
                "dev" => route.interface = Some(value()?.to_owned()),
                "metric" => route.metric = Some(parse(value()?, "a number")?),
                "mtu" => route.mtu = Some(parse(value()?, "a number")?),
                "table" => route.table = parse_table(value()?)?,
                "scope" => {
                    route.scope = Some(match value()? {
                        "global" => 0,
                        "site" => 200,
                        "link" => 253,
                        "host" => 254,
                        number => parse(number, "a scope")?,
                    });
                }
                _ if destination.is_none() && (word == "default" || word.contains(['.', ':'])) => {
                    destination = Some(word);
                }
                _ => return Err(format!("`{word}` is not supported")),
            }
        }
        route.set_destination(destination.ok_or("it has no destination")?)?;
        route.validate().map(|()| route)
    }
}

impl Route {
    fn set_destination(&mut self, text: &str) -> Result<(), String> {
        if text == "default" {
            if self.gateway.or(self.source).is_some_and(|address| address.is_ipv6()) {
                self.destination = Ipv6Addr::UNSPECIFIED.into();
            }
            return Ok(());
        }
        let (address, prefix) = text.split_once('/').map_or((text, None), |(a, b)| (a, Some(b)));
        self.destination = parse(address, "an IP address")?;
        let (bits, width) = match self.destination {
            IpAddr::V4(address) => (u128::from(address.to_bits()), 32),
            IpAddr::V6(address) => (address.to_bits(), 128),
        };
        self.prefix_len = prefix.map_or(Ok(width), |prefix| parse(prefix, "a prefix length"))?;
        match width.checked_sub(self.prefix_len) {
            None => Err(format!("the prefix of {text} is too long")),
            Some(host) if bits.trailing_zeros() < host.into() => Err(format!("{text} has host bits set")),
            Some(_) => Ok(()),
        }
    }

    fn validate(&self) -> Result<(), String> {
        let has_path = self.gateway.is_some() || self.interface.is_some();
        let mut others = self.gateway.iter().chain(&self.source);
        if others.any(|address| address.is_ipv4() != self.destination.is_ipv4()) {
            Err("it mixes IPv4 and IPv6".to_owned())
        } else if self.interface.as_ref().is_some_and(|name| !is_interface_name(name, false)) {
            Err("`dev` is not an interface name".to_owned())
        } else if self.kind == RouteKind::Unicast && !has_path {
            Err("it needs `via` or `dev`".to_owned())
        } else if self.kind != RouteKind::Unicast && has_path {
            Err("a route that drops packets has no `via` or `dev`".to_owned())
        } else {
            Ok(())
        }
    }
}

pub(super) fn parse<T: FromStr>(text: &str, expected: &str) -> Result<T, String> {
    text.parse().map_err(|_| format!("`{text}` is not {expected}"))
}

pub(super) fn parse_table(text: &str) -> Result<u32, String> {
    match text {
        "main" => Ok(MAIN_TABLE),
        number => Ok(parse::<core::num::NonZeroU32>(number, "the number of a table")?.get()),
    }
}
