//! Waits until a server on this machine has accepted a connection.
//!
//! The kernel completes a connection even for a process that hangs, and queues it. Only accept(2) gives the server's end an inode.
//! Where the kernel cannot show that end, as for another machine, the connection counts as accepted.

use std::io;
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpStream, UnixStream};
use tokio::time::sleep;

use crate::sock_diag::{ServerEnd, tcp_server_end, unix_peer_inode};

/// Between two questions to the kernel; twice as long each time.
const POLL_FIRST: Duration = Duration::from_millis(1);
const POLL_LAST: Duration = Duration::from_millis(100);

pub(super) async fn tcp_accepted(stream: &mut TcpStream) -> io::Result<()> {
    let (client, mut pause) = (stream.local_addr()?, POLL_FIRST);
    // A server that has accepted it may have reset it already.
    let Ok(server) = stream.peer_addr() else { return Ok(()) };
    loop {
        match tcp_server_end(server, client) {
            ServerEnd::Accepted => return Ok(()),
            ServerEnd::Queued => {}
            // The end of our data makes the kernel queue it.
            ServerEnd::Deferred => drop(stream.shutdown().await),
        }
        sleep(pause).await;
        pause = (pause * 2).min(POLL_LAST);
    }
}

pub(super) async fn unix_accepted(stream: &UnixStream) -> io::Result<()> {
    let (inode, mut pause) = (rustix::fs::fstat(stream)?.st_ino as u32, POLL_FIRST);
    while unix_peer_inode(inode) == Some(0) {
        tokio::select! {
            // An end that the server has closed has no inode either.
            ready = stream.readable() => return ready,
            () = sleep(pause) => pause = (pause * 2).min(POLL_LAST),
        }
    }
    Ok(())
}
