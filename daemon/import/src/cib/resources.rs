//! Primitives, groups, clones and tags. A template is merged into each primitive that uses it.

use ringbeat_policy::desired::{Clone, Fence, Group, Kind, Meta, Resource, Tag};

use super::pairs::Pairs;
use super::rules::RuleScope;
use super::values::{boolean, count, duration_ms, role, score, word};
use super::xml::Element;
use super::{Converter, Primitive};

/// What a resource inherits from the group and the clone around it.
#[derive(Clone, Default)]
struct Parents<'a> {
    meta: Pairs<'a>,
    parameters: Pairs<'a>,
    is_promotable: bool,
}

impl<'a> Converter<'a> {
    pub(super) fn convert_resources(&mut self, configuration: Element<'a>) {
        self.desired.defaults = meta(&self.defaults).or(&self.desired.defaults);
        for section in configuration.all("resources") {
            for element in section.any_of(&["primitive", "group", "clone", "master"]) {
                self.resource(element, &Parents::default());
            }
            for template in section.all("template") {
                match self.derived.remove(template.id()) {
                    Some(members) => self.aliases.extend([(template.id(), (template, members))]),
                    None => template.skip("no resource uses it"),
                }
            }
        }
        for tag in configuration.within("tags", "tag") {
            let mut members = Vec::new();
            for reference in tag.all("obj_ref") {
                match self.members(reference.id()) {
                    Some(names) => members.extend(names),
                    None => reference.skip("it is not a converted resource"),
                }
            }
            if !members.is_empty() {
                self.aliases.insert(tag.id(), (tag, members));
                self.constrained(tag.id());
            }
        }
    }

    /// The resources that an id stands for: itself, or the members of a tag or the users of a template.
    pub(super) fn members(&self, id: &str) -> Option<Vec<String>> {
        let alias = self.aliases.get(id).filter(|(tag, members)| tag.may_copy(members.len()));
        let alias = alias.map(|(_, members)| members.clone());
        alias.or_else(|| Some(vec![self.names.get(id)?.clone()]))
    }

    /// The name by which a constraint refers to an id. A template becomes a tag once it is needed as one.
    pub(super) fn constrained(&mut self, id: &str) -> Option<String> {
        if !self.names.contains_key(id) {
            let (element, members) = self.aliases.get(id)?.clone();
            let name = self.name_resource(element, "tag");
            self.desired.tags.push(Tag { name, members });
        }
        self.names.get(id).cloned()
    }

    /// The name, unless it became something other than a resource.
    fn resource(&mut self, element: Element<'a>, parents: &Parents<'a>) -> Option<String> {
        if element.tag() == "primitive" {
            return self.primitive(element, parents);
        }
        let own = Pairs::of(&[element], "meta_attributes", &self.scope);
        let is_group = element.tag() == "group";
        let options = if is_group { own.clone() } else { own.clone().or(&self.defaults) };
        let is_promotable =
            element.tag() == "master" || !is_group && options.get("promotable", boolean) == Some(true);
        let inner = Parents {
            meta: own.clone().or(&parents.meta),
            parameters: Pairs::of(&[element], "instance_attributes", &self.scope).or(&parents.parameters),
            is_promotable: is_promotable || parents.is_promotable,
        };
        let children = element.any_of(if is_group { &["primitive"] } else { &["primitive", "group"] });
        let members: Vec<String> =
            children.iter().filter_map(|child| self.resource(*child, &inner)).collect();
        let Some(of) = members.first().cloned() else {
            if children.is_empty() {
                element.skip("it is empty");
            }
            // A fence device works from every node, so it needs no clone.
            element.all("meta_attributes").into_iter().for_each(Element::finish);
            return None;
        };
        let flag = |names: &str| options.get(names, boolean);
        if is_group {
            let name = self.name_resource(element, "group");
            self.desired.groups.push(Group {
                name: name.clone(),
                members,
                ordered: flag("ordered").unwrap_or(true),
                colocated: flag("collocated").unwrap_or(true),
                meta: meta(&own),
            });
            return Some(name);
        }
        let name = self.name_resource(element, "clone");
        let number =
            |names: &str, default: u32| options.get(names, count).filter(|number| *number != default);
        let node_max = number("clone-node-max", 1);
        // Only OCF agents can tell instances apart.
        let ids = element.descendants().filter(|it| it.tag() == "primitive").map(Element::id);
        let mut classes = ids.filter_map(|id| self.primitives.get(id)?.agent[0]);
        let globally_unique = flag("globally-unique").unwrap_or(node_max.is_some_and(|most| most > 1))
            && classes.all(|class| ["ocf", "stonith"].contains(&class));
        self.desired.clones.push(Clone {
            name: name.clone(),
            of,
            clone_max: options.get("clone-max", count),
            // Pacemaker, too, runs one anonymous instance on a node.
            clone_node_max: node_max.filter(|most| globally_unique || *most == 0),
            clone_min: number("clone-min", 0),
            globally_unique,
            interleave: flag("interleave").unwrap_or(false),
            notify: flag("notify").unwrap_or(false),
            ordered: flag("ordered").unwrap_or(false),
            promotable: is_promotable,
            promoted_max: number("promoted-max|master-max", 1).filter(|_| is_promotable),
            promoted_node_max: number("promoted-node-max|master-node-max", 1).filter(|_| is_promotable),
            meta: meta(&own),
        });
        Some(name)
    }

    fn primitive(&mut self, element: Element<'a>, parents: &Parents<'a>) -> Option<String> {
        let template = element.get("template").map(|id| element.find("template", id));
        if matches!(template, Some(None)) {
            element.skip("its template does not exist");
            return None;
        }
        let owners: Vec<Element<'a>> = template.flatten().into_iter().chain([element]).collect();
        let agent = ["class", "provider", "type"].map(|name| owners.iter().find_map(|owner| owner.get(name)));
        let scope = RuleScope { agent: Some(agent), ..self.scope };
        let own = Pairs::of(&owners, "meta_attributes", &scope);
        let defaults = Pairs::of(&self.resource_defaults, "meta_attributes", &scope);
        // Defaults for some agents only have to be written into each such resource.
        let written = own.clone().or(&defaults.clone().beyond(&self.defaults).without(&parents.meta));
        let primitive = Primitive {
            element,
            agent,
            meta: own.or(&parents.meta).or(&defaults),
            parameters: Pairs::of(&owners, "instance_attributes", &scope).or(&parents.parameters),
            is_promotable: parents.is_promotable,
            owners,
        };
        let [class, provider, kind] = agent.map(Option::unwrap_or_default);
        let mut meta = meta(&written);
        let (kind, agent) = match class.to_ascii_lowercase().as_str() {
            "ocf" => (Kind::Ocf, format!("{provider}:{kind}")),
            "lsb" => (Kind::Lsb, kind.to_owned()),
            // systemd also runs init scripts.
            "systemd" | "service" => (Kind::Systemd, kind.to_owned()),
            "stonith" => {
                self.fence_device(&primitive);
                if !self.scope.options.models_pacemaker {
                    return None;
                }
                meta.fence = Some(Fence::None);
                (Kind::Ocf, format!("stonith:{kind}"))
            }
            other => {
                let help = "replace it with an OCF agent, a systemd unit or a service";
                self.leave_open(element, format!("resources of class `{other}` are not supported"), help);
                (Kind::Ocf, format!("{other}:{kind}"))
            }
        };
        let name = self.name_resource(element, "resource");
        let resource = Resource {
            name: name.clone(),
            template: None,
            kind: Some(kind),
            agent: Some(agent),
            parameters: self.parameters(&primitive, |_| true),
            operations: self.operations(&primitive),
            meta,
            utilization: Pairs::of(&primitive.owners, "utilization", &scope).amounts(),
        };
        self.check_dependencies(element, &resource);
        self.check_parameters(element, &resource);
        self.desired.resources.push(resource);
        if let Some(template) = template.flatten() {
            self.derived.entry(template.id()).or_default().push(name.clone());
        }
        self.primitives.insert(element.id(), primitive);
        Some(name)
    }
}

pub(super) fn meta(pairs: &Pairs<'_>) -> Meta {
    let flag = |name: &str| pairs.get(name, boolean);
    let fence = pairs.get("requires", |text| match text {
        "fencing" | "unfencing" => Some(Fence::Required),
        "quorum" | "nothing" => Some(Fence::None),
        _ => None,
    });
    if let Some(pair) = pairs.pair("requires").filter(|pair| pair.value() == Some("nothing")) {
        pair.note("it needs no fencing, but no_quorum_policy still applies to it");
    }
    Meta {
        resource_stickiness: pairs.get("resource-stickiness", score),
        migration_threshold: pairs.get("migration-threshold", count),
        failure_timeout_ms: pairs.get("failure-timeout", duration_ms),
        target_role: pairs.get("target-role", role),
        is_managed: flag("is-managed"),
        maintenance: flag("maintenance"),
        priority: pairs.get("priority", score),
        multiple_active: pairs.get("multiple-active", word),
        allow_migrate: flag("allow-migrate"),
        critical: flag("critical"),
        allow_unhealthy_nodes: flag("allow-unhealthy-nodes"),
        fence,
        ..Meta::default()
    }
}
