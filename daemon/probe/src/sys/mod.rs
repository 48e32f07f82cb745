//! The addresses of packet sockets, which socket2 offers only as raw storage.

use std::io;

use socket2::{SockAddr, SockAddrStorage, Socket};

pub(crate) fn link_broadcast(ifindex: u32, ethertype: u16) -> SockAddr {
    let mut storage = SockAddrStorage::zeroed();
    // SAFETY: the storage is large enough for any address, and all that the length covers is initialised.
    unsafe {
        *storage.view_as::<libc::sockaddr_ll>() = libc::sockaddr_ll {
            sll_family: libc::AF_PACKET as u16,
            sll_protocol: ethertype.to_be(),
            sll_ifindex: ifindex.cast_signed(),
            sll_hatype: 0,
            sll_pkttype: 0,
            sll_halen: 6,
            sll_addr: [0xff; 8],
        };
        SockAddr::new(storage, size_of::<libc::sockaddr_ll>() as u32)
    }
}

pub(crate) fn own_mac(socket: &Socket) -> io::Result<[u8; 6]> {
    let mut storage: SockAddrStorage = socket.local_addr()?.as_storage();
    // SAFETY: the name of a packet socket is a `sockaddr_ll`, in storage that began as zeros.
    let [mac @ .., _, _] = unsafe { storage.view_as::<libc::sockaddr_ll>().sll_addr };
    Ok(mac)
}
