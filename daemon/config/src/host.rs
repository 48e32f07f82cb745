//! Host names: as a node's address, and as the way a node finds itself in the file.

use std::fmt;
use std::net::IpAddr;

use serde::{Serialize, Serializer};

/// The longest domain name (RFC 1035, section 2.3.4), and its longest label.
const NAME_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

/// A node's address on a link, as the file gives it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeAddress {
    /// An IP address.
    Ip(IpAddr),
    /// A host name, in lower case. The daemon resolves it.
    Host(String),
    /// The node is not on this link.
    Absent,
}

impl NodeAddress {
    /// How the file writes [`Self::Absent`].
    pub const ABSENT: &str = "-";

    /// None if the text is neither an IP address nor a host name.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        match text.parse() {
            Ok(address) => Some(Self::Ip(address)),
            Err(_) if text == Self::ABSENT => Some(Self::Absent),
            Err(_) => is_host_name(text).then(|| Self::Host(text.to_ascii_lowercase())),
        }
    }

    /// The IP address, if the file gives one.
    pub const fn ip(&self) -> Option<IpAddr> {
        match self {
            Self::Ip(address) => Some(*address),
            Self::Host(_) | Self::Absent => None,
        }
    }
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(address) => address.fmt(out),
            Self::Host(name) => name.fmt(out),
            Self::Absent => Self::ABSENT.fmt(out),
        }
    }
}

impl Serialize for NodeAddress {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

fn is_host_name(text: &str) -> bool {
    let name = text.strip_suffix('.').unwrap_or(text);
    let is_label = |label: &str| {
        (1..=LABEL_BYTES_MAX).contains(&label.len())
            && !label.starts_with('-')
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
    };
    // What ends in a number is a mistyped address, and the resolver would read "10.1" as 10.0.0.1.
    let is_number = |label: &str| label.starts_with("0x") || label.bytes().all(|byte| byte.is_ascii_digit());
    name.len() <= NAME_BYTES_MAX
        && name.split('.').all(is_label)
        && !name.rsplit('.').next().is_some_and(is_number)
}

/// The position of `wanted` among `names`, in any letter case. Failing that, of the only name that is its short or full
/// form.
pub(crate) fn position(names: &[&str], wanted: &str) -> Option<usize> {
    let is_short_for = |short: &str, full: &str| {
        full.split_once('.').is_some_and(|(host, _domain)| host.eq_ignore_ascii_case(short))
    };
    names.iter().position(|name| name.eq_ignore_ascii_case(wanted)).or_else(|| {
        let mut forms = (0..names.len())
            .filter(|at| is_short_for(names[*at], wanted) || is_short_for(wanted, names[*at]));
        forms.next().filter(|_| forms.next().is_none())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_address_is_no_host_name() {
        for text in
            ["10.77.0.256", "10.77.1", "7", "0x7f", "10.77.0.1/24", "fd77:::1", "a..b", "-a", "a b", ""]
        {
            assert_eq!(NodeAddress::parse(text), None, "{text}");
        }
        for text in ["n1", "hb_1.example.net", "n1.example.net.", "10-0-0-1.nodes"] {
            assert_eq!(NodeAddress::parse(&text.to_uppercase()), Some(NodeAddress::Host(text.to_owned())));
        }
    }

    #[test]
    fn short_and_full_names_match_unless_that_is_ambiguous() {
        assert_eq!(position(&["ash", "birch"], "Birch.example.net"), Some(1));
        assert_eq!(position(&["ash.example.net", "birch.example.net"], "birch"), Some(1));
        assert_eq!(position(&["ash.example.net", "ash"], "ash"), Some(1), "the exact name comes first");
        assert_eq!(position(&["db.east.example", "db.west.example"], "db"), None);
        assert_eq!(position(&["db.east.example"], "db.west.example"), None);
        assert_eq!(position(&["ash"], "ashley.example.net"), None);
    }
}
