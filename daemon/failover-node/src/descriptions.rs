//! What agents say of themselves, each asked once, and anew whenever somebody wants to know for certain.
//!
//! Deliberately not here: what follows from it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ringbeat_agents::metadata::Metadata;
use ringbeat_agents::{Action, Agent, Code, Order, Outcome};
use ringbeat_policy::desired::Desired;

/// So long an agent may take to describe itself: somebody waits for it.
const TIMEOUT: Duration = Duration::from_secs(3);
/// So many agents describe themselves at once, beside all that they are there for. A resource's name has no space.
const LANES: [&str; 2] = ["a description", "another description"];

/// In front of the name under which an answer with a proposed environment is kept.
const PROPOSED: &str = "proposed ";

/// What is known of an agent, or why nothing is.
pub type Description = Result<Arc<Metadata>, Silence>;

/// Why an agent says nothing of itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Silence {
    /// It is not on this node.
    Missing,
    /// It was asked, and this came of it.
    Failed(String),
}

/// All of them, by what `name` makes of an agent.
#[derive(Default)]
pub struct Descriptions {
    known: BTreeMap<String, Description>,
    asked: BTreeMap<u64, String>,
    count: u64,
    /// Agents of resources that have just answered.
    heard: Vec<String>,
}

impl Descriptions {
    /// The order that asks an agent; none: it is being asked already.
    pub fn ask(&mut self, agent: &Agent) -> Option<Order> {
        self.ask_as(name(agent), agent)
    }

    /// Asks with the variables of a proposed configuration. That may never be applied, so a failure is kept apart.
    pub(crate) fn ask_for(&mut self, agent: &Agent, proposed: &Desired) -> Option<Order> {
        let order: Order = self.ask_as(name_for(agent, proposed), agent)?;
        let environment = Some(proposed.agent_variables()).filter(|variables| !variables.is_empty());
        Some(Order { environment, ..order })
    }

    /// The answer to [`Self::ask_for`].
    pub(crate) fn find_for(&self, agent: &Agent, proposed: &Desired) -> Option<&Description> {
        self.known.get(&name_for(agent, proposed))
    }

    fn ask_as(&mut self, name: String, agent: &Agent) -> Option<Order> {
        if self.asked.values().any(|asked| *asked == name) {
            return None;
        }
        let id = self.count;
        self.count += 1;
        self.known.remove(&name);
        self.asked.insert(id, name);
        let lane = LANES[(id % LANES.len() as u64) as usize];
        Some(Order { timeout: TIMEOUT, ..Order::new(id, lane, Action::MetaData, agent.clone()) })
    }

    /// What an agent has said; none: it was not asked, or has not answered.
    pub fn find(&self, agent: &Agent) -> Option<&Description> {
        self.known.get(&name(agent))
    }

    /// An agent has answered. Whether it was one of these.
    pub fn heard(&mut self, outcome: &Outcome) -> bool {
        let Some(name) = self.asked.remove(&outcome.id) else { return false };
        let description = match outcome.code {
            Code::Success => Metadata::parse(&outcome.output)
                .map(Arc::new)
                .map_err(|error| Silence::Failed(error.to_string())),
            Code::Installed => Err(Silence::Missing),
            _ => Err(Silence::Failed(outcome.reason.clone())),
        };
        match name.strip_prefix(PROPOSED) {
            None => self.heard.push(name.clone()),
            Some(agent) if description.is_ok() => {
                self.heard.push(agent.to_owned());
                self.known.insert(agent.to_owned(), description.clone());
            }
            Some(_) => {}
        }
        self.known.insert(name, description);
        true
    }

    /// What agents of resources can take over while those run, since it was last asked for.
    pub fn take_reloadable(&mut self) -> Vec<(String, Vec<String>)> {
        let heard = std::mem::take(&mut self.heard).into_iter().filter(|name| name.contains(':'));
        let reload = |name: &String| self.known.get(name)?.as_ref().ok()?.reload();
        heard
            .map(|name| {
                let parameters = reload(&name).map(|reload| reload.parameters).unwrap_or_default();
                (name, parameters)
            })
            .collect()
    }
}

fn name_for(agent: &Agent, proposed: &Desired) -> String {
    let prefix: &str = if proposed.agent_environment.is_empty() { "" } else { PROPOSED };
    format!("{prefix}{}", name(agent))
}

fn name(agent: &Agent) -> String {
    match agent {
        Agent::Ocf { provider, kind } => format!("{provider}:{kind}"),
        Agent::Fence(agent) => agent.clone(),
        // These describe nothing.
        Agent::Service(_) | Agent::Lsb(_) | Agent::Systemd(_) | Agent::Check(_) => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_is_asked_once_at_a_time() {
        let mut all = Descriptions::default();
        let dummy = Agent::Ocf { provider: "heartbeat".to_owned(), kind: "Dummy".to_owned() };
        let order = all.ask(&dummy).expect("an order");
        assert!(all.ask(&dummy).is_none() && all.find(&dummy).is_none());
        let outcome = |id, code, output: &str| Outcome {
            id,
            resource: order.resource.clone(),
            action: order.action,
            code,
            reason: "it hangs".to_owned(),
            output: output.to_owned(),
            errors: String::new(),
            exit_status: None,
            reached: Vec::new(),
            started_ns: 0,
            ended_ns: 0,
        };
        assert!(!all.heard(&outcome(7, Code::Success, "")));
        assert!(all.heard(&outcome(order.id, Code::Success, "<resource-agent name=\"Dummy\"/>")));
        assert!(matches!(all.find(&dummy), Some(Ok(agent)) if agent.name == "Dummy"));
        assert_eq!(all.take_reloadable(), [("heartbeat:Dummy".to_owned(), Vec::new())]);
        assert!(all.take_reloadable().is_empty());
        for (code, silence) in
            [(Code::Installed, Silence::Missing), (Code::TimedOut, Silence::Failed("it hangs".to_owned()))]
        {
            let again = all.ask(&dummy).expect("an order");
            assert!(all.find(&dummy).is_none(), "what it said before may be old");
            all.heard(&outcome(again.id, code, ""));
            assert_eq!(all.find(&dummy), Some(&Err(silence)));
        }
    }
}
