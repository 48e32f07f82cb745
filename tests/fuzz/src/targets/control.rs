//! The control socket: each line is answered by one line of JSON, or the client is told why and let go.

use std::cell::OnceCell;
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use ringbeat_config::{Config, KeyFiles};
use ringbeat_control::{ErrorReply, RESPONSE_BYTES_MAX, Request, Response, code};
use ringbeatd::configuration::keys::KeySource;
use ringbeatd::control::server::{Asks, Reply, start};
use ringbeatd::control::state::validation::ProposalValidator;
use ringbeatd::messages::{FailoverDoor, StateDoor, inbox};
use ringbeatd::meter::Meter;
use ringbeatd::plane::cell_reader::CellReader;

/// Longer than this nobody may have to wait, however busy the machine is.
const PATIENCE: Duration = Duration::from_secs(20);

/// The main loop's part: it answers with nothing, or that it cannot.
fn answer(mut asks: Asks) {
    while let Some(ask) = asks.queue.blocking_recv() {
        let reply = match ask.request {
            Request::Link => Reply::Links(Vec::new()),
            Request::Peers => Reply::Peers(Vec::new(), Vec::new()),
            _ => Reply::Error(ErrorReply::new(code::WRONG_STATE, "nobody is at home")),
        };
        // Whoever asked may have gone.
        let _ = ask.reply.send(reply);
    }
}

/// Where the socket is, and its folder, which goes with the thread that asked for it.
struct Served {
    path: PathBuf,
    _folder: tempfile::TempDir,
}

thread_local! {
    static SERVED: OnceCell<Served> = const { OnceCell::new() };
}

fn serve() -> Served {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("control.sock");
    let text = format!(
        "[cluster]\nname = \"fuzz\"\nstate = {:?}\n[[link]]\nid = 0\ninterface = \"hb0\"\nnetwork = \"10.77.0.0/24\"\n\
         [[node]]\nid = 1\nname = \"n1\"\naddresses = [\"10.77.0.1\"]\n\
         [[node]]\nid = 2\nname = \"n2\"\naddresses = [\"10.77.0.2\"]\n",
        folder.path()
    );
    let config = Config::parse(&text, "ringbeat.toml", Some("n1")).expect("a valid configuration");
    let (_, events) = ringbeatd::frontend::events::open(&config).expect("a thread");
    // No key is there: who asks to read them is told so.
    let keys = KeySource { files: KeyFiles::of(&folder.path().join("authkey")), cluster: "fuzz".to_owned() };
    let (failover, unread) = inbox().expect("an eventfd");
    let (failover, wake) = (FailoverDoor(failover), unread.wake);
    drop(unread.mailbox);
    let state = StateDoor::without_ring();
    let validator = (ProposalValidator::new(&config, &path.with_extension("toml"), None), None);
    let successor: ringbeatd::process::stop::SuccessorCheck = std::sync::Arc::new(|| Ok(0));
    let running = std::sync::Arc::new(std::sync::Arc::new(config).into());
    let meter = Meter::start(running, CellReader::Socket(Default::default())).expect("a thread");
    let asks =
        start(&path, events, keys, state, (validator.0, validator.1, successor), (failover, meter), &wake)
            .expect("a socket");
    std::thread::spawn(move || answer(asks));
    Served { path, _folder: folder }
}

pub(super) fn run(input: &[u8]) {
    let stream = SERVED.with(|served| UnixStream::connect(&served.get_or_init(serve).path));
    let mut stream = stream.expect("the daemon listens");
    stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    // It may have hung up in the midst of it.
    let _ = stream.write_all(input);
    let _ = stream.shutdown(std::net::Shutdown::Write);
    let asked = input.iter().filter(|byte| **byte == b'\n').count();
    let mut answered = 0;
    for line in BufReader::new(stream).split(b'\n') {
        let line = match line {
            Ok(line) => line,
            Err(error) if error.kind() == ErrorKind::ConnectionReset => break,
            Err(error) => panic!("the daemon neither answers nor hangs up: {error}"),
        };
        assert!(line.len() < RESPONSE_BYTES_MAX, "{} bytes", line.len());
        let _: Response<serde_json::Value> = serde_json::from_slice(&line).expect("one answer in a line");
        answered += 1;
    }
    // A line that is too long is answered before its end.
    assert!(answered <= asked + 1, "{answered} answers to {asked} lines");
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let requests = [
        Request::Status,
        Request::Link,
        Request::Peers,
        Request::Stats,
        Request::Events { follow: false, since: Some(3), limit: None },
        Request::Events { follow: true, since: None, limit: Some(2) },
        Request::EventLog,
        Request::Reload { dry_run: true },
        Request::Handover { ms: 900 },
    ];
    let mut lines: Vec<Vec<u8>> = requests.iter().filter_map(|one| serde_json::to_vec(one).ok()).collect();
    for operation in
        [r#""stop_cluster""#, r#"{"drill":{"resource":"db","node":"n2"}}"#, r#"{"recover":{"off":["n2"]}}"#]
    {
        lines.push(
            format!(r#"{{"request":"admin","action":"begin","author":"a","operation":{operation}}}"#)
                .into_bytes(),
        );
    }
    lines.iter_mut().for_each(|line| line.push(b'\n'));
    lines.push(lines.concat());
    lines
}
