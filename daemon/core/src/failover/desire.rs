//! What this node makes of a desired state that was committed.
//!
//! All nodes get the same text, and one of another build may not be able to read it. It says so, starts nothing that follows from it, and can
//! still be told to look for what runs there, and to stop it: so it gives away what it has, as in standby. Whoever can read it coordinates. If
//! nobody can, all go on by the state before. Deliberately not here: the text.

use std::sync::Arc;

use ringbeat_policy::desired::Desired;

use super::Failover;
use super::catalogue::Catalogue;
use super::coordinator::CoordinatorInput;
use super::executor::ExecutorInput;
use super::message::Version;
use super::news::News;
use super::status::StatusInput;

impl Failover {
    pub(super) fn desire(&mut self, version: Version, value: Arc<Desired>) {
        let last = self.context.catalogue.as_ref().filter(|_| !self.context.is_unconfirmed());
        let news: News = last.map_or(News::Fact, |last| last.news(&value));
        let catalogue: Arc<Catalogue> = self.context.index(version, Arc::clone(&value));
        self.feed_status(StatusInput::Configuring(&catalogue));
        let before: Option<Arc<Catalogue>> = self.context.set_readable(catalogue);
        self.feed_status(StatusInput::Configured);
        self.feed_coordinator(CoordinatorInput::Configured(news));
        if before.as_ref().is_some_and(|before| !before.desired.fences_alike(&value)) {
            self.retry_fencing();
        }
        self.feed_executor(ExecutorInput::Configured { before: before.as_deref(), news });
    }

    /// A state that this build cannot read: it goes on by the one before, starts nothing, and can still be told to look for what runs
    /// here, and to stop it.
    pub(super) fn misread(
        &mut self,
        version: Version,
        value: Arc<Desired>,
        last: Option<(Version, Arc<Desired>)>,
    ) {
        self.context.set_unreadable(self.context.index(version, value), last);
        self.feed_status(StatusInput::Configured);
        self.feed_coordinator(CoordinatorInput::Configured(News::Nothing));
        self.feed_executor(ExecutorInput::Unreadable);
    }
}
