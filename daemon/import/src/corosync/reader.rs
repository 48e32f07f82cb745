//! Looks keys up and records which were used, so that every other key is named in a note.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use super::keys::{self, Support};
use super::syntax::{Document, Entry, Section};
use crate::error::Location;
pub use crate::imported::Note;

/// More unknown keys than this get no spelling suggestion, which is slow.
const SUGGESTIONS_MAX: usize = 50;

pub(super) struct Reader<'a> {
    pub(super) document: &'a Document,
    pub(super) file: &'a Location,
    used: RefCell<BTreeSet<usize>>,
    notes: RefCell<BTreeMap<usize, String>>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(document: &'a Document, file: &'a Location) -> Self {
        Self { document, file, used: RefCell::default(), notes: RefCell::default() }
    }

    /// A key of a section that exists once.
    pub(super) fn get(&self, path: &str) -> Option<&'a Entry> {
        self.last(self.document.entries.iter().filter(|entry| entry.path == path))
    }

    /// A key of this very section.
    pub(super) fn get_in(&self, section: &'a Section, key: &str) -> Option<&'a Entry> {
        self.last(self.entries_in(section).filter(|entry| entry.path[section.path.len() + 1..] == *key))
    }

    /// Every occurrence of a key.
    pub(super) fn all(&self, path: &str) -> Vec<&'a Entry> {
        let entries = self.document.entries.iter().filter(|entry| entry.path == path);
        entries.inspect(|entry| self.mark_used(entry)).collect()
    }

    /// Does not mark them as used.
    pub(super) fn entries_in(&self, section: &'a Section) -> impl Iterator<Item = &'a Entry> + use<'a> {
        let entries = &self.document.entries;
        section.entries.iter().map(move |index| &entries[*index])
    }

    pub(super) fn sections(&self, path: &str) -> Vec<&'a Section> {
        self.document.sections.iter().filter(|section| section.path == path).collect()
    }

    /// As in Corosync, the last of several values counts.
    fn last(&self, entries: impl Iterator<Item = &'a Entry>) -> Option<&'a Entry> {
        entries.inspect(|entry| self.mark_used(entry)).reduce(|earlier, later| {
            self.note(earlier, format!("given again at line {}, which counts", later.at.line.unwrap_or(0)));
            later
        })
    }

    pub(super) fn mark_used(&self, entry: &Entry) {
        self.used.borrow_mut().insert(entry.index);
    }

    pub(super) fn note(&self, entry: &Entry, text: impl Into<String>) {
        self.notes.borrow_mut().insert(entry.index, text.into());
    }

    /// The notes in the file's order, with one for each key that was not used. A repeated key is named once.
    pub(super) fn finish(self) -> Vec<Note> {
        let (used, mut given) = (self.used.into_inner(), self.notes.into_inner());
        let (mut notes, mut seen) = (Vec::new(), BTreeSet::new());
        for entry in &self.document.entries {
            let text = match (given.remove(&entry.index), keys::find(&entry.path)) {
                (Some(text), _) => text,
                (None, _) if used.contains(&entry.index) => continue,
                (None, Some(group)) if group.support == Support::Replaced => group.text.to_owned(),
                (None, Some(_)) => "no effect with the other settings of this file".to_owned(),
                (None, None) => {
                    match (notes.len() < SUGGESTIONS_MAX).then(|| keys::nearest(&entry.path)).flatten() {
                        Some(near) => format!("unknown key, ignored; did you mean `{near}`?"),
                        None => "unknown key, ignored".to_owned(),
                    }
                }
            };
            if seen.insert((&entry.path, text.clone())) {
                notes.push(Note { at: entry.at.clone(), key: entry.path.clone(), text });
            }
        }
        notes
    }
}
