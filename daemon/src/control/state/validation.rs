//! Validates the proposals of the control socket, one at a time and off the real-time threads.
//!
//! Parsing takes about ninety times the bytes of the text, and the daemon's memory is locked. A long text, and every text on a
//! witness, is therefore validated by a child process: `ringbeatd --validate-proposal`.

use std::borrow::Cow;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::Arc;

use arc_swap::ArcSwap;
use ringbeat_admin::{replacement, validate};
use ringbeat_cluster::limits::STATE_VALUE_MAX;
use ringbeat_config::Config;
use ringbeat_control::text::printable;
use ringbeat_control::{ErrorReply, MESSAGE_BYTES_MAX, code};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use crate::messages::StateDoor;
use crate::pacemaker::OverlapCheck;

/// A longer text is validated by a child process.
const IN_PROCESS_BYTES_MAX: usize = 32 << 10;

/// Decides whether a text may become the cluster configuration.
#[derive(Clone)]
pub struct ProposalValidator(Arc<Shared>);

struct Shared {
    config_path: PathBuf,
    own_name: String,
    nodes: ArcSwap<Vec<String>>,
    is_witness: bool,
    overlaps: Option<OverlapCheck>,
    turn: Mutex<()>,
}

#[derive(Serialize, Deserialize)]
struct ValidationJob<'a> {
    text: Cow<'a, str>,
    before: Cow<'a, str>,
    nodes: Cow<'a, [String]>,
}

impl ProposalValidator {
    /// For a daemon that has read `config` from `path`.
    pub fn new(config: &Config, path: &Path, overlaps: Option<OverlapCheck>) -> Self {
        Self(Arc::new(Shared {
            config_path: path.to_owned(),
            own_name: config.own().name().to_owned(),
            nodes: ArcSwap::from_pointee(node_names(config)),
            is_witness: config.own().witness(),
            overlaps,
            turn: Mutex::new(()),
        }))
    }

    /// Follows a reload.
    pub fn reconfigure(&self, config: &Config) {
        self.0.nodes.store(Arc::new(node_names(config)));
        self.0.overlaps.iter().for_each(|overlaps| overlaps.reconfigure(config));
    }

    /// Returns `text` if it is a valid change of the present configuration. A replacement of the whole keeps the bans of fence
    /// handlers, whichever client proposes it.
    ///
    /// # Errors
    /// The text is invalid or too long, or the validation itself has failed.
    pub async fn accept(
        &self,
        text: String,
        is_whole: bool,
        state: &StateDoor,
    ) -> Result<String, ErrorReply> {
        if text.len() > STATE_VALUE_MAX {
            let message =
                format!("the cluster configuration has {} bytes; the limit is {STATE_VALUE_MAX}", text.len());
            return Err(ErrorReply::new(code::TOO_LARGE, message));
        }
        let _turn = self.0.turn.lock().await;
        let (shared, now) = (Arc::clone(&self.0), state.now());
        let last = now.committed.clone().or_else(|| now.history.entries().iter().last().cloned());
        let validated = tokio::task::spawn_blocking(move || {
            let before = last.as_ref().map(|entry| entry.change.text()).unwrap_or_default();
            let kept = if is_whole { replacement::keep_state(&before, &text) } else { Ok(None) };
            let text = match kept {
                Ok(kept) => kept.unwrap_or(text),
                Err(error) => return Ok((text, Some(one_line(&error.faults)))),
            };
            let faults = shared.faults(&text, &before)?;
            let faults = faults.or_else(|| shared.overlaps.as_ref()?.added_by(&before, &text));
            Ok((text, faults))
        });
        match validated.await.unwrap_or_else(|error| Err(io::Error::other(error))) {
            Ok((text, None)) => Ok(text),
            Ok((_, Some(faults))) => {
                Err(ErrorReply::new(code::INVALID_CONFIG, format!("invalid cluster configuration: {faults}")))
            }
            Err(error) => Err(ErrorReply::new(
                code::INTERNAL,
                format!("cannot validate the cluster configuration: {error}; try again on another node"),
            )),
        }
    }
}

impl Shared {
    fn faults(&self, text: &str, before: &str) -> io::Result<Option<String>> {
        let job = |nodes: &[String]| {
            self.run(&ValidationJob { text: text.into(), before: before.into(), nodes: nodes.into() })
        };
        let nodes = self.nodes.load_full();
        let Some(faults) = job(&nodes)? else { return Ok(None) };
        // A node that is being added is in ringbeat.toml before this daemon reloads, and the command accepts its name.
        let file = crate::configuration::source::text(&self.config_path).unwrap_or_default();
        let added = Config::parse(&file, "", Some(&self.own_name)).map(|config| node_names(&config));
        let mut added = added.unwrap_or_default();
        added.retain(|name| !nodes.contains(name));
        if added.is_empty() { Ok(Some(faults)) } else { job(&[&nodes[..], &added].concat()) }
    }

    fn run(&self, job: &ValidationJob<'_>) -> io::Result<Option<String>> {
        if self.is_witness || job.text.len() > IN_PROCESS_BYTES_MAX {
            // This path is the running executable even after an upgrade has replaced the file.
            let mut command = Command::new("/proc/self/exe");
            match command.arg("--validate-proposal").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn() {
                Ok(child) => return job.run_in(child),
                Err(error) => {
                    tracing::warn!(%error, "cannot start a process for validation; validating in the daemon")
                }
            }
        }
        Ok(job.run())
    }
}

impl ValidationJob<'_> {
    /// The faults on one line; none if the text is valid.
    fn run(&self) -> Option<String> {
        Some(one_line(&validate::proposal(&self.text, &self.before, &self.nodes).err()?.faults))
    }

    fn run_in(&self, mut child: Child) -> io::Result<Option<String>> {
        let sent = child.stdin.take().map_or(Ok(()), |input| {
            let mut input = BufWriter::new(input);
            serde_json::to_writer(&mut input, self)?;
            input.flush()
        });
        let output = child.wait_with_output()?;
        if !output.status.success() {
            return Err(io::Error::other(format!("the validating process ended with {}", output.status)));
        }
        sent?;
        Ok(serde_json::from_slice(&output.stdout)?)
    }
}

/// The child process: reads a job from the standard input and prints its result.
pub(crate) fn child_main() -> ExitCode {
    let answer = || -> io::Result<()> {
        let input = io::read_to_string(io::stdin())?;
        let job: ValidationJob<'_> = serde_json::from_str(&input)?;
        writeln!(io::stdout(), "{}", serde_json::to_string(&job.run())?)
    };
    if answer().is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn one_line(faults: &[String]) -> String {
    let faults = faults.join(". ");
    printable(&faults[..faults.floor_char_boundary(MESSAGE_BYTES_MAX)]).into_owned()
}

fn node_names(config: &Config) -> Vec<String> {
    config.nodes().iter().map(|node| node.name().to_owned()).collect()
}
