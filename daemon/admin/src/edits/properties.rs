//! Edits of cluster properties and resource defaults.

use ringbeat_config::lenient::{field_named, fields_of};
use ringbeat_policy::desired::{Meta, Properties};
use toml_edit::{Array, Value};

use crate::draft::Draft;
use crate::error::EditError;
use crate::settings::{Attribute, ms, parameter, plain, refuse_repeats};

/// A table of settings for the whole cluster.
#[derive(Clone, Copy, Debug)]
pub enum Section {
    /// `[cluster]`.
    Cluster,
    /// `[defaults]`.
    Defaults,
}

impl Section {
    /// All keys that it can have.
    pub fn keys(self) -> &'static [&'static str] {
        match self {
            Self::Cluster => fields_of::<Properties>(),
            Self::Defaults => fields_of::<Meta>(),
        }
    }

    /// The command that sets its keys.
    pub fn command(self) -> &'static str {
        match self {
            Self::Cluster => "property set",
            Self::Defaults => "resource defaults set",
        }
    }

    fn table(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Defaults => "defaults",
        }
    }

    fn unknown_key(self, name: &str) -> EditError {
        let (noun, listing, other) = match self {
            Self::Cluster => ("property", "property", Self::Defaults),
            Self::Defaults => ("resource default", "resource defaults", Self::Cluster),
        };
        let help = match field_named(name, other.keys()) {
            Some(key) => format!("use `ringbeat {} {key}=VALUE`", other.command()),
            None => format!("`ringbeat {listing}` lists the names"),
        };
        EditError::Refused { what: format!("there is no {noun} {name}"), help }
    }
}

/// Sets or removes keys, which may have Pacemaker's spelling.
pub fn set(draft: &mut Draft, section: Section, settings: &[Attribute]) -> Result<(), EditError> {
    refuse_repeats(settings.iter().filter_map(|it| field_named(&it.name, section.keys())))?;
    for Attribute { name, value } in settings {
        let key = field_named(name, section.keys()).ok_or_else(|| section.unknown_key(name))?;
        let value = value.as_deref().map(|text| parse(key, name, text)).transpose()?;
        draft.set_property(section.table(), key, value);
    }
    Ok(())
}

/// `typed` is the key as the user wrote it, which decides the unit of a bare number.
fn parse(key: &str, typed: &str, text: &str) -> Result<Value, EditError> {
    match key {
        "gateways" | "acknowledged" if text.starts_with('[') => Ok(parameter(text)),
        "gateways" | "acknowledged" => {
            Ok(text.split([',', ' ']).filter(|it| !it.is_empty()).collect::<Array>().into())
        }
        _ if key.ends_with("_ms") => ms(typed, text)
            .map(Value::from)
            .map_err(|help| EditError::Refused { what: format!("{typed} needs a duration"), help }),
        _ => Ok(plain(text)),
    }
}
