//! Compares Ringbeat's resources with Pacemaker's: before each change of ours, and every second for changes of theirs.
//!
//! The CIB is read from Pacemaker's file, so the comparison also holds while Pacemaker is stopped or restarting.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwap;
use ringbeat_admin::stored;
use ringbeat_agents::describe_ocf_agent;
use ringbeat_agents::metadata::Parameter;
use ringbeat_config::Config;
use ringbeat_control::text::printable;
use ringbeat_health::{Fault, FaultKind};
use ringbeat_policy::desired::{Desired, Notes};

use super::cib;
use super::claims::{self, Inventory, ManagedResource, Overlap, Subject};
use crate::faults::FaultObserver;
use crate::messages::StateDoor;

const CIB_PATH: &str = "/var/lib/pacemaker/cib/cib.xml";
const OCF_ROOT: &str = "/usr/lib/ocf";
/// A larger CIB is not parsed, because the daemon's memory is locked.
const CIB_BYTES_MAX: u64 = 8 << 20;
const INTERVAL: Duration = Duration::from_secs(1);
/// Conflicts that one message or one status lists.
const LISTED_MAX: usize = 10;
/// An agent that contains one of these talks to Pacemaker's daemons, past Ringbeat's replacements of its tools.
const DIRECT_CALLS: [&str; 2] = ["/usr/sbin/attrd_updater", "stonith_admin"];
const HINT: &str = "delete one of the two, or make it unmanaged";

/// The comparison, shared by its thread and the control socket.
#[derive(Clone)]
pub struct OverlapCheck(Arc<SharedState>);

struct SharedState {
    /// The `[[address]]` entries.
    addresses: ArcSwap<Vec<ManagedResource>>,
    /// The parameters of OCF agents, by their paths.
    described: Mutex<BTreeMap<PathBuf, Vec<Parameter>>>,
    faults: FaultObserver,
}

impl OverlapCheck {
    pub(super) fn spawn(config: &Config, state: StateDoor) -> io::Result<Self> {
        let shared = Arc::new(SharedState {
            addresses: ArcSwap::from_pointee(addresses(config)),
            described: Mutex::default(),
            faults: FaultObserver::default(),
        });
        let theirs = Arc::clone(&shared);
        std::thread::Builder::new().name("ringbeat-cib".to_owned()).spawn(move || theirs.watch(&state))?;
        Ok(Self(shared))
    }

    /// Follows a reload.
    pub fn reconfigure(&self, config: &Config) {
        self.0.addresses.store(Arc::new(addresses(config)));
    }

    /// The conflicts that a change of the cluster configuration would add, on one line. Blocks.
    pub fn added_by(&self, before: &str, after: &str) -> Option<String> {
        // An unreadable CIB is a warning, and must not block every change.
        let theirs = read_cib().ok()??;
        let mut added = self.0.conflicts(&self.0.inventory(after), &theirs);
        if !added.is_empty() {
            added = &added - &self.0.conflicts(&self.0.inventory(before), &theirs);
        }
        (!added.is_empty()).then(|| format!("{} (compared with {CIB_PATH})", listed(added).join(". ")))
    }
}

fn addresses(config: &Config) -> Vec<ManagedResource> {
    let resource =
        |address| ManagedResource { name: "[[address]]".to_owned(), subject: Subject::Address(address) };
    config.services().iter().map(|entry| resource(entry.address())).collect()
}

impl SharedState {
    fn watch(&self, state: &StateDoor) {
        let mut addresses = self.addresses.load_full();
        let (mut text, mut ours, mut compared) = (String::new(), self.inventory(""), None);
        loop {
            let now = state.now();
            let entry = now.committed.as_ref().or_else(|| now.history.entries().iter().last());
            let current = entry.map(|entry| entry.change.text()).unwrap_or_default();
            let current = Notes::split(&current).0;
            let file = fs::metadata(CIB_PATH).ok().map(|it| (it.ino(), it.mtime(), it.mtime_nsec()));
            if file.is_some() && (current != text || !Arc::ptr_eq(&addresses, &self.addresses.load())) {
                addresses = self.addresses.load_full();
                (text, ours, compared) = (current.to_owned(), self.inventory(current), None);
            }
            if compared != Some(file) {
                compared = Some(file);
                self.faults.report(
                    self.compare(&ours)
                        .iter()
                        .map(|text| Fault::new(FaultKind::PacemakerOverlap).about(text)),
                );
            }
            std::thread::sleep(INTERVAL);
        }
    }

    fn compare(&self, ours: &Inventory) -> Vec<String> {
        if ours.resources.is_empty() && !ours.fences {
            return Vec::new();
        }
        let theirs = match read_cib() {
            Ok(Some(theirs)) => theirs,
            Ok(None) => return Vec::new(),
            Err(error) => {
                let text =
                    format!("cannot compare Ringbeat's resources with Pacemaker's: {CIB_PATH}: {error}");
                return vec![printable(&text).into_owned()];
            }
        };
        let mut warnings = listed(self.conflicts(ours, &theirs));
        // No reason for a refusal: neither manager accepts the other's fencing as proof.
        if ours.fences && theirs.fences {
            let text = "Ringbeat and Pacemaker both fence, so a failed node may be fenced twice; keep the resources \
                        that need fencing, and the fence devices, in one of them";
            warnings.push(text.to_owned());
        }
        warnings
    }

    /// A text that this version cannot parse is reported elsewhere.
    fn inventory(&self, text: &str) -> Inventory {
        let desired = stored::parse(Notes::split(text).0)
            .ok()
            .filter(|it: &Desired| it.migration.is_none())
            .unwrap_or_default();
        let mut inventory = Inventory::of(&desired);
        inventory.resources.extend(self.addresses.load().iter().cloned());
        inventory
    }

    fn conflicts(&self, ours: &Inventory, theirs: &Inventory) -> BTreeSet<String> {
        let overlaps = claims::overlaps(ours, theirs, |provider, agent| self.describe(provider, agent));
        let sentence = |Overlap { ours, theirs, label }| {
            format!("Ringbeat's {ours} and Pacemaker's {theirs} both manage {label}; {HINT}")
        };
        let mut conflicts: BTreeSet<String> = overlaps.into_iter().map(sentence).collect();
        // A CIB without resources may be a leftover of the package's installation.
        for (provider, agent) in ours.agents().into_iter().filter(|_| !theirs.resources.is_empty()) {
            let script = agent_path(provider, agent).and_then(|path| fs::read_to_string(path).ok());
            let script = script.unwrap_or_default();
            conflicts.extend(DIRECT_CALLS.iter().find(|call| script.contains(**call)).map(|call| {
                format!(
                    "the agent {provider}:{agent} calls {call}, which acts on Pacemaker; run it in Pacemaker"
                )
            }));
        }
        conflicts
    }

    /// An agent without metadata is compared by all its parameters.
    fn describe(&self, provider: &str, agent: &str) -> Vec<Parameter> {
        let Some(path) = agent_path(provider, agent) else { return Vec::new() };
        let mut described = self.described.lock().unwrap_or_else(PoisonError::into_inner);
        if !described.contains_key(&path)
            && let Some(metadata) = describe_ocf_agent(Path::new(OCF_ROOT), &path, claims::INSTANCE)
        {
            described.insert(path.clone(), metadata.parameters);
        }
        described.get(&path).cloned().unwrap_or_default()
    }
}

fn agent_path(provider: &str, agent: &str) -> Option<PathBuf> {
    let is_name = |name: &str| !name.is_empty() && !name.contains('/') && !name.starts_with('.');
    (is_name(provider) && is_name(agent)).then(|| [OCF_ROOT, "resource.d", provider, agent].iter().collect())
}

/// None if Pacemaker has never run on this node.
fn read_cib() -> io::Result<Option<Inventory>> {
    match fs::metadata(CIB_PATH) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Ok(file) if file.len() > CIB_BYTES_MAX => {
            Err(io::Error::other(format!("it is larger than {} MiB", CIB_BYTES_MAX >> 20)))
        }
        _ => cib::parse(&fs::read_to_string(CIB_PATH)?).map(Some).map_err(io::Error::other),
    }
}

fn listed(conflicts: BTreeSet<String>) -> Vec<String> {
    let mut lines: Vec<String> =
        conflicts.iter().take(LISTED_MAX).map(|it| printable(it).into_owned()).collect();
    if conflicts.len() > LISTED_MAX {
        lines.push(format!("{} more conflicts with Pacemaker's resources", conflicts.len() - LISTED_MAX));
    }
    lines
}
