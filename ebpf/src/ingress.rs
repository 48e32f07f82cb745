//! Access to a received heartbeat, at XDP and at tc ingress.

use core::ptr::addr_of_mut;

use aya_ebpf::helpers::generated::{bpf_l4_csum_replace, bpf_skb_load_bytes, bpf_skb_store_bytes};
use aya_ebpf::programs::{TcContext, XdpContext};
use ringbeat_common::frame::{FRAME_BYTES, Frame, MAGIC};

use crate::fragments::Fragments;
use crate::packet::{self, Bytes, Linear, Place, skb};

/// The longest packet that can be a heartbeat, with padding.
pub(crate) const PACKET_BYTES_MAX: u32 = FRAME_BYTES as u32 + 96;
/// Where the frame begins over IPv4 and over IPv6. The stack has removed any VLAN tag.
const FRAME_AT: [usize; 2] = [14 + 20 + 8, 14 + 40 + 8];
/// BPF_F_MARK_MANGLED_0: a UDP checksum of 0 means none.
const IS_UDP: u64 = 1 << 5;

/// A packet from the wire, or one that the daemon relays from a socket.
pub(crate) trait Ingress {
    fn ifindex(&self) -> u32;

    fn locate(&self) -> Option<Place>;

    /// Access with few instructions, for code that rarely runs.
    fn bytes(&self) -> impl Bytes;

    fn read<T: Copy>(&self, offset: usize) -> Option<T>;

    fn write<T: Copy>(&self, offset: usize, value: T) -> Option<()>;

    fn load_frame(&self, offset: usize, frame: &mut Frame) -> Option<()>;

    fn store_frame(&self, offset: usize, frame: &mut Frame) -> Option<()>;

    /// Corrects the UDP checksum at `offset` for a payload whose sum has changed.
    fn update_checksum(&self, offset: usize, before: u32, after: u32) -> Option<()>;
}

/// The helpers that copy a frame came with multi-buffer XDP.
impl Ingress for XdpContext {
    #[inline(always)]
    fn ifindex(&self) -> u32 {
        self.ingress_ifindex() as u32
    }

    #[inline(always)]
    fn locate(&self) -> Option<Place> {
        if let Some(place) = packet::locate(Linear(self.data(), self.data_end())) {
            return Some(place);
        }
        packet::locate(Fragments::of_short_packet(self)?)
    }

    #[inline(always)]
    fn bytes(&self) -> impl Bytes {
        #[cfg(feature = "no-frags")]
        return Linear(self.data(), self.data_end());
        #[cfg(not(feature = "no-frags"))]
        Fragments(self)
    }

    #[inline(always)]
    fn read<T: Copy>(&self, offset: usize) -> Option<T> {
        let Some(place) = at::<T>(self, offset) else { return Fragments::of(self)?.read(offset) };
        // SAFETY: inside the packet.
        Some(unsafe { place.read_unaligned() })
    }

    #[inline(always)]
    fn write<T: Copy>(&self, offset: usize, value: T) -> Option<()> {
        let Some(place) = at::<T>(self, offset) else { return Fragments::of(self)?.write(offset, value) };
        // SAFETY: inside the packet.
        unsafe { place.write_unaligned(value) };
        Some(())
    }

    #[cfg(feature = "no-frags")]
    #[inline(always)]
    fn load_frame(&self, offset: usize, frame: &mut Frame) -> Option<()> {
        let words = at::<Frame>(self, offset)?.cast::<u64>();
        for index in 0..frame.0.len() {
            // SAFETY: inside the packet. Volatile, or the compiler would call memcpy.
            unsafe { addr_of_mut!(frame.0[index]).write_volatile(words.add(index).read_unaligned()) };
        }
        Some(())
    }

    #[cfg(feature = "no-frags")]
    #[inline(always)]
    fn store_frame(&self, offset: usize, frame: &mut Frame) -> Option<()> {
        let words = at::<Frame>(self, offset)?.cast::<u64>();
        for index in 0..frame.0.len() {
            // SAFETY: as above.
            unsafe { words.add(index).write_unaligned(addr_of_mut!(frame.0[index]).read_volatile()) };
        }
        Some(())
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

    #[inline(always)]
    fn update_checksum(&self, offset: usize, before: u32, after: u32) -> Option<()> {
        let sum = u64::from(!self.read::<u16>(offset)?) + u64::from(!before) + u64::from(after);
        self.write(offset, folded(sum))
    }
}

/// A sum as a UDP checksum, in which 0 would mean none.
#[inline(always)]
const fn folded(sum: u64) -> u16 {
    let sum = (sum & 0xffff) + ((sum >> 16) & 0xffff) + ((sum >> 32) & 0xffff);
    let sum = (sum & 0xffff) + (sum >> 16);
    let checksum = !(((sum & 0xffff) + (sum >> 16)) as u16);
    if checksum == 0 { 0xffff } else { checksum }
}

/// Writes by helpers only. With one direct write, the kernel would copy every cloned packet before the program runs.
impl Ingress for TcContext {
    #[inline(always)]
    fn ifindex(&self) -> u32 {
        // SAFETY: the kernel keeps the context for the program's run.
        unsafe { (*skb(self)).ifindex }
    }

    #[inline(always)]
    fn locate(&self) -> Option<Place> {
        let length = self.len();
        if length > PACKET_BYTES_MAX || length < FRAME_BYTES as u32 || has_vlan(self) {
            return None;
        }
        // Drivers may leave the payload in pages. Only a heartbeat is pulled out of them.
        let has_magic = |offset: usize| Ingress::read::<u32>(self, offset) == Some(MAGIC.to_le());
        if self.data() + length as usize > self.data_end()
            && (has_magic(FRAME_AT[0]) || has_magic(FRAME_AT[1]))
        {
            self.pull_data(length).ok()?;
        }
        packet::locate(Linear(self.data(), self.data_end()))
    }

    #[inline(always)]
    fn bytes(&self) -> impl Bytes {
        self
    }

    #[inline(always)]
    fn read<T: Copy>(&self, offset: usize) -> Option<T> {
        self.load(offset).ok()
    }

    #[inline(always)]
    fn write<T: Copy>(&self, offset: usize, value: T) -> Option<()> {
        store(self, offset, &value)
    }

    #[inline(always)]
    fn load_frame(&self, offset: usize, frame: &mut Frame) -> Option<()> {
        let (start, size) = (addr_of_mut!(*frame).cast(), size_of::<Frame>() as u32);
        // SAFETY: the helper fills exactly the frame.
        (unsafe { bpf_skb_load_bytes(skb(self).cast(), offset as u32, start, size) } == 0).then_some(())
    }

    #[inline(always)]
    fn store_frame(&self, offset: usize, frame: &mut Frame) -> Option<()> {
        store(self, offset, frame)
    }

    #[inline(always)]
    fn update_checksum(&self, offset: usize, before: u32, after: u32) -> Option<()> {
        let difference = u64::from(!before) + u64::from(after);
        let difference = (difference & 0xffff_ffff) + (difference >> 32);
        // SAFETY: the helper checks the offset. It leaves an offloaded checksum alone.
        (unsafe { bpf_l4_csum_replace(skb(self), offset as u32, 0, difference, IS_UDP) } == 0).then_some(())
    }
}

impl Bytes for &TcContext {
    #[inline(always)]
    fn reaches(self, length: usize) -> bool {
        length <= self.len() as usize
    }

    #[inline(always)]
    fn read<T: Copy>(self, offset: usize) -> Option<T> {
        self.load(offset).ok()
    }
}

/// Whether the packet belongs to a VLAN above this interface.
#[inline(always)]
fn has_vlan(ctx: &TcContext) -> bool {
    // SAFETY: the kernel keeps the context for the program's run.
    unsafe { (*skb(ctx)).vlan_present != 0 && (*skb(ctx)).vlan_tci & u32::from(packet::VLAN_ID) != 0 }
}

#[inline(always)]
fn store<T>(ctx: &TcContext, offset: usize, value: &T) -> Option<()> {
    let (start, size) = (core::ptr::from_ref(value).cast(), size_of::<T>() as u32);
    // SAFETY: the helper reads exactly the value.
    (unsafe { bpf_skb_store_bytes(skb(ctx), offset as u32, start, size, 0) } == 0).then_some(())
}

/// A place of the packet, if the packet reaches so far.
#[inline(always)]
fn at<T>(ctx: &XdpContext, offset: usize) -> Option<*mut T> {
    let start = ctx.data() + offset;
    if start + size_of::<T>() > ctx.data_end() { None } else { Some(start as *mut T) }
}

/// A frame of zeros. The compiler would clear it byte by byte.
#[inline(always)]
pub(crate) fn empty_frame(frame: &mut core::mem::MaybeUninit<Frame>) -> &mut Frame {
    // SAFETY: a frame is so many words, and each is written.
    unsafe {
        (0..size_of::<Frame>() / 8).for_each(|at| frame.as_mut_ptr().cast::<u64>().add(at).write_volatile(0));
        frame.assume_init_mut()
    }
}
