//! Keeps the sockets of services from the two ways around tc egress, where their packets meet the gate.

use core::ptr::{read_volatile, write_volatile};

use aya_ebpf::programs::SockoptContext;

/// `SOL_PACKET` and `PACKET_QDISC_BYPASS` of packet(7).
const QDISC_BYPASS: (i32, i32) = (263, 20);
/// `SOL_XDP` and `XDP_TX_RING` of linux/if_xdp.h. An AF_XDP socket without that ring can only receive.
const XDP_TX_RING: (i32, i32) = (283, 3);

/// As `optlen`, these make the kernel report success without setting the option, or take the caller's value unchanged.
const SKIP: i32 = -1;
const UNCHANGED: i32 = 0;

/// Whether a call of setsockopt(2) may succeed. The bypass is only an optimization, so a program works without it.
#[inline(always)]
pub(crate) fn admit(ctx: &SockoptContext) -> bool {
    // SAFETY: the kernel keeps the context for the program's run. The verifier wants each field accessed by itself.
    unsafe {
        let call = ctx.sockopt;
        let option = (read_volatile(&raw const (*call).level), read_volatile(&raw const (*call).optname));
        write_volatile(&raw mut (*call).optlen, if option == QDISC_BYPASS { SKIP } else { UNCHANGED });
        option != XDP_TX_RING
    }
}
