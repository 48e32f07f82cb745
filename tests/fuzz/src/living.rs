//! The ring's own thread as the daemon starts it, over the loopback: what comes over its sockets takes the real way.
//!
//! It is the only node of its view, so whatever programs say comes back to them at once. One for each process, with a port of
//! its own; its folder goes with the thread that asked for it.

use std::cell::OnceCell;
use std::io::{ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ringbeat_client::wire::{self, Answer, Request};
use ringbeat_common::view::View;
use ringbeat_config::Config;
use ringbeat_core::node::messages::{ToReplication, ViewStatus};
use ringbeatd::configuration::keys::{Derived, Keys};
use ringbeatd::messages::{FailoverDoor, RingMessage, inbox};
use ringbeatd::network::{BoundInterface, LinkPath};
use ringbeatd::ring::{RingPlane, Spec};

/// The cluster of its frames.
pub(crate) const CLUSTER: u64 = 9;
/// Longer than this nobody may have to wait for an answer, however busy the machine is.
const PATIENCE: Duration = Duration::from_secs(20);

/// The thread, and where it listens.
pub(crate) struct Living {
    _plane: RingPlane,
    _folder: tempfile::TempDir,
    path: PathBuf,
    /// The port of its only link.
    pub(crate) port: u16,
}

thread_local! {
    static LIVING: OnceCell<Living> = const { OnceCell::new() };
}

/// Does something with it; the first one starts it.
pub(crate) fn with<T>(work: impl FnOnce(&Living) -> T) -> T {
    LIVING.with(|living| work(living.get_or_init(Living::start)))
}

impl Living {
    fn start() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        // Below those that the kernel gives to whoever asks for any.
        let port = 20_000 + (std::process::id() % 12_000) as u16;
        let (control, state) = (folder.path().join("control.sock"), folder.path());
        let text = format!(
            "[cluster]\nname = \"fuzz\"\ncontrol = {control:?}\nstate = {state:?}\n[ring]\ncipher = \"none\"\nport = {port}\n\
             [[link]]\nid = 0\ninterface = \"lo\"\nnetwork = \"127.0.0.0/8\"\n\
             [[node]]\nid = 1\nname = \"n1\"\naddresses = [\"127.0.0.1\"]\n\
             [[node]]\nid = 2\nname = \"n2\"\naddresses = [\"127.0.0.2\"]\n"
        );
        let config = Config::parse(&text, "fuzz.toml", Some("n1")).unwrap_or_else(|error| panic!("{error}"));
        let path = LinkPath {
            id: 0,
            interface: Some(BoundInterface { name: "lo".to_owned(), ifindex: 1 }),
            own: [127, 0, 0, 1].into(),
            peers: vec![(1, [127, 0, 0, 2].into())],
        };
        let used = Derived { cluster_id: CLUSTER, frame_key: [1, 2], message_key: [3, 4], ring_key: [3; 32] };
        let keys = Keys { used, next: None, former: None };
        let failover = FailoverDoor(inbox().expect("an eventfd").0);
        let spec = Spec {
            committed: None,
            config: &config,
            in_force: None,
            paths: vec![path],
            keys: &keys,
            incarnation: 1,
            ceiling: 0,
            resumed: Default::default(),
            main: inbox().expect("an eventfd").0,
            failover,
        };
        let plane = RingPlane::start(&spec, || None, || None).unwrap_or_else(|error| panic!("{error}"));
        plane.send(RingMessage::Accepted { slot: 1, incarnation: 2 });
        plane
            .send(RingMessage::Node(ToReplication::Form(View::new(1, 0, 1, 5000, 1), ViewStatus::default())));
        let path = ringbeat_client::socket_beside(config.cluster().control());
        Self { _plane: plane, _folder: folder, path, port }
    }

    /// A program says all this and no more; gives what it was told until the daemon let it go.
    pub(crate) fn converse(&self, said: &[u8]) -> Vec<Answer> {
        let mut stream = UnixStream::connect(&self.path).expect("the daemon listens");
        stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        stream.set_write_timeout(Some(PATIENCE)).expect("a timeout");
        // It may have hung up in the midst of it.
        let _ = stream.write_all(said);
        let _ = stream.shutdown(std::net::Shutdown::Write);
        let (mut heard, mut chunk) = (BytesMut::new(), [0; 16 << 10]);
        loop {
            match stream.read(&mut chunk) {
                Ok(0) => break,
                Ok(length) => heard.extend_from_slice(&chunk[..length]),
                Err(error) if error.kind() == ErrorKind::ConnectionReset => break,
                // libFuzzer's alarm.
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => panic!("the daemon neither answers nor hangs up: {error}"),
            }
        }
        let frames = std::iter::from_fn(|| wire::next(&mut heard).expect("a frame of the protocol"));
        let read = |frame: Bytes| Answer::read(frame).expect("an answer of the protocol");
        frames.map(read).collect()
    }

    /// Once this has come back, all that had arrived before is done.
    pub(crate) fn settle(&self) {
        let answers = self.converse(&requests(&[Request::Hello { version: wire::VERSION }, Request::List]));
        let [Answer::Welcome { .. }, Answer::Listing { .. }] = &answers[..] else {
            panic!("the next program is not served: {answers:?}");
        };
    }
}

/// Requests as a program sends them.
pub(crate) fn requests(all: &[Request]) -> Vec<u8> {
    let mut bytes = BytesMut::new();
    all.iter().for_each(|request| request.put(&mut bytes));
    bytes.to_vec()
}
