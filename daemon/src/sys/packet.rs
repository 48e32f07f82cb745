//! Packet sockets (packet(7)): frames of the announcer out, ARP in.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};

/// A packet socket bound to one protocol, and to one interface or, with the index 0, to all.
#[derive(Debug)]
pub struct PacketSocket {
    socket: OwnedFd,
}

impl PacketSocket {
    /// Opens one; `protocol` is an ethertype, 0 for a socket that hears nothing.
    pub fn open(ifindex: u32, protocol: u16) -> io::Result<Self> {
        let kind = libc::SOCK_RAW | libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK;
        // SAFETY: no memory is passed; a good result is a descriptor that nobody else owns.
        let socket = unsafe {
            let made = libc::socket(libc::AF_PACKET, kind, 0);
            if made < 0 {
                return Err(io::Error::last_os_error());
            }
            OwnedFd::from_raw_fd(made)
        };
        // SAFETY: all zeros is a valid address.
        let mut address: libc::sockaddr_ll = unsafe { std::mem::zeroed() };
        address.sll_family = libc::AF_PACKET as u16;
        address.sll_protocol = protocol.to_be();
        address.sll_ifindex = i32::try_from(ifindex).map_err(|_| io::ErrorKind::InvalidInput)?;
        let length = size_of_val(&address) as libc::socklen_t;
        // SAFETY: the address and its length.
        if unsafe { libc::bind(socket.as_raw_fd(), (&raw const address).cast(), length) } != 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(Self { socket })
    }

    /// The interface's own address, as it is now: that of a bond or a bridge changes with its ports.
    pub fn mac(&self) -> io::Result<[u8; 6]> {
        // SAFETY: all zeros is a valid address.
        let mut address: libc::sockaddr_ll = unsafe { std::mem::zeroed() };
        let mut length = size_of_val(&address) as libc::socklen_t;
        // SAFETY: the address and its length; no more than that is written.
        if unsafe { libc::getsockname(self.as_raw_fd(), (&raw mut address).cast(), &raw mut length) } != 0 {
            return Err(io::Error::last_os_error());
        }
        let [mac @ .., _, _] = address.sll_addr;
        Ok(mac)
    }

    /// Sends a frame, Ethernet header and all.
    pub fn send(&self, frame: &[u8]) -> io::Result<()> {
        rustix::io::write(&self.socket, frame)?;
        Ok(())
    }

    /// The same by this interface.
    pub fn send_on(&self, ifindex: u32, frame: &[u8]) -> io::Result<()> {
        // SAFETY: all zeros is a valid address.
        let mut address: libc::sockaddr_ll = unsafe { std::mem::zeroed() };
        address.sll_family = libc::AF_PACKET as u16;
        address.sll_ifindex = i32::try_from(ifindex).map_err(|_| io::ErrorKind::InvalidInput)?;
        let ethertype = frame.get(12..).and_then(<[u8]>::first_chunk).ok_or(io::ErrorKind::InvalidInput)?;
        address.sll_protocol = u16::from_ne_bytes(*ethertype);
        let (to, length) = ((&raw const address).cast(), size_of_val(&address) as libc::socklen_t);
        // SAFETY: the frame and the address, each with its length.
        let sent =
            unsafe { libc::sendto(self.as_raw_fd(), frame.as_ptr().cast(), frame.len(), 0, to, length) };
        if sent < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
    }

    /// Takes a frame as [`Self::receive`] does, and gives its interface too.
    pub fn receive_from(&self, frame: &mut [u8]) -> io::Result<(usize, u32)> {
        // SAFETY: all zeros is a valid address.
        let mut address: libc::sockaddr_ll = unsafe { std::mem::zeroed() };
        let mut length = size_of_val(&address) as libc::socklen_t;
        let (buffer, from) = (frame.as_mut_ptr().cast(), (&raw mut address).cast());
        // SAFETY: the buffer and the address, each with its length; no more than that is written.
        let taken =
            unsafe { libc::recvfrom(self.as_raw_fd(), buffer, frame.len(), 0, from, &raw mut length) };
        let taken = usize::try_from(taken).map_err(|_| io::Error::last_os_error())?;
        Ok((taken, address.sll_ifindex.cast_unsigned()))
    }

    /// Takes a frame; as much of it as there is room for.
    pub fn receive(&self, frame: &mut [u8]) -> io::Result<usize> {
        Ok(rustix::io::read(&self.socket, frame)?)
    }
}

impl AsFd for PacketSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl AsRawFd for PacketSocket {
    fn as_raw_fd(&self) -> i32 {
        self.socket.as_raw_fd()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hardware_address_is_the_present_one() {
        let apart = std::thread::spawn(|| {
            // SAFETY: no memory is passed, and only this thread's network changes.
            if unsafe { libc::unshare(libc::CLONE_NEWNET) } != 0 {
                return ringbeat_test_support::skipped("needs root, for a network namespace");
            }
            let socket = PacketSocket::open(1, 0).expect("on the loopback");
            let words = ["link", "set", "lo", "address", "02:00:00:00:00:07"];
            assert!(std::process::Command::new("ip").args(words).status().expect("ip").success());
            assert_eq!(socket.mac().ok(), Some([2, 0, 0, 0, 0, 7]));
        });
        apart.join().expect("it holds");
    }
}
