//! `KEY=VALUE` and operations on the command line, as they are written into the desired state.

use std::str::FromStr;

use toml_edit::{InlineTable, Value};

use crate::span::Span;

/// A value of a resource. Without a word before the key it is a parameter, which agents get as text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// `parameters`, `meta` or `utilization`.
    pub table: &'static str,
    /// The key in that table.
    pub key: String,
    /// None takes it away.
    pub value: Option<String>,
}

impl FromStr for Setting {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (key, value) = text.split_once('=').unwrap_or_default();
        let tables = ["parameters", "meta", "utilization"];
        let within =
            tables.iter().find_map(|table| Some((*table, key.strip_prefix(table)?.strip_prefix('.')?)));
        let (table, key) = within.unwrap_or(("parameters", key));
        if key.is_empty() {
            return Err("write KEY=VALUE, meta.KEY=VALUE or utilization.KEY=VALUE".to_owned());
        }
        let mut setting =
            Self { table, key: key.to_owned(), value: (!value.is_empty()).then(|| value.to_owned()) };
        if table == "meta" {
            setting.key = key.replace('-', "_");
            if setting.key == "failure_timeout" {
                setting.key.push_str("_ms");
                setting.value = setting.value.map(|value| ms(&value)).transpose()?.map(|ms| ms.to_string());
            }
        }
        Ok(setting)
    }
}

impl Setting {
    /// As it is written in the file; none takes it away.
    pub fn as_toml(&self) -> Option<Value> {
        let text = self.value.as_ref()?;
        Some(if self.table == "parameters" { parameter(text) } else { plain(text) })
    }
}

/// An attribute of a node: `NAME=VALUE`, or `NAME=` to take it away.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attribute {
    /// The attribute's name.
    pub name: String,
    /// None removes it.
    pub value: Option<String>,
}

impl FromStr for Attribute {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('=') {
            Some((name, value)) if !name.is_empty() => {
                Ok(Self { name: name.to_owned(), value: (!value.is_empty()).then(|| value.to_owned()) })
            }
            _ => Err("write NAME=VALUE, or NAME= to take it away".to_owned()),
        }
    }
}

/// How an action is run: `monitor:interval=10s,timeout=20s,on-fail=fence`.
#[derive(Clone, Debug)]
pub struct Operation(pub InlineTable);

impl FromStr for Operation {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (action, values) = text.split_once(':').unwrap_or((text, ""));
        let mut table = InlineTable::new();
        table.insert("action", action.replace('-', "_").into());
        for pair in values.split(',').filter(|pair| !pair.is_empty()) {
            let (key, value) = pair.split_once('=').unwrap_or_default();
            match key {
                "interval" | "timeout" => table.insert(format!("{key}_ms"), ms(value)?.into()),
                "on-fail" | "on_fail" => table.insert("on_fail", value.into()),
                "role" => table.insert("role", value.to_ascii_lowercase().into()),
                "depth" => table.insert("depth", plain(value)),
                _ => return Err(format!("`{pair}`: use interval=, timeout=, on-fail=, role= or depth=")),
            };
        }
        Ok(Self(table))
    }
}

fn ms(text: &str) -> Result<i64, String> {
    text.parse().map(Span::ms)
}

/// A number and `true` are what they are.
pub fn plain(text: &str) -> Value {
    let number = text.parse::<i64>().map(Value::from).ok();
    number.or_else(|| text.parse::<bool>().map(Value::from).ok()).unwrap_or_else(|| text.into())
}

/// Text as it is given, `007` and `1.10` too; a list in brackets is a list.
fn parameter(text: &str) -> Value {
    let list = text.starts_with('[').then(|| text.parse::<Value>().ok()).flatten();
    list.filter(Value::is_array).unwrap_or_else(|| text.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_written_as_what_they_are() {
        for (text, table, key, written) in [
            ("port=080", "parameters", "port", "\"080\""),
            ("url=a=b", "parameters", "url", "\"a=b\""),
            ("ip=[::1]", "parameters", "ip", "\"[::1]\""),
            ("command=[\"/bin/a\", \"-x\"]", "parameters", "command", "[\"/bin/a\", \"-x\"]"),
            ("parameters.meta.x=1", "parameters", "meta.x", "\"1\""),
            ("meta.priority=5", "meta", "priority", "5"),
            ("meta.is-managed=false", "meta", "is_managed", "false"),
            ("meta.resource-stickiness=INFINITY", "meta", "resource_stickiness", "\"INFINITY\""),
            ("meta.failure-timeout=10m", "meta", "failure_timeout_ms", "600000"),
            ("utilization.cpu=2", "utilization", "cpu", "2"),
        ] {
            let setting: Setting = text.parse().expect(text);
            let value = setting.as_toml().expect(text).to_string();
            assert_eq!(
                (setting.table, setting.key.as_str(), value.as_str()),
                (table, key, written),
                "{text}"
            );
        }
        assert_eq!("port=".parse::<Setting>().map(|setting| setting.value), Ok(None));
        for wrong in ["port", "=1", "meta.=1", "meta.failure-timeout=soon", ""] {
            assert!(wrong.parse::<Setting>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn operations_are_written_as_the_file_has_them() {
        let written = |text: &str| text.parse::<Operation>().map(|operation| operation.0.to_string());
        assert_eq!(
            written("monitor:interval=10s,timeout=500ms,on-fail=fence,role=Promoted,depth=10"),
            Ok("{ action = \"monitor\", interval_ms = 10000, timeout_ms = 500, on_fail = \"fence\", role = \"promoted\", \
                depth = 10 }"
                .to_owned())
        );
        assert_eq!(written("stop"), Ok("{ action = \"stop\" }".to_owned()));
        assert!(written("monitor:every=10s").is_err());
    }
}
