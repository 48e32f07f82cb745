//! Looks at something from inside this process: no program starts, so it may be done every few milliseconds.
//!
//! A connection is made and broken off at once (RST): closed in order, each would hold a port for a minute, and checks
//! every millisecond would use them all up.
//!
//! Deliberately not here: TLS, and what a page says. Those are for a program, less often; a service runs that beside itself.

mod accept;
mod echo;

use std::fs::File;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpStream, UnixStream};

use crate::cgroup::started_at;
use crate::order::Code;

/// Of an answer so much is read to find its status.
const ANSWER_MAX: u64 = 16 << 10;
/// So much of a pid file is read: its first word is the number, and some have more.
const PID_TEXT_MAX: usize = 32;

/// What is looked at.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Check {
    /// The process whose number is in this file is alive.
    Process {
        /// As daemons write it.
        pid_file: PathBuf,
    },
    /// Somebody accepts connections there.
    Tcp(SocketAddr),
    /// A web server answers.
    Http {
        /// Where.
        address: SocketAddr,
        /// What is asked for, from `/` on.
        path: String,
        /// As it is addressed; None: the address.
        host: Option<String>,
        /// Each status that is right; none: any from 200 to 399.
        statuses: Vec<RangeInclusive<u16>>,
    },
    /// Somebody accepts connections on this unix socket.
    Unix(PathBuf),
    /// This program, with its arguments, ends with 0. It runs as a service does, and so it is for services alone.
    Program(Vec<String>),
    /// Which of these addresses answer an ICMP echo: what a node can reach, for scores. It fails if none does.
    Reach {
        /// At most [`REACH_MAX`].
        addresses: Vec<IpAddr>,
        /// Echoes to each within the timeout; one answer does.
        attempts: u32,
    },
}

/// Without arguments and query, which may hold secrets.
impl std::fmt::Display for Check {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Process { pid_file } => write!(out, "pidfile:{}", pid_file.display()),
            Self::Tcp(address) => write!(out, "tcp:{address}"),
            Self::Http { address, path, .. } => {
                write!(out, "http://{address}{}", path.split('?').next().unwrap_or_default())
            }
            Self::Unix(path) => write!(out, "unix:{}", path.display()),
            Self::Program(words) => out.write_str(words.first().map_or("", String::as_str)),
            Self::Reach { .. } => out.write_str("ping"),
        }
    }
}

/// More are not asked at once.
pub const REACH_MAX: usize = 32;

/// What was seen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Seen {
    pub(crate) code: Code,
    pub(crate) reason: String,
    pub(crate) reached: Vec<IpAddr>,
}

impl Check {
    /// Looks once.
    pub(crate) async fn look(&self, timeout: Duration) -> Seen {
        let (code, reason, reached) = if let Self::Reach { addresses, attempts } = self {
            match echo::reach(addresses, *attempts, timeout).await {
                Ok(reached) if reached.is_empty() => {
                    (Code::Generic, "no address answers".to_owned(), reached)
                }
                Ok(reached) => (Code::Success, String::new(), reached),
                Err(error) => (Code::Permission, format!("cannot open an ICMP socket: {error}"), Vec::new()),
            }
        } else {
            match tokio::time::timeout(timeout, self.answer()).await {
                Ok(Ok(())) => (Code::Success, String::new(), Vec::new()),
                Ok(Err(error)) if is_absence(&error) => (Code::NotRunning, error.to_string(), Vec::new()),
                Ok(Err(error)) => (Code::Generic, error.to_string(), Vec::new()),
                Err(_) => (Code::TimedOut, format!("no answer within {timeout:?}"), Vec::new()),
            }
        };
        Seen { code, reason, reached }
    }

    async fn answer(&self) -> io::Result<()> {
        match self {
            Self::Process { pid_file } => {
                let pid = number_in(pid_file)?;
                let gone = || io::Error::new(io::ErrorKind::NotFound, format!("no process {pid}"));
                started_at(pid).map(|_| ()).ok_or_else(gone)
            }
            Self::Tcp(address) => accept::tcp_accepted(&mut connect(*address).await?).await,
            Self::Http { address, path, host, statuses } => {
                let found = ask(*address, path, host.as_deref()).await?;
                let is_right = statuses.is_empty() && (200..400).contains(&found)
                    || statuses.iter().any(|range| range.contains(&found));
                is_right.then_some(()).ok_or_else(|| io::Error::other(format!("HTTP status {found}")))
            }
            Self::Unix(path) => accept::unix_accepted(&UnixStream::connect(path).await?).await,
            Self::Program(_) | Self::Reach { .. } => Err(io::ErrorKind::Unsupported.into()),
        }
    }
}

/// Nobody is there, rather than somebody who is ill.
fn is_absence(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused)
}

/// The number that a pid file begins with. Who may write there could put a pipe in its place, which would hold this thread
/// up, or a link to a device: a watchdog is armed by whoever opens it. So it is looked at first, and that very file is opened.
pub(crate) fn number_in(pid_file: &Path) -> io::Result<i32> {
    let found = File::options().read(true).custom_flags(libc::O_PATH).open(pid_file)?;
    if !found.metadata()?.is_file() {
        return Err(io::Error::other("the pid file is not a regular file"));
    }
    let itself = format!("/proc/self/fd/{}", found.as_raw_fd());
    let file = File::options().read(true).custom_flags(libc::O_NONBLOCK).open(itself)?;
    let mut text = [0_u8; PID_TEXT_MAX];
    let length = rustix::io::read(&file, &mut text)?;
    let text = String::from_utf8_lossy(&text[..length]);
    let number = text.split_whitespace().next().and_then(|first| first.parse().ok());
    number.ok_or_else(|| io::Error::other("the pid file contains no process id"))
}

async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
    Ok(stream)
}

async fn ask(address: SocketAddr, path: &str, host: Option<&str>) -> io::Result<u16> {
    if [path, host.unwrap_or_default()].iter().any(|text| text.contains(['\r', '\n', ' '])) {
        return Err(io::Error::other("the path or the host contains white space"));
    }
    let mut stream = connect(address).await?;
    let host = host.map_or_else(|| address.to_string(), str::to_owned);
    let question =
        format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: ringbeat\r\nConnection: close\r\n\r\n");
    stream.write_all(question.as_bytes()).await?;
    let mut lines = BufReader::new(stream.take(ANSWER_MAX)).split(b'\n');
    let mut last = None;
    while let Some(line) = lines.next_segment().await? {
        // RFC 9112, section 4: HTTP-version SP status-code SP, then any bytes.
        let line = String::from_utf8_lossy(&line);
        last = line.strip_prefix("HTTP/1.").and_then(|rest| rest.split(' ').nth(1)?.trim().parse().ok());
        // RFC 9110, section 15.2: after these, and their fields, comes the answer itself.
        if !matches!(last, Some(100 | 102..=199)) {
            break;
        }
        while lines.next_segment().await?.is_some_and(|field| !field.trim_ascii().is_empty()) {}
    }
    last.ok_or_else(|| io::Error::other("the reply is not HTTP/1"))
}
