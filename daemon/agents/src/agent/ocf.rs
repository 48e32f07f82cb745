//! OCF resource agents, API 1.1, unchanged: everything by the environment.
//!
//! Beside the standard's variables Debian's agents read some that Pacemaker gives them: the meta attributes as
//! `OCF_RESKEY_CRM_meta_*`, `HA_RSCTMP` for their state, and `HA_SBIN_DIR`, where `crm_attribute` and the like are. Some
//! look for those in their `PATH`, so they are first there, before those of a Pacemaker that does not run.
//!
//! Deliberately not here: parameters' defaults, which agents know themselves.

use std::path::Path;

use super::attributes::Slate;
use super::log::AgentLog;
use super::{Call, Refusal};
use crate::login_session;
use crate::order::{Action, Code, Order, Role};
use crate::run::{Command, PATH};
use crate::shipped;
use crate::tools::Known;

/// The feature set of the Pacemaker that agents may take us for: from 3.10.0 on they set a promotion score by
/// `crm_attribute -p` alone.
const FEATURE_SET: &str = "3.16.2";
/// How an agent marks the line that tells why (`ocf_exit_reason`).
const REASON: &str = "ocf-exit-reason:";

/// Where agents are and where they keep what they remember.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Places<'a> {
    /// `OCF_ROOT`.
    pub(crate) root: &'a Path,
    /// `HA_RSCTMP`.
    pub(crate) state: &'a Path,
    /// The folder with `crm_attribute` and the like.
    pub(crate) tools: &'a Path,
    /// What those answer from.
    pub(crate) known: &'a Known,
}

pub(crate) fn call(order: &Order, provider: &str, kind: &str, places: Places<'_>) -> Result<Call, Refusal> {
    for name in [provider, kind] {
        if name.is_empty() || name.contains('/') || name.starts_with('.') {
            return Err((Code::Configured, format!("ocf:{provider}:{kind} is not a valid agent name")));
        }
    }
    let root = places.root.display();
    let path = shipped::executable(order, provider, kind, places.root, places.tools).display().to_string();
    let slate = Slate::new().map_err(|error| (Code::Generic, error.to_string()))?;

    let mut environment = vec![
        ("PATH".to_owned(), format!("{}:{PATH}", places.tools.display())),
        // `crm_mon_no_validation` of Debian's agents needs one that knows `<(...)`.
        ("SHELL".to_owned(), "/bin/bash".to_owned()),
        ("LC_ALL".to_owned(), "C".to_owned()),
        login_session::variable(),
        ("OCF_ROOT".to_owned(), root.to_string()),
        ("OCF_RA_VERSION_MAJOR".to_owned(), "1".to_owned()),
        ("OCF_RA_VERSION_MINOR".to_owned(), "1".to_owned()),
        ("OCF_RESOURCE_INSTANCE".to_owned(), order.resource.clone()),
        ("OCF_RESOURCE_TYPE".to_owned(), kind.to_owned()),
        ("OCF_RESOURCE_PROVIDER".to_owned(), provider.to_owned()),
        ("OCF_RESKEY_crm_feature_set".to_owned(), FEATURE_SET.to_owned()),
        ("OCF_EXIT_REASON_PREFIX".to_owned(), REASON.to_owned()),
        // PAF logs its debug messages if this is unset.
        ("HA_debug".to_owned(), "0".to_owned()),
        ("HA_RSCTMP".to_owned(), places.state.display().to_string()),
        ("HA_SBIN_DIR".to_owned(), places.tools.display().to_string()),
        // Pacemaker's own tools then fail, instead of changing the CIB of a Pacemaker that runs here.
        ("CIB_file".to_owned(), "/nonexistent/cib.xml".to_owned()),
        places.known.variable(),
    ];
    environment.extend(slate.variables());
    let interval = order.every.map_or(0, |every| every.interval.as_millis());
    let mut meta = vec![
        ("name", order.action.name().to_owned()),
        ("interval", interval.to_string()),
        ("timeout", order.timeout.as_millis().to_string()),
    ];
    if let Action::Monitor { role, depth } = order.action {
        environment.push(("OCF_CHECK_LEVEL".to_owned(), depth.to_string()));
        meta.push(("role", role_name(role).to_owned()));
    }
    let meta = meta.into_iter().map(|(name, value)| (name.to_owned(), value));
    // What is ordered comes last, and so has the last word.
    for (name, value) in meta.chain(order.meta.clone()) {
        set(&mut environment, format!("OCF_RESKEY_CRM_meta_{}", name.replace('-', "_")), value)?;
    }
    for (name, value) in order.parameters.clone() {
        set(&mut environment, format!("OCF_RESKEY_{name}"), value)?;
    }
    let arguments = vec![path, order.action.name().to_owned()];
    let log = Some(AgentLog::new(&order.resource, order.action.name()));
    let command = Command { arguments, environment, log, ..Command::default() };
    Ok(Call { command, code: Code::from_ocf, attributes: Some(slate) })
}

fn set(environment: &mut Vec<(String, String)>, name: String, value: String) -> Result<(), Refusal> {
    if name.contains(['=', '\0']) || value.contains('\0') {
        return Err((Code::Configured, format!("{name:?} cannot be passed to an agent")));
    }
    environment.retain(|(other, _)| *other != name);
    environment.push((name, value));
    Ok(())
}

const fn role_name(role: Role) -> &'static str {
    match role {
        Role::Started => "Started",
        Role::Unpromoted => "Unpromoted",
        Role::Promoted => "Promoted",
    }
}

/// What the agent says of its failure.
pub(crate) fn reason(errors: &str) -> Option<&str> {
    errors.lines().rev().find_map(|line| Some(line.split_once(REASON)?.1.trim()))
}
