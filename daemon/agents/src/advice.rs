//! The time that an agent advises for an action, or that a unit allows itself.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime};

use tokio::sync::OnceCell;

use crate::metadata::Metadata;
use crate::order::{Action, Code, Outcome, Role};

/// No advice counts for more, because a cluster that waits for ever never recovers.
pub(crate) const ADVICE_MAX: Duration = Duration::from_secs(3600);

/// An agent whose `meta-data` has timed out is asked again after this time, so that a busy machine does not cost its advice for good.
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// What an agent has answered.
struct Description {
    metadata: Option<Metadata>,
    retry_at: Option<Instant>,
}

/// That, and the time of the agent's file then.
type CachedMetadata = (Option<SystemTime>, Rc<OnceCell<Description>>);

/// The metadata of OCF agents, by their paths. Each is asked once, and again when its file has changed.
#[derive(Default)]
pub(crate) struct AgentAdvice(RefCell<BTreeMap<PathBuf, CachedMetadata>>);

impl AgentAdvice {
    /// `describe` runs the agent's `meta-data`.
    pub(crate) async fn timeout(
        &self,
        agent: PathBuf,
        action: Action,
        describe: impl Future<Output = Outcome>,
    ) -> Option<Duration> {
        let modified: Option<SystemTime> = agent.metadata().and_then(|file| file.modified()).ok();
        let cell = {
            let mut known = self.0.borrow_mut();
            let entry = known.entry(agent).or_default();
            let is_due: bool =
                entry.1.get().and_then(|it| it.retry_at).is_some_and(|at| at <= Instant::now());
            if entry.0 != modified || is_due {
                *entry = (modified, Rc::default());
            }
            Rc::clone(&entry.1)
        };
        let describe = async || {
            let outcome: Outcome = describe.await;
            let retry_at = (outcome.code == Code::TimedOut).then(|| Instant::now() + RETRY_AFTER);
            Description { metadata: Metadata::parse(&outcome.output).ok(), retry_at }
        };
        cell.get_or_init(describe).await.metadata.as_ref()?.advised_timeout(action)
    }
}

impl Metadata {
    /// The timeout that the agent advises. Of several for a monitor, those for its depth and role count first.
    pub fn advised_timeout(&self, action: Action) -> Option<Duration> {
        let (role, depth) =
            if let Action::Monitor { role, depth } = action { (role, depth) } else { (Role::Started, 0) };
        let is_promoted = |name: &String| ["promoted", "master"].contains(&name.to_lowercase().as_str());
        let hints = self.actions.iter().filter(|hint| hint.name == action.name());
        let best = hints.filter(|hint| hint.timeout.is_some()).max_by_key(|hint| {
            let fits_role: bool = hint.role.as_ref().is_some_and(is_promoted) == (role == Role::Promoted);
            (hint.depth.unwrap_or(0) == depth, fits_role, hint.timeout)
        });
        best?.timeout.map(|timeout| timeout.min(ADVICE_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_is_that_for_the_action_its_depth_and_its_role() {
        let text =
            "<resource-agent><actions><action name='stop' timeout='2m'/><action name='start' timeout='48h'/>
            <action name='monitor' timeout='30s'/><action name='monitor' timeout='40s' role='Master'/>
            <action name='monitor' timeout='9m' depth='20'/></actions></resource-agent>";
        let metadata = Metadata::parse(text).expect("valid");
        let monitor = |role, depth| Action::Monitor { role, depth };
        for (action, seconds) in [
            (Action::Stop, Some(120)),
            (Action::Start, Some(3600)),
            (Action::Promote, None),
            (monitor(Role::Unpromoted, 0), Some(30)),
            (monitor(Role::Promoted, 0), Some(40)),
            (monitor(Role::Started, 20), Some(540)),
        ] {
            assert_eq!(metadata.advised_timeout(action), seconds.map(Duration::from_secs), "{action:?}");
        }
    }
}
