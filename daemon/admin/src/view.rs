//! The configuration, status and operations of one version of the cluster.
//!
//! The store and the controller answer separate requests, so a change can fall between the two. A status beside the configuration of
//! another version would show actions that the cluster never plans.

use std::cell::OnceCell;
use std::time::Duration;

use ringbeat_control::{FailoverPhase, FailoverReport};
use ringbeat_policy::desired::Desired;
use ringbeat_policy::status::{NodeState, Status};

use crate::error::InvalidConfig;
use crate::overview::Stale;
use crate::validate;

/// Bounded, because the versions may never agree on an older daemon, or on one that cannot read the configuration.
const READS_MAX: usize = 5;
/// Time for the controller to load a version that the store has committed.
const READ_INTERVAL: Duration = Duration::from_millis(20);

/// The requests to a daemon that a view is made of.
pub trait ViewSource {
    /// Why a request failed.
    type Error;

    /// The controller's report, and the status decoded from it.
    fn failover(&mut self) -> Result<(FailoverReport, Option<Status>), Self::Error>;
    /// The text and the version of the newest stored configuration.
    fn configuration(&mut self) -> Result<(String, Option<String>), Self::Error>;
    /// Why the node's state may be out of date.
    fn stale(&mut self) -> Result<Option<Stale>, Self::Error>;
}

/// The cluster as one daemon reports it.
#[derive(Debug, Default)]
pub struct ClusterView {
    /// The controller's report.
    pub report: FailoverReport,
    /// None on a witness, and until all members have reported.
    pub status: Option<Status>,
    text: String,
    text_version: Option<String>,
    /// Parsed on demand, so that an unreadable configuration does not hide the status.
    desired: OnceCell<Result<Desired, InvalidConfig>>,
}

impl ClusterView {
    /// Reads a view. If the versions keep differing, it has the newest configuration and the newest status.
    pub fn read<S: ViewSource>(source: &mut S) -> Result<Self, S::Error> {
        let mut view = Self::default();
        view.refresh(source)?;
        Ok(view)
    }

    /// Reads the status again. The configuration can be large, and is read only if the status is of another version.
    pub fn refresh<S: ViewSource>(&mut self, source: &mut S) -> Result<(), S::Error> {
        for attempt in 0..READS_MAX {
            if attempt > 0 {
                std::thread::sleep(READ_INTERVAL);
            }
            self.read_once(source)?;
            if self.report.version.is_none()
                && let Some(stale) = source.stale()?
            {
                // The controller gets no version until a majority confirms one.
                self.correct_blank_status(&stale);
                break;
            }
            let follows_store = !matches!(self.phase(), FailoverPhase::Witness | FailoverPhase::Apart);
            if self.text_version == self.report.version || !follows_store {
                break;
            }
        }
        Ok(())
    }

    fn read_once<S: ViewSource>(&mut self, source: &mut S) -> Result<(), S::Error> {
        let (answer, status) = source.failover()?;
        self.report = answer;
        self.status = status;
        if self.text_version.is_none() || self.text_version != self.report.version {
            let (text, version) = source.configuration()?;
            self.text = text;
            self.text_version = version;
            self.desired = OnceCell::new();
        }
        Ok(())
    }

    /// Without a committed configuration the daemon's status is blank, and says nothing of quorum or absent nodes.
    fn correct_blank_status(&mut self, stale: &Stale) {
        let Some(status) = &mut self.status else { return };
        status.quorate = *stale != Stale::NoQuorum;
        for node in &mut status.nodes {
            if node.state == NodeState::Offline {
                node.state = NodeState::Unseen;
            }
        }
    }

    /// The controller's phase.
    pub fn phase(&self) -> FailoverPhase {
        self.report.standing
    }

    /// The configuration as it is stored.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The configuration, without the effect of operations. It is not validated, because nodes may have been removed since.
    pub fn desired(&self) -> Result<&Desired, ViewError> {
        let parsed = self.desired.get_or_init(|| validate::parse(&self.text));
        parsed.as_ref().map_err(|error| ViewError::Unreadable(error.clone()))
    }

    /// The status, for a caller that cannot go on without it.
    pub fn known_status(&self) -> Result<&Status, ViewError> {
        self.status.as_ref().ok_or_else(|| self.unknown_status())
    }

    /// Fails on a witness, whose missing status must not look like a cluster without resources.
    pub fn refuse_witness(&self) -> Result<(), ViewError> {
        if self.phase() == FailoverPhase::Witness { Err(self.unknown_status()) } else { Ok(()) }
    }

    fn unknown_status(&self) -> ViewError {
        ViewError::StatusUnknown { phase: self.report.standing }
    }

    /// Whether the controller has loaded this version or a later one. True for no version.
    pub fn has_loaded(&self, version: Option<&str>) -> bool {
        self.report.version.as_deref().map(version_numbers) >= version.map(version_numbers)
    }
}

/// Why a view lacks one of its parts.
#[derive(Debug, thiserror::Error)]
pub enum ViewError {
    /// This release cannot parse the configuration.
    #[error(transparent)]
    Unreadable(InvalidConfig),
    /// The daemon does not know the resource status.
    #[error("the resource status is not known (cluster state: {phase})")]
    StatusUnknown {
        /// The daemon's word for its phase.
        phase: FailoverPhase,
    },
}

/// A version's epoch, node and number. Later versions compare greater.
fn version_numbers(version: &str) -> Vec<u64> {
    version.split('.').map(|part| part.parse().unwrap_or_default()).collect()
}

#[cfg(test)]
mod tests {
    use ringbeat_policy::scene::beginning;

    use super::*;

    /// Answers with each listed version once, and panics at a further request. An empty version stands for none.
    struct ScriptedDaemon {
        phase: FailoverPhase,
        loaded: Vec<&'static str>,
        stored: Vec<&'static str>,
        stale: Option<Stale>,
    }

    impl ScriptedDaemon {
        fn new(loaded: &[&'static str], stored: &[&'static str]) -> Self {
            Self { phase: FailoverPhase::Idle, loaded: loaded.to_vec(), stored: stored.to_vec(), stale: None }
        }

        fn view(&mut self) -> ClusterView {
            ClusterView::read(self).expect("a view")
        }
    }

    impl ViewSource for ScriptedDaemon {
        type Error = ();

        fn failover(&mut self) -> Result<(FailoverReport, Option<Status>), ()> {
            let mut answer = FailoverReport::default();
            let version = self.loaded.remove(0);
            answer.version = (!version.is_empty()).then(|| version.to_owned());
            answer.standing = self.phase;
            let mut status = beginning(["n1", "n2"]);
            status.nodes[1].state = NodeState::Offline;
            Ok((answer, Some(status)))
        }

        fn configuration(&mut self) -> Result<(String, Option<String>), ()> {
            let version = self.stored.remove(0);
            Ok((format!("[[node]]\nname = '{version}'"), Some(version.to_owned())))
        }

        fn stale(&mut self) -> Result<Option<Stale>, ()> {
            Ok(self.stale.clone())
        }
    }

    /// The versions of the status and of the parsed configuration.
    fn versions(view: &ClusterView) -> [&str; 2] {
        [view.report.version.as_deref().unwrap_or_default(), &view.desired().expect("readable").nodes[0].name]
    }

    #[test]
    fn differing_versions_are_read_again() {
        assert_eq!(versions(&ScriptedDaemon::new(&["1", "2"], &["2"]).view()), ["2", "2"]);
        assert_eq!(versions(&ScriptedDaemon::new(&["1", "3"], &["2", "3"]).view()), ["3", "3"]);
        assert_eq!(versions(&ScriptedDaemon::new(&["", "1"], &["1"]).view()), ["1", "1"]);
    }

    #[test]
    fn versions_that_never_agree_still_give_a_view() {
        assert_eq!(versions(&ScriptedDaemon::new(&["1"; READS_MAX], &["2"; READS_MAX]).view()), ["1", "2"]);
    }

    #[test]
    fn a_witness_or_a_node_without_a_ring_is_asked_once() {
        for phase in [FailoverPhase::Witness, FailoverPhase::Apart] {
            let view = ScriptedDaemon { phase, ..ScriptedDaemon::new(&["1"], &["2"]) }.view();
            assert_eq!(view.refuse_witness().is_err(), phase == FailoverPhase::Witness);
        }
    }

    #[test]
    fn a_node_that_started_without_quorum_knows_nothing_of_absent_nodes() {
        let view =
            ScriptedDaemon { stale: Some(Stale::NoQuorum), ..ScriptedDaemon::new(&[""], &["2"]) }.view();
        let status = view.known_status().expect("a status");
        assert!(!status.quorate);
        assert_eq!(status.nodes[1].state, NodeState::Unseen);
    }

    #[test]
    fn an_unreadable_configuration_does_not_hide_the_status() {
        let view = ScriptedDaemon::new(&["un'quoted"], &["un'quoted"]).view();
        assert!(matches!(view.desired(), Err(ViewError::Unreadable(_))));
        assert!(view.known_status().is_ok());
    }

    #[test]
    fn a_refresh_reads_the_configuration_only_after_a_change() {
        let mut daemon = ScriptedDaemon::new(&["1", "1", "2"], &["1", "2"]);
        let mut view = daemon.view();
        for version in ["1", "2"] {
            view.refresh(&mut daemon).expect("a view");
            assert_eq!(versions(&view), [version; 2]);
        }
    }

    #[test]
    fn a_later_version_includes_earlier_ones() {
        let at = |version| ScriptedDaemon::new(&[version], &[version]).view();
        for (earlier, later) in [("7.1.9", "7.1.10"), ("7.3.2", "12.1.1"), ("7.1.1", "7.2.1")] {
            assert!(at(later).has_loaded(Some(earlier)));
            assert!(at(later).has_loaded(Some(later)));
            assert!(!at(earlier).has_loaded(Some(later)));
        }
        assert!(ClusterView::default().has_loaded(None));
        assert!(!ClusterView::default().has_loaded(Some("7.1.1")));
    }
}
