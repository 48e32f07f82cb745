//! What an agent says of itself: its parameters and actions, from the XML of `meta-data`.
//!
//! Resource agents and fence agents alike. Texts are kept in English where there is a choice, else in the first
//! language. What is not there is None: many agents leave out what the standard asks for.

use std::time::Duration;

use roxmltree::{Document, Node, ParsingOptions};
use thiserror::Error;

use crate::order::Action;

/// An agent's own description.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    /// As it calls itself.
    pub name: String,
    /// The agent's version, free text.
    pub version: Option<String>,
    /// The version of the standard that it follows: 1.0 where it does not say.
    pub standard: (u32, u32),
    /// One line.
    pub summary: String,
    /// Many.
    pub description: String,
    /// In its order.
    pub parameters: Vec<Parameter>,
    /// In its order; `monitor` may be there more than once.
    pub actions: Vec<Hint>,
}

/// One parameter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Parameter {
    /// Without `OCF_RESKEY_`.
    pub name: String,
    /// One line.
    pub summary: String,
    /// Without it the agent does nothing.
    pub is_required: bool,
    /// No two resources should have the same value; the name of the group of parameters that are so together.
    pub unique_group: Option<String>,
    /// A change can be applied by `reload-agent`.
    pub is_reloadable: bool,
    /// `string`, `integer`, `boolean`, `select` and the like.
    pub kind: Option<String>,
    /// What the agent takes where nothing is set.
    pub default: Option<String>,
    /// Of a `select`: what there is to choose from.
    pub options: Vec<String>,
    /// The older name that this one replaces (`obsoletes` of fence agents).
    pub obsoletes: Option<String>,
    /// The names that replace this one (`replaced-with` of OCF 1.1).
    pub replaced_with: Vec<String>,
    /// The agent marks the name as deprecated.
    pub is_deprecated: bool,
}

/// How an agent takes over changed parameters while its resource runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reload {
    /// By this action.
    pub action: Action,
    /// These parameters; of all others a change is a restart.
    pub parameters: Vec<String>,
}

/// An action, with the times that the agent suggests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hint {
    /// `start`, `monitor`.
    pub name: String,
    /// How long it may take.
    pub timeout: Option<Duration>,
    /// Of a monitor.
    pub interval: Option<Duration>,
    /// Of a monitor: the check level.
    pub depth: Option<u8>,
    /// Of a monitor: as the agent writes it.
    pub role: Option<String>,
    /// Of a fence agent: it has to run on the node that it is about.
    pub is_on_target: bool,
}

/// Why there is no description.
#[derive(Debug, Error)]
pub enum MetadataError {
    /// It is not XML.
    #[error("the meta-data is not valid XML: {0}")]
    Xml(#[from] roxmltree::Error),
    /// It is something else.
    #[error("the meta-data starts with <{0}> instead of <resource-agent>")]
    Foreign(String),
}

impl Metadata {
    /// Reads the output of the action `meta-data`.
    pub fn parse(text: &str) -> Result<Self, MetadataError> {
        // Many name a document type; nothing of it is loaded. The parser bounds what entities may unfold into.
        let options = ParsingOptions { allow_dtd: true, ..ParsingOptions::default() };
        let document = Document::parse_with_options(text.trim(), options)?;
        let root = document.root_element();
        if root.tag_name().name() != "resource-agent" {
            return Err(MetadataError::Foreign(root.tag_name().name().to_owned()));
        }
        let own_version = children(root, "version").next().and_then(|node| node.text());
        Ok(Self {
            name: attribute(root, "name").unwrap_or_default(),
            version: attribute(root, "version").or(own_version.map(str::to_owned)),
            standard: own_version.and_then(standard).unwrap_or((1, 0)),
            summary: words(root, "shortdesc").or_else(|| attribute(root, "shortdesc")).unwrap_or_default(),
            description: words(root, "longdesc").unwrap_or_default(),
            parameters: listed(root, "parameters", "parameter").map(parameter).collect(),
            actions: listed(root, "actions", "action").map(hint).collect(),
        })
    }

    /// Whether it names an action.
    pub fn can(&self, action: Action) -> bool {
        self.actions.iter().any(|hint| hint.name == action.name())
    }

    /// All names of one parameter: this one, and those that it replaces or that replace it.
    pub fn aliases<'a>(&'a self, name: &'a str) -> Vec<&'a str> {
        let pairs = self.parameters.iter().flat_map(|it| {
            it.obsoletes.iter().chain(&it.replaced_with).map(|other| (it.name.as_str(), other.as_str()))
        });
        let pairs: Vec<(&str, &str)> = pairs.flat_map(|(one, other)| [(one, other), (other, one)]).collect();
        let mut names = vec![name];
        while let Some((_, next)) =
            pairs.iter().find(|(one, other)| names.contains(one) && !names.contains(other))
        {
            names.push(next);
        }
        names
    }

    /// Whether a fence agent has `reboot` and no `off`.
    ///
    /// A script that lists `reboot` alone does not count: that is the minimal metadata for a script that implements `off` and `on`.
    pub fn only_reboots(&self) -> bool {
        self.can(Action::Reboot) && !self.can(Action::Off) && !self.can(Action::On) && self.actions.len() > 1
    }

    /// How it takes over changed parameters; none: not at all.
    ///
    /// DEVIATION from API 1.0, which does not say what `reload` is for: Pacemaker has it take over parameters that are not unique, and
    /// agents are written for that.
    pub fn reload(&self) -> Option<Reload> {
        let (action, is_old) = match self.standard {
            (1, 0) if self.can(Action::Reload) => (Action::Reload, true),
            standard if standard > (1, 0) && self.can(Action::ReloadAgent) => (Action::ReloadAgent, false),
            _ => return None,
        };
        let takes = |one: &&Parameter| if is_old { one.unique_group.is_none() } else { one.is_reloadable };
        let parameters: Vec<String> =
            self.parameters.iter().filter(takes).map(|parameter| parameter.name.clone()).collect();
        (!parameters.is_empty()).then_some(Reload { action, parameters })
    }
}

/// `1.1` as two numbers.
fn standard(text: &str) -> Option<(u32, u32)> {
    let (major, minor) = text.trim().split_once('.').unwrap_or((text.trim(), "0"));
    Some((major.parse().ok()?, minor.parse().ok()?))
}

fn parameter(node: Node<'_, '_>) -> Parameter {
    let content = children(node, "content").next();
    let is = |name| attribute(node, name).is_some_and(|value| matches!(value.as_str(), "1" | "true" | "yes"));
    let name = attribute(node, "name").unwrap_or_default();
    Parameter {
        summary: words(node, "shortdesc").unwrap_or_default(),
        is_required: is("required"),
        // API 1.0 had `unique` alone: each such parameter by itself.
        unique_group: attribute(node, "unique-group").or_else(|| is("unique").then(|| name.clone())),
        is_reloadable: is("reloadable"),
        obsoletes: attribute(node, "obsoletes"),
        replaced_with: listed(node, "deprecated", "replaced-with")
            .filter_map(|newer| attribute(newer, "name"))
            .collect(),
        is_deprecated: is("deprecated") || children(node, "deprecated").next().is_some(),
        kind: content.and_then(|content| attribute(content, "type")),
        default: content.and_then(|content| attribute(content, "default")),
        options: content
            .into_iter()
            .flat_map(|content| children(content, "option"))
            .filter_map(|option| attribute(option, "value"))
            .collect(),
        name,
    }
}

fn hint(node: Node<'_, '_>) -> Hint {
    let time = |name| attribute(node, name).and_then(|text| duration(&text));
    Hint {
        name: attribute(node, "name").unwrap_or_default(),
        timeout: time("timeout"),
        interval: time("interval"),
        depth: attribute(node, "depth").and_then(|depth| depth.parse().ok()),
        role: attribute(node, "role"),
        is_on_target: matches!(node.attribute("on_target"), Some("1" | "true")),
    }
}

/// Times as agents write them: a number is seconds, and `ms`, `s`, `m`, `min`, `h` are known.
pub fn duration(text: &str) -> Option<Duration> {
    let text = text.trim();
    let digits = text.find(|char: char| !char.is_ascii_digit()).unwrap_or(text.len());
    let number: u64 = text[..digits].parse().ok()?;
    match text[digits..].trim() {
        "ms" | "msec" => Some(Duration::from_millis(number)),
        "" | "s" | "sec" => Some(Duration::from_secs(number)),
        "m" | "min" => number.checked_mul(60).map(Duration::from_secs),
        "h" | "hr" => number.checked_mul(3600).map(Duration::from_secs),
        _ => None,
    }
}

fn listed<'a>(root: Node<'a, 'a>, list: &'a str, item: &'a str) -> impl Iterator<Item = Node<'a, 'a>> {
    children(root, list).flat_map(move |list| children(list, item))
}

fn children<'a>(node: Node<'a, 'a>, name: &'a str) -> impl Iterator<Item = Node<'a, 'a>> {
    node.children().filter(move |child| child.tag_name().name() == name)
}

fn attribute(node: Node<'_, '_>, name: &str) -> Option<String> {
    node.attribute(name).map(str::to_owned)
}

/// A text in English, or in the first language.
fn words(node: Node<'_, '_>, name: &str) -> Option<String> {
    let texts: Vec<_> = node.children().filter(|child| child.tag_name().name() == name).collect();
    let english = texts.iter().find(|text| text.attribute("lang").is_some_and(|lang| lang.starts_with("en")));
    let text = english.or(texts.first())?.text()?;
    Some(text.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const AGENT: &str = r#"<?xml version="1.0"?>
<!DOCTYPE resource-agent SYSTEM "ra-api-1.dtd">
<resource-agent name="Lamp" version="1.0">
<version>1.1</version>
<longdesc lang="de">Eine Lampe.</longdesc>
<longdesc lang="en">
A lamp.
</longdesc>
<parameters>
<parameter name="socket" unique="1" required="1"><shortdesc lang="en">Where</shortdesc><content type="string"/></parameter>
<parameter name="colour" unique-group="look" reloadable="1"><content type="select" default="red"/></parameter>
</parameters>
<actions>
<action name="start" timeout="20s" />
<action name="monitor" timeout="500ms" interval="10" depth="10" role="Promoted"/>
</actions>
</resource-agent>
"#;

    #[test]
    fn an_agent_describes_itself() {
        let agent = Metadata::parse(AGENT).expect("meta-data");
        assert_eq!((agent.name.as_str(), agent.description.as_str()), ("Lamp", "A lamp."));
        let [socket, colour] = &agent.parameters[..] else { panic!("two parameters") };
        assert!(socket.is_required && socket.unique_group.as_deref() == Some("socket"));
        assert!(colour.is_reloadable && colour.unique_group.as_deref() == Some("look"));
        assert_eq!(colour.default.as_deref(), Some("red"));
        let monitor = &agent.actions[1];
        assert_eq!(monitor.timeout, Some(Duration::from_millis(500)));
        assert_eq!((monitor.interval, monitor.depth), (Some(Duration::from_secs(10)), Some(10)));
    }

    #[test]
    fn an_agent_says_what_it_takes_over_while_it_runs() {
        let reload = |text: &str| Metadata::parse(text).expect("meta-data").reload();
        assert_eq!(reload(AGENT), None, "it has no such action");
        let action = |name: &str| AGENT.replace("<actions>", &format!("<actions><action name=\"{name}\"/>"));
        let parameters = vec!["colour".to_owned()];
        assert_eq!(reload(&action("reload-agent")), Some(Reload { action: Action::ReloadAgent, parameters }));
        assert_eq!(reload(&action("reload")), None, "since 1.1 that is something else");
        let old = action("reload")
            .replace("<version>1.1", "<version>1.0")
            .replace("unique-group=\"look\"", "unique=\"0\"");
        let parameters = vec!["colour".to_owned()];
        assert_eq!(reload(&old), Some(Reload { action: Action::Reload, parameters }));
    }

    #[test]
    fn what_is_no_description_is_refused() {
        assert!(matches!(Metadata::parse("usage: lamp"), Err(MetadataError::Xml(_))));
        assert!(matches!(Metadata::parse("<html/>"), Err(MetadataError::Foreign(name)) if name == "html"));
        let bomb = r#"<!DOCTYPE x [<!ENTITY a "aaaaaaaaaa"><!ENTITY b "&a;&a;&a;&a;&a;&a;&a;&a;&a;&a;">
            <!ENTITY c "&b;&b;&b;&b;&b;&b;&b;&b;&b;&b;"><!ENTITY d "&c;&c;&c;&c;&c;&c;&c;&c;&c;&c;">]>
            <resource-agent><longdesc>&d;&d;&d;&d;&d;&d;&d;&d;</longdesc></resource-agent>"#;
        assert!(
            matches!(Metadata::parse(bomb), Err(MetadataError::Xml(_))),
            "entities that unfold without end"
        );
        assert_eq!(duration("2 fortnights"), None);
        assert_eq!(duration("1min"), Some(Duration::from_secs(60)));
    }
}
