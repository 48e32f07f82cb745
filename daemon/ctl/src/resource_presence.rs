//! `ringbeat resource is-here`: an exit code for cron jobs and scripts.

use clap::Args;
use ringbeat_admin::presence::{Presence, WantedRole, presence};
use serde_json::json;

use crate::bench::refusal;
use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::table::one_line;

/// The options of `resource is-here`.
#[derive(Debug, Args)]
pub(crate) struct PresenceOptions {
    /// The resource, group or clone, or the address of an [[address]] entry.
    name: String,
    /// It has to be promoted here.
    #[arg(long, conflicts_with = "unpromoted")]
    promoted: bool,
    /// It has to be a replica here, and to follow its primary.
    #[arg(long)]
    unpromoted: bool,
    /// Print only errors.
    #[arg(short, long)]
    quiet: bool,
}

pub(crate) fn run(cluster: &Cluster<'_>, options: &PresenceOptions) -> Result<Exit, Failure> {
    let role: WantedRole = match (options.promoted, options.unpromoted) {
        (true, _) => WantedRole::Promoted,
        (_, true) => WantedRole::Unpromoted,
        _ => WantedRole::Any,
    };
    let mut client = cluster.client()?;
    let snapshot = client.snapshot()?;
    let (is_here, text) = match presence(&snapshot, &client.status()?, &options.name, role) {
        Presence::Here(text) => (true, text),
        Presence::NotHere(text) => (false, text),
        Presence::UnknownName => {
            let what: String = format!("there is no resource, group or clone {:?}", options.name);
            return Err(refusal(what, "`ringbeat resource list` shows the names"));
        }
    };
    if !options.quiet {
        let line: String = format!("{}: {}\n", if is_here { "yes" } else { "no" }, one_line(&text));
        match cluster.output.value(&json!({ "here": is_here, "reason": text }), |_, _| line.clone()) {
            // The exit code is the answer, also behind a closed pipe.
            Ok(()) | Err(Failure::ReaderGone) => {}
            Err(failure) => return Err(failure),
        }
    }
    Ok(if is_here { Exit::Fine } else { Exit::NotAsWanted })
}
