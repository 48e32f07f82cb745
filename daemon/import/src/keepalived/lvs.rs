//! `virtual_server`: keepalived stays as the checker of IPVS, without VRRP, in a cloned service.
//!
//! It runs on the backups too, as before, so that their IPVS tables are ready at a failover.

use ringbeat_policy::desired::{self, Colocation, Fence, Kind, Resource, Value};
use ringbeat_policy::score::Score;

use super::model::NodeConfig;
use super::preemption::NOPREEMPT_STICKINESS;
use super::syntax::Statement;
use crate::draft::Draft;
use crate::facts::ClusterFacts;

const CONF_PATH: &str = "/etc/keepalived/keepalived.conf";
const PID_PATH: &str = "/run/checkers.pid";
/// Outweighs `nopreempt`. It is finite, so that the addresses stay up if no node can run the checker.
const CHECKER_SCORE: i64 = 3 * NOPREEMPT_STICKINESS;

/// `units` names the resources and groups that have the addresses.
pub(super) fn add_checker(configs: &[NodeConfig], units: &[String], facts: &ClusterFacts, draft: &mut Draft) {
    let Some(at) = configs.iter().find_map(|config| config.virtual_server.as_ref()) else { return };
    let program = facts.files.as_ref().and_then(|files| files.find("keepalived"));
    let command = vec![
        program.unwrap_or_else(|| "/usr/sbin/keepalived".to_owned()),
        "--dont-fork".to_owned(),
        "--check".to_owned(),
        format!("--use-file={CONF_PATH}"),
        format!("--checkers_pid={PID_PATH}"),
    ];
    let parameters =
        [("command", Value::List(command)), ("check", Value::Text(format!("pidfile:{PID_PATH}")))];
    let (of, name) = (draft.resource_names.unique("lvs-checker"), draft.resource_names.unique("lvs"));
    let mut checker = Resource {
        name: of.clone(),
        kind: Some(Kind::Service),
        parameters: parameters.map(|(key, value)| (key.to_owned(), value)).into(),
        ..Resource::default()
    };
    // Behind a closed gate, the checks of all real servers would fail.
    checker.meta.fence = Some(Fence::None);
    draft.desired.resources.push(checker);
    let text = format!(
        "the resource {name} runs keepalived without VRRP for the virtual servers; keep its package and {CONF_PATH}"
    );
    draft.findings.note(at, "virtual_server", text);

    let lacking = configs.iter().zip(&draft.nodes).filter(|(config, _)| config.virtual_server.is_none());
    let lacking: Vec<String> = lacking.map(|(_, node)| node.name.clone()).collect();
    let clone_max = u32::try_from(configs.len() - lacking.len()).ok();
    draft.desired.clones.push(desired::Clone { name: name.clone(), of, clone_max, ..Default::default() });
    for node in &lacking {
        draft.add_preference(&name, node, Score::MINUS_INFINITY);
        let text = format!("{node} has none, so the addresses do not leave a node whose checker fails");
        draft.findings.note(at, "virtual_server", text);
    }
    for unit in units.iter().filter(|_| lacking.is_empty()) {
        draft.desired.colocations.push(Colocation {
            name: draft.constraint_names.unique(&format!("{unit}-with-{name}")),
            resource: Some(unit.clone()),
            with: Some(name.clone()),
            score: Score::new(CHECKER_SCORE),
            influence: Some(false),
            ..Colocation::default()
        });
        draft.add_optional_order(&name, unit);
    }
}

/// What changes for an `lvs_sync_daemon` line. The checker runs only a sync daemon that is tied to no instance.
pub(super) fn sync_difference(line: &Statement, has_checker: bool) -> Option<&'static str> {
    let is_option = |word: &String| ["id", "maxlen", "port", "ttl", "group"].contains(&word.as_str());
    if !has_checker {
        Some("there is no virtual_server, so no connections are synchronised")
    } else if line.keyword() == "lvs_sync_daemon" && line.words.iter().skip(2).step_by(2).all(is_option) {
        None
    } else {
        Some(
            "without VRRP this synchronises no connections; in keepalived's global_defs, write \
             `lvs_sync_daemon INTERFACE id NUMBER` without an instance",
        )
    }
}
