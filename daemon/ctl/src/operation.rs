//! Begins an administrative operation, and follows it. The cluster goes on if the command ends.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use ringbeat_cluster::limits::STATE_TEXT_MAX;
use ringbeat_control::Client;
use ringbeat_control::admin::{AdminAction, Operation, OperationCause, OperationReport, OperationState};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::wait::{ANSWER_TIMEOUT, ChangeWatch};

/// For a change of the membership to end.
const READY_TIMEOUT: Duration = Duration::from_secs(4);

/// A way to a daemon.
pub(crate) trait OperationChannel {
    type Error;

    fn send(&mut self, action: &AdminAction) -> Result<OperationReport, Self::Error>;

    /// The control socket, if the daemon is on this node.
    fn local_socket(&self) -> Option<&Path> {
        None
    }

    /// Repeats a request while the daemon is not ready for it.
    fn request(&mut self, action: &AdminAction) -> Result<OperationReport, Self::Error> {
        let socket = self.local_socket().map(Path::to_owned);
        let mut watch = ChangeWatch::new(socket.as_deref(), READY_TIMEOUT);
        loop {
            let report = self.send(action)?;
            if report.cause != Some(OperationCause::NotReady) || watch.remaining().is_zero() {
                return Ok(report);
            }
            watch.await_change();
        }
    }

    /// Waits until it has ended or needs a host step, or until the timeout. `show` gets each new reason to wait.
    fn follow(
        &mut self,
        report: OperationReport,
        timeout: Duration,
        show: impl Fn(&str),
    ) -> Result<OperationReport, Self::Error> {
        self.follow_until(report, timeout, show, |_| false)
    }

    /// The same, or until it has come far enough.
    fn follow_until(
        &mut self,
        mut report: OperationReport,
        timeout: Duration,
        show: impl Fn(&str),
        is_far_enough: impl Fn(&OperationReport) -> bool,
    ) -> Result<OperationReport, Self::Error> {
        let socket = self.local_socket().map(Path::to_owned);
        let mut watch = ChangeWatch::new(socket.as_deref(), timeout);
        let (mut answered, mut shown) = (Instant::now(), report.text.clone());
        while let (OperationState::Waiting, None, Some(id)) = (report.state, &report.next_step, report.id)
            && !watch.remaining().is_zero()
            && !is_far_enough(&report)
        {
            if shown != report.text {
                shown.clone_from(&report.text);
                show(&shown);
            }
            watch.await_change();
            match self.send(&AdminAction::Progress { id }) {
                Ok(next) => (report, answered) = (next, Instant::now()),
                Err(error) if answered.elapsed() >= ANSWER_TIMEOUT => return Err(error),
                Err(_) => {}
            }
        }
        Ok(report)
    }
}

impl OperationChannel for Cluster<'_> {
    type Error = Failure;

    fn send(&mut self, action: &AdminAction) -> Result<OperationReport, Failure> {
        Ok(Client::connect(self.socket)?.admin(action)?)
    }

    fn local_socket(&self) -> Option<&Path> {
        Some(self.socket)
    }
}

/// The request to begin an operation in this user's name.
pub(crate) fn begin(operation: Operation, reason: &str) -> AdminAction {
    let reason = reason[..reason.floor_char_boundary(STATE_TEXT_MAX)].to_owned();
    AdminAction::Begin { operation, author: crate::desired::author(), reason }
}

/// Turns a refusal into an error.
pub(crate) fn accepted(report: OperationReport) -> Result<OperationReport, Failure> {
    if report.state != OperationState::Refused {
        return Ok(report);
    }
    Err(Failure::Wish {
        what: format!("nothing was changed: {}", report.text),
        help: report.next_step.unwrap_or_default(),
    })
}

/// From now on, SIGINT, SIGTERM and SIGHUP only set this flag.
pub(crate) fn catch_interrupts() -> std::io::Result<Arc<AtomicBool>> {
    let flag = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        signal_hook::flag::register(signal, Arc::clone(&flag))?;
    }
    Ok(flag)
}

/// Ends a cluster stop, if there is one.
pub(crate) fn start_cluster(mut cluster: Cluster<'_>, reason: &str) -> Result<(), Failure> {
    let operations = cluster.client()?.failover()?.operations;
    if operations.iter().any(|it| it.holds_resources && it.resource.is_none()) {
        let begun = cluster.request(&begin(Operation::StartCluster, reason))?;
        let report = cluster.follow(accepted(begun)?, ANSWER_TIMEOUT, |_| ())?;
        cluster.output.narrate(|_| report.line() + "\n");
    }
    Ok(())
}

/// Passes an action on for a command on another node.
pub(crate) fn relay(mut cluster: Cluster<'_>, action: &AdminAction) -> Result<Exit, Failure> {
    let report = cluster.send(action)?;
    cluster.output.value(&report, |report, _| report.line() + "\n")?;
    Ok(Exit::Fine)
}

pub(crate) fn parse_action(text: &str) -> Result<AdminAction, serde_json::Error> {
    serde_json::from_str(text)
}
