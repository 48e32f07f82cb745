//! What a start asks of a witness, and does for it: that it is meant to be one, that nothing runs here, and that it stays small.
//!
//! Deliberately not here: what it leaves out later (`failover::witness`), and its vote, which is that of any node.

use std::io;
use std::path::Path;

use ringbeat_agents::Tree;
use ringbeat_config::Config;

use crate::configuration::source::{cgroup_name, load};
use crate::failover::Starts;
use crate::process::exit::{Exit, Refusal};
use crate::sys::{realtime, resident};

/// Refuses a configuration in which this node is no witness.
pub(crate) fn check(path: &Path) -> Result<(), Refusal> {
    let (config, _keys, _text) = load(path)?;
    let own = config.own();
    if own.witness() {
        return Ok(());
    }
    let text = format!(
        "--witness: {} is not a witness in {}. Set `witness = true` in its [[node]] on every node, or start \
         without --witness",
        own.name(),
        path.display()
    );
    Err(Refusal::because(Exit::Configuration, text))
}

/// Refuses to be a witness where something of the cluster runs: the others count on it that there is nothing, and start it
/// elsewhere.
pub(crate) fn nothing_left(config: &Config) -> Result<(), Refusal> {
    if !config.own().witness() {
        return Ok(());
    }
    // A mounted file system, for one, has no process.
    if let [first, rest @ ..] = &Starts::new(config.cluster().control()).of_agents()[..] {
        let text = format!(
            "a witness cannot run resources, but a previous daemon started the one recorded in {}, and {} \
             more: start and stop ringbeatd once more as a normal node, or stop them by hand and remove \
             their files",
            first.display(),
            rest.len()
        );
        return Err(Refusal::because(Exit::Failed, text));
    }
    // Where there can be no cgroups, nothing was started.
    let Ok(tree) = Tree::find(&cgroup_name(config)) else { return Ok(()) };
    let running = tree.running();
    tree.tidy();
    if running.is_empty() {
        return Ok(());
    }
    let (running, path) = (running.join(", "), tree.path().display());
    let text = format!(
        "a witness cannot run resources, but a previous daemon left {running} running: kill them (`echo 1 > \
         {path}/cgroup.kill`), and try again"
    );
    Err(Refusal::because(Exit::Failed, text))
}

/// From here on a witness holds little more memory than it uses.
pub(crate) fn keep_little(config: &Config) {
    if config.own().witness() {
        resident::keep_little();
    }
}

/// Gives back what the start has used so far. Whoever serves keeps the code in memory by which it takes an address off, and on again.
///
/// # Errors
/// Its memory is not locked any more.
pub(crate) fn shed(config: &Config) -> io::Result<()> {
    if config.own().witness() { realtime::shed() } else { Ok(()) }
}
