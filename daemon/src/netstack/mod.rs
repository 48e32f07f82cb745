//! The daemon's calls to the kernel's network stack.

pub mod carrier;
pub mod netlink;
pub mod sockets;
