//! The host's TCP sockets, from sock_diag(7), or from `/proc` on a kernel without `tcp_diag`.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, ErrorKind};
use std::net::{IpAddr, SocketAddr};

use ringbeat_agents::sock_diag::{TcpPhase, tcp_connections};

/// Where a walk has found the sockets.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SocketSource {
    Netlink,
    /// Single sockets cannot be looked up.
    Proc,
}

/// Calls `take` with the local and the remote end of each connection of these addresses, and perhaps of others.
pub(super) fn walk(
    locals: &[IpAddr],
    mut take: impl FnMut(SocketAddr, SocketAddr),
) -> io::Result<SocketSource> {
    let Err(error) = tcp_connections(locals, &mut take) else { return Ok(SocketSource::Netlink) };
    walk_proc(take).map(|()| SocketSource::Proc).or(Err(error))
}

fn walk_proc(mut take: impl FnMut(SocketAddr, SocketAddr)) -> io::Result<()> {
    for (path, is_optional) in [("/proc/self/net/tcp", false), ("/proc/self/net/tcp6", true)] {
        let file: File = match File::open(path) {
            Err(error) if is_optional && error.kind() == ErrorKind::NotFound => continue,
            opened => opened?,
        };
        for line in BufReader::new(file).lines() {
            if let Some((local, remote)) = connection(&line?) {
                take(local, remote);
            }
        }
    }
    Ok(())
}

/// A line begins with its number, the two ends and the state.
fn connection(line: &str) -> Option<(SocketAddr, SocketAddr)> {
    let mut fields = line.split_whitespace().skip(1);
    let ends: (SocketAddr, SocketAddr) = (end(fields.next()?)?, end(fields.next()?)?);
    let state: u8 = u8::from_str_radix(fields.next()?, 16).ok()?;
    TcpPhase::of(state).is_connected().then_some(ends)
}

/// The kernel prints an address as 32-bit words in the host's byte order.
fn end(text: &str) -> Option<SocketAddr> {
    let (address, port) = text.split_once(':')?;
    let word =
        |index: usize| Some(u32::from_str_radix(address.get(8 * index..)?.get(..8)?, 16).ok()?.to_ne_bytes());
    let address: IpAddr = if address.len() == 8 {
        word(0)?.into()
    } else {
        <[u8; 16]>::try_from([word(0)?, word(1)?, word(2)?, word(3)?].as_flattened()).ok()?.into()
    };
    Some(SocketAddr::new(address.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn proc_has_the_connections_and_not_the_listener() {
        for (listen, connect) in
            [("127.0.0.1", "127.0.0.1"), ("::1", "::1"), ("::ffff:127.0.0.1", "127.0.0.1")]
        {
            let listener = TcpListener::bind((listen, 0)).unwrap();
            let client = TcpStream::connect((connect, listener.local_addr().unwrap().port())).unwrap();
            let _accepted = listener.accept().unwrap();
            let (server, mut found) = (client.peer_addr().unwrap(), Vec::new());
            walk_proc(|local, remote| found.extend((local == server).then_some(remote))).unwrap();
            // The file may repeat a line while other tests open sockets.
            found.dedup();
            assert_eq!(found, [client.local_addr().unwrap()], "{listen}");
        }
    }
}
