//! The changes that the command knows, as edits of the desired state's text: pure, checked against `tests/golden/edits.txt`.
//!
//! Where a value would only repeat what holds anyway, it is taken away instead. Deliberately not here: whether the result makes
//! sense; it is checked as a whole afterwards.

pub mod fence_devices;
pub mod groups;
pub mod nodes;
mod operations;
pub mod properties;

use ringbeat_policy::desired::{Desired, Meta, Moment, Role};
use toml_edit::{Array, TableLike, Value};

use crate::draft::{Draft, set, unset};
use crate::error::EditError;
use crate::settings::{Attribute, Operation, Setting, collect_repeats, plain};

pub use operations::{remove_operation, set_operation};

/// What an edit may look at.
#[derive(Clone, Debug)]
pub struct Ground {
    /// The state before it.
    pub desired: Desired,
    /// The time of the edit.
    pub now: Moment,
}

/// What a new resource is told from the start.
#[derive(Clone, Copy, Debug)]
pub struct Fresh<'a> {
    /// The resource's name.
    pub name: &'a str,
    /// As in `ocf:heartbeat:nginx`.
    pub agent: &'a str,
    /// Parameters, meta attributes and utilization.
    pub settings: &'a [Setting],
    /// Its operations.
    pub operations: &'a [Operation],
    /// Of a service: the program and its arguments.
    pub command: &'a [String],
    /// The group to append it to.
    pub group: Option<&'a str>,
    /// Clone the resource, or its group.
    pub is_cloned: bool,
    /// Do not start it.
    pub is_disabled: bool,
}

/// Adds a resource.
pub fn add(draft: &mut Draft, defaults: &Meta, fresh: Fresh<'_>) -> Result<(), EditError> {
    let (kind, agent) =
        fresh.agent.split_once(':').map_or((fresh.agent, None), |(kind, agent)| (kind, Some(agent)));
    let kind = &*kind.to_ascii_lowercase();
    if !["address", "service", "postgres", "systemd", "ocf", "lsb"].contains(&kind) {
        return Err(EditError::Refused {
            what: format!("`{}` is not a valid agent name", fresh.agent),
            help: "write address, service, postgres, systemd:UNIT, ocf:PROVIDER:NAME or lsb:SCRIPT"
                .to_owned(),
        });
    }
    if let Some(list) = draft.list_of(fresh.name) {
        return Err(EditError::Refused {
            what: format!("a {list} named {} exists already", fresh.name),
            help: "choose another name, or change it with `ringbeat resource set`".to_owned(),
        });
    }
    let mut values = vec![("name", Value::from(fresh.name)), ("kind", Value::from(kind))];
    values.extend(agent.map(|agent| ("agent", Value::from(agent))));
    draft.add("resource", values);
    let entry = owner(draft, fresh.name)?;
    // An import turns the default off for the resources that it brings. A new one would lie dead under "OK".
    if defaults.default_monitor == Some(false) {
        set(entry, &["meta", "default_monitor"], true.into());
    }
    if !fresh.command.is_empty() {
        let command: Array = fresh.command.iter().map(String::as_str).collect();
        set(entry, &["parameters", "command"], command.into());
    }
    write_settings(entry, fresh.settings)?;
    if !fresh.operations.is_empty() {
        let operations: Array = fresh.operations.iter().map(Operation::without_removals).collect();
        set(entry, &["operations"], operations.into());
    }
    if fresh.is_disabled {
        set(entry, &["meta", "target_role"], "stopped".into());
    }
    if let Some(group) = fresh.group {
        groups::append(draft, group, fresh.name);
    }
    if fresh.is_cloned {
        ensure_clone(draft, fresh.group.unwrap_or(fresh.name))?;
    }
    write_clone_settings(draft, fresh.name, fresh.settings)
}

/// Clones a resource or group, unless it is in a clone already.
pub fn ensure_clone(draft: &mut Draft, name: &str) -> Result<(), EditError> {
    owner(draft, name)?;
    if draft.clone_of(name).is_none() {
        draft.add("clone", [("name", format!("{name}-clone").into()), ("of", name.into())]);
    }
    Ok(())
}

fn write_clone_settings(draft: &mut Draft, name: &str, settings: &[Setting]) -> Result<(), EditError> {
    for setting in settings.iter().filter(|setting| setting.table == "clone") {
        let clone = draft.clone_of(name).ok_or_else(|| EditError::Refused {
            what: format!("cannot set clone.{}: {name} is not cloned", setting.key),
            help: "add --clone or --promotable".to_owned(),
        })?;
        write_value(owner(draft, &clone)?, &[&setting.key], setting);
    }
    Ok(())
}

/// Removes a resource, group or clone, with its constraints.
pub fn remove(draft: &mut Draft, name: &str) -> Result<(), EditError> {
    let kind = draft.entry("resource", name).and_then(|entry| entry.get("kind")?.as_str().map(str::to_owned));
    if kind.as_deref() == Some("postgres") {
        for implied in ringbeat_policy::desired::implied_names(name) {
            draft.forget(&implied);
        }
    }
    if draft.forget(name) { Ok(()) } else { Err(no_such(draft, name)) }
}

/// Sets or removes values of a resource, group or clone.
pub fn configure(draft: &mut Draft, name: &str, settings: &[Setting]) -> Result<(), EditError> {
    if let Some(list @ ("group" | "clone")) = draft.list_of(name)
        && let Some(Setting { key, .. }) =
            settings.iter().find(|it| it.table == "parameters" && it.value.is_some())
    {
        return Err(EditError::Refused {
            what: format!("{name} is a {list}, and has no parameters"),
            help: format!("for a meta attribute write meta.{key}=VALUE; for a parameter name the resource"),
        });
    }
    write_settings(owner(draft, name)?, settings)?;
    write_clone_settings(draft, name, settings)
}

fn write_settings(entry: &mut dyn TableLike, settings: &[Setting]) -> Result<(), EditError> {
    let is_built_in = matches!(entry.get("kind").and_then(|kind| kind.as_str()), Some("address" | "service"));
    for setting in collect_repeats(settings, is_built_in)?.iter().filter(|setting| setting.table != "clone") {
        write_value(entry, &[setting.table, &setting.key], setting);
    }
    Ok(())
}

fn write_value(entry: &mut dyn TableLike, place: &[&str], setting: &Setting) {
    match setting.as_toml() {
        Some(value) => set(entry, place, value),
        None => unset(entry, place),
    }
}

/// Lets it run, or stops it.
pub fn enable(draft: &mut Draft, ground: &Ground, name: &str, runs: bool) -> Result<(), EditError> {
    let is_stopped_anyway = inherited(&ground.desired, name).target_role == Some(Role::Stopped);
    let value = match (runs, is_stopped_anyway) {
        (true, false) | (false, true) => None,
        (true, true) => Some("started"),
        (false, false) => Some("stopped"),
    };
    write_meta(owner(draft, name)?, "target_role", value.map(Value::from));
    Ok(())
}

/// Wants a role of it, or what holds anyway.
pub fn set_role(draft: &mut Draft, name: &str, role: Option<Role>) -> Result<(), EditError> {
    write_meta(owner(draft, name)?, "target_role", role.map(|role| role.word().into()));
    Ok(())
}

/// Has the cluster look after it, or leave it as it is.
pub fn manage(draft: &mut Draft, ground: &Ground, name: &str, managed: bool) -> Result<(), EditError> {
    let holds_anyway = inherited(&ground.desired, name).is_managed.unwrap_or(true) == managed;
    write_meta(owner(draft, name)?, "is_managed", (!holds_anyway).then(|| managed.into()));
    Ok(())
}

fn write_meta(entry: &mut dyn TableLike, key: &str, value: Option<Value>) {
    match value {
        Some(value) => set(entry, &["meta", key], value),
        None => unset(entry, &["meta", key]),
    }
}

/// Adds a constraint; with no name it is made of what it is about. A location that exists gets the new score.
pub fn constrain(
    draft: &mut Draft,
    list: &str,
    name: (Option<&str>, String),
    values: impl IntoIterator<Item = (&'static str, Value)>,
) {
    let (is_named, name) = (name.0.is_some(), name.0.map_or(name.1, str::to_owned));
    let values: Vec<(&str, Value)> = values.into_iter().collect();
    let given = |key: &str| values.iter().find(|it| it.0 == key).map(|it| &it.1);
    if let Some((entry, score)) = draft.entry(list, &name).filter(|_| list == "location").zip(given("score"))
    {
        let is_same =
            |key: &&str| entry.get(key).and_then(|it| it.as_str()) == given(key).and_then(Value::as_str);
        // Scripts use a named constraint as a lock, so the same one is refused a second time.
        let is_repeated = is_named
            && entry
                .get("score")
                .is_some_and(|it| (it.as_integer(), it.as_str()) == (score.as_integer(), score.as_str()));
        if !is_repeated && ["resource", "node", "role", "expires"].iter().all(is_same) {
            return set(entry, &["score"], score.clone());
        }
    }
    draft.add(list, std::iter::once(("name", Value::from(name))).chain(values));
}

/// A score as it is written.
pub fn score(text: &str) -> Value {
    plain(text)
}

/// Removes a constraint of any kind.
pub fn remove_constraint(draft: &mut Draft, ground: &Ground, name: &str) -> Result<(), EditError> {
    if ["location", "colocation", "order"].into_iter().any(|list| draft.remove(list, name)) {
        return Ok(());
    }
    let desired = &ground.desired;
    let names =
        desired.locations.iter().map(|it| &it.name).chain(desired.colocations.iter().map(|it| &it.name));
    let names: Vec<&str> =
        names.chain(desired.orders.iter().map(|it| &it.name)).map(String::as_str).collect();
    let help = match names[..] {
        [] => "there are no constraints".to_owned(),
        _ => format!("the constraints are: {}", names.join(", ")),
    };
    Err(EditError::Refused { what: format!("there is no constraint {name}"), help })
}

/// Sets or takes back `standby` or `maintenance` of a node.
pub fn flag_node(draft: &mut Draft, node: &str, flag: &str, is_set: bool) {
    if is_set {
        set(node_entry(draft, node), &[flag], true.into());
    } else if let Some(entry) = draft.entry("node", node) {
        unset(entry, &[flag]);
    }
}

/// Turns maintenance mode of the whole cluster on or off. Off also ends the maintenance of single nodes.
pub fn set_maintenance_mode(draft: &mut Draft, ground: &Ground, is_on: bool) {
    draft.set_property("cluster", "maintenance_mode", is_on.then(|| true.into()));
    for node in ground.desired.nodes.iter().filter(|node| node.maintenance && !is_on) {
        flag_node(draft, &node.name, "maintenance", false);
    }
}

/// Sets or removes permanent attributes of a node.
pub fn set_attributes(draft: &mut Draft, node: &str, attributes: &[Attribute]) {
    for Attribute { name, value } in attributes {
        match value {
            Some(value) => set(node_entry(draft, node), &["attributes", name], value.into()),
            None => {
                if let Some(entry) = draft.entry("node", node) {
                    unset(entry, &["attributes", name]);
                }
            }
        }
    }
}

fn node_entry<'d>(draft: &'d mut Draft, node: &str) -> &'d mut dyn TableLike {
    if draft.entry("node", node).is_none() {
        draft.add("node", [("name", node.into())]);
    }
    draft.entry("node", node).expect("it was just added where it was not")
}

/// The entry of a resource, group or clone.
pub(crate) fn owner<'d>(draft: &'d mut Draft, name: &str) -> Result<&'d mut dyn TableLike, EditError> {
    let Some(list) = draft.list_of(name) else { return Err(no_such(draft, name)) };
    Ok(draft.entry(list, name).expect("the list has just been found by it"))
}

fn no_such(draft: &mut Draft, name: &str) -> EditError {
    EditError::no_such_resource(name, &draft.names())
}

/// What holds for a resource, group or clone that says nothing itself.
pub fn inherited(desired: &Desired, name: &str) -> Meta {
    let resource = desired.resources.iter().find(|resource| resource.name == name);
    let template = resource.and_then(|resource| resource.template.as_ref());
    let template = desired.templates.iter().find(|known| Some(&known.name) == template);
    let mut meta = template.map(|template| template.meta.clone()).unwrap_or_default();
    let group = desired.groups.iter().find(|group| group.members.iter().any(|member| member == name));
    if let Some(group) = group {
        meta = meta.or(&group.meta);
    }
    let outer = group.map_or(name, |group| group.name.as_str());
    if let Some(clone) = desired.clones.iter().find(|clone| clone.of == outer) {
        meta = meta.or(&clone.meta);
    }
    meta.or(&desired.defaults)
}

/// What holds for a resource, group or clone.
pub fn effective(desired: &Desired, name: &str) -> Meta {
    own_meta(desired, name).or(&inherited(desired, name))
}

/// What a resource, group or clone says itself.
pub fn own_meta(desired: &Desired, name: &str) -> Meta {
    let resources = desired.resources.iter().map(|it| (&it.name, &it.meta));
    let groups = desired.groups.iter().map(|it| (&it.name, &it.meta));
    let clones = desired.clones.iter().map(|it| (&it.name, &it.meta));
    let mut all = resources.chain(groups).chain(clones);
    all.find(|(known, _)| *known == name).map(|(_, meta)| meta.clone()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::fmt::Write;

    use super::*;
    use crate::marks::{Wish, ban, clear};
    use crate::span::Span;

    fn move_to(draft: &mut Draft, ground: &Ground, wish: Wish<'_>) -> Result<(), EditError> {
        crate::marks::move_to(draft, ground, wish, ringbeat_policy::score::Score::INFINITY)
    }

    const BEFORE: &str = r#"# The shop. Ask ann before you change it.

# Its database
[[resource]]
name = "db"            # on the SSDs
kind = "ocf"
agent = "heartbeat:pgsql"
meta = { fence = "required" }

# Its shop window
[[resource]]
name = "web"
kind = "service"
parameters = { command = ["/usr/bin/web", "-v"] }   # verbose until May

  [resource.meta]
  priority = 5

[[group]]
name = "front"
members = ["web"]
meta.target_role = "stopped"

[[order]]
name = "web-after-db"
first = "db"
then = "web"

# To be kept.
"#;

    type Edit = fn(&mut Draft, &Ground) -> Result<(), EditError>;

    fn wish<'a>(resource: &'a str, node: &'a str, hours: Option<u64>) -> Wish<'a> {
        let lasting = hours.map(|hours| Span(std::time::Duration::from_secs(3600 * hours)));
        Wish { resource, node, lasting, promoted: false }
    }

    fn after(text: &str, edit: Edit) -> String {
        let mut draft = Draft::parse(text).expect("TOML");
        let desired: Desired = toml::from_str(text).expect("a desired state");
        edit(&mut draft, &Ground { desired, now: Moment(1_797_465_600) }).expect("it can be done");
        draft.text()
    }

    /// Only lines that differ, and where: all others stay as they were.
    fn diff(before: &str, after: &str) -> String {
        if before == after {
            return "nothing changes\n".to_owned();
        }
        let (before, after): (Vec<&str>, Vec<&str>) = (before.lines().collect(), after.lines().collect());
        let head = before.iter().zip(&after).take_while(|(one, other)| one == other).count();
        let tail = before[head..].iter().rev().zip(after[head..].iter().rev());
        let tail = tail.take_while(|(one, other)| one == other).count();
        let mut text = format!("@@ line {}\n", head + 1);
        for (sign, lines) in
            [("-", &before[head..before.len() - tail]), ("+", &after[head..after.len() - tail])]
        {
            lines.iter().for_each(|line| writeln!(text, "{sign}{line}").expect("a string"));
        }
        text
    }

    #[test]
    fn a_resource_that_is_added_after_an_import_is_watched() {
        let text = after("[defaults]\ndefault_monitor = false\n", |draft, ground| {
            let fresh = Fresh {
                name: "db",
                agent: "ocf:heartbeat:Dummy",
                settings: &[],
                operations: &[],
                command: &[],
                group: None,
                is_cloned: false,
                is_disabled: false,
            };
            add(draft, &ground.desired.defaults, fresh)
        });
        let desired: Desired = toml::from_str(&text).expect("a desired state");
        assert!(desired.effective_meta(&desired.resources[0]).has_default_monitor(), "{text}");
    }

    /// `golden/edits.txt`
    #[test]
    fn edits_touch_nothing_else() {
        let edits: [(&str, Edit); 18] = [
            ("disable db", |draft, ground| enable(draft, ground, "db", false)),
            ("enable web", |draft, ground| enable(draft, ground, "web", true)),
            ("disable web", |draft, ground| enable(draft, ground, "web", false)),
            ("enable front", |draft, ground| enable(draft, ground, "front", true)),
            ("unmanage web", |draft, ground| manage(draft, ground, "web", false)),
            ("manage web", |draft, ground| manage(draft, ground, "web", true)),
            ("remove db", |draft, _| remove(draft, "db")),
            ("remove web", |draft, _| remove(draft, "web")),
            ("remove front", |draft, _| remove(draft, "front")),
            ("set", |draft, _| {
                let settings =
                    ["command=[\"/bin/b\"]", "directory=/srv", "meta.priority=", "meta.critical=false"];
                configure(draft, "web", &settings.map(|text| text.parse::<Setting>().expect(text)))
            }),
            ("move", |draft, ground| move_to(draft, ground, wish("db", "n2", Some(1)))),
            ("ban", |draft, ground| ban(draft, ground, wish("front", "n1", None))),
            ("standby", |draft, _| {
                flag_node(draft, "n1", "standby", true);
                Ok(())
            }),
            ("unstandby without it", |draft, _| {
                flag_node(draft, "n1", "standby", false);
                Ok(())
            }),
            ("attribute", |draft, _| {
                set_attributes(draft, "n1", &["rack=07".parse().expect("one"), "x=".parse().expect("none")]);
                Ok(())
            }),
            ("add", |draft, _| {
                let fresh = Fresh {
                    name: "vip",
                    agent: "address",
                    settings: &["address=10.0.0.9/24", "interface=eth0"]
                        .map(|text| text.parse::<Setting>().expect(text)),
                    operations: &[],
                    command: &[],
                    group: Some("front"),
                    is_cloned: false,
                    is_disabled: true,
                };
                add(draft, &Meta::default(), fresh)
            }),
            ("add a clone", |draft, _| {
                let fresh = Fresh {
                    name: "log",
                    agent: "service",
                    settings: &[],
                    operations: &["monitor:interval=10s".parse().expect("one")],
                    command: &["/bin/log", "-a b"].map(str::to_owned),
                    group: None,
                    is_cloned: true,
                    is_disabled: false,
                };
                add(draft, &Meta::default(), fresh)
            }),
            ("remove web-after-db", |draft, ground| remove_constraint(draft, ground, "web-after-db")),
        ];
        let mut text = String::new();
        for (name, edit) in edits {
            let edited = after(BEFORE, edit);
            let read: Result<Desired, _> = toml::from_str(&edited);
            let faults =
                read.unwrap_or_else(|error| panic!("{name}: {error}\n{edited}")).check(&["n1", "n2"]);
            assert!(faults.is_empty(), "{name}: {faults:?}\n{edited}");
            write!(text, "{name}\n{}\n", diff(BEFORE, &edited)).expect("a string");
        }
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/edits.txt");
        if std::env::var_os("BLESS").is_some() {
            std::fs::write(path, &text).expect("the golden file is written");
        }
        assert_eq!(text, std::fs::read_to_string(path).expect("the golden file"));
    }

    #[test]
    fn what_is_taken_back_leaves_the_text_as_it_was() {
        let pairs: [(Edit, Edit); 4] = [
            (
                |draft, ground| enable(draft, ground, "db", false),
                |draft, ground| enable(draft, ground, "db", true),
            ),
            (
                |draft, ground| manage(draft, ground, "db", false),
                |draft, ground| manage(draft, ground, "db", true),
            ),
            (
                |draft, ground| move_to(draft, ground, wish("db", "n2", None)),
                |draft, ground| clear(draft, ground, "db"),
            ),
            (
                |draft, ground| ban(draft, ground, wish("db", "n2", None)),
                |draft, ground| clear(draft, ground, "db"),
            ),
        ];
        for (edit, back) in pairs {
            let edited = after(BEFORE, edit);
            assert_ne!(edited, BEFORE);
            assert_eq!(after(&edited, back), BEFORE);
        }
    }

    #[test]
    fn a_move_ends_the_ban_from_that_node_and_the_move_before() {
        let text = after(BEFORE, |draft, ground| ban(draft, ground, wish("db", "n2", None)));
        let text = after(&text, |draft, ground| move_to(draft, ground, wish("db", "n1", None)));
        let text = after(&text, |draft, ground| move_to(draft, ground, wish("db", "n2", None)));
        let desired: Desired = toml::from_str(&text).expect("a desired state");
        let names: Vec<&str> = desired.locations.iter().map(|location| location.name.as_str()).collect();
        assert_eq!(names, ["move-db"], "{text}");
        assert_eq!(desired.locations[0].node.as_deref(), Some("n2"));
    }

    #[test]
    fn lists_of_inline_tables_are_edited_too() {
        let text = "resource = [\n  { name = \"a\", kind = \"service\" }, # one\n  { name = \"b\", kind = \"service\" },\n]\n";
        let edited = after(text, |draft, ground| {
            enable(draft, ground, "b", false)?;
            remove(draft, "a")
        });
        let desired: Desired = toml::from_str(&edited).unwrap_or_else(|error| panic!("{error}\n{edited}"));
        assert_eq!(desired.resources.len(), 1, "{edited}");
        assert_eq!(desired.resources[0].meta.target_role, Some(Role::Stopped));
    }

    #[test]
    fn sets_lose_a_name_and_end_with_the_second_last() {
        let text = "[[order]]\nname = \"o\"\nsets = [{ resources = [\"a\", \"b\"] }, { resources = [\"c\"] }]\n\
                    [[resource]]\nname = \"a\"\n[[resource]]\nname = \"b\"\n[[resource]]\nname = \"c\"\n";
        let once = after(text, |draft, _| remove(draft, "c"));
        let sets = |text: &str| toml::from_str::<Desired>(text).expect("a desired state").orders.pop();
        assert_eq!(sets(&once).map(|order| order.sets.len()), Some(1), "{once}");
        assert!(sets(&after(&once, |draft, _| remove(draft, "a"))).is_none());
    }
}
