//! Removes secrets from the answers of the control socket, which must still parse afterwards.

use serde_json::Value;

use super::{HIDDEN, Redactor, is_secret_name};

/// The first line of a configuration that a read-only user sees.
const NOTICE: &str = "# Read-only view: comments and most parameter values are hidden.\n";
/// Fields that may quote an agent or a user.
const FREE_TEXT: [&str; 9] = ["reason", "text", "error", "output", "trouble", "why", "what", "hint", "value"];

/// Whether Ringbeat itself interprets the parameter, which then is no secret.
pub(super) fn is_policy(name: &str) -> bool {
    let own = ["label", "routes", "rules", "mac", "reset_connections", "hot_standby", "conflict_probes"];
    own.contains(&name) || name.ends_with("_ms") || name.starts_with("pcmk_")
}

/// A name, state or time. A weak password may be part of one, and hiding it there would give it away.
fn is_identifier(field: &str, text: &str) -> bool {
    !FREE_TEXT.contains(&field) && text.bytes().all(|it| it.is_ascii_alphanumeric() || b"_-.:/".contains(&it))
}

impl Redactor {
    /// For the answers to read-only users.
    pub fn for_answers() -> Self {
        Self { keeps_policy: true, ..Self::default() }
    }

    /// Cleans the value of any answer.
    pub fn answer(&self, answer: &mut Value) {
        let Value::Object(fields) = answer else { return self.clean("", answer) };
        for (field, value) in fields {
            // `StateReport` and `FailoverReport` each carry a TOML document.
            match (field.as_str(), value) {
                ("value", Value::String(text)) => {
                    *text = format!("{NOTICE}{}", Self::for_answers().configuration(text));
                }
                ("status", Value::String(text)) => {
                    let mut status = toml::from_str(text).unwrap_or_default();
                    self.clean("", &mut status);
                    *text = toml::to_string(&status).unwrap_or_default();
                }
                (field, value) => self.clean(field, value),
            }
        }
    }

    fn clean(&self, field: &str, value: &mut Value) {
        match value {
            Value::String(text) if !is_identifier(field, text) => {
                // A node's answer to an inspection may be JSON itself.
                *text = match serde_json::from_str(text) {
                    Ok(mut nested @ Value::Object(_)) if field == "what" => {
                        self.clean("", &mut nested);
                        nested.to_string()
                    }
                    _ => self.text(text),
                };
            }
            Value::Array(values) => values.iter_mut().for_each(|value| self.clean(field, value)),
            Value::Object(fields) => {
                for (name, value) in fields {
                    if matches!(field, "attributes" | "notes") && is_secret_name(name) {
                        *value = HIDDEN.into();
                    } else {
                        self.clean(name, value);
                    }
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_password_inside_a_shown_value_is_hidden() {
        let text = r#"node = [{ name = "n1", attributes = { replica = "pg://app:s3cr1@db/shop", dsn = ["password=s3cr2"] } }]
            resource = [{ name = "share", parameters = { device = "smb://app:s3cr3@files" } }]
            location = [{ rule = { all = [{ attribute = { name = "replica", value = "pg://app:s3cr1@db/shop" } }] } }]"#;
        for mut redactor in [Redactor::for_answers(), Redactor::default()] {
            let shown = redactor.configuration(text) + &redactor.text("bad login s3cr1");
            assert!(!shown.contains("s3cr") && shown.contains("pg://app:(hidden)@db/shop"), "{shown}");
        }
    }

    #[test]
    fn secrets_go_and_names_states_and_attributes_stay() {
        let text = r#"node = [{ name = "n1", attributes = { rack = "east", token = "s3cr1" } }]
            resource = [{ name = "db", parameters = { password = "start", passwd = "s3cr2", dsn = "s3cr3" } }]"#;
        let mut redactor = Redactor::for_answers();
        redactor.configuration(text);
        let mut answer = json!({
            "value": text,
            "what": json!({ "kind": "start", "cause": "bad login s3cr2" }).to_string(),
            "status": "[[node]]\nrole = \"started\"\nattributes = { api_key = \"s3cr4\" }",
            "failed_actions": [{ "operation": "start", "output": ["s3cr2"], "new_field": "bad login s3cr1" }],
        });
        redactor.answer(&mut answer);
        let shown = answer.to_string();
        assert!(!shown.contains("s3cr") && shown.contains("east") && shown.contains("started"), "{shown}");
        assert!(answer["what"].as_str().unwrap().contains(r#""kind":"start""#), "{shown}");
        assert_eq!(answer["failed_actions"][0]["operation"], "start");
    }
}
