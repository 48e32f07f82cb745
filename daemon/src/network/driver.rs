//! What a NIC's driver does when its XDP program changes. An unlisted driver is assumed to reset its link.
//! `README.md` beside this file has the table.

use crate::sys::old_kernel::is_before;
use crate::sys::socket::interface_driver;

/// About the largest MTU at which a frame fits one page with XDP's headroom.
pub(super) const ONE_PAGE_MTU: u32 = 3500;

/// A driver, by its name.
pub(super) struct NicDriver(String);

impl NicDriver {
    pub(super) fn of(interface: &str) -> Self {
        Self(interface_driver(interface).unwrap_or_default())
    }

    pub(super) fn name(&self) -> &str {
        &self.0
    }

    pub(super) fn replaces_without_reset(&self) -> bool {
        matches!(self.0.as_str(), "igb" | "ixgbe" | "i40e" | "mlx5_core" | "ena" | "vmxnet3" | "virtio_net")
    }

    pub(super) fn detaches_without_reset(&self) -> bool {
        matches!(self.0.as_str(), "virtio_net" | "veth")
    }

    /// Whether it changes interrupt moderation on the running NIC. ixgbe does not, and neither does mlx5 in Linux 6.1.
    pub(super) fn moderates_without_reset(&self) -> bool {
        matches!(self.0.as_str(), "e1000e" | "igb" | "igc" | "i40e" | "ice" | "tg3" | "ena" | "virtio_net")
            || self.0 == "mlx5_core" && !is_before([6, 12])
    }

    /// Common drivers that are known to have no native XDP. Of others the kernel says so when it is tried.
    pub(super) fn lacks_xdp(&self) -> bool {
        matches!(self.0.as_str(), "e1000" | "e1000e" | "tg3" | "bnx2x" | "r8169")
    }

    /// Even the stub keeps its receive offloads off.
    pub(super) fn is_virtio(&self) -> bool {
        self.0 == "virtio_net"
    }

    /// It compares the MTU with its program only when that is attached. Other drivers refuse an MTU that does not fit.
    pub(super) fn accepts_any_mtu(&self) -> bool {
        matches!(self.0.as_str(), "virtio_net" | "vmxnet3" | "gve")
    }

    /// With XDP at this MTU, it drops long frames and refuses to detach, on which the kernel prints a warning.
    pub(super) fn is_stuck_at(&self, mtu: u32) -> bool {
        self.is_virtio() && mtu > ONE_PAGE_MTU && is_before([6, 3])
    }
}
