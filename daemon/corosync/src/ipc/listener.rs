//! The five abstract sockets, and the handshake of a new client.

use std::io::{self, Read as _};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::path::PathBuf;
use std::time::Instant;

use ringbeat_control::text::printable;
use rustix::io::Errno;
use rustix::net::{AddressFamily, SendFlags, SocketAddrUnix, SocketFlags, SocketType};
use thiserror::Error;

use crate::wire::Fields;

/// libqb pads the name with NULs to the whole of `sun_path`.
const ABSTRACT_NAME_BYTES: usize = 107;
const AUTHENTICATE: u32 = u32::MAX;
const REQUEST_BYTES: usize = 24;
const PATH_BYTES: usize = 4096;
const RESPONSE_BYTES: usize = 40 + 3 * PATH_BYTES;
const TRANSPORT_SHM: u32 = 1;

/// A service, with Corosync's number for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Service {
    Cmap = 0,
    Cfg = 1,
    Cpg = 2,
    Quorum = 3,
    Votequorum = 5,
}

impl Service {
    const ALL: [Self; 5] = [Self::Cmap, Self::Cfg, Self::Cpg, Self::Quorum, Self::Votequorum];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Cmap => "cmap",
            Self::Cfg => "cfg",
            Self::Cpg => "cpg",
            Self::Quorum => "quorum",
            Self::Votequorum => "votequorum",
        }
    }

    fn address(self) -> [u8; ABSTRACT_NAME_BYTES] {
        let mut name = [0; ABSTRACT_NAME_BYTES];
        name[..self.name().len()].copy_from_slice(self.name().as_bytes());
        name
    }
}

/// Why the sockets cannot be opened.
#[derive(Debug, Error)]
pub enum ListenError {
    /// Another process serves Corosync's clients.
    #[error(
        "{holder} already serves Corosync's clients (socket @{service}): stop it first, for example with \
         `systemctl stop corosync`"
    )]
    InUse {
        /// The socket's name.
        service: &'static str,
        /// The process, in words.
        holder: String,
    },
    /// Any other failure.
    #[error("cannot open the socket @{service} for Corosync's clients")]
    Io {
        /// The socket's name.
        service: &'static str,
        /// The cause.
        source: io::Error,
    },
}

/// The listening sockets of all services.
#[derive(Debug)]
pub struct Listeners(pub(super) Vec<(Service, UnixListener)>);

impl Listeners {
    /// Binds them. This fails beside a running corosync.
    pub fn bind() -> Result<Self, ListenError> {
        let bind = |service: Service| -> io::Result<UnixListener> {
            let listener = UnixListener::bind_addr(&SocketAddr::from_abstract_name(service.address())?)?;
            listener.set_nonblocking(true)?;
            Ok(listener)
        };
        let listeners = Service::ALL.into_iter().map(|service| match bind(service) {
            Ok(listener) => Ok((service, listener)),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                let holder = holder(service).unwrap_or_else(|_| "another process".to_owned());
                Err(ListenError::InUse { service: service.name(), holder })
            }
            Err(source) => Err(ListenError::Io { service: service.name(), source }),
        });
        listeners.collect::<Result<_, _>>().map(Self)
    }
}

fn holder(service: Service) -> io::Result<String> {
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
    rustix::net::connect(&socket, &SocketAddrUnix::new_abstract_name(&service.address())?)?;
    let peer = Credentials::of(&socket.into())?;
    Ok(format!("{} (pid {})", peer.program(), peer.pid))
}

/// The process at the other end, as the kernel saw it connect.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Credentials {
    pub(crate) pid: u32,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
}

impl Credentials {
    fn of(socket: &UnixStream) -> io::Result<Self> {
        let peer = crate::sys::peer_credentials(socket)?;
        Ok(Self { pid: peer.pid.cast_unsigned(), uid: peer.uid, gid: peer.gid })
    }

    /// Its name, safe to log.
    pub(crate) fn program(self) -> String {
        let name = std::fs::read(format!("/proc/{}/comm", self.pid)).unwrap_or_default();
        printable(String::from_utf8_lossy(&name).trim_end()).into_owned()
    }
}

/// A client that has connected and has yet to ask for its rings.
#[derive(Debug)]
pub(super) struct Handshake {
    pub(super) service: Service,
    pub(super) socket: UnixStream,
    pub(super) peer: Credentials,
    pub(super) since: Instant,
    request: Vec<u8>,
}

impl Handshake {
    pub(super) fn new(service: Service, socket: UnixStream, now: Instant) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        Ok(Self { service, peer: Credentials::of(&socket)?, socket, since: now, request: Vec::new() })
    }

    /// Returns the message size that the client asks for, once its request is complete.
    pub(super) fn read(&mut self) -> io::Result<Option<usize>> {
        let mut bytes = [0; REQUEST_BYTES];
        match self.socket.read(&mut bytes[self.request.len()..]) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(length) => self.request.extend(&bytes[self.request.len()..][..length]),
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {}
            Err(error) => return Err(error),
        }
        match self.request.as_chunks().0 {
            [id, _, _, _, size, _] if u32::from_ne_bytes(*id) == AUTHENTICATE => {
                Ok(Some(u32::from_ne_bytes(*size) as usize))
            }
            [_, _, _, _, _, _] => Err(io::ErrorKind::InvalidData.into()),
            _ => Ok(None),
        }
    }

    /// Names the request, response and event rings to the client.
    pub(super) fn accept(&self, message_max: usize, rings: &[PathBuf; 3]) -> io::Result<()> {
        let mut fields = Fields::sized(RESPONSE_BYTES).u32(24, TRANSPORT_SHM).count(28, message_max);
        for (index, path) in rings.iter().enumerate() {
            fields = fields.c_string(40 + index * PATH_BYTES, PATH_BYTES, path.as_os_str().as_bytes());
        }
        self.respond(fields, 0)
    }

    pub(super) fn refuse(&self, error: Errno) {
        let _ = self.respond(Fields::sized(RESPONSE_BYTES), -error.raw_os_error());
    }

    /// Unlike later responses, this one carries a negative errno.
    fn respond(&self, fields: Fields, error: i32) -> io::Result<()> {
        let mut response = fields.finish(AUTHENTICATE);
        response[16..20].copy_from_slice(&error.to_ne_bytes());
        let sent = rustix::net::send(&self.socket, &response, SendFlags::NOSIGNAL)?;
        if sent == response.len() { Ok(()) } else { Err(io::ErrorKind::WriteZero.into()) }
    }
}
