//! The request of `ringbeat resource reload`.
//!
//! It reaches all members as the subject of an inspection, and each answers with a finding for every instance that it runs.
//! An older release takes the request for a configuration that it cannot read, and does nothing.

use serde::{Deserialize, Serialize};

/// Which resources reload their own configuration files.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReloadRequest {
    /// No groups or clones.
    #[serde(rename = "reload_resources")]
    pub resources: Vec<String>,
    /// None: on all nodes.
    pub node: Option<String>,
    /// For services. None: SIGHUP, if the process handles it.
    pub signal: Option<String>,
}

impl ReloadRequest {
    /// The subject of the inspection.
    pub fn subject(&self) -> String {
        toml::to_string(self).unwrap_or_default()
    }

    /// None for any other subject.
    pub fn parse(subject: &str) -> Option<Self> {
        subject.starts_with("reload_resources ").then(|| toml::from_str(subject).ok()).flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_cannot_be_taken_for_a_configuration() {
        let subject = ReloadRequest { resources: vec!["web".to_owned()], node: None, signal: None }.subject();
        assert!(ReloadRequest::parse(&subject).is_some() && crate::validate::parse(&subject).is_err());
    }
}
