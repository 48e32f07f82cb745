//! The `routes` and the `label` of an `address` resource. A route is written as for `ip route add`.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use core::str::FromStr;

use super::Resource;
use super::check::Check;
use super::track::{INTERFACE_BYTES_MAX, is_interface_name};

/// Routes of one address.
pub const ROUTES_MAX: usize = 256;
/// The number of the main routing table.
const MAIN_TABLE: u32 = 254;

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
                "table" => {
                    route.table = match value()? {
                        "main" => MAIN_TABLE,
                        number => parse::<core::num::NonZeroU32>(number, "the number of a table")?.get(),
                    }
                }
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

fn parse<T: FromStr>(text: &str, expected: &str) -> Result<T, String> {
    text.parse().map_err(|_| format!("`{text}` is not {expected}"))
}

impl Check<'_> {
    /// The optional parameters of an address, with the values of its template.
    pub(super) fn address_options(&mut self, place: &str, address: &Resource) {
        if let Some(label) = address.parameters.get("label") {
            if !label.text().is_some_and(|label| is_interface_name(label, true)) {
                let hint = format!("use up to {INTERFACE_BYTES_MAX} characters, as in \"eth0:web\"");
                self.fault(place, "`label` is not a valid label", hint);
            } else if address.address().is_some_and(|address| address.is_ipv6()) {
                self.fault(place, "an IPv6 address cannot have a label", "remove `label`");
            }
        }
        for name in ["reset_connections", "hot_standby"] {
            if address.parameters.get(name).is_some_and(|it| !matches!(it.text(), Some("true" | "false"))) {
                self.fault(place, format!("`{name}` is not a boolean"), "write true or false");
            }
        }
        let routes = address.parameters.get("routes").map_or(&[][..], |routes| routes.list());
        if routes.len() > ROUTES_MAX {
            self.fault(place, format!("{} routes", routes.len()), format!("the limit is {ROUTES_MAX}"));
        }
        for text in routes.iter().take(ROUTES_MAX) {
            if let Err(why) = text.parse::<Route>() {
                let hint = "write it as in \"192.0.2.0/24 via 10.0.0.1 dev eth0\"";
                self.fault(place, format!("the route {text:?} is invalid: {why}"), hint);
            }
        }
    }
}
