//! What OCF agents are answered when they ask about the cluster, in the form of the agents' `tools/common`: nodes, attributes, and
//! what runs in which role as `crm_mon` prints it.
//!
//! Deliberately not here: what agents have set a moment ago; the tools know that themselves.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;

use ringbeat_core::failover::{ChangeMark, Failover, StatusUpdate};
use ringbeat_core::node::controller::NodeNames;
use ringbeat_policy::desired::{Action, Desired, Kind, Meta, Resource, Role, Value};
use ringbeat_policy::status::{Instance, NodeState, NodeStatus};
use ringbeat_policy::{Status, utilization};

/// Debug builds compare each update with a new text, up to so many resources.
const CHECKED_RESOURCES_MAX: usize = 64;
const MONITOR_END: &str =
    "mon   </resources>\nmon   <status code=\"0\" message=\"OK\"/>\nmon </pacemaker-result>\n";

/// The text for the agents of this node. Each action of an agent needs it, so only the lines of changed resources are made again.
pub struct KnownText {
    /// What the text was made from.
    desired: Arc<Desired>,
    nodes: Vec<NodeStatus>,
    mark: ChangeMark,
    /// The places of the resources in `desired`, by name.
    numbers: BTreeMap<String, usize>,
    /// The lines before those of the instances, in each of the two parts.
    head: String,
    monitor_head: String,
    /// For each of `nodes`, by resource.
    lines: Vec<BTreeMap<String, InstanceLines>>,
}

/// The active instances of one resource on one node.
#[derive(Default)]
struct InstanceLines {
    plain: String,
    monitor: String,
}

impl KnownText {
    /// Brings `known` up to date, and returns its text. None as long as the machine has no status.
    pub fn update(
        known: &mut Option<Self>,
        machine: &Failover,
        (nodes, desired): (&NodeNames, &Arc<Desired>),
        now_ns: u64,
    ) -> Option<String> {
        let mark: Option<ChangeMark> =
            known.as_ref().filter(|known| Arc::ptr_eq(&known.desired, desired)).map(|known| known.mark);
        let mut update: StatusUpdate = machine.agent_status_since(mark, now_ns)?;
        if let (Some(known), Some(resources)) = (known.as_mut(), &update.resources) {
            if known.has_nodes(&update.status.nodes) {
                for lines in &mut known.lines {
                    resources.iter().for_each(|name| drop(lines.remove(name)));
                }
                known.add_instances(&nodes.names, &update.status);
                known.mark = update.mark;
                let text: String = known.text();
                if cfg!(debug_assertions) && desired.resources.len() <= CHECKED_RESOURCES_MAX {
                    assert_eq!(
                        Some(&text),
                        Self::update(&mut None, machine, (nodes, desired), now_ns).as_ref()
                    );
                }
                return Some(text);
            }
            update = machine.agent_status_since(None, now_ns)?;
        }
        Some(known.insert(Self::new(nodes, desired, &update.status, update.mark)).text())
    }

    fn new(nodes: &NodeNames, desired: &Arc<Desired>, status: &Status, mark: ChangeMark) -> Self {
        let mut known = Self {
            desired: Arc::clone(desired),
            nodes: status.nodes.clone(),
            mark,
            numbers: desired.resources.iter().map(|resource| resource.name.clone()).zip(0..).collect(),
            head: head(nodes.own, &nodes.names, desired, status),
            monitor_head: monitor_head(&nodes.names, desired, status),
            lines: status.nodes.iter().map(|_| BTreeMap::new()).collect(),
        };
        known.add_instances(&nodes.names, status);
        known
    }

    /// Whether the nodes differ at most in how long they have been unreachable.
    fn has_nodes(&self, nodes: &[NodeStatus]) -> bool {
        let timeless =
            |node: &NodeStatus| NodeStatus { unreachable_ms: node.unreachable_ms.map(|_| 0), ..node.clone() };
        self.nodes.iter().map(timeless).eq(nodes.iter().map(timeless))
    }

    fn add_instances(&mut self, names: &BTreeMap<u8, String>, status: &Status) {
        let ids: BTreeMap<&str, u32> =
            nodes(names, status).map(|(slot, node)| (&*node.name, slot + 1)).collect();
        for instance in status.instances.iter().filter(|instance| instance.role.is_active()) {
            let Some(place) = self.nodes.iter().position(|node| node.name == instance.node) else { continue };
            let lines: &mut InstanceLines = self.lines[place].entry(instance.resource.clone()).or_default();
            let _ =
                writeln!(lines.plain, "active {} {} {}", instance.resource, instance.node, role(instance));
            let configured =
                self.numbers.get(&instance.resource).map(|number| &self.desired.resources[*number]);
            let id: u32 = ids.get(instance.node.as_str()).copied().unwrap_or_default();
            monitor_instance(&mut lines.monitor, instance, configured, id);
        }
    }

    fn text(&self) -> String {
        let lines = || self.lines.iter().flat_map(BTreeMap::values);
        let mut parts: Vec<&str> = vec![&self.head];
        parts.extend(lines().map(|lines| lines.plain.as_str()));
        parts.push(&self.monitor_head);
        parts.extend(lines().map(|lines| lines.monitor.as_str()));
        parts.push(MONITOR_END);
        parts.concat()
    }
}

/// The nodes, their attributes and the configuration. Writing to a text does not fail.
fn head(own: u8, names: &BTreeMap<u8, String>, desired: &Desired, status: &Status) -> String {
    let mut text = format!("quorate {}\n", u8::from(status.quorate));
    if let Some(own) = names.get(&own) {
        let _ = writeln!(text, "own {own}");
    }
    for (slot, node) in nodes(names, status) {
        let state = if is_member(node) { "member" } else { "lost" };
        let _ = writeln!(text, "node {} {} {state}", slot + 1, node.name);
    }
    options(&mut text, "=crm_config -", toml::Table::try_from(&desired.cluster).unwrap_or_default());
    for (name, value) in &desired.notes.cluster {
        line(&mut text, "+crm_config -", name, value);
    }
    for node in &desired.nodes {
        attributes(&mut text, &format!("+nodes {}", node.name), &node.attributes);
    }
    // The last line counts: notes go before what the desired state says.
    for (node, notes) in &desired.notes.nodes {
        notes.iter().for_each(|(name, value)| line(&mut text, &format!("+nodes {node}"), name, value));
    }
    for node in status.nodes.iter().filter(|node| is_member(node)) {
        attributes(&mut text, &format!("+status {}", node.name), &node.attributes);
    }
    resources(&mut text, desired);
    amounts(&mut text, &utilization::effective(desired, status));
    text
}

fn nodes<'a>(
    names: &'a BTreeMap<u8, String>,
    status: &'a Status,
) -> impl Iterator<Item = (u32, &'a NodeStatus)> {
    let found = |name: &String| status.nodes.iter().find(|node| node.name == *name);
    names.iter().filter_map(move |(slot, name)| Some((u32::from(*slot), found(name)?)))
}

const fn is_member(node: &NodeStatus) -> bool {
    matches!(node.state, NodeState::Online | NodeState::Pending)
}

fn attributes(text: &mut String, of: &str, all: &BTreeMap<String, Value>) {
    all.iter().for_each(|(name, value)| line(text, of, name, &value.to_string()));
}

/// One attribute; none whose name or value the tools would take for something else.
fn line(text: &mut String, of: &str, name: &str, value: &str) {
    if !name.contains([' ', '\t', '\n', '=']) && !value.contains('\n') {
        let _ = writeln!(text, "{of} {name}={value}");
    }
}

/// Resources, groups and clones, each with its parent and its own meta attributes.
fn resources(text: &mut String, desired: &Desired) {
    let members = desired.groups.iter().flat_map(|group| group.members.iter().map(|it| (it, &group.name)));
    let parents: BTreeMap<&String, &String> =
        members.chain(desired.clones.iter().map(|clone| (&clone.of, &clone.name))).collect();
    let mut add = |name: &String, meta: &Meta| {
        let _ = writeln!(text, "resource {name} {}", parents.get(name).map_or("-", |parent| parent.as_str()));
        meta_attributes(text, name, meta);
    };
    desired.resources.iter().for_each(|resource| add(&resource.name, &desired.whole(resource).meta));
    desired.groups.iter().for_each(|group| add(&group.name, &group.meta));
    desired.clones.iter().for_each(|clone| add(&clone.name, &clone.meta));
    meta_attributes(text, "-", &desired.defaults);
    for clone in &desired.clones {
        let mut settings = toml::Table::try_from(clone).unwrap_or_default();
        settings.retain(|name, _| !matches!(name, "name" | "of" | "meta"));
        options(text, &format!("=meta {}", clone.name), settings);
    }
}

fn meta_attributes(text: &mut String, of: &str, meta: &Meta) {
    if meta.is_empty() {
        return;
    }
    let mut table = toml::Table::try_from(meta).unwrap_or_default();
    if let Some(toml::Value::String(role)) = table.get_mut("target_role") {
        role[..1].make_ascii_uppercase();
    }
    options(text, &format!("=meta {of}"), table);
}

/// The utilization of nodes and resources.
fn amounts(text: &mut String, desired: &Desired) {
    let mut add = |scope: &str, of: &str, amounts: &BTreeMap<String, i64>| {
        for (name, amount) in amounts {
            line(text, &format!("+{scope}_utilization {of}"), name, &amount.to_string());
        }
    };
    desired.nodes.iter().for_each(|node| add("node", &node.name, &node.utilization));
    desired.resources.iter().for_each(|it| add("resource", &it.name, &desired.whole(it).utilization));
}

/// Settings by Pacemaker's names. Agents may read them.
fn options(text: &mut String, of: &str, properties: toml::Table) {
    for (name, value) in properties {
        let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let (name, value) = match name.strip_suffix("_ms") {
            Some(name) => (name.to_owned(), format!("{value}ms")),
            None => (name, value),
        };
        line(text, of, &name.replace('_', "-"), &value);
    }
}

/// What agents look for in the output of `crm_mon`, one tag on a line: they search it with `grep`.
fn monitor_head(names: &BTreeMap<u8, String>, desired: &Desired, status: &Status) -> String {
    let mut text = String::new();
    let _ =
        writeln!(text, "mon <pacemaker-result api-version=\"2.25\" request=\"crm_mon -1 --output-as=xml\">");
    let _ = writeln!(text, "mon   <nodes>");
    for (slot, node) in nodes(names, status) {
        let settings = desired.nodes.iter().find(|settings| settings.name == node.name);
        let _ = writeln!(
            text,
            "mon     <node name=\"{}\" id=\"{}\" online=\"{}\" standby=\"{}\" maintenance=\"{}\" pending=\"{}\" \
             unclean=\"{}\" type=\"member\"/>",
            escaped(&node.name),
            slot + 1,
            is_member(node),
            node.standby || settings.is_some_and(|settings| settings.standby),
            settings.is_some_and(|settings| settings.maintenance),
            node.state == NodeState::Pending,
            node.state == NodeState::Unclean,
        );
    }
    let _ = writeln!(text, "mon   </nodes>\nmon   <resources>");
    text
}

fn monitor_instance(text: &mut String, instance: &Instance, configured: Option<&Resource>, node_id: u32) {
    let agent = configured.and_then(|resource| Some((resource.kind?, resource.agent.as_deref()?)));
    let agent = agent.map_or_else(String::new, |(kind, agent)| match kind {
        Kind::Ocf => format!("ocf:{agent}"),
        Kind::Lsb => format!("lsb:{agent}"),
        _ => format!("systemd:{agent}"),
    });
    let _ = writeln!(
        text,
        "mon     <resource id=\"{}\" resource_agent=\"{}\" role=\"{}\" active=\"true\" orphaned=\"{}\" \
         blocked=\"false\" managed=\"true\" failed=\"{}\" failure_ignored=\"false\" nodes_running_on=\"1\">\n\
         mon       <node name=\"{}\" id=\"{node_id}\" cached=\"true\"/>\nmon     </resource>",
        escaped(&instance.resource),
        escaped(&agent),
        role(instance),
        configured.is_none(),
        instance.failed.is_some(),
        escaped(&instance.node),
    );
}

/// Who is just being promoted is not yet, for whoever wants to follow it.
const fn role(instance: &Instance) -> &'static str {
    match (instance.role, instance.in_flight) {
        (Role::Promoted, Some(Action::Promote)) | (Role::Unpromoted, _) => "Unpromoted",
        (Role::Promoted, _) => "Promoted",
        (Role::Started, _) => "Started",
        (Role::Stopped, _) => "Stopped",
    }
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agents_find_what_they_look_for() {
        let mut desired: Desired = toml::from_str(
            "[cluster]\nstonith_enabled = false\n[[node]]\nname = \"n1\"\nattributes = { rack = \"a b\", data = \"old\" }\n\
             [[resource]]\nname = \"db\"\nkind = \"ocf\"\nagent = \"heartbeat:redis\"\n",
        )
        .expect("a desired state");
        desired.notes.note(Some("n1"), "data", Some("LATEST"));
        desired.notes.note(None, "db_REPL_INFO", Some("n1"));
        let status: Status = toml::from_str(
            "[[node]]\nname = \"n1\"\nattributes = { master-db = 10 }\n\
             [[node]]\nname = \"n2\"\nstate = \"unclean\"\nattributes = { master-db = 5 }\n\
             [[instance]]\nresource = \"db\"\nnode = \"n1\"\nrole = \"promoted\"\n",
        )
        .expect("a status");
        // The third one is a witness.
        let names = [(0, "n1"), (1, "n2"), (2, "n3")].map(|(slot, name)| (slot, name.to_owned())).into();
        let nodes = NodeNames { own: 0, names };
        let text = KnownText::new(&nodes, &Arc::new(desired), &status, ChangeMark::default()).text();
        let lines: Vec<&str> = text.lines().collect();
        let place = |wanted: &str| lines.iter().position(|line| line.starts_with(wanted));
        for wanted in [
            "own n1",
            "quorate 1",
            "node 1 n1 member",
            "node 2 n2 lost",
            "=crm_config - stonith-enabled=false",
            "=crm_config - no-quorum-policy=stop",
            "=crm_config - stonith-timeout=60000ms",
            "+crm_config - db_REPL_INFO=n1",
            "+nodes n1 rack=a b",
            "+status n1 master-db=10",
            "mon     <node name=\"n1\" id=\"1\" online=\"true\" ",
            "mon     <node name=\"n2\" id=\"2\" online=\"false\" ",
            "mon     <resource id=\"db\" resource_agent=\"ocf:heartbeat:redis\" role=\"Promoted\" active=\"true\" \
             orphaned=\"false\" ",
        ] {
            assert!(place(wanted).is_some(), "{wanted}\n{text}");
        }
        assert!(place("+nodes n1 data=old") < place("+nodes n1 data=LATEST"), "{text}");
        assert!(place("+status n2").is_none() && place("node 3").is_none(), "{text}");
    }
}
