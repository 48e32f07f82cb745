//! Reports a daemon that would not start again, because its host name, node configuration or key has changed under it.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use arc_swap::ArcSwap;
use ringbeat_config::Config;
use ringbeat_health::{Fault, FaultKind};

use super::source;
use crate::faults::FaultObserver;
use crate::sys::host::hostname;

/// A file's inode and the time of its last change, which includes changes of its mode and owner.
type FileStamp = Option<(u64, i64, i64)>;

/// What a start depends on.
#[derive(Debug, PartialEq, Eq)]
struct StartInputs {
    hostname: Option<String>,
    config: FileStamp,
    key: FileStamp,
}

/// Reads the node configuration again whenever one of its inputs has changed.
pub(crate) struct StartWatch {
    path: PathBuf,
    running: Arc<ArcSwap<Config>>,
    seen: StartInputs,
    /// The caller's thread also writes view epochs, so it must not wait for a file.
    reader: Option<JoinHandle<Option<String>>>,
    has_fault: bool,
    observer: FaultObserver,
}

impl StartWatch {
    /// None for a configuration that cannot be read twice, such as a pipe.
    pub(crate) fn new(path: &Path, running: Arc<ArcSwap<Config>>) -> Option<Self> {
        let seen: StartInputs = inputs(path, &running.load());
        path.is_file().then(|| Self {
            path: path.to_owned(),
            running,
            seen,
            reader: None,
            has_fault: false,
            observer: FaultObserver::default(),
        })
    }

    /// To be called every few seconds.
    pub(crate) fn check(&mut self) {
        if let Some(reader) = self.reader.take_if(|reader| reader.is_finished()) {
            let refusal: Option<String> = reader.join().ok().flatten();
            self.has_fault = refusal.is_some();
            self.observer.report(refusal.map(|why| Fault::new(FaultKind::StartRefused).with(why)));
        }
        let running: Arc<Config> = self.running.load_full();
        let now: StartInputs = inputs(&self.path, &running);
        // The cause of a fault may be in a further file, such as the key that an edited configuration names.
        if self.reader.is_none() && (now != self.seen || self.has_fault) {
            self.seen = now;
            let path: PathBuf = self.path.clone();
            let named = thread::Builder::new().name("ringbeat-check".to_owned());
            self.reader = named.spawn(move || refusal(&path, &running)).ok();
        }
    }
}

fn inputs(path: &Path, running: &Config) -> StartInputs {
    let stamp =
        |path: &Path| fs::metadata(path).ok().map(|file| (file.ino(), file.ctime(), file.ctime_nsec()));
    StartInputs { hostname: hostname(), config: stamp(path), key: stamp(running.cluster().authkey()) }
}

fn refusal(path: &Path, running: &Config) -> Option<String> {
    match source::read_again(path) {
        Err(refusal) => Some(refusal.message),
        Ok((next, ..)) => {
            let name: &str = next.own().name();
            let is_other: bool =
                name != running.own().name() && running.nodes().iter().any(|node| node.name() == name);
            is_other.then(|| format!("it would take itself for the node {name}"))
        }
    }
}
