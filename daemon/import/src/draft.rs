//! Both configurations while a keepalived or Heartbeat import builds them, and their validation.

use std::collections::BTreeSet;

use ringbeat_config::Config;
use ringbeat_policy::desired::{
    self, AttributeTest, Comparison, Condition, Desired, Group, Kind, Resource, Rule, Value,
};
use ringbeat_policy::score::Score;

use crate::cluster_text::{cluster_text, excess_length};
use crate::error::{ImportError, Location};
use crate::facts::{ClusterFacts, NamedNode};
use crate::imported::{Imported, Note};
use crate::toml_writer::TomlWriter;

/// The longest lease, in ms. With a longer timeout, a holder would go silent before its peer's failure is detected.
const TIMEOUT_MAX_MS: u64 = 2000;
/// Heartbeats within one timeout.
const BEATS: u64 = 10;
/// A generated name is cut to this length, which leaves room for a number.
const STEM_BYTES_MAX: usize = 56;
/// Nodes of a cluster.
pub(crate) const NODES_MAX: usize = 64;

/// The settings that were not converted.
#[derive(Default)]
pub(crate) struct Findings {
    notes: Vec<Note>,
    unneeded: Vec<Note>,
    open: Vec<ImportError>,
    /// A file may be read once for each node.
    seen: BTreeSet<(Location, String)>,
}

impl Findings {
    /// The setting has no equivalent, or another effect.
    pub(crate) fn note(&mut self, at: &Location, key: &str, text: impl Into<String>) {
        let note = self.first_time(at, key, text.into());
        self.notes.extend(note);
    }

    /// Ringbeat behaves the same without the setting. It is listed in a comment only.
    pub(crate) fn unneeded(&mut self, at: &Location, key: &str, text: impl Into<String>) {
        let note = self.first_time(at, key, text.into());
        self.unneeded.extend(note);
    }

    /// The result cannot be used until the user has supplied this.
    pub(crate) fn open(&mut self, at: &Location, message: impl Into<String>, help: impl Into<String>) {
        let message = message.into();
        if self.seen.insert((at.clone(), message.clone())) {
            self.open.push(at.error("import.incomplete", message, help));
        }
    }

    /// A failover would lack this setting, or go differently.
    pub(crate) fn lost(&mut self, at: &Location, key: &str, text: impl Into<String>) {
        self.open(at, format!("{key}: {}", text.into()), crate::imported::AFFECTS_FAILOVER);
    }

    fn first_time(&mut self, at: &Location, key: &str, text: String) -> Option<Note> {
        let is_new = self.seen.insert((at.clone(), format!("{key}: {text}")));
        is_new.then(|| Note { at: at.clone(), key: key.to_owned(), text })
    }
}

/// Hands out valid names that differ from each other.
#[derive(Default)]
pub(crate) struct Names(std::collections::BTreeMap<String, u32>);

impl Names {
    pub(crate) fn unique(&mut self, wanted: &str) -> String {
        let valid = |it: char| if it.is_ascii_alphanumeric() || "-_.".contains(it) { it } else { '_' };
        let stem: String = wanted.chars().map(valid).take(STEM_BYTES_MAX).collect();
        let stem = if stem.is_empty() { "unnamed".to_owned() } else { stem };
        loop {
            let uses = self.0.entry(stem.clone()).or_default();
            *uses += 1;
            if *uses == 1 {
                return stem;
            }
            let name = format!("{stem}-{uses}");
            if !self.0.contains_key(&name) {
                self.0.insert(name.clone(), 1);
                return name;
            }
        }
    }
}

/// An import in progress.
#[derive(Default)]
pub(crate) struct Draft {
    pub(crate) nodes: Vec<NamedNode>,
    /// The former engine's failure detection time.
    pub(crate) timeout_ms: u64,
    /// Further keys of `[cluster]`, and further tables, of the node configuration.
    pub(crate) cluster_keys: TomlWriter,
    pub(crate) tables: TomlWriter,
    pub(crate) desired: Desired,
    pub(crate) resource_names: Names,
    pub(crate) constraint_names: Names,
    pub(crate) findings: Findings,
}

impl Draft {
    /// Adds resources that move together, and returns the name that constraints use. `stickiness` counts once.
    pub(crate) fn add_group(&mut self, name: &str, mut members: Vec<Resource>, stickiness: i64) -> String {
        if let Some(first) = members.first_mut() {
            first.meta.resource_stickiness = Some(Score::new(stickiness));
        }
        let name = self.resource_names.unique(name);
        if let [only] = &mut members[..] {
            only.name.clone_from(&name);
        } else {
            members.iter_mut().for_each(|member| member.name = self.resource_names.unique(&member.name));
            let members = members.iter().map(|member| member.name.clone()).collect();
            self.desired.groups.push(Group { name: name.clone(), members, ..Group::default() });
        }
        self.desired.resources.extend(members);
        name
    }

    pub(crate) fn add_preference(&mut self, resource: &str, node: &str, score: Score) {
        let name = self.constraint_names.unique(&format!("{resource}-on-{node}"));
        let (resource, node, score) = (resource.to_owned(), Some(node.to_owned()), Some(score));
        self.desired.locations.push(desired::Location { name, resource, node, score, ..Default::default() });
    }

    pub(crate) fn add_optional_order(&mut self, first: &str, then: &str) {
        let name = self.constraint_names.unique(&format!("{first}-before-{then}"));
        let (first, then, kind) =
            (Some(first.to_owned()), Some(then.to_owned()), desired::OrderKind::Optional);
        self.desired.orders.push(desired::Order { name, first, then, kind, ..Default::default() });
    }

    pub(crate) fn add_rule(&mut self, resource: &str, subject: &str, rule: Rule) {
        let name = self.constraint_names.unique(&format!("{resource}-{subject}"));
        let (resource, rule) = (resource.to_owned(), Some(rule));
        self.desired.locations.push(desired::Location { name, resource, rule, ..Default::default() });
    }

    /// Writes and validates both texts. `engine` is the former engine's name, and `at` its first file.
    pub(crate) fn finish(
        mut self,
        engine: &str,
        at: &Location,
        facts: &ClusterFacts,
    ) -> Result<Imported, ImportError> {
        self.check_limits(at)?;
        self.choose_quorum(engine, at, facts);
        self.desired.set_pacemaker_defaults();
        let title = format!("Converted from {} ({engine}).", at.file);
        let body = self.node_text(engine, facts);
        let first = self.nodes.first().map(|node| node.name.as_str());
        if let Err(error) = Config::parse(&body.text(), "ringbeat.toml", first) {
            let help = "correct it in the result, or give the nodes with --node NAME=ADDRESS";
            self.findings.open(at, format!("the node configuration is invalid: {error}"), help);
        }
        let names: Vec<&str> = self.nodes.iter().map(|node| node.name.as_str()).collect();
        for fault in [self.desired.check(&names), self.desired.shared_outlets(&names)].concat() {
            self.findings.open(at, format!("{}: {}", fault.place, fault.what), fault.hint);
        }
        let Findings { mut notes, mut unneeded, mut open, .. } = self.findings;
        notes.sort_by(|a, b| a.at.cmp(&b.at));
        unneeded.sort_by(|a, b| a.at.cmp(&b.at));
        let unchecked = cluster_text(&self.desired, &title, &notes, &open);
        open.extend(excess_length(&unchecked, at));
        open.extend(crate::text::replaced_values(&(body.text() + &unchecked), at));
        let mut node = TomlWriter::default();
        node.comment(&format!("{title} Install it on every node as /etc/ringbeat/ringbeat.toml."));
        open.iter().for_each(|error| node.comment(&format!("FILL IN {error}; {}", error.help)));
        unneeded
            .iter()
            .for_each(|it| node.comment(&format!("{}: {}: not needed: {}", it.at, it.key, it.text)));
        node.append(body);
        let cluster = cluster_text(&self.desired, &title, &notes, &open);
        Ok(Imported { node: Some(node.text()), cluster: Some(cluster), notes, open })
    }

    /// No value that the user fills in makes such a result valid.
    fn check_limits(&self, at: &Location) -> Result<(), ImportError> {
        let (it, split) = (&self.desired, "divide the configuration among several clusters");
        let untrack =
            "track fewer; with dont_track_primary, an address still leaves a node whose interface is down";
        let addresses = it.resources.iter().filter(|resource| resource.kind == Some(Kind::Address)).count();
        for (count, limit, what, help) in [
            (it.tracks.len(), desired::TRACKS_MAX, "tracked interfaces and scripts", untrack),
            (it.resources.len(), desired::RESOURCES_MAX, "resources", split),
            // After a failure one node holds them all.
            (addresses, desired::NODE_ADDRESSES_MAX, "floating IPs", split),
            (it.notify_scripts.len(), desired::NOTIFY_SCRIPTS_MAX, "notify scripts", split),
            (it.reaches.len(), desired::REACHES_MAX, "ping groups", "merge some of them"),
        ] {
            if count > limit {
                return Err(at.error(
                    "import.too_large",
                    format!("there are {count} {what}; the limit is {limit}"),
                    help,
                ));
            }
        }
        Ok(())
    }

    /// Two nodes alone cannot both fail over and prevent split brain, so that choice is the user's.
    fn choose_quorum(&mut self, engine: &str, at: &Location, facts: &ClusterFacts) {
        let is_pair = self.nodes.len() == 2 && facts.witness.is_none();
        let is_ungated = |it: &&Resource| matches!(it.kind, Some(Kind::Ocf | Kind::Lsb));
        if let Some(resource) =
            self.desired.resources.iter().find(is_ungated).filter(|_| !self.desired.cluster.stonith_enabled)
        {
            let text = format!(
                "without fencing, {} and other agents' resources can run on two nodes; add a [[fence_device]] if they share data",
                resource.name
            );
            self.findings.note(at, "stonith", text);
        }
        if self.nodes.len() > 2 {
            let text = format!(
                "the resources stop without a majority of the nodes, whereas {engine} needs only one"
            );
            self.findings.note(at, crate::LOSS_OF_QUORUM, text);
        }
        let cluster = &mut self.desired.cluster;
        if is_pair && cluster.stonith_enabled && !facts.availability_first {
            self.tables.table("[quorum]", None);
            self.tables.value("two_node", true, None);
        } else if is_pair && !cluster.stonith_enabled && facts.availability_first {
            cluster.availability_first = Some(true);
        } else if facts.availability_first {
            let message = "--availability-first applies only to two nodes without a witness or fencing";
            self.findings.open(at, message, "remove the flag");
        } else if is_pair {
            self.findings.open(
                at,
                "as converted, the resources stop when either of the two nodes loses power or its links",
                format!(
                    "add --witness NAME=ADDRESS to fail over without split brain, or --availability-first \
                     to take over from a silent peer as {engine} does"
                ),
            );
        }
    }

    fn node_text(&mut self, engine: &str, facts: &ClusterFacts) -> TomlWriter {
        let mut toml = TomlWriter::default();
        toml.table("[cluster]", None);
        toml.string("name", &facts.name.clone().unwrap_or_else(|| engine.to_lowercase()), None);
        toml.append(std::mem::take(&mut self.cluster_keys));
        let timeout_ms = self.timeout_ms.clamp(2 * BEATS, TIMEOUT_MAX_MS);
        for id in 0..self.nodes.iter().map(|node| node.addresses.len()).max().unwrap_or(0).max(1) {
            toml.table("[[link]]", None);
            toml.value("id", id, None);
            toml.comment(&format!(
                "Detects a failed node in {timeout_ms} ms; {engine} took {} ms. Without the next two keys it \
                 takes 20 ms.",
                self.timeout_ms
            ));
            toml.value("interval_us", timeout_ms * 1000 / BEATS, None);
            toml.value("count", BEATS, None);
        }
        for (index, node) in self.nodes.iter().chain(&facts.witness).enumerate() {
            toml.table("[[node]]", None);
            toml.value("id", index + 1, None);
            toml.string("name", &node.name, None);
            let by_name = std::slice::from_ref(&node.name);
            toml.strings(
                "addresses",
                if node.addresses.is_empty() { by_name } else { &node.addresses },
                None,
            );
            if index == self.nodes.len() {
                toml.value("witness", true, None);
            }
        }
        toml.append(std::mem::take(&mut self.tables));
        toml
    }
}

/// A condition on a node attribute.
pub(crate) fn attribute_is(name: &str, is: Comparison, value: Option<&str>) -> Condition {
    Condition::Attribute(AttributeTest {
        name: name.to_owned(),
        is,
        value: value.map(Value::from),
        kind: None,
    })
}
