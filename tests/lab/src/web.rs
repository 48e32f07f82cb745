//! A small web server for the cluster to run behind an address: it says on which node it is, and ends when it is asked to.
//!
//! Deliberately not here: anything that takes time to start. What is measured is how soon the cluster starts it.

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{SocketAddr, TcpListener, TcpStream},
    time::Duration,
};

use anyhow::{Context as _, Result};

use crate::Lab;

/// What a client asks for to see the process die.
pub const DIE: &str = "/die";
/// And to hear which process it is.
pub const PROCESS: &str = "/process";
/// And to get no answer, on a connection that stays open.
pub(crate) const HOLD: &str = "/hold";
/// A client that says nothing for so long is let go.
const PATIENCE: Duration = Duration::from_secs(1);

/// The address of the shop, and its port.
pub const ADDRESS: &str = "10.78.0.77";
/// The web server's TCP port.
pub const PORT: u16 = 8080;
/// A client waits no longer for an answer.
const MUTE: Duration = Duration::from_millis(200);

/// A desired state with the address alone.
pub fn address() -> String {
    format!(
        r#"[cluster]
stonith_enabled = false

[[resource]]
name = "address"
kind = "address"
parameters = {{ address = "{ADDRESS}/24", interface = "svc0" }}
"#
    )
}

/// A desired state with this server behind an address of its own.
pub fn shop() -> Result<String> {
    let program = crate::lab::program("ringbeat-lab")?;
    let program = program.to_str().context("a path in UTF-8")?;
    Ok(format!(
        r#"{}
[[resource]]
name = "web"
kind = "service"
parameters = {{ command = ["{program}", "serve", "0.0.0.0:{PORT}"] }}

[[group]]
name = "shop"
members = ["address", "web"]
"#,
        address()
    ))
}

/// What the shop says to a client's request for this path: the name of its node; none if nobody answers.
pub fn ask(lab: &Lab, path: &str) -> Result<Option<String>> {
    lab.client().in_network(|| request(path))?
}

/// The same, from the network that the caller is in.
pub(crate) fn request(path: &str) -> Result<Option<String>> {
    let address: SocketAddr = format!("{ADDRESS}:{PORT}").parse()?;
    let Ok(mut stream) = TcpStream::connect_timeout(&address, MUTE) else { return Ok(None) };
    stream.set_read_timeout(Some(MUTE))?;
    let mut text = String::new();
    // In one piece: a server that closes before it has read the rest breaks the connection off.
    let is_asked = stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).is_ok();
    if !is_asked || stream.read_to_string(&mut text).is_err() {
        return Ok(None);
    }
    Ok(text.lines().last().map(str::to_owned).filter(|line| !line.is_empty()))
}

/// Serves until it is ended.
pub fn serve(address: SocketAddr) -> Result<()> {
    let node = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let listener = TcpListener::bind(address)?;
    let mut held = Vec::new();
    for stream in listener.incoming().flatten() {
        // One after the other: each takes microseconds, and a bad client a second at the most.
        let _ = answer(&stream, &node, &mut held);
    }
    Ok(())
}

fn answer(mut stream: &TcpStream, node: &str, held: &mut Vec<TcpStream>) -> Result<()> {
    stream.set_read_timeout(Some(PATIENCE))?;
    let mut lines = BufReader::new(stream).lines();
    let first = lines.next().transpose()?.unwrap_or_default();
    while lines.next().transpose()?.is_some_and(|line| !line.is_empty()) {}
    let body = match first.split(' ').nth(1) {
        Some(DIE) => std::process::abort(),
        Some(HOLD) => {
            held.push(stream.try_clone()?);
            return Ok(());
        }
        Some(PROCESS) => format!("{}\n", std::process::id()),
        _ => format!("{node}\n"),
    };
    let head = format!("HTTP/1.0 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", body.len());
    stream.write_all((head + &body).as_bytes())?;
    Ok(())
}
