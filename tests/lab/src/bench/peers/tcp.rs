//! A TCP service on every node, and two clients of it that leave all timeouts to their kernel.

use std::{
    io::{self, ErrorKind, Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result};
use rustix::process::{Resource, Rlimit};
use socket2::{Domain, Socket, Type};

use super::wait_until;
use crate::{
    Lab, Node, bench::prober::ordinary::ABOVE_HOGS, boottime_ns, lab::program, sys::sched::enter_fifo,
};

pub(super) const PORT: u16 = 7007;
/// Between an answer and the busy client's next request.
const THINK_TIME: Duration = Duration::from_millis(2);
/// How soon a client notices that it was dropped. TCP sees nothing of it.
const STOP_POLL: Duration = Duration::from_millis(100);
/// Long enough for the kernel's first retransmission of a SYN.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The body of the hidden subcommand `answer-tcp`: answers each byte with the node's id, until it is killed.
pub fn answer_tcp(node: u8) -> Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT))?;
    for mut stream in listener.incoming().flatten() {
        thread::spawn(
            move || while stream.read_exact(&mut [0]).and_then(|()| stream.write_all(&[node])).is_ok() {},
        );
    }
    Ok(())
}

/// Starts the service on a node, and waits until it listens.
pub(super) fn start_server(node: &Node<'_>) -> Result<()> {
    let (lab, id) = (program("ringbeat-lab")?, node.id()?.to_string());
    node.start_program("tcp", &[&lab.to_string_lossy(), "answer-tcp", &id])?;
    let listens = || node.in_network(|| TcpStream::connect((Ipv4Addr::LOCALHOST, PORT)).is_ok());
    wait_until("the TCP server listens", listens)
}

/// Opens 10,000 unrelated sockets on each node. The server's ends wait in a backlog, and need no descriptors.
pub(super) fn crowd(lab: &Lab) -> Result<Vec<Socket>> {
    let limit = rustix::process::getrlimit(Resource::Nofile);
    rustix::process::setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?;
    let mut sockets: Vec<Socket> = Vec::new();
    let mut open = || -> io::Result<()> {
        let listener = Socket::from(TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?);
        listener.listen(1000)?;
        let address = listener.local_addr()?;
        sockets.push(listener);
        for _ in 0..1000 {
            let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
            socket.connect(&address)?;
            sockets.push(socket);
        }
        Ok(())
    };
    for node in lab.nodes() {
        node.in_network(|| (0..5).try_for_each(|_| open()))??;
    }
    Ok(sockets)
}

/// Two connections to the holder. The *busy* client sends request after request, and reconnects after an error. The
/// *blocked* client only waits in a read.
pub(super) struct TcpClients(Arc<Shared>);

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    recovered_ns: OnceLock<u64>,
    reset_ns: OnceLock<u64>,
}

impl TcpClients {
    /// Connects both clients. They end when this is dropped.
    pub(super) fn start(lab: &Lab, address: Ipv4Addr) -> Result<Self> {
        let (clients, server) = (Self(Arc::default()), SocketAddr::from((address, PORT)));
        let (for_busy, for_blocked) = (Arc::clone(&clients.0), Arc::clone(&clients.0));
        // The threads keep the network namespace that they are started in.
        let started = lab.client().in_network(move || -> io::Result<()> {
            let (mut busy, mut blocked) = (connect(server)?, connect(server)?);
            let holder = for_busy.request(&mut busy)?;
            // The ping client reports it if the priority is refused.
            thread::spawn(move || {
                let _ = enter_fifo(ABOVE_HOGS);
                for_busy.keep_busy(busy, server, holder);
            });
            thread::spawn(move || {
                let _ = enter_fifo(ABOVE_HOGS);
                let _ = for_blocked.read(&mut blocked);
                for_blocked.reset_ns.get_or_init(boottime_ns);
            });
            Ok(())
        })?;
        started.with_context(|| format!("cannot connect to {server}"))?;
        Ok(clients)
    }

    /// When the busy client had its first answer from another node.
    pub(super) fn recovered_ns(&self) -> Option<u64> {
        self.0.recovered_ns.get().copied()
    }

    /// When the blocked client's read failed.
    pub(super) fn reset_ns(&self) -> Option<u64> {
        self.0.reset_ns.get().copied()
    }
}

impl Drop for TcpClients {
    fn drop(&mut self) {
        self.0.stop.store(true, Ordering::Relaxed);
    }
}

fn connect(server: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&server, CONNECT_TIMEOUT)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(STOP_POLL))?;
    Ok(stream)
}

impl Shared {
    fn keep_busy(&self, first: TcpStream, server: SocketAddr, holder: u8) {
        let mut connection = Some(first);
        while !self.stop.load(Ordering::Relaxed) {
            let was_connected = connection.is_some();
            let stream = connection.take().map_or_else(|| connect(server), Ok);
            match stream.and_then(|mut stream| Ok((self.request(&mut stream)?, stream))) {
                Ok((node, _)) if node != holder => {
                    self.recovered_ns.get_or_init(boottime_ns);
                    return;
                }
                Ok((_, stream)) => connection = Some(stream),
                Err(_) if was_connected => continue,
                Err(_) => {}
            }
            thread::sleep(THINK_TIME);
        }
    }

    /// Returns the id of the node that answers.
    fn request(&self, stream: &mut TcpStream) -> io::Result<u8> {
        stream.write_all(&[0])?;
        self.read(stream)
    }

    fn read(&self, stream: &mut TcpStream) -> io::Result<u8> {
        let mut byte = [0];
        loop {
            match stream.read_exact(&mut byte) {
                Err(error) if error.kind() == ErrorKind::WouldBlock && !self.stop.load(Ordering::Relaxed) => {
                }
                read => return read.map(|()| byte[0]),
            }
        }
    }
}
