//! This node's answer to a drill: the readiness checks and `claim_check`, run now. Their periodic results can be minutes old.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::pending;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use ringbeat_core::failover::inspection::{Finding, StartTest};
use ringbeat_core::node::controller::Controller;
use ringbeat_failover_node::looks::error;
use ringbeat_policy::desired::{Desired, ProviderClaim};
use tokio::task::LocalSet;

use super::obstacles::obstacles;
use super::ports::PortTable;
use crate::failover::Host;
use crate::failover::scripts::provider_script;

/// On a hung disk each test leaves its thread behind.
const TESTS_MAX: usize = 8;

/// The obstacle of each resource that has one, once the test has ended.
type TestResult = Arc<OnceLock<BTreeMap<String, String>>>;

/// The latest tests, with their ids. The command polls, because a provider may take longer than members wait for an answer.
#[derive(Default)]
pub(super) struct StartTests(VecDeque<(u64, TestResult)>);

impl StartTests {
    pub(super) fn answer(
        &mut self,
        mut test: StartTest,
        host: &Host,
        controller: &Controller,
    ) -> Vec<Finding> {
        let own: String = controller.nodes().own_name();
        let Some(names) = test.resources.remove(&own).map(BTreeSet::from_iter) else { return Vec::new() };
        if let Some((_, result)) = self.0.iter().find(|(id, _)| *id == test.id) {
            if let Some(found) = result.get() {
                return found.iter().map(|(name, why)| error(name, why.clone(), "")).collect();
            }
        } else if let Some(desired) = controller.desired().cloned()
            && self.make_room()
        {
            let result = TestResult::default();
            let (shared, host): (TestResult, Host) = (Arc::clone(&result), host.clone());
            let thread = std::thread::Builder::new().name("ringbeat-look".to_owned());
            match thread.spawn(move || shared.set(run(&desired, &names, &own, &host))) {
                Ok(_) => self.0.push_back((test.id, result)),
                Err(error) => tracing::warn!(%error, "cannot start a thread for a drill's readiness checks"),
            }
        }
        vec![Finding { what: "the readiness checks are running".to_owned(), ..Finding::default() }]
    }

    fn make_room(&mut self) -> bool {
        if self.0.len() == TESTS_MAX
            && let Some(ended) = self.0.iter().position(|(_, result)| result.get().is_some())
        {
            self.0.remove(ended);
        }
        self.0.len() < TESTS_MAX
    }
}

fn run(desired: &Desired, names: &BTreeSet<String>, own: &str, host: &Host) -> BTreeMap<String, String> {
    let mut found: BTreeMap<String, String> = obstacles(desired, own, host, &PortTable::read(desired, host));
    found.retain(|name, _| names.contains(name));
    // One call for each provider leaves its rate limit to the claims.
    let mut answers: BTreeMap<Option<String>, Result<(), String>> = BTreeMap::new();
    for resource in desired.resources.iter().filter(|resource| names.contains(&resource.name)) {
        let whole = desired.whole(resource);
        if !found.contains_key(&resource.name)
            && let Some((address, claim)) = whole.address().zip(whole.claim())
            && let Err(why) = answers
                .entry(claim.command.first().cloned())
                .or_insert_with(|| ask_provider(&claim, address, own))
        {
            found.insert(resource.name.clone(), format!("`claim_check` fails: {why}"));
        }
    }
    found
}

/// Both "here" and "elsewhere" show that the provider answers this node.
fn ask_provider(claim: &ProviderClaim, address: IpAddr, own: &str) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| error.to_string())?;
    let check = provider_script(&claim.check, address, own.to_owned(), claim.timeout_ms).status(pending());
    match LocalSet::new().block_on(&runtime, check)? {
        0 | 1 => Ok(()),
        status => Err(format!("exit status {status}")),
    }
}
