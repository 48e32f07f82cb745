//! The threads that ask the daemon for `ringbeat top`, and run its commands. Each ends when the screen is closed.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::Duration;

use ringbeat_admin::measure::{NodeHearing, NodeHistory};
use ringbeat_control::{Client, ClientError, MeasureRequest, SnapshotUpdate};

use super::model::{ClusterNews, EVENTS_KEPT, Job, News};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::mon::RECONNECT;
use crate::mon::addresses::AddressLabels;
use crate::terminal::Feed;

/// The meters sample once a second.
const METER_POLL: Duration = Duration::from_secs(1);

pub(super) struct Feeds {
    feed: Feed<News>,
    config: PathBuf,
    socket: PathBuf,
    history: (Sender<MeasureRequest>, Option<MeasureRequest>),
}

impl Feeds {
    pub(super) fn start(cluster: &Cluster<'_>, feed: Feed<News>) -> io::Result<Self> {
        let (config, output): (PathBuf, _) = (cluster.config.into(), cluster.output);
        let [snapshots, events, matrix, history] = [(); 4].map(|()| cluster.socket.to_owned());
        let (wishes, wanted) = channel();
        feed.spawn(move |feed| {
            follow_snapshots(&Cluster { config: &config, socket: &snapshots, output }, &feed)
        })?;
        feed.spawn(|feed| tick(&feed))?;
        feed.spawn(move |feed| follow_events(&events, &feed))?;
        feed.spawn(move |feed| poll_matrix(&matrix, &feed))?;
        feed.spawn(move |feed| poll_history(&history, &wanted, &feed))?;
        Ok(Self {
            feed,
            config: cluster.config.into(),
            socket: cluster.socket.into(),
            history: (wishes, None),
        })
    }

    pub(super) fn want_history(&mut self, request: MeasureRequest) {
        if self.history.1.replace(request.clone()).as_ref() != Some(&request) {
            _ = self.history.0.send(request);
        }
    }

    /// Runs this program again, so that a key does exactly what its command does.
    pub(super) fn run(&self, job: Job) {
        let mut command = Command::new("/proc/self/exe");
        command
            .arg("--config")
            .arg(&self.config)
            .arg("--socket")
            .arg(&self.socket)
            .args(job.arguments())
            .stdin(Stdio::null());
        _ = self.feed.spawn(move |feed| {
            let (has_succeeded, text): (bool, String) = match command.output() {
                Ok(output) => (
                    output.status.success(),
                    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
                ),
                Err(error) => (false, format!("cannot run the command: {error}")),
            };
            feed.send(News::JobEnded { job, has_succeeded, text })
        });
    }
}

fn follow_snapshots(cluster: &Cluster<'_>, feed: &Feed<News>) -> Option<()> {
    let mut labels = AddressLabels::default();
    let failed = |error: ClientError| News::Cluster(Err(Failure::from(error).message()));
    loop {
        match Client::connect(cluster.socket) {
            Ok(client) => {
                for update in client.follow_updates() {
                    feed.send(match update {
                        Ok(SnapshotUpdate::Changed(snapshot)) => {
                            let addresses = labels.current(cluster, &snapshot).clone();
                            News::Cluster(Ok(Box::new(ClusterNews { snapshot: *snapshot, addresses })))
                        }
                        Ok(SnapshotUpdate::Unchanged(readings)) => News::Readings(readings),
                        Err(error) => failed(error),
                    })?;
                }
            }
            Err(error) => feed.send(failed(error))?,
        }
        thread::sleep(RECONNECT);
    }
}

fn tick(feed: &Feed<News>) -> Option<()> {
    loop {
        thread::sleep(Duration::from_secs(1));
        feed.send(News::Tick)?;
    }
}

/// `follow_snapshots` reports errors.
fn follow_events(socket: &Path, feed: &Feed<News>) -> Option<()> {
    loop {
        let events = Client::connect(socket).and_then(|client| client.follow(None, Some(EVENTS_KEPT as u32)));
        for (position, event) in events.into_iter().flatten().flatten().enumerate() {
            feed.send(News::Event { event: Box::new(event), is_first: position == 0 })?;
        }
        thread::sleep(RECONNECT);
    }
}

fn ask<T: serde::de::DeserializeOwned>(socket: &Path, request: &MeasureRequest) -> BTreeMap<String, T> {
    Client::connect(socket).and_then(|mut client| request.ask(&mut client)).unwrap_or_default()
}

fn poll_matrix(socket: &Path, feed: &Feed<News>) -> Option<()> {
    loop {
        let mut rows: BTreeMap<String, NodeHearing> = ask(socket, &MeasureRequest::Links { is_local: false });
        // This node's own row needs no ring.
        rows.extend(ask(socket, &MeasureRequest::Links { is_local: true }));
        feed.send(News::Matrix(rows))?;
        thread::sleep(METER_POLL);
    }
}

fn poll_history(socket: &Path, wanted: &Receiver<MeasureRequest>, feed: &Feed<News>) -> Option<()> {
    let mut request: MeasureRequest = wanted.recv().ok()?;
    loop {
        request = wanted.try_iter().last().unwrap_or(request);
        let history: Option<NodeHistory> = ask(socket, &request).into_values().next();
        feed.send(News::History(request.clone(), history))?;
        match wanted.recv_timeout(METER_POLL) {
            Ok(next) => request = next,
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return None,
        }
    }
}
