//! `[agent_environment]`: variables for OCF agents, LSB scripts and fence agents.

use std::collections::BTreeMap;

use super::check::Check;
use super::{Desired, Value};

/// Bytes of all names and values. execve(2) must still have room for a resource's parameters.
pub const ENVIRONMENT_BYTES_MAX: usize = 65_536;

const PLACE: &str = "agent_environment";
const RESERVED_PREFIXES: [&str; 4] = ["OCF_RESKEY_", "OCF_RESOURCE_", "OCF_RA_VERSION_", "RINGBEAT_"];
const RESERVED_NAMES: [&str; 7] = [
    "OCF_ROOT",
    "OCF_CHECK_LEVEL",
    "OCF_EXIT_REASON_PREFIX",
    "HA_RSCTMP",
    "HA_SBIN_DIR",
    "CIB_file",
    "PCMK_service",
];

/// Whether a shell can read a variable of this name.
pub fn is_variable_name(name: &str) -> bool {
    name.starts_with(|first: char| !first.is_ascii_digit())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// Whether the daemon relies on its own value of this variable.
pub fn is_reserved_variable(name: &str) -> bool {
    RESERVED_NAMES.contains(&name) || RESERVED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

impl Desired {
    /// `[agent_environment]` as agents get it.
    pub fn agent_variables(&self) -> BTreeMap<String, String> {
        self.agent_environment.iter().map(|(name, value)| (name.clone(), value.to_string())).collect()
    }
}

impl Check<'_> {
    /// No fault quotes a value, because it may be a password.
    pub(super) fn agent_environment(&mut self) {
        let variables: &BTreeMap<String, Value> = &self.desired.agent_environment;
        self.values(PLACE, variables);
        for (name, value) in variables {
            let (what, hint): (&str, &str) = if !is_variable_name(name) {
                ("is not a valid variable name", "use a-z, A-Z, 0-9 and '_', and start with no digit")
            } else if is_reserved_variable(name) {
                ("is set by the daemon", "remove it")
            } else if value.text().is_none() {
                ("is a list", "write one string, with the separators that the agent expects")
            } else if name == "PATH"
                && !value.to_string().split(':').all(|directory| directory.starts_with('/'))
            {
                (
                    "has an entry that is not an absolute path",
                    "list every directory, because $PATH is not expanded",
                )
            } else {
                continue;
            };
            self.fault(PLACE, format!("`{name}` {what}"), hint);
        }
        let bytes: usize = variables.iter().map(|(name, value)| name.len() + value.size()).sum();
        if bytes > ENVIRONMENT_BYTES_MAX {
            let hint: String = format!("the limit is {ENVIRONMENT_BYTES_MAX}; move long values into files");
            self.fault(PLACE, format!("the variables have {bytes} bytes"), hint);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn with(lines: &str) -> Desired {
        toml::from_str(&format!("[agent_environment]\n{lines}")).expect("a configuration")
    }

    #[test]
    fn a_variable_that_agents_cannot_get_is_refused() {
        assert_eq!(
            with("https_proxy = 'http://proxy'\nHA_debug = 1\nPATH = '/opt:/bin'\n_x = ''").check(&[]),
            []
        );
        for (line, cause) in [
            ("'a=b' = 1", "not a valid variable name"),
            ("1st = 1", "not a valid variable name"),
            ("OCF_RESKEY_ip = 1", "set by the daemon"),
            ("CIB_file = 1", "set by the daemon"),
            ("no_proxy = ['a', 'b']", "is a list"),
            ("PATH = '$PATH:/opt'", "not an absolute path"),
            (r#"a = "\u0000""#, "zero byte"),
            (&format!("a = '{0}'\nb = '{0}'", "x".repeat(40_000)), "80002 bytes"),
        ] {
            let faults = with(line).check(&[]);
            assert!(matches!(&faults[..], [only] if only.what.contains(cause)), "{cause}: {faults:?}");
        }
    }

    #[test]
    fn a_migration_keeps_the_variables() {
        for phase in ["trial", "takeover", "return"] {
            let desired: Arc<Desired> = Arc::new(with(&format!("a = 1\n[migration]\nphase = '{phase}'")));
            assert_eq!(desired.in_force().agent_variables()["a"], "1");
        }
    }

    #[test]
    fn an_empty_table_is_not_written() {
        assert!(!toml::to_string(&with("")).expect("TOML").contains(PLACE));
    }
}
