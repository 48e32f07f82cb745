//! The cluster configurations of the comparison as a CIB, so that Pacemaker gets the same resources, operations and constraints.

use std::fmt::Write as _;

use anyhow::{Context as _, Result};
use toml::{Table, Value};

/// Pacemaker runs fence agents from /usr/sbin only, so the lab's agent takes the place of this one.
pub(super) const FENCE_AGENT: &str = "fence_dummy";

/// The keys of constraints and operations, and the attributes that they become.
const ATTRIBUTES: [(&str, &str); 15] = [
    ("resource", "rsc"),
    ("node", "node"),
    ("score", "score"),
    ("with", "with-rsc"),
    ("with_role", "with-rsc-role"),
    ("first", "first"),
    ("first_action", "first-action"),
    ("then", "then"),
    ("then_action", "then-action"),
    ("kind", "kind"),
    ("symmetrical", "symmetrical"),
    ("action", "name"),
    ("role", "role"),
    ("interval_ms", "interval"),
    ("timeout_ms", "timeout"),
];

pub(super) fn render(desired: &str) -> Result<String> {
    let desired: Table = toml::from_str(desired)?;
    let hosts = [("pcmk_host_list", "n1 n2 n3"), ("pcmk_host_argument", "plug")];
    let mut resources: String = format!(
        r#"<primitive id="power" class="stonith" type="{FENCE_AGENT}">{}</primitive>"#,
        pairs("instance_attributes", "power", hosts)?
    );
    for resource in entries(desired.get("resource")) {
        let xml: String = primitive(resource)?;
        match entries(desired.get("clone")).find(|clone| clone["of"] == resource["name"]) {
            Some(clone) => {
                let name: &str = text(clone, "name")?;
                let meta: String =
                    pairs("meta_attributes", name, [("promotable", "true"), ("notify", "true")])?;
                write!(resources, r#"<clone id="{name}">{xml}{meta}</clone>"#)?;
            }
            None => resources += &xml,
        }
    }
    let mut constraints = String::new();
    for (kind, default) in [("location", ""), ("colocation", r#" score="INFINITY""#), ("order", "")] {
        for entry in entries(desired.get(kind)) {
            write!(
                constraints,
                r#"<rsc_{kind} id="{}"{}{default}/>"#,
                text(entry, "name")?,
                attributes(entry)?
            )?;
        }
    }
    // With the lab's short dc-deadtime, a node that starts late would be fenced as unseen.
    Ok(ringbeat_lab::cib(
        &[("stonith-action", "off"), ("startup-fencing", "false")],
        &resources,
        &constraints,
    ))
}

fn primitive(resource: &Value) -> Result<String> {
    let (name, parameters): (&str, &Value) = (text(resource, "name")?, &resource["parameters"]);
    let (agent, parameters): (&str, Vec<(&str, &str)>) = if text(resource, "kind")? == "address" {
        let (ip, prefix) = text(parameters, "address")?.split_once('/').context("no prefix")?;
        ("IPaddr2", vec![("ip", ip), ("cidr_netmask", prefix)])
    } else {
        let all = parameters.as_table().into_iter().flatten();
        let all = all.filter_map(|(key, value)| Some((key.as_str(), value.as_str()?)));
        (text(resource, "agent")?.trim_start_matches("heartbeat:"), all.collect())
    };
    let mut operations = String::new();
    for (index, operation) in entries(resource.get("operations")).enumerate() {
        let interval: &str = if operation.get("interval_ms").is_some() { "" } else { r#" interval="0""# };
        write!(operations, r#"<op id="{name}-op{index}"{}{interval}/>"#, attributes(operation)?)?;
    }
    Ok(format!(
        r#"<primitive id="{name}" class="ocf" provider="heartbeat" type="{agent}">{}<operations>{operations}</operations></primitive>"#,
        pairs("instance_attributes", name, parameters)?
    ))
}

fn attributes(entry: &Value) -> Result<String> {
    let mut xml = String::new();
    for (key, attribute) in ATTRIBUTES {
        let Some(value) = entry.get(key) else { continue };
        let value: String = match value.as_str() {
            Some(word) if key == "kind" || key.ends_with("role") => word[..1].to_uppercase() + &word[1..],
            Some(word) => word.to_owned(),
            None if key.ends_with("_ms") => format!("{value}ms"),
            None => value.to_string(),
        };
        write!(xml, r#" {attribute}="{value}""#)?;
    }
    Ok(xml)
}

fn pairs<'a>(tag: &str, owner: &str, all: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<String> {
    let mut xml: String = format!(r#"<{tag} id="{owner}-{tag}">"#);
    for (key, value) in all {
        write!(xml, r#"<nvpair id="{owner}-{key}" name="{key}" value="{value}"/>"#)?;
    }
    Ok(format!("{xml}</{tag}>"))
}

fn entries(list: Option<&Value>) -> impl Iterator<Item = &Value> {
    list.and_then(Value::as_array).into_iter().flatten()
}

fn text<'a>(entry: &'a Value, key: &str) -> Result<&'a str> {
    entry.get(key).and_then(Value::as_str).with_context(|| format!("no {key} in {entry}"))
}
