//! `ringbeat cluster reset-store`: a node drops its copy of the cluster configuration, and takes that of the others.
//!
//! The copy is set aside only after the others have shown that they can change the configuration without the node. While the
//! stores are of two clusters they cannot, and the administrator's choice of the node decides.

use clap::Args;
use ringbeat_config::Node;
use ringbeat_control::{QuorumReport, StateReport, StoreState};
use serde_json::json;

use super::super::error::{ErrorKind, SetupError};
use super::super::lifecycle::check_quorum_without;
use super::super::plan::NodeAction;
use super::super::shell::NodeShell;
use super::super::verify::{ask, check_store, query};
use super::super::{confirm, install};
use super::login::{local_shell, log_in};
use super::member::{Member, check_can_reset};
use super::options::CommonOptions;
use super::plan::refusal;
use super::{DEPARTURE_TIMEOUT, POLL_INTERVAL, check_leaver};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::poll;

#[derive(Debug, Args)]
pub(crate) struct ResetStoreOptions {
    /// The node's name in ringbeat.toml.
    name: String,
    #[command(flatten)]
    common: CommonOptions,
}

pub(crate) fn run(output: Output, options: &ResetStoreOptions) -> Result<Exit, Failure> {
    let ResetStoreOptions { name, common } = options;
    let mut own: Member = Member::read(local_shell()?)?;
    let nodes: &[Node] = own.config.nodes();
    let Some(node) = nodes.iter().find(|node| node.name() == name) else {
        let known: Vec<String> = nodes.iter().map(|node| node.name().to_owned()).collect();
        return Err(Failure::NoSuchNode { name: name.clone(), known });
    };
    if *name == own.name {
        return Err(
            refusal(format!("{name} is this node"), "run the command on a node whose store stays").into()
        );
    }
    let mut shell: NodeShell =
        log_in(output, common.user.as_deref(), own.config.cluster().name(), (name, node.witness()))?;
    let quorum: QuorumReport = ask(&mut own.shell, "quorum")?;
    check_can_reset(&mut shell)?;
    // A foreign store has no other remedy, even if quorum is lost until the node is back.
    let is_foreign: bool =
        ask::<StateReport>(&mut own.shell, "config show")?.standing == StoreState::Strangers;
    if !is_foreign && quorum.nodes.iter().any(|node| node.name == *name && node.member) {
        check_quorum_without(&mut own.shell, &quorum, std::slice::from_ref(name))?;
        // The nodes' states are unknown while the cluster cannot read its configuration.
        if own.unsettled_store()?.is_none() && !own.config.own().witness() {
            check_leaver(&mut own, name, true)?;
        }
    }
    output.narrate(|_| {
        format!(
            "\nwill move the resources away, then stop ringbeatd on {name}\n\
             will set the store aside on {name}, if the other nodes have the latest configuration\n\
             will start ringbeatd on {name}\n\n"
        )
    });

    if !common.check {
        if !common.yes {
            confirm(output)?;
        }
        reset(output, &mut own, &mut shell, options, is_foreign)?;
    }
    let outcome: &str = if common.check { "planned" } else { "done" };
    output.value(&json!({ "outcome": outcome, "node": name }), |_, _| {
        if common.check {
            "Nothing was changed (--check).\n".to_owned()
        } else {
            format!("{name} has the cluster configuration of the other nodes.\n")
        }
    })?;
    Ok(Exit::Fine)
}

fn reset(
    output: Output,
    own: &mut Member,
    shell: &mut NodeShell,
    options: &ResetStoreOptions,
    is_foreign: bool,
) -> Result<(), SetupError> {
    let name: &str = &options.name;
    output.narrate(|_| format!("Stopping {name}\n"));
    install::stop(shell)?;
    let mut standing: Option<String> = None;
    let is_spare: bool = is_foreign
        || poll::until::<SetupError>(DEPARTURE_TIMEOUT, POLL_INTERVAL, || {
            let quorum: QuorumReport = ask(&mut own.shell, "quorum")?;
            standing = own.unsettled_store()?;
            Ok(standing.is_none() && quorum.nodes.iter().all(|node| node.name != name || !node.member))
        })?;
    let script: String = shell.instance.command("ringbeatd --reset store");
    let moved = is_spare.then(|| shell.check("set the store aside", &script)).transpose();
    if let Ok(Some(answer)) = &moved {
        output.narrate(|_| format!("{name}: {}\n", answer.trim()));
    }

    // The daemon starts again whatever has become of the store.
    output.narrate(|_| format!("Starting {name}\n"));
    install::start(shell, &[NodeAction::Start])?;
    moved?;
    if !is_spare {
        let message: String = format!(
            "without {name}, the store is {}, so {name} may have the only copy of a change; its store was kept",
            standing.as_deref().unwrap_or("unknown")
        );
        let help: String = format!(
            "start the absent nodes first. To drop that copy anyway, stop ringbeatd on {name}, and run `ringbeatd --reset store` there"
        );
        return Err(refusal(message, help));
    }
    let has_store: bool = poll::until::<SetupError>(options.common.wait.0, POLL_INTERVAL, || {
        check_store(shell)?;
        Ok(query::<StateReport>(shell, "config show")?
            .is_ok_and(|store| store.standing == StoreState::Settled))
    })?;
    if has_store {
        return Ok(());
    }
    let message: String = format!("{name} has no configuration after {} s", options.common.wait.0.as_secs());
    Err(SetupError::new(ErrorKind::NoQuorum, message, "its daemon keeps trying; see `ringbeat doctor` there"))
}
