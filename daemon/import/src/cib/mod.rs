//! Pacemaker's CIB, converted to a cluster configuration, and its status section to the planner's status.
//!
//! `xml` records what was read, so that everything else ends in a note. One module converts each section. Where
//! Pacemaker's versions differ, the meaning is that of 3.0, and the older spellings are accepted too.

mod agent_tools;
mod alerts;
mod constraints;
mod dependencies;
mod drbd;
mod environment;
mod fence_agents;
mod fence_options;
mod fencing;
mod history;
mod machine;
mod nodes;
mod operations;
mod pairs;
mod properties;
mod resources;
mod rules;
mod status;
mod values;
mod xml;

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};
use ringbeat_agents::metadata::Metadata;
use ringbeat_policy::Status;
use ringbeat_policy::desired::{
    Desired, Fault, FenceDevice, Meta, Moment, NAME_BYTES_MAX, NoQuorumPolicy, Value,
};

use self::drbd::DrbdConf;
pub use self::drbd::drbd_pacemaker_handler;
use self::environment::PacemakerEnvironment;
use self::fence_options::DeviceEffect;
pub use self::machine::LocalMachine;
use self::pairs::Pairs;
use self::rules::RuleScope;
pub use self::xml::{DEPTH_MAX, XML_NODES_MAX};
use self::xml::{Element, Tree};
use crate::cluster_text::{cluster_text, excess_length};
use crate::corosync::CorosyncNames;
use crate::error::{ImportError, Location};
use crate::host_files::HostFiles;
use crate::imported::{Imported, Note};
use crate::node_names::CibNode;
use crate::toml_writer::TomlWriter;

/// The code of the error for a bundle, a remote node or a ticket.
pub const UNSUPPORTED: &str = "import.unsupported";
/// Far more than a cluster can have. It bounds the work for each fence level and device.
const NODES_MAX: usize = 256;
/// Where distributions keep sbd's settings.
const SBD_SETTINGS_PATHS: [&str; 2] = ["/etc/default/sbd", "/etc/sysconfig/sbd"];

/// What a CIB does not say itself.
#[derive(Debug, Clone)]
pub struct CibOptions {
    /// The present, unless the CIB has an `execution-date`.
    pub now: Moment,
    /// The zone of dates without an offset.
    pub zone: TimeZone,
    /// For a comparison with Pacemaker's scheduler: each fence device is also a resource, and the status has `#is_dc`.
    pub models_pacemaker: bool,
    /// The text of sbd's settings, from which `external/sbd` takes its disks by default.
    pub sbd_settings: Option<String>,
    /// A takeover will follow, which takes the steps on the hosts.
    pub is_trial: bool,
    /// The machine that runs the import.
    pub machine: Option<LocalMachine>,
    /// The metadata of an OCF agent on this machine, against which a node checks the parameters.
    pub describe_agent: fn(&str) -> Option<Metadata>,
    /// Of a corosync.conf that is imported too. The default is the node's own.
    pub corosync: Option<CorosyncNames>,
}

impl CibOptions {
    /// This machine's clock, time zone and files.
    pub fn of_this_host() -> Self {
        let now = Moment(u64::try_from(Timestamp::now().as_second()).unwrap_or(0));
        let sbd_settings = SBD_SETTINGS_PATHS.iter().find_map(|path| std::fs::read_to_string(path).ok());
        let hostname: String = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let machine = Some(LocalMachine::new(hostname.trim(), HostFiles::new("/")));
        Self { zone: TimeZone::system(), sbd_settings, machine, ..Self::at(now) }
    }

    /// A fixed time, in UTC.
    pub fn at(now: Moment) -> Self {
        Self {
            now,
            zone: TimeZone::UTC,
            models_pacemaker: false,
            sbd_settings: None,
            machine: None,
            describe_agent: |_| None,
            corosync: None,
            is_trial: false,
        }
    }
}

/// A converted CIB.
#[derive(Debug, Clone)]
pub struct Cib {
    /// The cluster configuration, with an entry for each node.
    pub desired: Desired,
    /// The status section. A node without an entry there has not been seen.
    pub status: Status,
    /// The status section has an entry for a node. The copy on a node's disk has none.
    pub has_status: bool,
    /// What has no equivalent.
    pub notes: Vec<Note>,
    /// What must be replaced before the configuration works.
    pub open: Vec<ImportError>,
    /// Why the configuration is invalid. It cannot be planned for unless this is empty.
    pub faults: Vec<ImportError>,
    /// The name that each resource, group and clone got, by its id.
    pub names: BTreeMap<String, String>,
    /// For the names that corosync.conf leaves out.
    pub nodes: Vec<CibNode>,
    /// By an entry's table and name.
    descriptions: BTreeMap<(String, String), String>,
    file: Location,
}

impl Cib {
    /// Converts a decoded text: a whole CIB, or its `configuration` element.
    pub fn parse(text: &str, file: &str, options: &CibOptions) -> Result<Self, ImportError> {
        let file = Location::of_file(file);
        let document = xml::parse(text, &file)?;
        let tree = Tree::new(&document, &file)?;
        let root = tree.root();
        let configuration =
            Some(root).filter(|root| root.tag() == "configuration").or_else(|| root.child("configuration"));
        let configuration = configuration.ok_or_else(|| {
            root.at()
                .invalid("there is no <configuration> element", "save the whole CIB with `cibadmin --query`")
        })?;
        refuse_unsupported(configuration)?;
        let now = root.get("execution-date").and_then(values::epoch).unwrap_or(options.now);
        let options = CibOptions { now, ..options.clone() };
        let mut converter = Converter::new(configuration, &options);
        converter.convert(configuration);
        let status = converter.convert_status(root);
        converter.desired.set_pacemaker_defaults();
        configuration.note_unread();
        let mut notes = tree.notes()?;
        converter.open.extend(tree.losses());
        converter.open.extend(converter.shared_outlets(&file));
        let faults = converter.faults(&file);
        if let Some(node) = converter.local_node {
            let environment = PacemakerEnvironment::read(&node.files, &file);
            converter.desired.agent_environment = environment.variables;
            converter.open.extend(environment.open);
            notes.extend(environment.notes);
        }
        let descriptions = converter.sources.iter().filter_map(|((table, name), element)| {
            Some(((table.replace(' ', "_"), name.clone()), element.get("description")?.to_owned()))
        });
        Ok(Self {
            descriptions: descriptions.collect(),
            has_status: !root.within("status", "node_state").is_empty(),
            names: converter.names.into_iter().map(|(id, name)| (id.to_owned(), name)).collect(),
            desired: converter.desired,
            open: converter.open,
            nodes: converter.nodes,
            status,
            notes,
            faults,
            file,
        })
    }

    /// Under `no-quorum-policy=ignore`, Pacemaker serves on a node that boots alone. Keeps that, or lists the difference.
    pub fn keep_lone_node_serving(&mut self) {
        let cluster = &mut self.desired.cluster;
        if cluster.no_quorum_policy != NoQuorumPolicy::Ignore || self.desired.nodes.len() == 1 {
            return;
        }
        let text = if self.desired.nodes.len() == 2 && !cluster.stonith_enabled {
            cluster.availability_first = Some(true);
            "availability_first is set: as under Pacemaker, a partition runs every resource twice; use fencing for shared data"
        } else {
            "running nodes continue without quorum, but a node that boots without it starts no resources"
        };
        self.notes.push(Note {
            at: self.file.clone(),
            key: crate::LOSS_OF_QUORUM.to_owned(),
            text: text.to_owned(),
        });
    }

    /// The cluster configuration as text, with each `description` as a comment.
    pub fn imported(&self) -> Imported {
        let mut open: Vec<ImportError> = self.open.iter().chain(&self.faults).cloned().collect();
        let mut text: String = self.text(&open);
        let late: Vec<ImportError> =
            crate::text::replaced_values(&text, &self.file).chain(excess_length(&text, &self.file)).collect();
        if !late.is_empty() {
            open.extend(late);
            text = self.text(&open);
        }
        Imported { node: None, cluster: Some(text), notes: self.notes.clone(), open }
    }

    fn text(&self, open: &[ImportError]) -> String {
        let title = format!("Cluster configuration, converted from {} by `ringbeat import`.", self.file);
        let (mut text, mut table) = (String::new(), "");
        let plain = cluster_text(&self.desired, &title, &self.notes, open);
        for line in plain.lines() {
            text.extend([line, "\n"]);
            if let Some(name) = line.strip_prefix("name = ") {
                let key = (table.to_owned(), name.trim_matches('"').to_owned());
                let mut comment = TomlWriter::default();
                self.descriptions.get(&key).into_iter().for_each(|description| comment.comment(description));
                text += &comment.text();
            } else if line.starts_with('[') {
                table = line.trim_matches(['[', ']']);
            }
        }
        // Scripts add `maintenance_mode` to this table.
        if !text.contains("\n[cluster]\n") {
            text += "\n[cluster]\n";
        }
        text
    }
}

/// Leaving these out would change where resources run, or run them at two sites.
fn refuse_unsupported(configuration: Element<'_>) -> Result<(), ImportError> {
    let feature = |element: Element<'_>| match element.tag() {
        "bundle" => Some(("bundles", element.id().to_owned())),
        "rsc_ticket" => Some(("tickets", element.get("ticket").unwrap_or_default().to_owned())),
        "primitive" | "template"
            if element.get("type") == Some("remote") && element.get("provider") == Some("pacemaker") =>
        {
            Some(("remote nodes", element.id().to_owned()))
        }
        "nvpair" if element.get("name") == Some("remote-node") => {
            Some(("remote nodes", element.value().unwrap_or_default().to_owned()))
        }
        _ => None,
    };
    let found: Vec<_> = configuration.descendants().filter_map(|it| Some((feature(it)?, it.at()))).collect();
    if let Some((_, at)) = found.first() {
        let features: BTreeSet<&str> = found.iter().map(|((feature, _), _)| *feature).collect();
        let places = found.iter().map(|((_, name), at)| format!("{name} (line {})", at.line.unwrap_or(0)));
        let message = format!("{} are not supported", Vec::from_iter(features).join(" and "));
        let help = format!(
            "keep Pacemaker for them, or remove these from a copy of the file: {}",
            places.collect::<Vec<_>>().join(", ")
        );
        return Err(at.error(UNSUPPORTED, message, help));
    }
    match configuration.within("nodes", "node").get(NODES_MAX) {
        Some(node) => Err(node.at().error(
            "import.too_large",
            format!("more than {NODES_MAX} nodes"),
            "remove retired nodes",
        )),
        None => Ok(()),
    }
}

/// A primitive with all that it inherits.
struct Primitive<'a> {
    element: Element<'a>,
    /// Its template, if any, and itself.
    owners: Vec<Element<'a>>,
    /// Class, provider and type.
    agent: [Option<&'a str>; 3],
    meta: Pairs<'a>,
    parameters: Pairs<'a>,
    is_promotable: bool,
}

struct Converter<'a> {
    scope: RuleScope<'a>,
    /// This machine, if it is one of the nodes.
    local_node: Option<&'a LocalMachine>,
    /// The results of `missing_tool`, by path.
    missing_tools: BTreeMap<String, Option<String>>,
    /// By the agent's name.
    agent_metadata: BTreeMap<String, Option<Metadata>>,
    /// By the path of the main file.
    drbd_confs: BTreeMap<String, Result<DrbdConf, ImportError>>,
    desired: Desired,
    open: Vec<ImportError>,
    resource_defaults: Vec<Element<'a>>,
    operation_defaults: Vec<Element<'a>>,
    /// The `rsc_defaults` that apply to every agent.
    defaults: Pairs<'a>,
    /// Positions in `desired.nodes`, by the name in lower case.
    node_numbers: BTreeMap<String, usize>,
    /// In the order of `desired.nodes`.
    node_ids: Vec<&'a str>,
    nodes: Vec<CibNode>,
    /// The names of resources, groups, clones and tags, by id.
    names: BTreeMap<&'a str, String>,
    /// The element of each entry, by its table and name.
    sources: BTreeMap<(&'static str, String), Element<'a>>,
    /// Names in use, with the last number that made one unique.
    taken: BTreeMap<(&'static str, String), u32>,
    primitives: BTreeMap<&'a str, Primitive<'a>>,
    /// The users of each template.
    derived: BTreeMap<&'a str, Vec<String>>,
    /// Tags and templates, with the resources that they stand for.
    aliases: BTreeMap<&'a str, (Element<'a>, Vec<String>)>,
    devices: BTreeMap<&'a str, Vec<FenceDevice>>,
    device_effects: Vec<DeviceEffect<'a>>,
    /// The devices that are marked because they switch one machine for several nodes.
    one_machine_devices: BTreeSet<String>,
}

impl<'a> Converter<'a> {
    fn new(configuration: Element<'a>, options: &'a CibOptions) -> Self {
        let scope = RuleScope { options, agent: None, operation: None };
        let resource_defaults = configuration.all("rsc_defaults");
        Self {
            defaults: Pairs::of(&resource_defaults, "meta_attributes", &scope),
            operation_defaults: configuration.all("op_defaults"),
            resource_defaults,
            scope,
            local_node: None,
            missing_tools: BTreeMap::new(),
            agent_metadata: BTreeMap::new(),
            drbd_confs: BTreeMap::new(),
            desired: Desired::default(),
            open: Vec::new(),
            node_numbers: BTreeMap::new(),
            node_ids: Vec::new(),
            nodes: Vec::new(),
            names: BTreeMap::new(),
            sources: BTreeMap::new(),
            taken: BTreeMap::new(),
            primitives: BTreeMap::new(),
            derived: BTreeMap::new(),
            aliases: BTreeMap::new(),
            devices: BTreeMap::new(),
            device_effects: Vec::new(),
            one_machine_devices: BTreeSet::new(),
        }
    }

    fn convert(&mut self, configuration: Element<'a>) {
        let properties = Pairs::of(&configuration.all("crm_config"), "cluster_property_set", &self.scope);
        self.desired.cluster = properties::convert(&properties);
        self.open_properties(&properties);
        let options = self.scope.options;
        let is_unnamed =
            options.zone.iana_name().is_none() && options.zone.to_fixed_offset().ok() != Some(Offset::UTC);
        if let Some(calendar) = configuration.descendants().find(|it| is_unnamed && it.tag() == "date_spec") {
            let message =
                "this machine's time zone has no name, so calendars are converted to UTC".to_owned();
            self.leave_open(
                calendar,
                message,
                "add time_zone to each calendar, or import with TZ set to the zone's name",
            );
        }
        // Pacemaker 1 had these among the cluster properties.
        self.desired.defaults = Meta {
            resource_stickiness: properties.get("default-resource-stickiness", values::score),
            is_managed: properties.get("is-managed-default", values::boolean),
            ..Meta::default()
        };
        let operations = Pairs::of(&self.operation_defaults, "meta_attributes", &self.scope);
        let timeout_ms = &mut self.desired.cluster.operation_timeout_ms;
        *timeout_ms = operations.get("timeout", properties::timeout_ms).or(*timeout_ms);
        operations.pair("record-pending");
        self.convert_nodes(configuration, properties.text("cluster-name"));
        self.local_node = options
            .machine
            .as_ref()
            .filter(|machine| machine.is_among(&self.desired.nodes, properties.text("cluster-name")));
        self.convert_resources(configuration);
        self.choose_fence_action();
        self.convert_constraints(configuration);
        self.check_drbd_bans(configuration);
        self.convert_containers();
        self.convert_levels(configuration);
        self.convert_alerts(configuration);
        for acls in configuration.all("acls").into_iter().filter(|acls| acls.descendants().nth(1).is_some()) {
            acls.skip("Ringbeat has no access control lists");
        }
    }

    fn name(&mut self, element: Element<'a>, table: &'static str) -> String {
        self.unique_name(element, table, element.id())
    }

    /// A valid name that is as close to `wanted` as it can be.
    fn unique_name(&mut self, element: Element<'a>, table: &'static str, wanted: &str) -> String {
        let space = match table {
            "location" | "colocation" | "order" => "constraint",
            "group" | "clone" | "tag" => "resource",
            other => other,
        };
        let valid =
            |char: char| if char.is_ascii_alphanumeric() || "-_.".contains(char) { char } else { '_' };
        let wanted = if wanted.is_empty() { space } else { wanted };
        let base: String = wanted.chars().map(valid).take(NAME_BYTES_MAX).collect();
        let mut name = base.clone();
        while self.taken.contains_key(&(space, name.clone())) {
            let number = self.taken.entry((space, base.clone())).or_insert(1);
            *number += 1;
            let suffix = format!("-{number}");
            name = format!("{}{suffix}", &base[..base.len().min(NAME_BYTES_MAX - suffix.len())]);
        }
        self.taken.insert((space, name.clone()), 1);
        self.sources.insert((table, name.clone()), element);
        name
    }

    /// Agents see a resource's name, so a new one is noted.
    fn name_resource(&mut self, element: Element<'a>, table: &'static str) -> String {
        let name = self.name(element, table);
        if name != element.id() {
            element.note(format!("renamed to `{name}`: a name is unique, and has up to {NAME_BYTES_MAX} of a-z, A-Z, 0-9, '-', '_' and '.'"));
        }
        self.names.insert(element.id(), name.clone());
        name
    }

    fn parameters(
        &mut self,
        primitive: &Primitive<'a>,
        is_wanted: impl Fn(&str) -> bool,
    ) -> BTreeMap<String, Value> {
        let parameters = primitive.parameters.values(is_wanted);
        for (name, _) in parameters.iter().filter(|(_, value)| value.text() == Some("lrm://")) {
            let id = primitive.element.id();
            let help = format!("insert the value that `cibsecret get {id} {name}` prints");
            self.leave_open(
                primitive.element,
                format!("the parameter {name} of {id} is kept outside the CIB"),
                &help,
            );
        }
        parameters
    }

    fn leave_open(&mut self, element: Element<'a>, message: String, help: &str) {
        self.open.push(element.at().error("import.incomplete", message, help));
    }

    /// What `config apply` would refuse, at the line that it came from.
    fn faults(&self, file: &Location) -> Vec<ImportError> {
        let nodes: Vec<&str> = self.desired.nodes.iter().map(|node| node.name.as_str()).collect();
        self.at_sources(
            self.desired.check(&nodes).into_iter().chain(self.desired.excess_instances(nodes.len())),
            file,
        )
    }

    /// `config check` refuses these too, but they do not prevent a simulation.
    fn shared_outlets(&self, file: &Location) -> Vec<ImportError> {
        let nodes: Vec<&str> = self.desired.nodes.iter().map(|node| node.name.as_str()).collect();
        let is_marked = |fault: &Fault| {
            fault.place.split('`').nth(1).is_some_and(|name| self.one_machine_devices.contains(name))
        };
        self.at_sources(
            self.desired.shared_outlets(&nodes).into_iter().filter(|fault| !is_marked(fault)),
            file,
        )
    }

    fn at_sources(&self, faults: impl Iterator<Item = Fault>, file: &Location) -> Vec<ImportError> {
        let places: BTreeMap<String, &Element<'a>> = self
            .sources
            .iter()
            .map(|((table, name), element)| (format!("{table} {name}"), element))
            .collect();
        let faults = faults.map(|fault| {
            let place = fault.place.split(',').next().unwrap_or_default().replace('`', "");
            let at = places.get(&place).map_or_else(|| file.clone(), |element| element.at());
            at.invalid(format!("{}: {}", fault.place, fault.what), fault.hint)
        });
        faults.collect()
    }
}
