//! `[[alert]]`: a script that runs on node, resource and fencing events. The defaults are Pacemaker's.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::Value;
use super::check::Check;

/// `[[alert]]` entries in all.
pub const ALERTS_MAX: usize = 16;
/// Recipients of one alert.
pub const RECIPIENTS_MAX: usize = 16;
/// The longest timeout of a script, in ms.
const TIMEOUT_MAX_MS: u64 = 3_600_000;

/// One `[[alert]]`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Alert {
    /// Its name, for the log.
    pub name: String,
    /// The absolute path of the script, the same on every node.
    pub path: String,
    /// The script runs once for each, or once if there is none.
    pub recipients: Vec<String>,
    /// The events that it runs for.
    pub select: Vec<AlertClass>,
    /// It is killed after so many ms.
    pub timeout_ms: u64,
    /// The strftime(3) format of `CRM_alert_timestamp`; `%06N` is six digits of the second's fraction.
    pub timestamp_format: String,
    /// The account that runs it; none: the daemon's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Further environment variables.
    pub parameters: BTreeMap<String, Value>,
}

/// A class of events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AlertClass {
    /// A node joined or left.
    #[serde(alias = "node")]
    Nodes,
    /// An action on a resource ended, or a resource failed.
    #[serde(alias = "resource")]
    Resources,
    /// Fencing succeeded or failed.
    Fencing,
}

impl Default for Alert {
    fn default() -> Self {
        Self {
            name: String::new(),
            path: String::new(),
            recipients: Vec::new(),
            select: vec![AlertClass::Nodes, AlertClass::Resources, AlertClass::Fencing],
            timeout_ms: 30_000,
            timestamp_format: "%H:%M:%S.%06N".to_string(),
            user: None,
            parameters: BTreeMap::new(),
        }
    }
}

impl Check<'_> {
    pub(super) fn alerts(&mut self) {
        let alerts = &self.desired.alerts;
        if alerts.len() > ALERTS_MAX {
            self.fault("alert", format!("{} alerts", alerts.len()), format!("the limit is {ALERTS_MAX}"));
        }
        let mut names = BTreeSet::new();
        for alert in alerts {
            let place = format!("alert {}", alert.name);
            self.name(&place, &alert.name);
            if !names.insert(&alert.name) {
                self.fault(&place, "the name is used twice", "rename one of the alerts");
            }
            if !alert.path.starts_with('/') {
                let hint = "set it to the script, as in path = \"/usr/local/bin/notify\"";
                self.fault(&place, "path is missing or not absolute", hint);
            }
            if alert.recipients.len() > RECIPIENTS_MAX {
                let what = format!("{} recipients", alert.recipients.len());
                self.fault(&place, what, format!("the limit is {RECIPIENTS_MAX}"));
            }
            if alert.select.is_empty() {
                self.fault(
                    &place,
                    "select is empty",
                    "list \"nodes\", \"resources\" or \"fencing\", or remove the key",
                );
            }
            if !(1..=TIMEOUT_MAX_MS).contains(&alert.timeout_ms) {
                let what = format!("timeout_ms is {}", alert.timeout_ms);
                self.fault(&place, what, format!("use 1 to {TIMEOUT_MAX_MS}"));
            }
            let mut texts = alert.recipients.iter().chain([&alert.path, &alert.timestamp_format]);
            if texts.any(|text| text.contains('\0')) {
                self.fault(&place, "path, timestamp_format or a recipient has a zero byte", "remove it");
            }
            self.values(&place, &alert.parameters);
            for name in alert.parameters.keys().filter(|name| name.contains(['=', '\0'])) {
                let what = format!("`{name}` cannot be the name of an environment variable");
                self.fault(&place, what, "rename the parameter");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::desired::Desired;

    fn faults(keys: &str) -> Vec<String> {
        let desired: Desired = toml::from_str(&format!("[[alert]]\nname = \"mail\"\n{keys}")).expect("TOML");
        desired.check(&[]).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_name_and_a_path_are_enough() {
        assert_eq!(faults("path = \"/bin/true\""), [""; 0]);
    }

    #[test]
    fn each_fault_names_its_key() {
        for (keys, cause) in [
            ("", "path is missing"),
            ("path = \"notify.sh\"", "not absolute"),
            ("path = \"/a\"\nselect = []", "select is empty"),
            ("path = \"/a\"\ntimeout_ms = 0", "timeout_ms is 0"),
            ("path = \"/a\"\nrecipients = [\"\\u0000\"]", "zero byte"),
            ("path = \"/a\"\nparameters = { \"a=b\" = 1 }", "environment variable"),
            ("path = \"/a\"\n[[alert]]\nname = \"mail\"\npath = \"/b\"", "used twice"),
        ] {
            let found = faults(keys);
            assert!(
                found.len() == 1 && found[0].starts_with("alert mail: ") && found[0].contains(cause),
                "{found:?}"
            );
        }
    }
}
