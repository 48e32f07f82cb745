//! During a trial, watches what the other engine runs on this node.
//!
//! Pacemaker is asked, and no agent runs: some monitors change their service, and none expects a second one beside it.

use std::collections::BTreeMap;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use ringbeat_core::node::controller::place_of;
use ringbeat_failover_node::trial::Observation;
use ringbeat_policy::desired::{Desired, Kind, Role};
use roxmltree::Document;

use crate::messages::{FailoverDoor, FailoverMessage};
use crate::network::InterfaceTable;

const ADDRESS_INTERVAL: Duration = Duration::from_millis(200);
const PACEMAKER_INTERVAL: Duration = Duration::from_secs(2);
/// A pause is at least this multiple of the time that Pacemaker's tools took.
const PAUSE_FACTOR: u32 = 4;
/// Pacemaker's own attributes begin with these.
const INTERNAL: [&str; 7] =
    ["#", "fail-count-", "last-failure-", "shutdown", "terminate", "standby", "probe_complete"];

/// The failover thread's end. The thread exists only during a trial.
#[derive(Default)]
pub(super) struct EngineObserver(Option<Sender<Arc<Desired>>>);

impl EngineObserver {
    pub(super) fn configure(
        &mut self,
        desired: &Arc<Desired>,
        own: String,
        interfaces: InterfaceTable,
        door: FailoverDoor,
    ) {
        self.0.take_if(|it| !desired.is_trial() || it.send(Arc::clone(desired)).is_err());
        if desired.is_trial() && self.0.is_none() {
            let ((sender, changes), desired) = (mpsc::channel(), Arc::clone(desired));
            let thread = std::thread::Builder::new().name("ringbeat-trial".to_owned()).stack_size(512 << 10);
            match thread.spawn(move || watch(desired, &changes, &own, &interfaces, &door)) {
                Ok(_) => self.0 = Some(sender),
                Err(error) => tracing::warn!(%error, "cannot start the thread that watches the other engine"),
            }
        }
    }
}

fn watch(
    mut desired: Arc<Desired>,
    changes: &Receiver<Arc<Desired>>,
    own: &str,
    interfaces: &InterfaceTable,
    door: &FailoverDoor,
) {
    let mut known: Option<Observation> = None;
    loop {
        let (began, resources) = (Instant::now(), || desired.resources.iter().map(|it| desired.whole(it)));
        let has_agents = resources().any(|it| !matches!(it.kind, Some(Kind::Address | Kind::Service)));
        let mut found = has_agents.then(|| ask_pacemaker(own)).flatten().unwrap_or_default();
        let addresses = resources().filter(|it| it.kind == Some(Kind::Address));
        let held = addresses.filter(|it| {
            place_of(it).is_ok_and(|(address, named)| !interfaces.places(address.addr(), &named).is_empty())
        });
        found.roles.extend(held.map(|it| (it.name.clone(), Role::Started)));
        if known.replace(found.clone()).as_ref() != Some(&found) {
            door.tell(FailoverMessage::Observed(found));
        }
        let interval = if has_agents { PACEMAKER_INTERVAL } else { ADDRESS_INTERVAL };
        match changes.recv_timeout(interval.max(began.elapsed() * PAUSE_FACTOR)) {
            Ok(next) => desired = next,
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

fn output(command: &[&str]) -> Option<String> {
    let output = Command::new("timeout")
        .args(["--signal=KILL", "60"])
        .args(command)
        .stdin(Stdio::null())
        .output()
        .ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// None where Pacemaker does not run.
fn ask_pacemaker(own: &str) -> Option<Observation> {
    let status = output(&["crm_mon", "--output-as=xml"]).or_else(|| output(&["crm_mon", "--as-xml"]))?;
    // The query fails if no node has an attribute.
    let path = format!("//node_state[@uname='{own}']/transient_attributes");
    let attributes = output(&["cibadmin", "--query", "--xpath", &path]).and_then(|it| attributes(&it));
    Some(Observation { roles: roles(&status, own)?, attributes: attributes.unwrap_or_default() })
}

fn roles(status: &str, own: &str) -> Option<BTreeMap<String, Role>> {
    let document = Document::parse(status).ok()?;
    let here = document.descendants().filter(|it| {
        it.has_tag_name("resource")
            && it.attribute("resource_agent").is_some_and(|agent| !agent.starts_with("stonith"))
            && it
                .children()
                .filter_map(|node| node.attribute("name"))
                .any(|name| name.eq_ignore_ascii_case(own))
    });
    let roles = here.filter_map(|it| {
        let role = match it.attribute("role")? {
            "Stopped" | "Starting" => return None,
            "Promoted" | "Master" | "Demoting" => Role::Promoted,
            "Unpromoted" | "Slave" | "Promoting" => Role::Unpromoted,
            _ => Role::Started,
        };
        Some((it.attribute("id")?.to_owned(), role))
    });
    Some(roles.collect())
}

fn attributes(text: &str) -> Option<BTreeMap<String, String>> {
    let document = Document::parse(text).ok()?;
    let pairs = document.descendants().filter_map(|it| it.attribute("name").zip(it.attribute("value")));
    let own = pairs
        .filter(|(name, _)| name.starts_with("#health") || !INTERNAL.iter().any(|it| name.starts_with(it)));
    Some(own.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
}
