//! The XML tree. It records which elements and attributes were read, so that every other one is named in a note.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, HashMap, HashSet};

use roxmltree::{Document, Node, NodeId, ParsingOptions};

use crate::error::{ImportError, Location};
use crate::imported::Note;

/// Elements within elements. A CIB needs about ten, and one more for each nested rule.
pub const DEPTH_MAX: usize = 32;
/// Elements, comments and the white space between them.
pub const XML_NODES_MAX: u32 = 1_000_000;
/// Bytes that a conversion may read. References and templates are read once for each use.
const READ_BYTES_MAX: usize = 128 << 20;
/// What a visit to an element counts for.
const ELEMENT_BYTES: usize = 16;
/// What an inherited value or a member of a tag counts for.
const ENTRY_BYTES: usize = 256;

pub(super) fn parse<'t>(text: &'t str, file: &Location) -> Result<Document<'t>, ImportError> {
    let options = ParsingOptions { nodes_limit: XML_NODES_MAX, ..ParsingOptions::default() };
    Document::parse_with_options(text, options).map_err(|error| {
        let help = "save the CIB again with `cibadmin --query`";
        match error {
            roxmltree::Error::NodesLimitReached => file.error(
                "import.too_large",
                format!("the file has more than {XML_NODES_MAX} XML nodes, or nests them too deeply"),
                help,
            ),
            roxmltree::Error::DtdDetected => file.invalid("a CIB has no document type declaration", help),
            roxmltree::Error::UnexpectedEndOfStream | roxmltree::Error::UnclosedRootNode => {
                file.at_line(text.lines().count().max(1)).invalid("the file ends inside an XML element", help)
            }
            _ => {
                let line = (error.pos().row as usize).min(text.lines().count()).max(1);
                file.at_line(line).invalid(format!("invalid XML: {error}"), help)
            }
        }
    })
}

pub(super) struct Tree<'a> {
    document: &'a Document<'a>,
    file: Location,
    line_starts: Vec<usize>,
    /// By tag and id, for `id-ref`.
    by_id: HashMap<(&'a str, &'a str), Node<'a, 'a>>,
    read_bytes: Cell<usize>,
    visited: RefCell<HashSet<NodeId>>,
    /// With all that is inside.
    finished: RefCell<HashSet<NodeId>>,
    /// Of each pair in a set: whether the set's rule has selected it for any resource or operation.
    selected: RefCell<HashMap<NodeId, bool>>,
    /// The positions of the attributes that were read.
    attributes: RefCell<HashSet<usize>>,
    notes: RefCell<BTreeSet<(usize, String, String)>>,
    losses: RefCell<BTreeSet<(usize, String)>>,
}

impl<'a> Tree<'a> {
    pub(super) fn new(document: &'a Document<'a>, file: &Location) -> Result<Self, ImportError> {
        let ends = document.input_text().match_indices('\n').map(|(index, _)| index + 1);
        let mut tree = Self {
            document,
            file: file.clone(),
            line_starts: [0].into_iter().chain(ends).collect(),
            by_id: HashMap::new(),
            read_bytes: Cell::new(0),
            visited: RefCell::default(),
            finished: RefCell::default(),
            selected: RefCell::default(),
            attributes: RefCell::default(),
            notes: RefCell::default(),
            losses: RefCell::default(),
        };
        for node in document.descendants().filter(Node::is_element) {
            if node.ancestors().nth(DEPTH_MAX + 1).is_some() {
                let message = format!("elements are nested more than {DEPTH_MAX} deep");
                let at = tree.location(node.range().start);
                return Err(at.error("import.too_large", message, "flatten the nested rules"));
            }
            if let Some(id) = node.attribute("id") {
                tree.by_id.entry((node.tag_name().name(), id)).or_insert(node);
            }
        }
        Ok(tree)
    }

    pub(super) fn root(&'a self) -> Element<'a> {
        Element { node: self.document.root_element(), tree: self }.visit()
    }

    fn location(&self, position: usize) -> Location {
        self.file.at_line(self.line_starts.partition_point(|start| *start <= position))
    }

    fn spend(&self, bytes: usize) -> bool {
        self.read_bytes.set(self.read_bytes.get().saturating_add(bytes));
        self.read_bytes.get() <= READ_BYTES_MAX
    }

    /// The settings that a failover would lack.
    pub(super) fn losses(&self) -> impl Iterator<Item = ImportError> {
        let losses = self.losses.take().into_iter();
        losses.map(|(position, text)| {
            self.location(position).error("import.incomplete", text, crate::imported::AFFECTS_FAILOVER)
        })
    }

    /// The notes in the order of the file. An error if the conversion was cut short.
    pub(super) fn notes(&self) -> Result<Vec<Note>, ImportError> {
        if !self.spend(0) {
            let message = format!("references and templates expand to more than {READ_BYTES_MAX} bytes");
            return Err(self.file.error("import.too_large", message, "check the file for circular id-refs"));
        }
        let notes = self.notes.take().into_iter();
        Ok(notes.map(|(position, key, text)| Note { at: self.location(position), key, text }).collect())
    }
}

#[derive(Clone, Copy)]
pub(super) struct Element<'a> {
    node: Node<'a, 'a>,
    tree: &'a Tree<'a>,
}

impl PartialEq for Element<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.node == other.node
    }
}

impl<'a> Element<'a> {
    pub(super) fn tag(self) -> &'a str {
        self.node.tag_name().name()
    }

    pub(super) fn id(self) -> &'a str {
        self.get("id").unwrap_or_default()
    }

    pub(super) fn at(self) -> Location {
        self.tree.location(self.node.range().start)
    }

    pub(super) fn get(self, name: &str) -> Option<&'a str> {
        let attribute = self.node.attribute_node(name)?;
        self.tree.attributes.borrow_mut().insert(attribute.range().start);
        self.tree.spend(attribute.value().len()).then(|| attribute.value())
    }

    /// An attribute in Ringbeat's terms. An invalid value is noted.
    pub(super) fn parsed<T>(self, name: &str, parse: impl FnOnce(&'a str) -> Option<T>) -> Option<T> {
        let text = self.get(name)?;
        let value = parse(text);
        if value.is_none() {
            self.note(format!("{name}=\"{text}\" is invalid or has no equivalent, and is ignored"));
        }
        value
    }

    /// Counts as converted, apart from its attributes and children.
    pub(super) fn visit(self) -> Self {
        self.tree.visited.borrow_mut().insert(self.node.id());
        self
    }

    /// The children with one of these tags, with `id-ref` resolved. They do not count as converted yet.
    pub(super) fn unvisited(self, tags: &[&str]) -> Vec<Self> {
        let children = self.node.children().take_while(|_| self.tree.spend(ELEMENT_BYTES));
        let children = children.filter(|node| node.is_element() && tags.contains(&node.tag_name().name()));
        children.filter_map(|node| Self { node, ..self }.resolved()).collect()
    }

    pub(super) fn any_of(self, tags: &[&str]) -> Vec<Self> {
        self.unvisited(tags).into_iter().map(Self::visit).collect()
    }

    pub(super) fn all(self, tag: &str) -> Vec<Self> {
        self.any_of(&[tag])
    }

    pub(super) fn child(self, tag: &str) -> Option<Self> {
        self.unvisited(&[tag]).first().map(|child| child.visit())
    }

    /// The elements with this tag in the child `section`.
    pub(super) fn within(self, section: &str, tag: &str) -> Vec<Self> {
        self.all(section).into_iter().flat_map(|section| section.all(tag)).collect()
    }

    pub(super) fn descendants(self) -> impl Iterator<Item = Self> {
        self.node.descendants().filter(Node::is_element).map(move |node| Self { node, ..self })
    }

    /// Any element of the file.
    pub(super) fn find(self, tag: &'a str, id: &'a str) -> Option<Self> {
        self.tree.by_id.get(&(tag, id)).map(|node| Self { node: *node, ..self })
    }

    fn resolved(self) -> Option<Self> {
        let Some(id) = self.node.attribute("id-ref") else { return Some(self) };
        let target = self.find(self.tag(), id);
        match target {
            // An nvpair may give the value another name.
            Some(_) if self.node.has_attribute("name") => return Some(self),
            Some(_) => self.finish(),
            None => self.skip(format!("there is no {} with the id `{id}`", self.tag())),
        }
        target
    }

    /// Counts copies of entries against the limit. False once the conversion is cut short.
    pub(super) fn may_copy(self, entries: usize) -> bool {
        self.tree.spend(entries.saturating_mul(ENTRY_BYTES))
    }

    /// The value of an nvpair.
    pub(super) fn value(self) -> Option<&'a str> {
        self.get("value").or_else(|| self.find("nvpair", self.get("id-ref")?)?.get("value"))
    }

    /// A pair that is never selected has no effect in Pacemaker either, or its rule has a note.
    pub(super) fn record_selection(self, is_selected: bool) {
        *self.tree.selected.borrow_mut().entry(self.node.id()).or_default() |= is_selected;
    }

    /// Nothing in it needs a note.
    pub(super) fn finish(self) {
        self.tree.finished.borrow_mut().insert(self.node.id());
    }

    pub(super) fn note(self, text: impl Into<String>) {
        let (key, text) = (self.key(), text.into());
        if self.tree.spend(key.len() + text.len()) {
            self.tree.notes.borrow_mut().insert((self.node.range().start, key, text));
        }
    }

    /// Marks it FILL IN, because a failover depends on it.
    pub(super) fn lost(self, text: impl AsRef<str>) {
        let text: String = format!("{}: {}", self.key(), text.as_ref());
        if self.tree.spend(text.len()) {
            self.tree.losses.borrow_mut().insert((self.node.range().start, text));
        }
    }

    /// Leaves it out, with a note.
    pub(super) fn skip(self, reason: impl AsRef<str>) {
        self.note(format!("not converted: {}", reason.as_ref()));
        self.finish();
    }

    /// Such as `primitive web, op monitor`.
    fn key(self) -> String {
        let own = |node: Node<'_, '_>| {
            let name = node.attribute("name").or(node.attribute("uname")).or(node.attribute("id"));
            match (node.tag_name().name(), name) {
                ("nvpair", Some(name)) => name.to_owned(),
                (tag, Some(name)) => format!("{tag} {name}"),
                (tag, None) => tag.to_owned(),
            }
        };
        let owners = "primitive template group clone master node node_state alert rsc_location rsc_colocation rsc_order \
                      rsc_defaults op_defaults crm_config";
        let is_owner = |node: &Node<'_, '_>| owners.split(' ').any(|tag| node.has_tag_name(tag));
        match self.node.ancestors().find(is_owner) {
            Some(owner) if owner != self.node => format!("{}, {}", own(owner), own(self.node)),
            _ => own(self.node),
        }
    }

    /// Notes everything inside that was not read.
    pub(super) fn note_unread(self) {
        let is_unselected = self.tree.selected.borrow().get(&self.node.id()) == Some(&false);
        if is_unselected || self.tree.finished.borrow().contains(&self.node.id()) {
            return;
        }
        if !self.tree.visited.borrow().contains(&self.node.id()) {
            return self.skip("it has no equivalent");
        }
        for attribute in self.node.attributes() {
            let is_read = self.tree.attributes.borrow().contains(&attribute.range().start);
            if !is_read && !["id", "id-ref", "description"].contains(&attribute.name()) {
                self.note(format!(
                    "{}=\"{}\" has no equivalent, and is ignored",
                    attribute.name(),
                    attribute.value()
                ));
            }
        }
        self.node.children().filter(Node::is_element).for_each(|node| Self { node, ..self }.note_unread());
    }
}
