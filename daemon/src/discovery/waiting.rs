//! The time before there is a list to run: the daemon answers systemd, signals and the control socket.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use ringbeat_control::{ErrorReply, Request, RequestLines, Response, code, encode, parse_request};
use ringbeat_core::node::state_files::RuntimeFile;

use super::Service;
use crate::configuration::corosync_conf;
use crate::disk::persist;
use crate::process::exit::{Exit, Refusal};
use crate::process::stop::{self, Stop};
use crate::sys::listener;

const POLL: Duration = Duration::from_millis(20);
const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);
/// Clients served at a time.
const CLIENTS_MAX: usize = 16;

/// Waits until the worker has chosen a list. Returns false if a signal came first.
pub(super) fn wait(service: &Service, conf: &Path, socket: &Path, signals: &Stop) -> Result<bool, Refusal> {
    if service.worker().choose() {
        return Ok(true);
    }
    let _lock = persist::lock_file(&RuntimeFile::Lock.beside(socket))?;
    let listener = listener::listen(socket).map_err(|error| {
        Refusal::because(
            Exit::Failed,
            format!("cannot open the control socket {}: {error}", socket.display()),
        )
    })?;
    corosync_conf::link(Some(conf), socket);
    // A node must be able to boot while it waits for an administrator.
    let status = || format!("{} ({})", super::report::warnings(&service.worker()).join("; "), conf.display());
    stop::notify_ready(&status());
    let mut clients = Vec::new();
    let has_list = loop {
        if signals.take() {
            break false;
        }
        if service.worker().choose() {
            break true;
        }
        signals.set_status(status);
        clients.retain(|client: &std::thread::JoinHandle<_>| !client.is_finished());
        if clients.len() < CLIENTS_MAX
            && let Ok((stream, _)) = listener.accept()
        {
            clients.extend(
                std::thread::Builder::new().name("ringbeat-ctl".to_owned()).spawn(|| converse(stream)),
            );
        } else {
            std::thread::sleep(POLL);
        }
    };
    let _ = std::fs::remove_file(socket);
    Ok(has_list)
}

fn converse(mut stream: UnixStream) -> io::Result<()> {
    stream.set_read_timeout(Some(CLIENT_TIMEOUT))?;
    stream.set_write_timeout(Some(CLIENT_TIMEOUT))?;
    let (mut lines, mut chunk) = (RequestLines::new(), [0; 4096]);
    loop {
        let answer = match lines.next_line() {
            Err(error) => return stream.write_all(&encode(&Response::<()>::Error(error))),
            Ok(None) => match stream.read(&mut chunk)? {
                0 => return Ok(()),
                length => {
                    lines.push(&chunk[..length]);
                    continue;
                }
            },
            Ok(Some(line)) => parse_request(line).and_then(|request| match request {
                Request::Discovery { step } => super::answer(&step, None),
                _ => Err(ErrorReply::new(
                    code::WRONG_STATE,
                    format!("ringbeatd has not joined a cluster yet: {}", super::warnings().join("; ")),
                )),
            }),
        };
        stream.write_all(&encode(&Response::from(answer)))?;
        if super::SERVICE
            .get()
            .is_some_and(|it| it.worker().machine.as_ref().is_some_and(|it| it.running().is_some()))
        {
            // The daemon's own socket takes over.
            return Ok(());
        }
    }
}
