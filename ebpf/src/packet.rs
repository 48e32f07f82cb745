//! Where a frame lies in a packet: the one bounds-checked accessor, and the walk over the headers.

use core::mem;

use aya_ebpf::EbpfContext;
use aya_ebpf::bindings::__sk_buff;
use ringbeat_common::frame::{FRAME_BYTES, MAGIC};

const ETHERTYPE_IPV4: u16 = 0x0800;
const ETHERTYPE_IPV6: u16 = 0x86dd;
const ETHERTYPE_VLAN: u16 = 0x8100;
const ETHERTYPE_QINQ: u16 = 0x88a8;
const PROTOCOL_UDP: u8 = 17;
const UDP_BYTES: usize = 8;
const ETHERNET_BYTES: usize = 14;
/// These bits of a tag are 0 if it only carries a priority.
pub(crate) const VLAN_ID: u16 = 0x0fff;
const VLAN_BYTES: usize = 4;
const IPV4_BYTES: usize = 20;
const IPV6_BYTES: usize = 40;
/// Fragment offset and "more fragments" of an IPv4 header.
const IPV4_FRAGMENT: u16 = 0x3fff;

/// The socket buffer of a tc or cgroup program, for the fields and helpers that aya does not wrap.
#[inline(always)]
pub(crate) fn skb(ctx: &impl EbpfContext) -> *mut __sk_buff {
    ctx.as_ptr().cast()
}

/// A packet that has a frame's size, magic and headers.
#[derive(Clone, Copy)]
pub(crate) struct Place {
    /// Offset of the IP header.
    pub ip: usize,
    /// Offset of the UDP header.
    pub udp: usize,
    /// Whether the IP header is one of version 6.
    pub ipv6: bool,
    /// The UDP port that it is sent to.
    pub port: u16,
    /// The link that the frame names.
    pub link: u8,
}

impl Place {
    /// The same place, with offsets whose values the verifier does not know.
    ///
    /// It would otherwise check the rest of the program once for each layout of the headers. It tracks only what is stored at
    /// the start of a word of the stack. The object for older kernels keeps constant offsets.
    #[inline(always)]
    pub(crate) fn opaque(self) -> Self {
        if cfg!(feature = "no-frags") {
            return self;
        }
        let mut word: mem::MaybeUninit<u64> = mem::MaybeUninit::uninit();
        let bytes: *mut u8 = word.as_mut_ptr().cast();
        // SAFETY: each byte is inside the word, and is written before it is read. No offset exceeds 58.
        unsafe {
            word.as_mut_ptr().write_volatile(0);
            bytes.add(1).write_volatile(self.ip as u8);
            bytes.add(2).write_volatile(self.udp as u8);
            bytes.add(3).write_volatile(u8::from(self.ipv6));
            Self {
                ip: usize::from(bytes.add(1).read_volatile()),
                udp: usize::from(bytes.add(2).read_volatile()),
                ipv6: bytes.add(3).read_volatile() != 0,
                ..self
            }
        }
    }
}

/// The bytes of a packet.
pub(crate) trait Bytes: Copy {
    /// Whether there are so many.
    fn reaches(self, length: usize) -> bool;

    /// A value, unaligned, if the packet reaches so far.
    fn read<T: Copy>(self, offset: usize) -> Option<T>;
}

/// The first buffer of a packet, by its start and its end.
#[derive(Clone, Copy)]
pub(crate) struct Linear(pub usize, pub usize);

impl Bytes for Linear {
    #[inline(always)]
    fn reaches(self, length: usize) -> bool {
        self.0 + length <= self.1
    }

    #[inline(always)]
    fn read<T: Copy>(self, offset: usize) -> Option<T> {
        if self.0 + offset + mem::size_of::<T>() > self.1 {
            return None;
        }
        // SAFETY: inside the packet, as just checked; the verifier checks it again.
        Some(unsafe { ((self.0 + offset) as *const T).read_unaligned() })
    }
}

/// A big-endian number of two bytes.
#[inline(always)]
fn be16(bytes: impl Bytes, offset: usize) -> Option<u16> {
    bytes.read::<u16>(offset).map(u16::from_be)
}

/// Finds the frame; `None` for every other packet, whatever is odd about it.
#[inline(always)]
pub(crate) fn locate(bytes: impl Bytes) -> Option<Place> {
    let ethertype = be16(bytes, 12)?;
    match ethertype {
        ETHERTYPE_IPV4 => ipv4(bytes, ETHERNET_BYTES),
        ETHERTYPE_IPV6 => ipv6(bytes, ETHERNET_BYTES),
        // A link on a VLAN sees its frames without their tag.
        ETHERTYPE_VLAN | ETHERTYPE_QINQ if be16(bytes, ETHERNET_BYTES)? & VLAN_ID == 0 => {
            match be16(bytes, ETHERNET_BYTES + 2)? {
                ETHERTYPE_IPV4 => ipv4(bytes, ETHERNET_BYTES + VLAN_BYTES),
                ETHERTYPE_IPV6 => ipv6(bytes, ETHERNET_BYTES + VLAN_BYTES),
                _ => None,
            }
        }
        _ => None,
    }
}

#[inline(always)]
fn ipv4(bytes: impl Bytes, ip: usize) -> Option<Place> {
    // One check for all that is read below.
    if !bytes.reaches(ip + IPV4_BYTES + UDP_BYTES + FRAME_BYTES) {
        return None;
    }
    let plain = bytes.read::<u8>(ip)? == 0x45
        && bytes.read::<u8>(ip + 9)? == PROTOCOL_UDP
        && be16(bytes, ip + 2)? as usize == IPV4_BYTES + UDP_BYTES + FRAME_BYTES
        && be16(bytes, ip + 6)? & IPV4_FRAGMENT == 0;
    if plain { udp(bytes, ip, ip + IPV4_BYTES, false) } else { None }
}

#[inline(always)]
fn ipv6(bytes: impl Bytes, ip: usize) -> Option<Place> {
    if !bytes.reaches(ip + IPV6_BYTES + UDP_BYTES + FRAME_BYTES) {
        return None;
    }
    let plain = bytes.read::<u8>(ip)? >> 4 == 6
        && bytes.read::<u8>(ip + 6)? == PROTOCOL_UDP
        && be16(bytes, ip + 4)? as usize == UDP_BYTES + FRAME_BYTES;
    if plain { udp(bytes, ip, ip + IPV6_BYTES, true) } else { None }
}

#[inline(always)]
fn udp(bytes: impl Bytes, ip: usize, udp: usize, ipv6: bool) -> Option<Place> {
    let port = be16(bytes, udp + 2)?;
    if be16(bytes, udp + 4)? as usize != UDP_BYTES + FRAME_BYTES {
        return None;
    }
    if u32::from_le(bytes.read::<u32>(udp + UDP_BYTES)?) != MAGIC {
        return None;
    }
    // Byte 2 of word 3.
    let link = bytes.read::<u8>(udp + UDP_BYTES + 26)?;
    Some(Place { ip, udp, ipv6, port, link })
}
