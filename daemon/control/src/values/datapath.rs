//! Where a link's heartbeats are answered, and why there.

use serde::{Deserialize, Serialize};

/// The datapath of one link.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DatapathReport {
    /// Where heartbeats are answered.
    pub hook: DatapathHook,
    /// What has decided that.
    pub reason: DatapathReason,
    /// Another hook suits better, but the change could reset the link. It is made at the next clean stop and start.
    pub is_postponed: bool,
    /// The bond that the link runs over.
    pub bond: Option<BondReport>,
    /// The command after which the driver would accept native XDP, if it has refused it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
    /// The driver has no native XDP at all.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_xdp: bool,
    /// The interface carries other traffic, or did so recently.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_shared: bool,
}

/// Where heartbeats are answered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum DatapathHook {
    /// XDP in the driver.
    Native,
    /// XDP in the network stack.
    Generic,
    /// tc ingress.
    Tc,
    /// The daemon.
    Socket,
    /// Not reported, or a hook of a later release.
    #[default]
    #[serde(other)]
    Unknown,
}

super::named!(DatapathHook { Native = "native", Generic = "generic", Tc = "tc", Socket = "socket", Unknown = "unknown" });

/// What has decided the hook.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
#[expect(missing_docs, reason = "`text` explains each variant")]
pub enum DatapathReason {
    Configured,
    Dedicated,
    DefaultRoute,
    FloatingIp,
    OtherAddress,
    UpperDevice,
    StackedDevice,
    SharedBefore,
    JumboFrames,
    OldProgram,
    /// Not reported, or a reason of a later release.
    #[default]
    #[serde(other)]
    Unknown,
}

impl DatapathReason {
    /// In words.
    pub const fn text(self) -> &'static str {
        match self {
            Self::Configured => "set by the key datapath",
            Self::Dedicated => "the interface is dedicated to the link",
            Self::DefaultRoute => "the interface has a default route",
            Self::FloatingIp => "the interface serves a floating IP",
            Self::OtherAddress => "the interface has another address",
            Self::UpperDevice => "a VLAN or another device uses the interface",
            Self::StackedDevice => "the interface is a bond, bridge, VLAN or similar device",
            Self::SharedBefore => "the interface carried other traffic earlier",
            Self::JumboFrames => "this kernel's virtio driver cannot combine XDP and jumbo frames",
            Self::OldProgram => "replacing the XDP program of an earlier release could reset the link",
            Self::Unknown => "",
        }
    }
}

/// A bond's link monitor. The fields have the names of the bonding options.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct BondReport {
    /// The bond's interface.
    pub name: String,
    /// Between two checks of the carriers, in ms.
    pub miimon: u32,
    /// From a lost carrier to the failover, in ms.
    pub downdelay: u32,
    /// Between two ARP checks, in ms.
    pub arp_interval: u32,
    /// ARP checks that may fail; 0 if the kernel does not report it, and allows 2.
    pub arp_missed_max: u32,
    /// From a pulled cable to the lost carrier, in ms: [`BondReport::COPPER_DELAY_MS`] if a member is a copper port.
    pub carrier_delay: u32,
}

impl BondReport {
    /// `maxwait_timer` of a 1000BASE-T master (IEEE 802.3, clause 40), in ms.
    pub const COPPER_DELAY_MS: u32 = 750;

    /// The longest time for which the bond uses a dead member, in ms.
    pub fn failover_ms(&self) -> u64 {
        let missed = if self.arp_missed_max == 0 { 2 } else { u64::from(self.arp_missed_max) };
        match u64::from(self.arp_interval) {
            0 if self.miimon == 0 => u64::from(self.downdelay),
            0 => u64::from(self.carrier_delay) + u64::from(self.miimon) + u64::from(self.downdelay),
            // The kernel allows half an interval more, and acts at the next check.
            interval => interval.saturating_mul(missed + 2),
        }
    }

    /// A heartbeat timeout that covers the failover, in ms. The margin is for the heartbeat interval and the switches.
    pub fn timeout_ms(&self) -> u64 {
        self.failover_ms().saturating_mul(2)
    }
}

impl std::fmt::Display for BondReport {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "bond {} needs up to {} ms to fail over ", self.name, self.failover_ms())?;
        match self.arp_interval {
            0 if self.carrier_delay != 0 => write!(
                out,
                "(miimon {}, downdelay {}, and {} ms until a copper port loses its carrier)",
                self.miimon, self.downdelay, self.carrier_delay
            ),
            0 => write!(out, "(miimon {}, downdelay {})", self.miimon, self.downdelay),
            interval => write!(out, "(arp_interval {interval})"),
        }
    }
}
