//! The actions of the agent. Those that decide something go through [`ringbeat_postgres::Run`].

mod accounts;
mod cluster;
mod configuration;
mod data_directory;
mod instance;
mod jobs;
mod keeper;
mod postmaster;
mod privileges;
mod programs;
mod session;
mod settings;
mod slots;
mod status;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use ringbeat_postgres::{Action, DataFacts, NodeSet, Score, ServerState};

use self::cluster::{Cluster, NodeAttribute};
use self::instance::Instance;
use self::programs::Programs;
use self::settings::{Settings, meta};

/// The exit codes of the OCF standard.
#[derive(Clone, Copy, Debug)]
enum OcfCode {
    Success = 0,
    Failed = 1,
    Unimplemented = 3,
    NotInstalled = 5,
    NotRunning = 7,
    Promoted = 8,
}

/// A server that hangs delays a promotion by no more than this.
const NOTIFICATION_LIMIT: Duration = Duration::from_secs(3);
/// A server that needs no recovery accepts connections within this time.
const LAUNCH_PATIENCE: Duration = Duration::from_millis(500);
/// Clients wait for a demotion, and an immediate shutdown loses nothing.
const DEMOTION_PATIENCE: Duration = Duration::from_secs(30);

pub(crate) fn run(action: &str) -> ExitCode {
    let event: String = format!("{}-{}", meta("notify_type"), meta("notify_operation"));
    match action {
        "meta-data" => print!("{}", include_str!("../../../agents/ocf/ringbeat-postgres.xml")),
        "--version" | "-V" => println!("ringbeat-postgres {}", env!("CARGO_PKG_VERSION")),
        "" | "--help" | "-h" => println!(
            "ringbeatd runs this program for resources of the kind postgres; see ringbeat-postgres(8)."
        ),
        // A failover waits for each notification.
        "notify" if !["pre-promote", "pre-demote", "pre-stop", "post-start"].contains(&event.as_str()) => {}
        _ => return ExitCode::from(act(action, &event) as u8),
    }
    ExitCode::SUCCESS
}

fn act(action: &str, event: &str) -> OcfCode {
    let fail = |code: OcfCode, error: anyhow::Error| {
        eprintln!("ocf-exit-reason:{error:#}");
        code
    };
    let settings: Settings = match Settings::read() {
        Ok(settings) => settings,
        // Nothing can run with wrong parameters, and a node without PostgreSQL's user has no data either.
        Err(_) if action == "stop" => return OcfCode::Success,
        Err(error) if error.is::<settings::NoUser>() && action == "monitor" && meta("interval") == "0" => {
            if let Ok(mut cluster) = settings::resource_name().and_then(|name| Cluster::read(&name)) {
                let _ = cluster.publish(NodeAttribute::Data, Some(&data_directory::report(DataFacts::Empty)));
            }
            return OcfCode::NotRunning;
        }
        Err(_) if action == "monitor" && meta("interval") == "0" => return OcfCode::NotRunning,
        Err(error) => return fail(OcfCode::NotInstalled, error),
    };
    let result: Result<OcfCode> = match action {
        "validate-all" => {
            return validate(&settings)
                .map_or_else(|error| fail(OcfCode::NotInstalled, error), |()| OcfCode::Success);
        }
        "keep" => keeper::serve(&settings).map(|()| OcfCode::Failed),
        "start" | "stop" | "monitor" | "promote" | "demote" | "notify" => {
            on_instance(&settings, action, event)
        }
        _ => Ok(OcfCode::Unimplemented),
    };
    result.unwrap_or_else(|error| {
        fail(if action == "notify" { OcfCode::Success } else { OcfCode::Failed }, error)
    })
}

fn validate(settings: &Settings) -> Result<()> {
    privileges::assume(&settings.user)?;
    settings.own_address()?;
    Programs::find(settings, data_directory::version(settings)).map(drop)
}

fn on_instance(settings: &Settings, action: &str, event: &str) -> Result<OcfCode> {
    privileges::assume(&settings.user)?;
    if action == "start" {
        settings.make_directories()?;
    }
    let mut instance: Instance<'_> = Instance::new(settings)?;
    match action {
        "start" => start(&mut instance)?,
        "stop" => stop(&mut instance)?,
        "monitor" => return monitor(&mut instance),
        "promote" => instance.run(Action::Promote).map(drop)?,
        // The server is started again only after the promotion, for which clients wait.
        "demote" => postmaster::shut_down(settings, DEMOTION_PATIENCE)?,
        _ => notify(&mut instance, event)?,
    }
    Ok(OcfCode::Success)
}

/// An instance runs as long as its keeper does. Whatever may take long or fail, such as a copy, is left to the keeper, and is tried
/// again by each monitor.
fn start(instance: &mut Instance<'_>) -> Result<()> {
    let settings: &Settings = instance.settings;
    if !keeper::is_running(settings) {
        postmaster::shut_down(settings, DEMOTION_PATIENCE)?;
        keeper::spawn(settings)?;
    }
    if instance.notified("promote").iter().any(|node| *node != instance.cluster.own) {
        return instance.report(&ServerState::Starting, Score::Never);
    }
    instance.tend(Action::Start)?;
    // Without a primary, clients wait for this server's score, and the first monitor would come too early to give it.
    if instance.cluster.facts()?.promoted.is_empty() && keeper::state(settings).server.is_some() {
        postmaster::within(LAUNCH_PATIENCE, || instance.session().is_ok());
        instance.tend(Action::Start)?;
    }
    Ok(())
}

fn stop(instance: &mut Instance<'_>) -> Result<()> {
    postmaster::shut_down(instance.settings, settings::timeout() * 3 / 4)?;
    keeper::end(instance.settings)?;
    instance.cluster.forget_if_removed()?;
    instance.withdraw()
}

fn monitor(instance: &mut Instance<'_>) -> Result<OcfCode> {
    let settings: &Settings = instance.settings;
    if keeper::is_running(settings) {
        return Ok(if instance.tend(Action::Tend)? { OcfCode::Promoted } else { OcfCode::Success });
    }
    // Without its score, a dead primary is replaced by a replica. Crash recovery would take longer.
    instance.withdraw()?;
    if postmaster::pid(settings).is_some() {
        bail!(
            "the server in {} runs outside the cluster's control, and has to be restarted",
            settings.data.display()
        );
    }
    instance.report_data()?;
    Ok(OcfCode::NotRunning)
}

fn notify(instance: &mut Instance<'_>, event: &str) -> Result<()> {
    let settings: &Settings = instance.settings;
    if !keeper::is_running(settings) || postmaster::is_hanging(settings) {
        return Ok(());
    }
    let limit: Duration =
        if event == "pre-demote" { settings::timeout() * 3 / 4 } else { NOTIFICATION_LIMIT };
    std::thread::spawn(move || {
        std::thread::sleep(limit);
        std::process::exit(OcfCode::Success as i32);
    });
    let (own, is_primary) = (instance.cluster.own, postmaster::is_primary(settings));
    let leaving: NodeSet = instance.notified("stop");
    match event {
        "pre-promote" if let Some(candidate) = instance.notified("promote").first() => {
            instance.run(Action::Prepare(*candidate)).map(drop)
        }
        // The shutdown's own checkpoint, for which clients wait, then has little to write.
        "pre-demote" if is_primary => instance.session()?.execute("CHECKPOINT"),
        // In a restart of all instances, the list must stay as it is.
        "pre-stop" if is_primary && !leaving.contains(&own) => {
            instance.run(Action::Release(leaving)).map(drop)
        }
        "post-start" if is_primary => instance.keep_accounts_and_slots(),
        _ => Ok(()),
    }
}
