//! Resolves the host names among the nodes' addresses, on a thread of its own: a lookup can block for many seconds.
//!
//! The last answer for each name is kept in the file `hosts` of the state folder, as lines `NAME ADDRESS...`. It stands
//! until a later lookup succeeds, so a node starts and runs through a DNS outage.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, ToSocketAddrs as _};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use arc_swap::ArcSwap;
use ringbeat_config::{Config, NodeAddress};
use ringbeat_health::{Fault, FaultKind};
use ringbeat_mailbox::Wake;

use crate::disk::persist::StateFile;
use crate::faults::FaultObserver;

/// Between two lookups of a name that has an answer.
const REFRESH: Duration = Duration::from_secs(10);
/// The same for a name that has none.
const RETRY: Duration = Duration::from_millis(500);

/// The last answers, by name.
pub(super) type HostAnswers = BTreeMap<String, BTreeSet<IpAddr>>;

/// The names of a configuration, and their last answers.
#[derive(Clone)]
pub(super) struct HostResolver {
    names: Arc<ArcSwap<BTreeSet<String>>>,
    is_started: bool,
    answers: Arc<Mutex<HostAnswers>>,
    path: PathBuf,
}

impl HostResolver {
    /// Begins with the answers of the last daemon.
    pub(super) fn open(config: &Config) -> Self {
        let path = config.cluster().state().join("hosts");
        let answers = Arc::new(Mutex::new(parse(&fs::read_to_string(&path).unwrap_or_default())));
        let resolver = Self { names: Arc::default(), is_started: false, answers, path };
        resolver.set_names(config);
        resolver
    }

    /// Resolves the names of this configuration from now on.
    pub(super) fn set_names(&self, config: &Config) {
        let addresses = config.nodes().iter().flat_map(|node| node.addresses());
        let names = addresses.filter(|it| matches!(it, NodeAddress::Host(_))).map(ToString::to_string);
        let names: BTreeSet<String> = names.collect();
        self.answers().retain(|name, _| names.contains(name));
        self.names.store(Arc::new(names));
    }

    pub(super) fn answers(&self) -> MutexGuard<'_, HostAnswers> {
        self.answers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts the thread, if there are names and it does not run yet. A new answer writes `wake`.
    pub(super) fn start(&mut self, wake: &Wake) -> io::Result<()> {
        if self.is_started || self.names.load().is_empty() {
            return Ok(());
        }
        let (resolver, wake) = (self.clone(), wake.clone());
        thread::Builder::new().name("ringbeat-dns".to_owned()).spawn(move || resolver.run(&wake))?;
        self.is_started = true;
        Ok(())
    }

    fn run(&self, wake: &Wake) {
        let (mut refresh_at, mut failing) = (Instant::now(), BTreeSet::new());
        let observer = FaultObserver::default();
        loop {
            let is_refresh = Instant::now() >= refresh_at;
            let names: Arc<BTreeSet<String>> = self.names.load_full();
            for name in names.iter() {
                if !is_refresh && self.answers().contains_key(name) {
                    continue;
                }
                match (name.as_str(), 0).to_socket_addrs() {
                    Ok(found) => {
                        failing.remove(name);
                        self.take(name, found.map(|address| address.ip()).collect(), wake);
                    }
                    Err(error) if failing.insert(name.clone()) => {
                        tracing::warn!(name, %error, "a node's host name does not resolve; its last address, if any, is used");
                    }
                    Err(_) => {}
                }
            }
            observer.report(
                failing.intersection(&names).map(|name| Fault::new(FaultKind::NameUnresolved).about(name)),
            );
            if is_refresh {
                refresh_at = Instant::now() + REFRESH;
            }
            thread::sleep(RETRY);
        }
    }

    fn take(&self, name: &str, mut found: BTreeSet<IpAddr>, wake: &Wake) {
        let mut answers = self.answers();
        // With DNS down, some resolvers still answer the own name with a loopback or link-local address.
        if found.iter().all(is_local) && answers.get(name).is_some_and(|known| !known.iter().all(is_local)) {
            found.clear();
        }
        if found.is_empty() || answers.get(name) == Some(&found) {
            return;
        }
        tracing::info!(name, addresses = ?found, "a node's host name has new addresses");
        answers.insert(name.to_owned(), found);
        let text = text_of(&answers);
        drop(answers);
        wake.signal();
        if let Err(error) = StateFile::durable(&self.path).write(&text) {
            tracing::warn!(path = %self.path.display(), %error, "cannot save host names; the next start needs DNS");
        }
    }
}

/// Whether an address can mean something on this host only. Debian gives the host's own name 127.0.1.1.
pub(super) fn is_local(address: &IpAddr) -> bool {
    address.is_loopback()
        || address.is_unspecified()
        || matches!(address, IpAddr::V6(v6) if v6.is_unicast_link_local())
}

fn parse(text: &str) -> HostAnswers {
    let entry = |line: &str| {
        let mut words = line.split_whitespace();
        let name = words.next()?.to_owned();
        let addresses: BTreeSet<IpAddr> = words.map(|word| word.parse().ok()).collect::<Option<_>>()?;
        (!addresses.is_empty()).then_some((name, addresses))
    };
    text.lines().filter_map(entry).collect()
}

fn text_of(answers: &HostAnswers) -> String {
    let line = |(name, addresses): (&String, &BTreeSet<IpAddr>)| {
        addresses.iter().fold(name.clone(), |line, address| format!("{line} {address}")) + "\n"
    };
    answers.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_answers_are_read_back_and_damaged_lines_are_not() {
        let text = "a.example 192.0.2.1 2001:db8::1\nb 192.0.2.2\n";
        assert_eq!(text_of(&parse(text)), text);
        assert_eq!(text_of(&parse(&format!("c 192.0.2\nd\n\n{text}"))), text);
    }
}
