//! The same cluster in Pacemaker's words: a CIB for `crm_simulate`.
//!
//! Only what [`generate`](super::generate) makes up is translated. Every resource that runs was found by a probe, so
//! that no digest of parameters can say that it has to restart.

use std::fmt::Write;

use ringbeat_policy::desired::{Action, Desired, OrderKind, PlacementStrategy, Resource, Role};
use ringbeat_policy::status::{Instance, NodeState, Status};

/// The MD5 sum of no parameters, as the executor writes it down.
const DIGEST: &str = "f2317cad3d54cec5d7d7aa7d0bf35cf8";
const KEY: &str = "1:1:7:aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa";

/// The whole CIB.
pub(crate) fn cib(desired: &Desired, status: &Status) -> String {
    let mut out = String::new();
    let quorum = u8::from(status.quorate);
    write!(
        out,
        "<cib crm_feature_set=\"3.15.0\" validate-with=\"none\" epoch=\"1\" num_updates=\"0\" admin_epoch=\"0\" \
         have-quorum=\"{quorum}\" dc-uuid=\"1\"><configuration><crm_config><cluster_property_set id=\"options\">"
    )
    .unwrap();
    let strategy = match desired.cluster.placement_strategy {
        PlacementStrategy::Default => "default",
        PlacementStrategy::Utilization => "utilization",
        PlacementStrategy::Balanced => "balanced",
        PlacementStrategy::Minimal => "minimal",
    };
    let fencing = desired.cluster.stonith_enabled.to_string();
    let symmetric = desired.cluster.symmetric_cluster.to_string();
    let options = [
        ("stonith-enabled", fencing.as_str()),
        ("placement-strategy", strategy),
        ("symmetric-cluster", symmetric.as_str()),
    ];
    for (name, value) in options {
        nvpair(&mut out, "options", name, value);
    }
    out.push_str("</cluster_property_set></crm_config><nodes>");
    for (number, node) in status.nodes.iter().enumerate() {
        let (id, name) = (number + 1, &node.name);
        write!(out, "<node id=\"{id}\" uname=\"{name}\"><instance_attributes id=\"node-{id}\">").unwrap();
        let wanted = desired.nodes.iter().find(|found| found.name == *name);
        if wanted.is_some_and(|node| node.standby) {
            nvpair(&mut out, &format!("node-{id}"), "standby", "on");
        }
        for (name, value) in wanted.into_iter().flat_map(|node| &node.attributes) {
            nvpair(&mut out, &format!("node-{id}"), name, &value.to_string());
        }
        write!(out, "</instance_attributes><utilization id=\"room-{id}\">").unwrap();
        for (name, room) in wanted.into_iter().flat_map(|node| &node.utilization) {
            nvpair(&mut out, &format!("room-{id}"), name, &room.to_string());
        }
        out.push_str("</utilization></node>");
    }
    out.push_str("</nodes><resources>");
    resources(&mut out, desired);
    out.push_str("</resources><constraints>");
    constraints(&mut out, desired);
    out.push_str("</constraints></configuration><status>");
    history(&mut out, status);
    out.push_str("</status></cib>\n");
    out
}

fn nvpair(out: &mut String, set: &str, name: &str, value: &str) {
    write!(out, "<nvpair id=\"{set}-{name}\" name=\"{name}\" value=\"{value}\"/>").unwrap();
}

fn resources(out: &mut String, desired: &Desired) {
    let mut done = Vec::new();
    for resource in &desired.resources {
        let group = desired.groups.iter().find(|group| group.members.contains(&resource.name));
        let inner = group.map_or(&resource.name, |group| &group.name);
        if done.contains(&inner) {
            continue;
        }
        done.push(inner);
        let clone = desired.clones.iter().find(|clone| clone.of == *inner);
        if let Some(clone) = clone {
            let name = &clone.name;
            write!(out, "<clone id=\"{name}\"><meta_attributes id=\"{name}-meta\">").unwrap();
            let number = |number: Option<u32>| number.map(|number| number.to_string());
            let values = [
                ("clone-max", number(clone.clone_max)),
                ("interleave", Some(clone.interleave.to_string())),
                ("promotable", Some(clone.promotable.to_string())),
                ("promoted-max", number(clone.promoted_max)),
                ("globally-unique", Some(clone.globally_unique.to_string())),
                ("clone-node-max", number(clone.clone_node_max)),
            ];
            for (key, value) in values {
                if let Some(value) = value {
                    nvpair(out, &format!("{name}-meta"), key, &value);
                }
            }
            out.push_str("</meta_attributes>");
        }
        if let Some(group) = group {
            write!(out, "<group id=\"{}\">", group.name).unwrap();
            let members = group
                .members
                .iter()
                .filter_map(|name| desired.resources.iter().find(|found| found.name == *name));
            members.for_each(|member| primitive(out, member));
            out.push_str("</group>");
        } else {
            primitive(out, resource);
        }
        if clone.is_some() {
            out.push_str("</clone>");
        }
    }
}

fn primitive(out: &mut String, resource: &Resource) {
    let (name, meta) = (&resource.name, &resource.meta);
    write!(
        out,
        "<primitive id=\"{name}\" class=\"ocf\" provider=\"pacemaker\" type=\"Stateful\"><meta_attributes id=\"{name}-meta\">"
    )
    .unwrap();
    let values = [
        ("resource-stickiness", meta.resource_stickiness.map(|score| score.to_string())),
        ("priority", meta.priority.map(|score| score.to_string())),
        ("target-role", meta.target_role.map(|_| "Stopped".to_string())),
        ("is-managed", meta.is_managed.map(|managed| managed.to_string())),
        ("migration-threshold", meta.migration_threshold.map(|threshold| threshold.to_string())),
    ];
    for (key, value) in values {
        if let Some(value) = value {
            nvpair(out, &format!("{name}-meta"), key, &value);
        }
    }
    write!(out, "</meta_attributes><utilization id=\"{name}-need\">").unwrap();
    for (key, need) in &resource.utilization {
        nvpair(out, &format!("{name}-need"), key, &need.to_string());
    }
    out.push_str("</utilization></primitive>");
}

fn constraints(out: &mut String, desired: &Desired) {
    let role =
        |name: &str, role: Option<Role>| role.map_or(String::new(), |_| format!(" {name}=\"Promoted\""));
    for location in &desired.locations {
        let (name, resource) = (&location.name, &location.resource);
        let (node, score) = (location.node.as_deref().unwrap(), location.score.unwrap());
        let role = role("role", location.role);
        write!(
            out,
            "<rsc_location id=\"{name}\" rsc=\"{resource}\" node=\"{node}\" score=\"{score}\"{role}/>"
        )
        .unwrap();
    }
    for colocation in &desired.colocations {
        let (name, score) = (&colocation.name, colocation.score);
        let (one, with) = (colocation.resource.as_deref().unwrap(), colocation.with.as_deref().unwrap());
        let role = role("with-rsc-role", colocation.with_role);
        write!(
            out,
            "<rsc_colocation id=\"{name}\" rsc=\"{one}\" with-rsc=\"{with}\" score=\"{score}\"{role}"
        )
        .unwrap();
        if let Some(attribute) = &colocation.node_attribute {
            write!(out, " node-attribute=\"{attribute}\"").unwrap();
        }
        if let Some(influence) = colocation.influence {
            write!(out, " influence=\"{influence}\"").unwrap();
        }
        out.push_str("/>");
    }
    for order in &desired.orders {
        let (name, first, then) =
            (&order.name, order.first.as_deref().unwrap(), order.then.as_deref().unwrap());
        let kind = if order.kind == OrderKind::Optional { "Optional" } else { "Mandatory" };
        let action = if order.first_action == Some(Action::Promote) { "promote" } else { "start" };
        write!(
            out,
            "<rsc_order id=\"{name}\" first=\"{first}\" first-action=\"{action}\" then=\"{then}\" then-action=\"start\" \
             kind=\"{kind}\"/>"
        )
        .unwrap();
    }
}

fn history(out: &mut String, status: &Status) {
    for (number, node) in status.nodes.iter().enumerate() {
        let (id, name) = (number + 1, &node.name);
        let state = match node.state {
            NodeState::Online => "in_ccm=\"true\" crmd=\"online\" join=\"member\" expected=\"member\"",
            NodeState::Unclean => "in_ccm=\"false\" crmd=\"offline\" join=\"member\" expected=\"member\"",
            _ => "in_ccm=\"false\" crmd=\"offline\" join=\"down\" expected=\"down\"",
        };
        write!(out, "<node_state id=\"{id}\" uname=\"{name}\" {state}><transient_attributes id=\"{id}\">")
            .unwrap();
        write!(out, "<instance_attributes id=\"status-{id}\">").unwrap();
        let here = || status.instances.iter().filter(|instance| instance.node == *name);
        for instance in here() {
            let resource = &instance.resource;
            if let Some(score) = instance.promotion_score {
                nvpair(out, &format!("status-{id}"), &format!("master-{resource}"), &score.to_string());
            }
            if instance.fail_count != 0 {
                let count = instance.fail_count.to_string();
                nvpair(out, &format!("status-{id}"), &format!("fail-count-{resource}#monitor_10000"), &count);
            }
        }
        write!(out, "</instance_attributes></transient_attributes><lrm id=\"{id}\"><lrm_resources>").unwrap();
        if node.state != NodeState::Offline {
            here().for_each(|instance| operation(out, instance));
        }
        out.push_str("</lrm_resources></lrm></node_state>");
    }
}

fn operation(out: &mut String, instance: &Instance) {
    let node = &instance.node;
    let resource = match instance.copy {
        Some(copy) => format!("{}:{copy}", instance.resource),
        None => instance.resource.clone(),
    };
    let code = match instance.role {
        Role::Stopped => 7,
        Role::Started | Role::Unpromoted => 0,
        Role::Promoted => 8,
    };
    write!(
        out,
        "<lrm_resource id=\"{resource}\" class=\"ocf\" provider=\"pacemaker\" type=\"Stateful\">\
         <lrm_rsc_op id=\"{resource}_last_0\" operation_key=\"{resource}_monitor_0\" operation=\"monitor\" \
         crm_feature_set=\"3.15.0\" transition-key=\"{KEY}\" transition-magic=\"0:{code};{KEY}\" on_node=\"{node}\" \
         call-id=\"2\" rc-code=\"{code}\" op-status=\"0\" interval=\"0\" op-digest=\"{DIGEST}\"/></lrm_resource>"
    )
    .unwrap();
}
