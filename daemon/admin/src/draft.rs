//! The desired state's text while it is edited: what somebody has written stays as they wrote it, comments and order too.
//!
//! An entry is a table with a `name` in one of the lists, written `[[resource]]` or `resource = [{ … }]`. A comment right above
//! an entry goes with it; one that an empty line parts from it stays. Deliberately not here: what the values mean.

use ringbeat_policy::desired::Migration;
use toml_edit::{
    Array, ArrayOfTables, DocumentMut, InlineTable, Item, RawString, Table, TableLike, TomlError, Value,
};

use crate::error::InvalidConfig;

/// The lists whose entries share their names.
const NAMED: [&str; 5] = ["resource", "group", "clone", "tag", "template"];
/// The constraints, and the keys by which they name what they are about.
const CONSTRAINTS: [(&str, &[&str]); 3] =
    [("location", &["resource"]), ("colocation", &["resource", "with"]), ("order", &["first", "then"])];

/// A text that is being changed.
#[derive(Clone, Debug)]
pub struct Draft {
    document: DocumentMut,
    begins_blank: bool,
}

impl Draft {
    /// Starts editing a text.
    pub fn parse(text: &str) -> Result<Self, InvalidConfig> {
        let document = text.parse().map_err(|error: TomlError| InvalidConfig::new(error.message()))?;
        Ok(Self { document, begins_blank: text.starts_with('\n') })
    }

    /// What it says now.
    pub fn text(&self) -> String {
        let text = self.document.to_string();
        // The first entry may have gone, and the next one had an empty line above it.
        if self.begins_blank { text } else { text.trim_start_matches('\n').to_owned() }
    }

    /// The entry of that name, to be changed.
    pub fn entry(&mut self, list: &str, name: &str) -> Option<&mut dyn TableLike> {
        self.entries(list).into_iter().find(|entry| text_at(&**entry, "name") == name)
    }

    /// The name of the clone that `name` is, or that clones it or its group.
    pub(crate) fn clone_of(&mut self, name: &str) -> Option<String> {
        let has_it = |group: &&mut dyn TableLike| {
            let members = group.get("members").and_then(Item::as_array);
            members.is_some_and(|members| members.iter().any(|member| member.as_str() == Some(name)))
        };
        let group =
            self.entries("group").into_iter().find(has_it).map(|group| text_at(group, "name").to_owned());
        let of = group.as_deref().unwrap_or(name);
        let mut clones = self.entries("clone").into_iter();
        let clone =
            clones.find(|clone| text_at(&**clone, "name") == name || text_at(&**clone, "of") == of)?;
        Some(text_at(clone, "name").to_owned())
    }

    /// Sets or removes a key of `[cluster]` or `[defaults]`.
    pub fn set_property(&mut self, section: &str, key: &str, value: Option<Value>) {
        let root = self.document.as_table_mut();
        match value {
            Some(value) => {
                root.entry(section).or_insert_with(toml_edit::table);
                set(root, &[section, key], value);
            }
            // Comments above the table would go with it.
            None => match root.get_mut(section).and_then(Item::as_table_mut) {
                Some(table)
                    if table
                        .decor()
                        .prefix()
                        .and_then(RawString::as_str)
                        .is_some_and(|it| it.contains('#')) =>
                {
                    table.remove(key);
                }
                _ => unset(root, &[section, key]),
            },
        }
    }

    /// Replaces or removes the table `[migration]`.
    pub fn set_migration(&mut self, migration: Option<&Migration>) {
        self.document.remove("migration");
        let table = migration.and_then(|it| toml::Table::try_from(it).ok()).unwrap_or_default();
        table
            .iter()
            .for_each(|(key, value)| self.set_property("migration", key, value.to_string().parse().ok()));
    }

    /// The list that has a resource, group or clone of that name.
    pub fn list_of(&mut self, name: &str) -> Option<&'static str> {
        NAMED[..3].iter().copied().find(|list| self.entry(list, name).is_some())
    }

    /// The names of all resources, groups and clones.
    pub fn names(&mut self) -> Vec<String> {
        let mut names = Vec::new();
        for list in &NAMED[..3] {
            names.extend(self.entries(list).iter().map(|entry| text_at(&**entry, "name").to_owned()));
        }
        names
    }

    pub(crate) fn entries(&mut self, list: &str) -> Vec<&mut dyn TableLike> {
        self.document.get_mut(list).map(tables).unwrap_or_default()
    }

    /// Puts a new entry behind those of its list.
    pub fn add<'k>(&mut self, list: &str, values: impl IntoIterator<Item = (&'k str, Value)>) {
        let mut table = Table::new();
        for (key, value) in values {
            table.insert(key, Item::Value(value));
        }
        match self.document.get_mut(list) {
            Some(Item::Value(Value::Array(entries))) => entries.push(table.into_inline_table()),
            Some(Item::ArrayOfTables(entries)) => entries.push(table),
            _ => {
                let mut entries = ArrayOfTables::new();
                entries.push(table);
                self.document.insert(list, Item::ArrayOfTables(entries));
            }
        }
    }

    /// Takes an entry out; false: there is none.
    pub fn remove(&mut self, list: &str, name: &str) -> bool {
        let Some(at) = self.entries(list).iter().position(|entry| text_at(&**entry, "name") == name) else {
            return false;
        };
        self.remove_at(list, at);
        true
    }

    fn remove_at(&mut self, list: &str, at: usize) {
        match self.document.get_mut(list) {
            Some(Item::ArrayOfTables(entries)) => {
                let gone = entries.remove(at);
                if entries.is_empty() {
                    self.document.remove(list);
                }
                self.keep_comments(&gone);
            }
            Some(Item::Value(Value::Array(entries))) => {
                entries.remove(at);
            }
            _ => {}
        }
    }

    /// Takes out a resource, group, clone, tag or template, whatever is about nothing else, and its name everywhere else.
    pub fn forget(&mut self, name: &str) -> bool {
        let (mut found, mut names) = (false, vec![name.to_owned()]);
        while let Some(name) = names.pop() {
            for list in NAMED {
                found |= self.remove(list, &name);
            }
            for list in ["group", "tag"] {
                for entry in self.entries(list) {
                    let own = text_at(entry, "name").to_owned();
                    let members = entry.get_mut("members").and_then(Item::as_array_mut);
                    if members.is_some_and(|members| drop_text(members, &name) && members.is_empty()) {
                        names.push(own);
                    }
                }
            }
            let clones = self.entries("clone").into_iter().filter(|entry| text_at(&**entry, "of") == name);
            names.extend(clones.map(|entry| text_at(entry, "name").to_owned()));
            while let Some(at) =
                self.entries("notify").iter().position(|it| text_at(&**it, "resource") == name)
            {
                self.remove_at("notify", at);
            }
            for (list, keys) in CONSTRAINTS {
                let mut idle = Vec::new();
                for entry in self.entries(list) {
                    if keys.iter().any(|key| text_at(entry, key) == name) || drop_from_sets(entry, &name) {
                        idle.push(text_at(entry, "name").to_owned());
                    }
                }
                for constraint in idle {
                    self.remove(list, &constraint);
                }
            }
        }
        found
    }

    /// An entry as it is written.
    pub fn excerpt(&self, list: &str, name: &str) -> String {
        let mut alone = self.clone();
        let others: Vec<String> = alone.document.iter().map(|(key, _)| key.to_owned()).collect();
        for other in others.iter().filter(|other| *other != list) {
            alone.document.remove(other);
        }
        match alone.document.get_mut(list) {
            Some(Item::ArrayOfTables(entries)) => entries.retain(|entry| text_at(entry, "name") == name),
            Some(Item::Value(Value::Array(entries))) => {
                entries.retain(|entry| {
                    entry.as_inline_table().is_some_and(|entry| text_at(entry, "name") == name)
                });
            }
            _ => {}
        }
        alone.document.set_trailing("");
        alone.text().trim().to_owned() + "\n"
    }

    /// Comments above an entry that has gone which are about more than it go to what follows.
    fn keep_comments(&mut self, gone: &Table) {
        let prefix = gone.decor().prefix().and_then(RawString::as_str).unwrap_or_default();
        let Some((above, _)) = prefix.rsplit_once("\n\n").filter(|(above, _)| above.contains('#')) else {
            return;
        };
        let above = format!("{above}\n");
        let mut positions = Vec::new();
        each_table(self.document.as_table_mut(), &mut |table| positions.extend(table.position()));
        let next = positions.into_iter().filter(|at| gone.position().is_some_and(|gone| *at > gone)).min();
        let Some(next) = next else {
            let trailing = self.document.trailing().as_str().unwrap_or_default().to_owned();
            return self.document.set_trailing(above + &trailing);
        };
        each_table(self.document.as_table_mut(), &mut |table| {
            if table.position() == Some(next) {
                let prefix = table.decor().prefix().and_then(RawString::as_str).unwrap_or("\n").to_owned();
                table.decor_mut().set_prefix(format!("{above}{prefix}"));
            }
        });
    }
}

fn each_table(table: &mut Table, visit: &mut dyn FnMut(&mut Table)) {
    for (_, item) in table.iter_mut() {
        let tables: Vec<&mut Table> = match item {
            Item::Table(table) => vec![table],
            Item::ArrayOfTables(tables) => tables.iter_mut().collect(),
            _ => Vec::new(),
        };
        for table in tables {
            visit(table);
            each_table(table, visit);
        }
    }
}

/// The tables of a list, in either way of writing them.
pub(crate) fn tables(item: &mut Item) -> Vec<&mut dyn TableLike> {
    match item {
        Item::ArrayOfTables(tables) => tables.iter_mut().map(|table| table as &mut dyn TableLike).collect(),
        Item::Value(Value::Array(values)) => {
            let tables = values.iter_mut().filter_map(Value::as_inline_table_mut);
            tables.map(|table| table as &mut dyn TableLike).collect()
        }
        _ => Vec::new(),
    }
}

/// Removes one table of such a list.
pub(crate) fn remove_table(list: &mut Item, index: usize) {
    match list {
        Item::ArrayOfTables(tables) => drop(tables.remove(index)),
        Item::Value(Value::Array(values)) => {
            values.remove(index);
            if !values.to_string().contains('\n') {
                values.fmt();
            }
        }
        _ => {}
    }
}

fn text_at<'t>(entry: &'t dyn TableLike, key: &str) -> &'t str {
    entry.get(key).and_then(Item::as_str).unwrap_or_default()
}

/// Takes a text out of a list of them; whether it was there.
fn drop_text(texts: &mut Array, text: &str) -> bool {
    let (before, is_long) = (texts.len(), texts.to_string().contains('\n'));
    texts.retain(|value| value.as_str() != Some(text));
    if texts.len() < before && !is_long {
        texts.fmt();
    }
    texts.len() < before
}

/// Takes a name out of a constraint's sets; true: nothing is left for it to be about.
fn drop_from_sets(entry: &mut dyn TableLike, name: &str) -> bool {
    let Some(sets) = entry.get_mut("sets") else { return false };
    let (mut found, mut left) = (false, 0);
    for set in tables(sets) {
        if let Some(resources) = set.get_mut("resources").and_then(Item::as_array_mut) {
            found |= drop_text(resources, name);
            left += resources.len();
        }
    }
    let is_empty =
        |set: &dyn TableLike| set.get("resources").and_then(Item::as_array).is_some_and(Array::is_empty);
    match sets {
        Item::ArrayOfTables(sets) => sets.retain(|set| !is_empty(set)),
        Item::Value(Value::Array(sets)) => {
            sets.retain(|set| !set.as_inline_table().is_some_and(|set| is_empty(set)));
        }
        _ => {}
    }
    found && left < 2
}

/// Sets a value, as in `["meta", "target_role"]`; the tables on the way are made where there are none.
pub fn set(entry: &mut dyn TableLike, place: &[&str], value: Value) {
    match place {
        [] => {}
        [key] => match entry.get_mut(key).and_then(Item::as_value_mut) {
            Some(old) => {
                let decor = old.decor().clone();
                *old = value;
                *old.decor_mut() = decor;
            }
            None => {
                entry.insert(key, Item::Value(value));
            }
        },
        [first, rest @ ..] => {
            let inner = entry.entry(first).or_insert_with(|| Item::Value(InlineTable::new().into()));
            if let Some(table) = inner.as_table_like_mut() {
                set(table, rest, value);
            }
            if let Some(table) = inner.as_inline_table_mut() {
                table.fmt();
            }
        }
    }
}

/// Takes a value away, and the tables around it that are empty then.
pub fn unset(entry: &mut dyn TableLike, place: &[&str]) {
    match place {
        [] => {}
        [key] => {
            entry.remove(key);
        }
        [first, rest @ ..] => {
            let Some(inner) = entry.get_mut(first) else { return };
            if let Some(table) = inner.as_table_like_mut() {
                unset(table, rest);
            }
            if let Some(table) = inner.as_inline_table_mut() {
                table.fmt();
            }
            if inner.as_table_like().is_some_and(|table| table.is_empty()) {
                entry.remove(first);
            }
        }
    }
}
