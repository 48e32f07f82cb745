//! What has to outlast every node and nobody has configured: what agents have written down for good, of a node or of the whole
//! cluster (who was promoted last, whose data is old), and what the cluster remembers itself.
//!
//! It is kept with the desired state, behind its text. It is no part of it: whoever reads the state gets the text alone, and each
//! text that replaces another keeps the notes. So no file takes back what a database must know after a crash.

use std::collections::BTreeMap;

use memchr::memmem;
use serde::{Deserialize, Serialize};

use super::memory::Memory;
use super::{StoredOperation, known_operations};
use crate::utilization;

/// The line between the text and the notes.
const LINE: &str = "\n#=== what agents have written down; the cluster keeps it ===\n";
/// The line that each fencing begins with.
const FENCING: &str = "\n[[memory.fencing]]\n";
/// Notes of the whole cluster, or of one node.
pub const NOTES_MAX: usize = 256;
/// Utilization has its own limit on each node, so that many virtual machines do not crowd out a database's attributes.
const UTILIZATION_MAX: usize = 1024;

/// The notes, by their names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notes {
    /// Of the whole cluster.
    #[serde(default)]
    pub cluster: BTreeMap<String, String>,
    /// Of nodes.
    #[serde(default)]
    pub nodes: BTreeMap<String, BTreeMap<String, String>>,
    /// The administrative operations that are under way, and the last ones that have ended.
    #[serde(
        default,
        rename = "operation",
        deserialize_with = "known_operations",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub operations: Vec<StoredOperation>,
    /// What the cluster remembers itself.
    #[serde(default, skip_serializing_if = "Memory::is_empty")]
    pub memory: Memory,
}

impl Notes {
    /// The text of a state, and what stands behind it.
    pub fn split(state: &str) -> (&str, &str) {
        let found = memmem::find(state.as_bytes(), LINE.as_bytes());
        found.map_or((state, ""), |at| (&state[..at], &state[at + LINE.len()..]))
    }

    /// A text with what stood behind another one.
    pub fn join(text: &str, notes: &str) -> String {
        let (text, _) = Self::split(text);
        if notes.is_empty() { text.to_string() } else { format!("{text}{LINE}{notes}") }
    }

    /// The fencings of what stands behind a text, and nothing else: they are written last, and the rest may be long.
    pub fn fencings(notes: &str) -> &str {
        memmem::find(notes.as_bytes(), FENCING.as_bytes()).map_or("", |at| &notes[at..])
    }

    /// One of a node, or of the whole cluster.
    pub fn find(&self, node: Option<&str>, name: &str) -> Option<&str> {
        let notes = node.map_or(Some(&self.cluster), |node| self.nodes.get(node))?;
        notes.get(name).map(String::as_str)
    }

    /// Writes one down, or strikes it out. False: there is no room for it.
    pub fn note(&mut self, node: Option<&str>, name: &str, value: Option<&str>) -> bool {
        let notes = match node {
            Some(node) => self.nodes.entry(node.to_string()).or_default(),
            None => &mut self.cluster,
        };
        let is_utilization = |name: &str| name.starts_with(utilization::PREFIX);
        let alike = notes.keys().filter(|other| is_utilization(other) == is_utilization(name)).count();
        let most = if is_utilization(name) { UTILIZATION_MAX } else { NOTES_MAX };
        let has_room = value.is_none() || alike < most || notes.contains_key(name);
        match value {
            Some(value) if has_room => drop(notes.insert(name.to_string(), value.to_string())),
            _ => drop(notes.remove(name)),
        }
        self.nodes.retain(|_, notes| !notes.is_empty());
        has_room
    }

    /// There are none.
    pub fn is_empty(&self) -> bool {
        self.cluster.is_empty()
            && self.nodes.is_empty()
            && self.operations.is_empty()
            && self.memory.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::desired::{Failures, Fencing, Losses, Moment};

    #[test]
    fn a_text_that_replaces_another_keeps_its_notes() {
        let mut notes = Notes::default();
        assert!(notes.note(Some("n1"), "data", Some("LATEST")) && notes.note(None, "master", Some("n1")));
        let written = toml::to_string(&notes).expect("TOML");
        let state = Notes::join("a = 1\n", &written);
        let (text, behind) = Notes::split(&state);
        assert_eq!((text, toml::from_str(behind)), ("a = 1\n", Ok(notes.clone())));
        // Whoever hands in a state with notes in it cannot change them.
        let next = Notes::join(&Notes::join("a = 2", "[cluster]\nmaster = \"n2\"\n"), behind);
        assert_eq!(Notes::split(&next), ("a = 2", behind));
        assert_eq!(Notes::join("a = 3", ""), "a = 3");
        assert_eq!(Notes::split("a = 3"), ("a = 3", ""));

        assert_eq!(notes.find(Some("n1"), "data"), Some("LATEST"));
        assert!(notes.note(Some("n1"), "data", None) && notes.note(None, "master", None));
        assert!(notes.is_empty());
    }

    /// As builds before this one have written them.
    #[test]
    fn notes_without_a_memory_are_read() {
        let old: Notes =
            toml::from_str("[cluster]\nmaster = \"n1\"\n[nodes.n1]\ndata = \"LATEST\"\n").expect("notes");
        assert_eq!((old.find(None, "master"), old.memory.is_empty()), (Some("n1"), true));
        let failures = Failures {
            count: 3,
            start_failed: true,
            last: Some(Moment(1_797_499_800)),
            ..Failures::default()
        };
        let fencing = Fencing { id: "7.1".to_string(), why: "\"lost\"\n".to_string(), ..Fencing::default() };
        let memory = Memory {
            failures: [("n1".to_string(), [("web:1".to_string(), failures)].into())].into(),
            losses: [("n2".to_string(), Losses { serial: 4, count: 2, last: Some(Moment(7)) })].into(),
            unleased: [("n2".to_string(), ["db".to_string()].into())].into(),
            fencings: vec![fencing],
        };
        let notes = Notes { memory, ..old };
        let written = toml::to_string(&notes).expect("TOML");
        let memory = Memory { fencings: notes.memory.fencings.clone(), ..Memory::default() };
        assert_eq!(toml::from_str(Notes::fencings(&written)), Ok(Notes { memory, ..Notes::default() }));
        assert_eq!(toml::from_str(&written), Ok(notes));
    }

    #[test]
    fn there_is_room_for_so_many() {
        let mut notes = Notes::default();
        assert!((0..NOTES_MAX).all(|number| notes.note(None, &number.to_string(), Some("1"))));
        assert!(!notes.note(None, "more", Some("1")) && notes.find(None, "more").is_none());
        assert!(
            notes.note(None, "0", Some("2"))
                && notes.note(None, "1", None)
                && notes.note(None, "more", Some("1"))
        );
    }
}
