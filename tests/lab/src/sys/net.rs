//! Interfaces of the calling thread's network namespace.

use std::{io, net::UdpSocket, os::fd::AsRawFd as _};

/// The index of each named interface.
pub(crate) fn indexes<'a>(names: impl IntoIterator<Item = &'a str>) -> io::Result<Vec<u32>> {
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    names.into_iter().map(|name| Ok(rustix::net::netdevice::name_to_index(&socket, name)?)).collect()
}

/// The offloads of an interface, as `ETHTOOL_GFEATURES` reports them.
pub fn features(name: &str) -> io::Result<[u32; 18]> {
    // The command, the number of blocks, and four blocks of four words.
    let mut words = [0; 18];
    (words[0], words[1]) = (0x3a, 4);
    // SAFETY: all zeros is a valid request.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    request
        .ifr_name
        .iter_mut()
        .zip(name.bytes())
        .for_each(|(to, byte)| *to = libc::c_char::from_ne_bytes([byte]));
    request.ifr_ifru.ifru_data = words.as_mut_ptr().cast();
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    // SAFETY: the kernel fills at most the blocks that `words` has.
    let result = unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCETHTOOL, &raw mut request) };
    if result == 0 { Ok(words) } else { Err(io::Error::last_os_error()) }
}
