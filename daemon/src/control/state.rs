//! The cluster's state for who asks over the control socket: as text, and changed by compare-and-set.

pub mod validation;

use std::sync::Arc;
use std::time::Duration;

use ringbeat_cluster::state::{Change, Entry, History, OWN_AUTHOR, Outcome, Place, Short, Standing};
use ringbeat_control::{
    COMMIT_TIMEOUT, COMMIT_TRIES_MAX, ChangeReport, Committed, ErrorReply, StateReport, StoreState, code,
};
use ringbeat_failover_node::operations::store_state;
use ringbeat_policy::desired::Notes;
use tokio::time::Instant;

use crate::messages::{StateDoor, StateNow};
use crate::sys::clock::wall_ns;

const MAJORITY_POLL: Duration = Duration::from_millis(2);

/// What somebody proposes.
#[derive(Debug)]
pub struct Proposed {
    /// The version that it was made from, as it is told.
    pub from: Option<String>,
    /// By whom.
    pub author: String,
    /// What for.
    pub reason: String,
    /// The new state.
    pub value: String,
}

/// The state, to be told, or what it was at a version.
///
/// # Errors
/// That version is not remembered.
pub fn report(now: &StateNow, at: Option<&str>) -> Result<StateReport, ErrorReply> {
    let entry = match at {
        Some(at) => Some(find(now, at)?),
        None => now.committed.clone(),
    };
    // What agents and the cluster have written down is for them.
    let value = entry.as_deref().map(|entry| Notes::split(&entry.change.text()).0.to_owned());
    Ok(StateReport { value, ..describe(now, entry.as_deref()) })
}

/// The report of the last committed version, without its text.
pub(crate) fn summary(now: &StateNow) -> StateReport {
    describe(now, now.committed.as_deref())
}

fn describe(now: &StateNow, entry: Option<&Entry>) -> StateReport {
    let (standing, hint) = standing(now.condition.standing);
    // What is on too few disks may yet be lost. After a start nobody knows which that is, until there is a majority.
    let is_told =
        |entry: &&Arc<Entry>| now.committed.as_ref().is_none_or(|last| entry.version <= last.version);
    StateReport {
        standing,
        hint: hint.map(str::to_owned),
        version: entry.map(|entry| version(text_version(&now.history, entry.version))),
        written: now.committed.as_ref().map(|entry| version(entry.version)),
        value: None,
        changes: texts(&now.history).filter(is_told).map(|entry| change(entry)).collect(),
        durable_ns: now.durable_ns,
        trouble: now.trouble.clone(),
    }
}

/// Changes of the text: what the cluster writes down beside it is none.
fn texts(history: &History) -> impl DoubleEndedIterator<Item = &Arc<Entry>> {
    history.entries().iter().filter(|entry| !entry.change.is_own())
}

/// The version that has brought the text of this one, as far as that is remembered: people are told of no other.
pub(crate) fn text_version(history: &History, of: Place) -> Place {
    let from = texts(history).rev().find(|entry| entry.version <= of);
    from.map_or(of, |entry| entry.version)
}

/// A version that is remembered.
fn find(now: &StateNow, at: &str) -> Result<Arc<Entry>, ErrorReply> {
    let known = now.history.entries().iter().rev().find(|entry| version(entry.version) == at);
    known.cloned().ok_or_else(|| {
        ErrorReply::new(
            code::WRONG_STATE,
            format!("version {at:?} is not in the history; see `ringbeat config history`"),
        )
    })
}

/// Proposes a change, and waits until it is durable on a majority.
///
/// # Errors
/// It was made from another version than the last one, or there is no majority to have it.
pub async fn propose(door: &StateDoor, proposed: Proposed) -> Result<Committed, ErrorReply> {
    let Proposed { from, author, reason, value } = proposed;
    let wrong = |text: String| ErrorReply::new(code::WRONG_STATE, text);
    let made_from = from.map(|from| find(&door.now(), &from)).transpose()?;
    // Nobody else may pass for the cluster.
    let author = if author == OWN_AUTHOR { format!("user {author}") } else { author };
    let mut deadline = Instant::now() + COMMIT_TIMEOUT;
    await_majority(door, deadline).await.map_err(wrong)?;
    let mut tries = 1;
    let answer = loop {
        let (from, value) = over(made_from.clone(), door.now().committed, &value);
        let (author, reason) = (author.clone(), reason.clone());
        let change = Change { from, author, time_ms: wall_ns() / 1_000_000, reason, value: value.into() };
        let answer = match tokio::time::timeout_at(deadline, door.propose(change)).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => return Err(ErrorReply::new(code::INTERNAL, "the daemon is stopping")),
            Err(_) => {
                let (standing, hint) = standing(door.condition().standing);
                let hint = hint.map(|hint| format!(" {hint}")).unwrap_or_default();
                let text = "timed out before the change was persisted on a majority of the nodes, which are absent or \
                     have slow disks; it may have been applied, or may be later, so check `ringbeat config show` before you \
                     repeat it";
                return Err(wrong(format!("{text} ({standing}).{hint}")));
            }
        };
        // The cluster may have written something down beside the same text.
        let is_beside = matches!(answer, Ok(Outcome::Stale { .. }))
            && tries < COMMIT_TRIES_MAX
            && made_from.as_ref().is_some_and(|made_from| {
                door.now()
                    .committed
                    .is_some_and(|last| last.version != from && is_same_text(&last, made_from))
            });
        if !is_beside {
            break answer;
        }
        tries += 1;
        deadline = Instant::now() + COMMIT_TIMEOUT;
    };
    match answer {
        Ok(Outcome::Committed { version: place }) => Ok(Committed { version: version(place) }),
        Ok(Outcome::Stale { last }) => {
            let last = text_version(&door.now().history, last);
            let last = if last == Place::NONE { "there is none yet".to_owned() } else { version(last) };
            Err(wrong(format!("the change was made from another version than the current one: {last}")))
        }
        Ok(Outcome::Unknown) => Err(wrong(
            "the change may have been applied, but it is no longer in the history; check `ringbeat config \
             show`"
                .to_owned(),
        )),
        Err(error) => Err(ErrorReply::new(code::TOO_LARGE, error.to_string())),
    }
}

/// A change that was never proposed cannot take effect later, so its refusal is certain.
async fn await_majority(door: &StateDoor, deadline: Instant) -> Result<(), String> {
    loop {
        let present: Standing = door.condition().standing;
        if !matches!(present, Standing::Apart | Standing::Short(_)) {
            return Ok(());
        }
        if Instant::now() >= deadline {
            let (name, hint) = standing(present);
            let hint: &str = hint.unwrap_or("`ringbeat mon -1` shows the missing nodes.");
            return Err(format!(
                "no quorum for changes, so nothing was changed: a majority of the nodes must store it ({name}). {hint}"
            ));
        }
        tokio::time::sleep(MAJORITY_POLL).await;
    }
}

/// Whatever is noted beside them.
pub(crate) fn is_same_text(one: &Arc<Entry>, other: &Arc<Entry>) -> bool {
    Arc::ptr_eq(one, other) || Notes::split(&one.change.text()).0 == Notes::split(&other.change.text()).0
}

/// What a text that was made from a version is proposed over, and with what stands beside it. If nothing but that has changed
/// since, it is made from the last one.
fn over(from: Option<Arc<Entry>>, last: Option<Arc<Entry>>, text: &str) -> (Place, String) {
    let Some(from) = from else { return (Place::NONE, Notes::join(text, "")) };
    let base = last.filter(|last| is_same_text(last, &from)).unwrap_or_else(|| Arc::clone(&from));
    (base.version, Notes::join(text, Notes::split(&base.change.text()).1))
}

/// A version as it is told.
pub(crate) fn version(place: Place) -> String {
    format!("{}.{}.{}", place.view.epoch, u32::from(place.view.proposer()) + 1, place.index)
}

fn change(entry: &Entry) -> ChangeReport {
    ChangeReport {
        version: version(entry.version),
        node: entry.origin.slot + 1,
        author: entry.change.author.clone(),
        time_ms: entry.change.time_ms,
        reason: entry.change.reason.clone(),
        bytes: entry.change.value.len() as u64,
    }
}

const fn standing(standing: Standing) -> (StoreState, Option<&'static str>) {
    let hint = match standing {
        Standing::Apart | Standing::Merging | Standing::Settled => return (store_state(standing), None),
        Standing::Founding => "Waiting for a voter to persist the cluster configuration.",
        Standing::Short(Short::Votes) => {
            "More nodes with an up-to-date configuration store must be online; at the first start, and \
             after a change of nodes, all of them. If the absent nodes are off and will stay off, see \
             `ringbeat cluster recover --help`."
        }
        Standing::Short(Short::Lost) => {
            "Nodes have lost their configuration store. Run `ringbeat cluster recover` on the node with the \
             newest one that is left; `ringbeat mon` names it."
        }
        Standing::Short(Short::Strangers) => {
            "Some nodes have the configuration store of another cluster; `ringbeat mon` names them. Run \
             `ringbeat cluster reset-store NODE` for each."
        }
        Standing::Short(Short::Late) => {
            "A node's configuration store is from a later view than the current one. This resolves \
             itself with the next views."
        }
        Standing::Short(Short::Unreadable) => "The members run incompatible versions: upgrade this node.",
    };
    (store_state(standing), Some(hint))
}

#[cfg(test)]
mod tests {
    use ringbeat_cluster::state::StoreCondition;
    use ringbeat_common::view::View;

    use super::*;

    #[test]
    fn a_report_says_who_when_and_what() {
        let place = Place { view: View::new(7, 0, 3, 5, 1), index: 2 };
        let change =
            Change { author: "ann".to_owned(), time_ms: 5, value: "a = 1".into(), ..Change::default() };
        let entry = Arc::new(Entry { version: place, change, ..Entry::default() });
        let now = StateNow {
            condition: StoreCondition { standing: Standing::Settled, ..Default::default() },
            committed: Some(Arc::clone(&entry)),
            history: std::iter::once(entry).collect(),
            durable_ns: None,
            trouble: None,
            last_view: None,
        };
        let report = super::report(&now, None).expect("there is one");
        assert_eq!((report.version.as_deref(), report.value.as_deref()), (Some("7.1.2"), Some("a = 1")));
        assert_eq!((report.changes[0].author.as_str(), report.changes[0].node), ("ann", 1));
        assert_eq!((report.standing.name(), report.hint), ("settled", None));
        assert!(super::report(&now, Some("7.1.2")).is_ok() && super::report(&now, Some("7.1.3")).is_err());
    }

    #[test]
    fn a_change_that_is_not_committed_is_not_in_the_history() {
        let entry = |index| {
            let version = Place { view: View::new(7, 0, 3, 5, 1), index };
            Arc::new(Entry { version, ..Entry::default() })
        };
        let told = |committed: Option<u64>| {
            let (committed, history) = (committed.map(entry), [1, 2].map(entry).into_iter().collect());
            let now = StateNow {
                condition: StoreCondition { standing: Standing::Apart, ..Default::default() },
                committed,
                history,
                durable_ns: None,
                trouble: None,
                last_view: None,
            };
            super::report(&now, None).expect("a report").changes.len()
        };
        assert_eq!([Some(1), Some(2), None].map(told), [1, 2, 2]);
    }

    #[test]
    fn a_new_text_keeps_what_agents_have_written_down() {
        let entry = |index, text: &str, notes: &str| {
            let version = Place { view: View::new(7, 0, 3, 5, 1), index };
            let change = Change { value: Notes::join(text, notes).into(), ..Change::default() };
            Arc::new(Entry { version, change, ..Entry::default() })
        };
        let (first, noted, other) =
            (entry(1, "a = 1", ""), entry(2, "a = 1", "x = 1"), entry(3, "a = 2", "x = 1"));
        let over = |from: &Arc<Entry>, last: &Arc<Entry>| {
            let (place, text) = over(Some(Arc::clone(from)), Some(Arc::clone(last)), "a = 3");
            (place.index, text)
        };
        assert_eq!(over(&first, &first), (1, "a = 3".to_owned()));
        // Agents have written something since: nobody has to look again for that.
        assert_eq!(over(&first, &noted), (2, Notes::join("a = 3", "x = 1")));
        // Somebody has changed the text: the ring will say that this one is late.
        assert_eq!(over(&first, &other).0, 1);
        assert_eq!(over(&other, &other), (3, Notes::join("a = 3", "x = 1")));
    }
}
