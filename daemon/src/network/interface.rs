//! One interface, from its netlink message.

use ringbeat_control::BondReport;

use crate::netstack::netlink::Attributes;

/// The netlink header and `struct ifinfomsg`, and where that has the type and the index.
const HEADER_BYTES: usize = 16 + 16;
const TYPE_AT: usize = 18;
const INDEX_AT: usize = 20;
/// Attributes of linux/if_link.h.
const IFLA_ADDRESS: u16 = 1;
const IFLA_IFNAME: u16 = 3;
const IFLA_MTU: u16 = 4;
const IFLA_LINK: u16 = 5;
const IFLA_MASTER: u16 = 10;
const IFLA_LINKINFO: u16 = 18;
const IFLA_PROMISCUITY: u16 = 30;
const IFLA_LINK_NETNSID: u16 = 37;
const IFLA_XDP: u16 = 43;
const IFLA_XDP_ATTACHED: u16 = 2;
const IFLA_INFO_KIND: u16 = 1;
const IFLA_INFO_DATA: u16 = 2;
const IFLA_VRF_TABLE: u16 = 1;
const IFLA_VLAN_ID: u16 = 1;
const IFLA_BR_VLAN_FILTERING: u16 = 7;
const IFLA_BOND_MODE: u16 = 1;
const IFLA_BOND_MIIMON: u16 = 3;
const IFLA_BOND_DOWNDELAY: u16 = 5;
const IFLA_BOND_ARP_INTERVAL: u16 = 7;
const IFLA_BOND_MISSED_MAX: u16 = 30;
const BOND_MODE_BROADCAST: u32 = 3;
/// The kinds whose `IFLA_LINK` is a lower device. That of a veth is its other end.
const UPPER_KINDS: [&str; 6] = ["vlan", "macvlan", "macvtap", "ipvlan", "ipvtap", "macsec"];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Interface {
    pub(super) ifindex: u32,
    pub(super) name: String,
    /// As in `ip link add type`; empty for a NIC.
    pub(super) kind: String,
    pub(super) mtu: u32,
    pub(super) mac: Option<[u8; 6]>,
    /// The bond, bridge or VRF that it is a member of.
    pub(super) master: Option<u32>,
    /// The lower device of a VLAN or the like.
    pub(super) parent: Option<u32>,
    pub(super) vrf_table: Option<u32>,
    pub(super) vlan_id: Option<u16>,
    pub(super) filters_vlans: bool,
    /// Some for a bond that loses frames until it has noticed a dead member.
    pub(super) bond: Option<BondReport>,
    pub(super) is_ethernet: bool,
    /// A loopback or dummy interface: it holds addresses, and no packet leaves by it.
    pub(super) is_local: bool,
    /// It is promiscuous or has an XDP program, so something reads its frames.
    pub(super) is_tapped: bool,
}

/// Reads the few attributes that matter.
pub(super) fn parse(message: &[u8]) -> Option<Interface> {
    let hardware = u16::from_ne_bytes(*message.get(TYPE_AT..)?.first_chunk()?);
    let all = Attributes(message.get(HEADER_BYTES..)?);
    let info: Attributes<'_> = all.nested(IFLA_LINKINFO);
    let (kind, data) = (info.text(IFLA_INFO_KIND), info.nested(IFLA_INFO_DATA));
    let has_parent = UPPER_KINDS.contains(&kind.as_str()) && all.get(IFLA_LINK_NETNSID).is_none();
    let bond = (kind == "bond" && data.number(IFLA_BOND_MODE) != Some(BOND_MODE_BROADCAST)).then(|| {
        let mut bond = BondReport::default();
        bond.name = all.text(IFLA_IFNAME);
        [bond.miimon, bond.downdelay, bond.arp_interval, bond.arp_missed_max] =
            [IFLA_BOND_MIIMON, IFLA_BOND_DOWNDELAY, IFLA_BOND_ARP_INTERVAL, IFLA_BOND_MISSED_MAX]
                .map(|it| data.number(it).unwrap_or(0));
        bond
    });
    Some(Interface {
        ifindex: u32::from_ne_bytes(*message.get(INDEX_AT..)?.first_chunk()?),
        name: all.text(IFLA_IFNAME),
        mtu: all.number(IFLA_MTU).unwrap_or(0),
        mac: all.get(IFLA_ADDRESS).and_then(|it| it.try_into().ok()),
        master: all.number(IFLA_MASTER),
        parent: all.number(IFLA_LINK).filter(|_| has_parent),
        vrf_table: data.number(IFLA_VRF_TABLE).filter(|_| kind == "vrf"),
        vlan_id: data.number(IFLA_VLAN_ID).filter(|_| kind == "vlan").map(|id| id as u16),
        filters_vlans: kind == "bridge" && data.number(IFLA_BR_VLAN_FILTERING) == Some(1),
        bond,
        is_ethernet: hardware == libc::ARPHRD_ETHER,
        is_local: hardware == libc::ARPHRD_LOOPBACK || kind == "dummy",
        is_tapped: [all.number(IFLA_PROMISCUITY), all.nested(IFLA_XDP).number(IFLA_XDP_ATTACHED)]
            .iter()
            .any(|value| value.unwrap_or(0) != 0),
        kind,
    })
}
