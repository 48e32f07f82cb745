//! Busy loops, floods, dead links and missing privileges.

use std::{
    os::unix::process::ExitStatusExt as _,
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use ringbeat_common::frame::Kind;
use ringbeat_lab::{Lab, Node, PacketSocket, StartOptions};

use super::forge::{Forger, drops, packet};

/// Busy loops above everything but the daemons that may be real-time, one a core.
///
/// They end by themselves at their CPU limit, which needs nobody to be scheduled.
pub(crate) struct Hogs(Vec<Child>);

impl Hogs {
    /// How long they run: CPU seconds, of which each core has one a second less the kernel's reserve.
    const SECONDS: u64 = 4;

    pub(crate) fn start() -> Result<Self> {
        let mut hogs = Self(Vec::new());
        let script = format!("ulimit -t {}; while :; do :; done", Self::SECONDS);
        for _ in 0..thread::available_parallelism()?.get() {
            let hog =
                Command::new("chrt").args(["-f", "50", "sh", "-c", &script]).stdin(Stdio::null()).spawn();
            hogs.0.push(hog.context("cannot start a hog (Debian: apt-get install util-linux)")?);
        }
        Ok(hogs)
    }

    /// Waits until they have had their time.
    pub(crate) fn end(mut self) -> Result<()> {
        for hog in &mut self.0 {
            let status = hog.wait()?;
            ensure!(status.signal().is_some(), "a hog was no hog: {status}");
        }
        Ok(())
    }
}

impl Drop for Hogs {
    fn drop(&mut self) {
        for hog in &mut self.0 {
            // Ended already is as good.
            let _ = hog.kill();
            let _ = hog.wait();
        }
    }
}

/// Well-formed frames with a bad tag for link 0 of n1, as fast as this machine can make them: how many were sent in a second,
/// and how many dropped.
pub(crate) fn flood_n1(lab: &Lab) -> Result<(u64, u64)> {
    const SECONDS: u64 = 3;
    let (n1, n3) = (lab.node("n1")?, lab.node("n3")?);
    let mut frame = Forger::new(&n1)?.frame(Kind::Probe, &n3, &n1, 0)?;
    frame.set_sequence(1 << 40);
    frame.set_tag(7);
    let bytes = packet(&n3, &n1, 0, &frame.to_bytes())?;
    let port = lab.node("switch")?;
    let sockets = [port.packets("n1l0")?, port.packets("n1l0")?];
    let before = drops(&n1, 0)?.get("forged").copied().unwrap_or(0);
    let sent = AtomicU64::new(0);
    let begin = Instant::now();
    thread::scope(|scope| {
        let senders: Vec<_> = sockets
            .iter()
            .map(|socket| scope.spawn(|| pour(socket, &bytes, begin, SECONDS, &sent)))
            .collect();
        senders
            .into_iter()
            .try_for_each(|sender| sender.join().map_err(|_| anyhow::anyhow!("a sender panicked"))?)
    })?;
    let took = begin.elapsed().as_secs_f64();
    thread::sleep(Duration::from_millis(200));
    let dropped = drops(&n1, 0)?.get("forged").copied().unwrap_or(0) - before;
    let rate = |count: u64| (count as f64 / took) as u64;
    Ok((rate(sent.load(Ordering::Relaxed)), rate(dropped)))
}

/// Sends one packet over and over until the time is up.
fn pour(socket: &PacketSocket, bytes: &[u8], begin: Instant, seconds: u64, sent: &AtomicU64) -> Result<()> {
    let batch = [bytes; 64];
    while begin.elapsed() < Duration::from_secs(seconds) {
        match socket.send_many(&batch) {
            Ok(count) => sent.fetch_add(count as u64, Ordering::Relaxed),
            // The ring of the wire is full.
            Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => continue,
            Err(error) => return Err(error.into()),
        };
    }
    Ok(())
}

/// The configuration with the heartbeat addresses of both exchanged.
pub(crate) fn exchanged(lab: &Lab, one: &Node<'_>, other: &Node<'_>, mut text: String) -> Result<String> {
    for link in 0..lab.spec().links {
        let (here, there) = (format!("\"{}\"", one.address(link)?), format!("\"{}\"", other.address(link)?));
        text = text.replace(&here, "\"here\"").replace(&there, &here).replace("\"here\"", &there);
    }
    Ok(text)
}

/// Sets interfaces of a node up or down, all in one go.
pub(crate) fn set_links(node: &Node<'_>, links: &[u8], state: &str) -> Result<()> {
    let script: Vec<String> = links.iter().map(|link| format!("ip link set hb{link} {state}")).collect();
    let output = node.output("sh", &["-ec", &script.join("\n")])?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Without the rights that kernel programs and their maps need.
pub(crate) fn without_bpf() -> StartOptions {
    let without = "--bounding-set=-bpf,-perfmon,-sys_admin,-net_admin";
    StartOptions { prefix: vec!["setpriv".to_owned(), without.to_owned()], ..StartOptions::default() }
}
