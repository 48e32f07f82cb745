//! Reads the node configuration again, for `ringbeat reload`, SIGHUP, `corosync-cfgtool -R` and discovery.
//!
//! The file is read and compared here, off the real-time threads. The main loop then accepts or refuses the whole change, and
//! only after that do the other copies of the configuration follow.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwap;
use ringbeat_config::{Config, KeyChange, ReloadPlan};
use ringbeat_control::{ChangedKey, ErrorReply, Event, ReloadReport, code};
use ringbeat_core::mutation::Mutation;
use ringbeat_corosync::channel::{Update, UpdateSender};
use ringbeat_mailbox::Sender;
use tokio::sync::{Notify, oneshot};

use crate::configuration::corosync_conf::choose_again;
use crate::configuration::keys::{Keys, ROTATION_WAITS, fingerprint};
use crate::configuration::source;
use crate::control::state::validation::ProposalValidator;
use crate::discovery;
use crate::frontend::events::EventHub;
use crate::messages::{MainMessage, Reload, ReloadFailure};
use crate::process::logging;
use crate::sys::clock::boot_ns;

/// The name of a new cluster key in a report.
pub(crate) const AUTHKEY: &str = "authkey";
/// An event names at most so many keys.
const KEYS_MAX: usize = 32;

/// The parts of the daemon that a reload changes.
pub struct Reloader {
    pub(crate) path: PathBuf,
    pub(crate) running: Arc<ArcSwap<Config>>,
    pub(crate) main: Sender<MainMessage>,
    pub(crate) validator: ProposalValidator,
    pub(crate) events: EventHub,
    pub(crate) corosync: Option<UpdateSender>,
    /// Asks for a reload without waiting for its result.
    pub(crate) trigger: Arc<Notify>,
    /// Held during a reload.
    pub(crate) turn: Mutex<()>,
}

impl Reloader {
    /// Reloads after each trigger. Triggers that come during a reload lead to one more.
    pub(crate) async fn serve_triggers(self: Arc<Self>) {
        loop {
            self.trigger.notified().await;
            // The result is an event.
            let _ = Arc::clone(&self).reload(false).await;
        }
    }

    /// Reloads the file, or only reports what that would do.
    pub(crate) async fn reload(self: Arc<Self>, dry_run: bool) -> Result<ReloadReport, ErrorReply> {
        let work = move || {
            let _turn = self.turn.lock().unwrap_or_else(PoisonError::into_inner);
            if dry_run { self.check() } else { self.run() }
        };
        let result = tokio::task::spawn_blocking(work).await;
        result.map_err(|error| ErrorReply::new(code::INTERNAL, error.to_string()))?
    }

    fn run(&self) -> Result<ReloadReport, ErrorReply> {
        let result = self.apply();
        let event = match &result {
            Ok(report) => Event::Reloaded {
                version: report.version,
                applied: key_names(&report.applied),
                needs_restart: key_names(&report.needs_restart),
            },
            Err(error) => Event::ReloadFailed { reason: error.message.clone() },
        };
        self.main.send(MainMessage::Reloaded(event));
        if result.is_ok() {
            self.tell_corosync(|| Update::Reloaded(Box::new(Config::clone(&self.running.load()))));
        }
        result
    }

    fn plan(&self) -> Result<(ReloadPlan, Option<Keys>, String), ErrorReply> {
        if discovery::is_provisional() {
            let text = "the node list is not confirmed; see `ringbeat cluster nodes`";
            return Err(ErrorReply::new(code::WRONG_STATE, text));
        }
        let invalid = |text: String| ErrorReply::new(code::INVALID_CONFIG, text);
        let path = choose_again(&self.path).map_err(|refusal| invalid(refusal.message))?;
        let (file, keys, text) = source::read_again(&path).map_err(|refusal| invalid(refusal.message))?;
        let refused = |error: &dyn std::fmt::Display| invalid(format!("{}: {error}", path.display()));
        let running = self.running.load();
        let plan = running.plan_reload(&file).map_err(|error| refused(&error))?;
        // Another path of the key file needs a restart.
        let is_same_file = file.cluster().authkey() == running.cluster().authkey();
        Ok((plan, is_same_file.then(|| Keys::derive(&keys, running.cluster().name())), text))
    }

    fn check(&self) -> Result<ReloadReport, ErrorReply> {
        let (plan, keys, text) = self.plan()?;
        self.ask_main_loop(&Arc::new(plan.config.clone()), &text, true)?;
        let mut report = self.report(&plan, true);
        self.rekey(keys, &mut report);
        Ok(report)
    }

    fn rekey(&self, keys: Option<Keys>, report: &mut ReloadReport) {
        let Some(keys) = keys else { return };
        let ((reply, answer), after) = (oneshot::channel(), keys.used.cluster_id);
        self.main.send(MainMessage::Rekey { keys: Box::new(keys), dry_run: report.dry_run, reply });
        if let Some(before) = answer.blocking_recv().ok().filter(|before| *before != after) {
            let [before, after] = [before, after].map(|id| Some(fingerprint(id)));
            report.applied.push(ChangedKey { key: AUTHKEY.to_owned(), before, after });
            report.warnings.push(ROTATION_WAITS.to_owned());
        }
    }

    /// Waits for the end of an earlier change.
    fn ask_main_loop(&self, config: &Arc<Config>, text: &str, dry_run: bool) -> Result<(), ErrorReply> {
        let (asked_ns, refused) = (boot_ns(), |why: String| ErrorReply::new(code::WRONG_STATE, why));
        loop {
            let (reply, answer) = oneshot::channel();
            let reload = Reload { config: Arc::clone(config), text: text.to_owned(), dry_run, reply };
            self.main.send(MainMessage::Reload(Box::new(reload)));
            let answer = answer.blocking_recv().map_err(|_| refused("the daemon is stopping".to_owned()))?;
            if let Err(ReloadFailure::Refused(refusal)) = &answer
                && let Some(pause_ns) = refusal.retry_in_ns(boot_ns() - asked_ns, Mutation::None)
            {
                std::thread::sleep(Duration::from_nanos(pause_ns));
            } else {
                return answer.map_err(|failure| refused(failure.to_string()));
            }
        }
    }

    fn apply(&self) -> Result<ReloadReport, ErrorReply> {
        let list = discovery::stored_list();
        let (plan, keys, text) = self.plan()?;
        let (mut report, running) = (self.report(&plan, false), self.running.load_full());
        let config = Arc::new(plan.config);
        // Corosync's clients need the id of a new node before it is a member.
        self.tell_corosync(|| Update::Reloading(Box::new(Config::clone(&config))));
        self.ask_main_loop(&config, &text, false)?;
        self.rekey(keys, &mut report);
        if running.logging() != config.logging() {
            report.warnings.extend(logging::configure(config.logging()));
        }
        if let Err(refusal) = source::publish(&self.file(), &config, &text) {
            tracing::warn!("{}", refusal.message);
            report.warnings.push(refusal.message);
        }
        self.validator.reconfigure(&config);
        self.events.set_nodes(&config);
        discovery::set_running(list);
        Ok(report)
    }

    fn file(&self) -> PathBuf {
        choose_again(&self.path).unwrap_or_else(|_| self.path.clone())
    }

    fn report(&self, plan: &ReloadPlan, dry_run: bool) -> ReloadReport {
        let keys = |changes: &[KeyChange]| {
            let changes = changes.iter().cloned();
            changes.map(|KeyChange { key, before, after }| ChangedKey { key, before, after }).collect()
        };
        ReloadReport {
            file: self.file().display().to_string(),
            version: plan.config.cluster().version(),
            dry_run,
            applied: keys(&plan.applied),
            needs_restart: keys(&plan.needs_restart),
            warnings: Vec::from_iter(plan.config.cluster().obsolete_key_warning().map(str::to_owned)),
        }
    }

    fn tell_corosync(&self, update: impl FnOnce() -> Update) {
        if let Some(corosync) = &self.corosync {
            corosync.send(update());
        }
    }
}

fn key_names(changes: &[ChangedKey]) -> Vec<String> {
    let more = (changes.len() > KEYS_MAX).then(|| format!("{} more", changes.len() - KEYS_MAX));
    changes.iter().take(KEYS_MAX).map(|change| change.key.clone()).chain(more).collect()
}
