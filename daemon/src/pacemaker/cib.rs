//! Reads the managed resources and the fencing settings from Pacemaker's CIB.

use std::collections::BTreeMap;

use roxmltree::{Document, Node};

use super::claims::{Inventory, ManagedResource, Subject};

/// Parses the text of `cib.xml`.
pub(super) fn parse(text: &str) -> Result<Inventory, roxmltree::Error> {
    let document = Document::parse(text)?;
    let mut inventory = Inventory::default();
    let Some(configuration) = children(document.root_element(), "configuration").next() else {
        return Ok(inventory);
    };
    let with_id = configuration.descendants().filter_map(|node| Some((node.attribute("id")?, node)));
    let cib = CibIndex(with_id.collect());
    let section = |name| children(configuration, name);
    let options = cib.pairs(section("crm_config"), "cluster_property_set");
    let watchdog = first(&options, "stonith-watchdog-timeout");
    inventory.fences = watchdog.is_some_and(|time| time.contains(|digit| ('1'..='9').contains(&digit)));

    let primitives = section("resources").flat_map(|all| all.descendants());
    for primitive in primitives.filter(|node| node.has_tag_name("primitive")) {
        let template = primitive.attribute("template").and_then(|id| cib.0.get(id).copied());
        let own = || std::iter::once(primitive).chain(template);
        let attribute = |name| own().find_map(|node| node.attribute(name)).unwrap_or_default().to_owned();
        let outer = primitive.ancestors().skip(1).take_while(|node| !node.has_tag_name("resources"));
        let meta = cib.pairs(own().chain(outer.clone()).chain(section("rsc_defaults")), "meta_attributes");
        let subject = match attribute("class").as_str() {
            "stonith" => {
                inventory.fences = true;
                continue;
            }
            _ if flag(&meta, "is-managed") == Some(false) || flag(&meta, "maintenance") == Some(true) => {
                continue;
            }
            "ocf" => Subject::Ocf {
                provider: attribute("provider"),
                agent: attribute("type"),
                parameters: cib.pairs(own().chain(outer), "instance_attributes"),
            },
            "systemd" | "lsb" | "service" => Subject::Service(attribute("type")),
            _ => continue,
        };
        inventory.resources.push(ManagedResource { name: attribute("id"), subject });
    }
    inventory.fences &= flag(&options, "stonith-enabled") != Some(false);
    Ok(inventory)
}

/// The elements by their ids, for `template` and `id-ref`.
struct CibIndex<'a>(BTreeMap<&'a str, Node<'a, 'a>>);

impl<'a> CibIndex<'a> {
    /// The names and values in the sets of `owners`, in that order. Rules are not evaluated, so a name may repeat.
    fn pairs(&self, owners: impl Iterator<Item = Node<'a, 'a>>, set: &'static str) -> Vec<(String, String)> {
        let resolve = |node: Node<'a, 'a>| {
            node.attribute("id-ref").and_then(|id| self.0.get(id).copied()).unwrap_or(node)
        };
        let sets = owners.flat_map(|owner| children(owner, set)).map(resolve);
        let pair = |pair: Node<'a, 'a>| {
            let target = resolve(pair);
            let name = pair.attribute("name").or_else(|| target.attribute("name"))?;
            Some((name.to_owned(), target.attribute("value")?.to_owned()))
        };
        sets.flat_map(|set| children(set, "nvpair")).filter_map(pair).collect()
    }
}

fn children<'a>(node: Node<'a, 'a>, name: &'static str) -> impl Iterator<Item = Node<'a, 'a>> {
    node.children().filter(move |child| child.has_tag_name(name))
}

fn first<'a>(pairs: &'a [(String, String)], name: &str) -> Option<&'a str> {
    pairs.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
}

fn flag(pairs: &[(String, String)], name: &str) -> Option<bool> {
    match first(pairs, name)?.to_ascii_lowercase().as_str() {
        "true" | "on" | "yes" | "y" | "1" => Some(true),
        "false" | "off" | "no" | "n" | "0" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(options: &str, resources: &str) -> Inventory {
        let options =
            format!("<crm_config><cluster_property_set>{options}</cluster_property_set></crm_config>");
        parse(&format!(
            "<cib><configuration>{options}<resources>{resources}</resources></configuration></cib>"
        ))
        .unwrap()
    }

    #[test]
    fn templates_references_and_groups_are_followed() {
        let resources = r#"
            <template id="t" class="ocf" provider="heartbeat" type="IPaddr2"/>
            <primitive id="a" template="t">
              <instance_attributes id="set"><nvpair id="ip" name="ip" value="192.0.2.1"/></instance_attributes>
            </primitive>
            <primitive id="b" template="t"><instance_attributes id-ref="set"/></primitive>
            <primitive id="c" template="t"><instance_attributes><nvpair id-ref="ip"/></instance_attributes></primitive>
            <clone id="all"><group id="g">
              <meta_attributes><nvpair name="is-managed" value="False"/></meta_attributes>
              <primitive id="left-alone" class="systemd" type="x"/>
              <primitive id="d" class="lsb" type="y">
                <meta_attributes><nvpair name="is-managed" value="true"/></meta_attributes>
              </primitive>
            </group></clone>"#;
        let address = Subject::Ocf {
            provider: "heartbeat".to_owned(),
            agent: "IPaddr2".to_owned(),
            parameters: vec![("ip".to_owned(), "192.0.2.1".to_owned())],
        };
        let found = read("", resources).resources;
        let found: Vec<_> = found.iter().map(|it| (it.name.as_str(), &it.subject)).collect();
        let script = Subject::Service("y".to_owned());
        assert_eq!(found, [("a", &address), ("b", &address), ("c", &address), ("d", &script)]);
    }

    #[test]
    fn fencing_needs_a_device_or_the_watchdog() {
        let device = r#"<primitive id="f" class="stonith" type="fence_ipmilan"/>"#;
        let option = |name: &str, value: &str| format!(r#"<nvpair name="{name}" value="{value}"/>"#);
        assert!(read("", device).fences && read(&option("stonith-watchdog-timeout", "10s"), "").fences);
        assert!(!read(&option("stonith-watchdog-timeout", "0s"), "").fences);
        assert!(!read(&option("stonith-enabled", "false"), device).fences);
    }
}
