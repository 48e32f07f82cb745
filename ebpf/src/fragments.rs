//! A packet at XDP that goes on beyond its first buffer. With jumbo frames, mlx5 leaves that buffer empty.

use core::mem::MaybeUninit;

use aya_ebpf::helpers::generated::{bpf_xdp_get_buff_len, bpf_xdp_load_bytes, bpf_xdp_store_bytes};
use aya_ebpf::programs::XdpContext;

use crate::ingress::PACKET_BYTES_MAX;
use crate::packet::Bytes;

/// Reads and writes by helpers, which is slower than direct access.
#[derive(Clone, Copy)]
pub(crate) struct Fragments<'a>(pub(crate) &'a XdpContext);

impl<'a> Fragments<'a> {
    /// None in the objects for kernels without multi-buffer XDP, which lack the helpers.
    #[inline(always)]
    pub(crate) fn of(ctx: &'a XdpContext) -> Option<Self> {
        cfg!(not(feature = "no-frags")).then_some(Self(ctx))
    }

    /// None unless the packet has fragments, and is short enough to be a heartbeat.
    #[inline(always)]
    pub(crate) fn of_short_packet(ctx: &'a XdpContext) -> Option<Self> {
        let fragments: Self = Self::of(ctx)?;
        // Most other traffic ends here, without a call.
        if ctx.data() + PACKET_BYTES_MAX as usize <= ctx.data_end() {
            return None;
        }
        let length: usize = fragments.length();
        (length <= PACKET_BYTES_MAX as usize && ctx.data() + length > ctx.data_end()).then_some(fragments)
    }

    #[inline(always)]
    pub(crate) fn write<T: Copy>(self, offset: usize, mut value: T) -> Option<()> {
        let (start, size) = ((&raw mut value).cast(), size_of::<T>() as u32);
        // SAFETY: the helper reads exactly the value.
        (unsafe { bpf_xdp_store_bytes(self.0.ctx, offset as u32, start, size) } == 0).then_some(())
    }

    #[inline(always)]
    fn length(self) -> usize {
        // SAFETY: the kernel keeps the context for the program's run.
        unsafe { bpf_xdp_get_buff_len(self.0.ctx) as usize }
    }
}

impl Bytes for Fragments<'_> {
    #[inline(always)]
    fn reaches(self, length: usize) -> bool {
        length <= self.length()
    }

    #[inline(always)]
    fn read<T: Copy>(self, offset: usize) -> Option<T> {
        let mut value: MaybeUninit<T> = MaybeUninit::uninit();
        let (start, size) = (value.as_mut_ptr().cast(), size_of::<T>() as u32);
        // SAFETY: the helper fills exactly the value, and callers ask only for integers.
        unsafe {
            (bpf_xdp_load_bytes(self.0.ctx, offset as u32, start, size) == 0).then(|| value.assume_init())
        }
    }
}
