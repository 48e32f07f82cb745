//! `ringbeat config check`: validates a node configuration or a cluster configuration, without a daemon.

use std::path::Path;

use ringbeat_admin::canonical::canonicalize;
use ringbeat_admin::error::InvalidConfig;
use ringbeat_admin::validate;
use ringbeat_admin::warnings::warnings;
use ringbeat_config::{CONFIG_PATH, Config, FileKind};
use ringbeat_import::corosync::CorosyncConf;
use serde::Serialize;

use super::fill_in::{refuse_marks, stored_text};
use super::{invalid, is_stdin, read, source_name};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::simulate::quorum::configured;
use crate::verbs::hostname;
use crate::{node_config, render};

/// A valid cluster configuration.
#[derive(Serialize)]
struct CheckedConfig {
    kind: &'static str,
    file: String,
    resources: usize,
    constraints: usize,
    fence_devices: usize,
    /// False if this machine has no usable node configuration.
    node_names_checked: bool,
}

/// Checks `file`, or this node's configuration. `force` turns the faults that `config apply --force` accepts into warnings.
pub(crate) fn check(cluster: &Cluster<'_>, file: Option<&Path>, force: bool) -> Result<(), Failure> {
    let path = file.unwrap_or(cluster.config);
    let host = hostname();
    if let Some(conf) = node_config::corosync_conf(path)? {
        return check_corosync(cluster, &conf, path);
    }
    let text = file.map(read);
    if let Some(Ok(text)) = &text {
        let in_use = || match FileKind::of(text) {
            Some(FileKind::Cluster) => stored_text(cluster),
            _ => std::fs::read_to_string(cluster.config).unwrap_or_default(),
        };
        warn_if_forced(cluster, refuse_marks(text, &source_name(path), in_use), force)?;
    }
    let config = match text {
        Some(Ok(text)) if FileKind::of(&text) == Some(FileKind::Cluster) => {
            return check_cluster(cluster, &text, source_name(path), force);
        }
        // A pipe can be read only once, and its text may be meant for another machine: the key file is not checked.
        Some(text) if is_stdin(path) || path.exists() && !path.is_file() && !path.is_dir() => {
            Config::parse(&text?, &source_name(path), host.as_deref())?
        }
        _ => Config::load(path, host.as_deref())?,
    };
    show_node_config(cluster, &config, path)
}

fn warn_if_forced(cluster: &Cluster<'_>, verdict: Result<(), Failure>, force: bool) -> Result<(), Failure> {
    match verdict {
        Err(Failure::Desired { file, faults }) if force => {
            for fault in faults {
                cluster.output.warn(&format!("{file}: warning: {fault}"));
            }
            Ok(())
        }
        verdict => verdict,
    }
}

fn show_node_config(cluster: &Cluster<'_>, config: &Config, path: &Path) -> Result<(), Failure> {
    if let Some(warning) = config.cluster().obsolete_key_warning() {
        cluster.output.warn(&format!("{}: {warning}", source_name(path)));
    }
    cluster.output.value(config, |config, _| render::config(config, path))
}

fn check_corosync(cluster: &Cluster<'_>, conf: &CorosyncConf, path: &Path) -> Result<(), Failure> {
    conf.notes()
        .iter()
        .for_each(|note| cluster.output.warn(&format!("{}: {}: {}", note.at, note.key, note.text)));
    if conf.discovery().is_some() && !conf.saved_path().exists() {
        node_config::check_key(conf)?;
        let checked = serde_json::json!({ "kind": "corosync", "file": path.to_string_lossy(), "needs_discovery": true });
        let text =
            format!("{}: ok: the file lists no nodes, so ringbeatd will discover them\n", path.display());
        return cluster.output.value(&checked, |_, _| text.clone());
    }
    show_node_config(cluster, &node_config::load_with_text(path)?.0, path)
}

/// Whether it is the example of Ringbeat's package, or the corosync.conf of Debian's.
fn is_sample(config: &Config, path: &Path) -> bool {
    path == Path::new(CONFIG_PATH) && node_config::is_unset()
        || matches!(config.nodes(), [only] if only.name() == "node1") && config.cluster().name() == "debian"
}

fn check_cluster(cluster: &Cluster<'_>, text: &str, file: String, force: bool) -> Result<(), Failure> {
    let desired = canonicalize(text).map_err(invalid(&file))?.desired;
    let config = configured(cluster.config).ok().filter(|it| !is_sample(it, cluster.config));
    let nodes: Vec<String> =
        config.iter().flat_map(Config::nodes).map(|node| node.name().to_owned()).collect();
    let explain = |mut error: InvalidConfig| {
        for fault in error.faults.iter_mut().filter(|fault| fault.contains("the nodes are")) {
            fault.push_str(&format!(" (in {})", cluster.config.display()));
        }
        invalid(&file)(error)
    };
    if force {
        validate::check_plannable(&desired, &nodes).map_err(explain)?;
    }
    warn_if_forced(cluster, validate::check(&desired, &nodes).map_err(explain), force)?;
    for warning in warnings(&desired) {
        cluster.output.warn(&format!("{file}: warning {}", warning.line()));
    }
    let checked = CheckedConfig {
        kind: "cluster",
        file,
        resources: desired.resources.len(),
        constraints: desired.locations.len() + desired.colocations.len() + desired.orders.len(),
        fence_devices: desired.fence_devices.len(),
        node_names_checked: config.is_some(),
    };
    cluster.output.value(&checked, |checked, _| {
        let CheckedConfig { file, resources, constraints, fence_devices, .. } = checked;
        let rest = if checked.node_names_checked {
            "`ringbeat config apply --check` also checks the agents on each node".to_owned()
        } else {
            format!("node names and some limits were not checked: {} is missing, invalid or a sample", cluster.config.display())
        };
        format!(
            "{file}: valid cluster configuration (resources: {resources}, constraints: {constraints}, fence devices: {fence_devices})\n{rest}\n"
        )
    })
}
