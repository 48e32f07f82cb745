//! Access to a received heartbeat, in the ways that different kernels allow.

use core::ptr::addr_of_mut;

use aya_ebpf::programs::{TcContext, XdpContext};
use ringbeat_common::frame::{FRAME_WORDS, Frame};

use crate::maps;
use crate::packet::{self, Place};

/// A packet from the wire, or one that the daemon relays from a socket.
pub(crate) trait Ingress {
    /// The first byte, and the end.
    fn bounds(&self) -> (usize, usize);

    fn ifindex(&self) -> u32;

    fn locate(&self) -> Option<Place>;

    #[inline(always)]
    fn load_frame(&self, offset: usize, frame: &mut Frame) -> Option<()> {
        let words = at::<Frame>(self, offset)?.cast::<u64>();
        for index in 0..FRAME_WORDS {
            // SAFETY: inside the packet. Volatile, or the compiler would call memcpy.
            unsafe { addr_of_mut!(frame.0[index]).write_volatile(words.add(index).read_unaligned()) };
        }
        Some(())
    }

    #[inline(always)]
    fn store_frame(&self, offset: usize, frame: &mut Frame) -> Option<()> {
        let words = at::<Frame>(self, offset)?.cast::<u64>();
        for index in 0..FRAME_WORDS {
            // SAFETY: as above.
            unsafe { words.add(index).write_unaligned(addr_of_mut!(frame.0[index]).read_volatile()) };
        }
        Some(())
    }
}

/// The helpers that copy a frame came with multi-buffer XDP.
impl Ingress for XdpContext {
    #[inline(always)]
    fn bounds(&self) -> (usize, usize) {
        (self.data(), self.data_end())
    }

    #[inline(always)]
    fn ifindex(&self) -> u32 {
        self.ingress_ifindex() as u32
    }

    #[inline(always)]
    fn locate(&self) -> Option<Place> {
        packet::locate(self.data(), self.data_end())
    }

    #[cfg(not(feature = "no-frags"))]
    #[inline(always)]
    fn load_frame(&self, offset: usize, frame: &mut Frame) -> Option<()> {
        use aya_ebpf::helpers::generated::bpf_xdp_load_bytes;
        let (start, size) = (addr_of_mut!(*frame).cast(), size_of::<Frame>() as u32);
        // SAFETY: the helper fills exactly the frame.
        (unsafe { bpf_xdp_load_bytes(self.ctx, offset as u32, start, size) } == 0).then_some(())
    }

    #[cfg(not(feature = "no-frags"))]
    #[inline(always)]
    fn store_frame(&self, offset: usize, frame: &mut Frame) -> Option<()> {
        use aya_ebpf::helpers::generated::bpf_xdp_store_bytes;
        let (start, size) = (addr_of_mut!(*frame).cast(), size_of::<Frame>() as u32);
        // SAFETY: the helper reads exactly the frame.
        (unsafe { bpf_xdp_store_bytes(self.ctx, offset as u32, start, size) } == 0).then_some(())
    }
}

/// A relayed frame, which always has plain IPv4 headers.
impl Ingress for TcContext {
    #[inline(always)]
    fn bounds(&self) -> (usize, usize) {
        (self.data(), self.data_end())
    }

    #[inline(always)]
    fn ifindex(&self) -> u32 {
        maps::LOOPBACK
    }

    #[inline(always)]
    fn locate(&self) -> Option<Place> {
        packet::ipv4(self.data(), self.data_end(), packet::ETHERNET_BYTES)
    }
}

/// A place of the packet, if the packet reaches so far.
#[inline(always)]
pub(crate) fn at<T>(ctx: &(impl Ingress + ?Sized), offset: usize) -> Option<*mut T> {
    let (data, end) = ctx.bounds();
    let start = data + offset;
    if start + size_of::<T>() > end { None } else { Some(start as *mut T) }
}
