//! `KEY=VALUE` and operations on the command line, as they are written into the desired state.

use std::collections::BTreeSet;
use std::str::FromStr;

use ringbeat_config::lenient::{field_named, fields_of, variant_named};
use ringbeat_policy::desired::{self, Meta, Role};
use toml_edit::{Array, InlineTable, Value};

use crate::error::EditError;
use crate::span::Span;

/// A value of a resource. Without a word before the key it is a parameter, which agents get as text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// `parameters`, `meta`, `utilization`, or `clone` for an option of its clone.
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
        let tables = ["parameters", "meta", "utilization", "clone"];
        let within =
            tables.iter().find_map(|table| Some((*table, key.strip_prefix(table)?.strip_prefix('.')?)));
        let (table, key) = within.unwrap_or(("parameters", key));
        if key.is_empty() {
            let help = match text {
                "op" => "write an operation as in --op monitor:interval=10s",
                "clone" | "promotable" => "write --clone or --promotable",
                _ if text.starts_with('/') => "put `--` before the command of a service",
                _ => "write KEY=VALUE, meta.KEY=VALUE, clone.KEY=VALUE or utilization.KEY=VALUE",
            };
            return Err(help.to_owned());
        }
        let mut setting =
            Self { table, key: key.to_owned(), value: (!value.is_empty()).then(|| value.to_owned()) };
        let fields = match table {
            "meta" => fields_of::<Meta>(),
            "clone" => fields_of::<desired::Clone>(),
            _ => &[],
        };
        if let Some(field) = field_named(key, fields) {
            if field.ends_with("_ms") {
                setting.value =
                    setting.value.map(|value| ms(key, &value)).transpose()?.map(|ms| ms.to_string());
            }
            field.clone_into(&mut setting.key);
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

/// The parameters of the built-in kinds that are lists of independent values.
const LIST_PARAMETERS: [&str; 5] = ["environment", "runtime_directory", "check_status", "routes", "rules"];

/// Makes one list of the values of a repeated list parameter. Only the built-in kinds have those.
///
/// # Errors
/// Any other key is given twice.
pub fn collect_repeats(settings: &[Setting], is_built_in: bool) -> Result<Vec<Setting>, EditError> {
    let mut collected: Vec<Setting> = Vec::new();
    for setting in settings {
        let Some(first) =
            collected.iter_mut().find(|it| (it.table, &it.key) == (setting.table, &setting.key))
        else {
            collected.push(setting.clone());
            continue;
        };
        let is_list =
            is_built_in && setting.table == "parameters" && LIST_PARAMETERS.contains(&setting.key.as_str());
        let values = first
            .as_toml()
            .zip(setting.as_toml())
            .filter(|_| is_list)
            .ok_or_else(|| repeated(&setting.key))?;
        let items = <[Value; 2]>::from(values).into_iter().flat_map(|value| match value {
            Value::Array(items) => items.into_iter().collect(),
            value => vec![value],
        });
        let mut list: Array = items.collect();
        list.fmt();
        first.value = Some(list.to_string());
    }
    Ok(collected)
}

/// # Errors
/// A name is given twice, so one of its values would be lost.
pub fn refuse_repeats<'a>(names: impl IntoIterator<Item = &'a str>) -> Result<(), EditError> {
    let mut seen = BTreeSet::new();
    names.into_iter().find(|name| !seen.insert(*name)).map_or(Ok(()), |name| Err(repeated(name)))
}

fn repeated(key: &str) -> EditError {
    EditError::Refused { what: format!("`{key}` is given twice"), help: "give it once".to_owned() }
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
            _ => Err("write NAME=VALUE, or NAME= to remove it".to_owned()),
        }
    }
}

/// How an action is run: `monitor:interval=10s,timeout=20s,on-fail=fence`. An empty value removes its key.
#[derive(Clone, Debug)]
pub struct Operation(pub InlineTable);

impl FromStr for Operation {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (action, values) = text.split_once(':').unwrap_or((text, ""));
        let mut table = InlineTable::new();
        table.insert("action", action.to_ascii_lowercase().replace('-', "_").into());
        for pair in values.split(',').filter(|pair| !pair.is_empty()) {
            let (key, value) = pair.split_once('=').unwrap_or_default();
            let field =
                field_named(key, fields_of::<desired::Operation>()).filter(|field| *field != "action");
            let field = field
                .ok_or_else(|| format!("`{pair}`: use interval=, timeout=, on-fail=, role= or depth="))?;
            let value = match field {
                _ if value.is_empty() => "".into(),
                "role" => role(value)?.word().into(),
                _ if field.ends_with("_ms") => ms(key, value)?.into(),
                _ => plain(value),
            };
            if table.insert(field, value).is_some() {
                return Err(format!("`{key}` is given twice"));
            }
        }
        Ok(Self(table))
    }
}

impl Operation {
    /// As a new operation is written.
    pub(crate) fn without_removals(&self) -> InlineTable {
        let mut table = self.0.clone();
        table.retain(|_, value| value.as_str() != Some(""));
        table
    }
}

/// A role in any accepted spelling.
pub fn role(text: &str) -> Result<Role, String> {
    let roles = [Role::Started, Role::Promoted, Role::Unpromoted, Role::Stopped];
    let word = variant_named(text, &roles.map(Role::word));
    let found = roles.into_iter().find(|role| Some(role.word()) == word);
    found.ok_or_else(|| format!("`{text}` is not a role; use started, promoted, unpromoted or stopped"))
}

/// A number alone is in the unit of the key's suffix, and without a suffix in seconds, as for `pcs`.
pub(crate) fn ms(key: &str, text: &str) -> Result<i64, String> {
    let key = key.to_ascii_lowercase();
    let unit = key
        .rsplit(['_', '-'])
        .next()
        .filter(|unit| ["ms", "us"].contains(unit) && text.parse::<u64>().is_ok());
    format!("{text}{}", unit.unwrap_or_default()).parse().map(Span::ms)
}

/// A number and `true` are what they are.
pub fn plain(text: &str) -> Value {
    let number = text.parse::<i64>().map(Value::from).ok();
    number.or_else(|| text.parse::<bool>().map(Value::from).ok()).unwrap_or_else(|| text.into())
}

/// Text as it is given, `007` and `1.10` too; a list in brackets is a list.
pub(crate) fn parameter(text: &str) -> Value {
    let list = text.starts_with('[').then(|| text.parse::<Value>().ok()).flatten();
    list.filter(Value::is_array).unwrap_or_else(|| text.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_key_is_collected_or_refused() {
        let collected = |words: &[&str], is_built_in| {
            let settings: Vec<Setting> = words.iter().map(|word| word.parse().expect("valid")).collect();
            collect_repeats(&settings, is_built_in)
                .ok()
                .map(|all| all[0].as_toml().expect("valid").to_string())
        };
        let list =
            collected(&["environment=A=1", "user=www", "environment=['B=2']", "environment=C=3"], true);
        assert_eq!(list.expect("valid"), r#"["A=1", 'B=2', "C=3"]"#);
        assert_eq!(collected(&["environment=A=1", "environment=B=2"], false), None);
        for words in [
            ["user=a", "user=b"],
            ["environment=A=1", "environment="],
            ["meta.priority=1", "meta.priority=2"],
        ] {
            assert_eq!(collected(&words, true), None, "{words:?}");
        }
    }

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
            ("meta.failure_timeout_ms=500", "meta", "failure_timeout_ms", "500"),
            ("meta.Takeover-Delay=2", "meta", "takeover_delay_ms", "2000"),
            ("clone.promoted-max=2", "clone", "promoted_max", "2"),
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
