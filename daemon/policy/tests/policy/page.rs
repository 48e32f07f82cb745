//! `docs/reference/cluster-configuration.md` is the reference of the desired state. Here it is held against the code: no key and no
//! choice is missing in it, none is made up, defaults and limits are the real ones, and its examples are a state without faults.
//!
//! What there is the code says itself: whoever writes a name that it does not know is told all that it does. Deliberately not here:
//! whether the page is right about what a key does; the golden plans show that.

use std::collections::BTreeSet;

use ringbeat_cluster::limits::STATE_VALUE_MAX;
use ringbeat_policy::desired::{
    ALERTS_MAX, CLONE_INSTANCES_MAX, CONSTRAINTS_MAX, COPIES_MAX, DEVICES_MAX, Desired,
    ENVIRONMENT_BYTES_MAX, MEMBERS_MAX, NAME_BYTES_MAX, NODE_ADDRESSES_MAX, NOTIFY_SCRIPTS_MAX,
    OPERATIONS_MAX, Properties, REACH_ADDRESSES_MAX, REACHES_MAX, RECIPIENTS_MAX, RESOURCES_MAX,
    RULE_DEPTH_MAX, Reach, SERVICE_PARAMETERS, TRACKS_MAX, VALUE_BYTES_MAX, VALUES_MAX,
};

const PAGE: &str = include_str!("../../../../docs/reference/cluster-configuration.md");
const LIMITS: &str = include_str!("../../../../docs/reference/limits.md");
const AGENTS: &str = include_str!("../../../../docs/reference/agents.md");
const GUIDES: [&str; 6] = [
    include_str!("../../../../docs/how-to/resources.md"),
    include_str!("../../../../docs/how-to/postgresql-agents.md"),
    include_str!("../../../../docs/how-to/postgresql.md"),
    include_str!("../../../../docs/how-to/redis.md"),
    include_str!("../../../../docs/how-to/mariadb.md"),
    include_str!("../../../../docs/how-to/fencing.md"),
];

/// A key that nothing has.
const UNKNOWN: &str = "zzz = 1";
/// The first cell of each table, and that key in its part.
const PARTS: &[(&str, &str)] = &[
    ("part", "zzz = 1"),
    ("`[cluster]`", "[cluster]\nzzz = 1"),
    ("`[[node]]`", "[[node]]\nzzz = 1"),
    ("`[[resource]]`", "[[resource]]\nzzz = 1"),
    ("`[[resource]]`", "[[template]]\nzzz = 1"),
    ("`operations`", "[[resource]]\noperations = [{ zzz = 1 }]"),
    ("`meta`", "[[resource]]\nmeta = { zzz = 1 }"),
    ("`meta`", "[defaults]\nzzz = 1"),
    ("`[[group]]`", "[[group]]\nzzz = 1"),
    ("`[[clone]]`", "[[clone]]\nzzz = 1"),
    ("`[[tag]]`", "[[tag]]\nzzz = 1"),
    ("`[[location]]`", "[[location]]\nzzz = 1"),
    ("`rule`", "[[location]]\nrule = { zzz = 1 }"),
    ("condition", "[[location]]\nrule = { all = [{ zzz = 1 }] }"),
    ("`attribute`", "[[location]]\nrule = { all = [{ attribute = { zzz = 1 } }] }"),
    ("`period`", "[[location]]\nrule = { all = [{ period = { zzz = 1 } }] }"),
    ("`calendar`", "[[location]]\nrule = { all = [{ calendar = { zzz = 1 } }] }"),
    ("`[[colocation]]`", "[[colocation]]\nzzz = 1"),
    ("`[[order]]`", "[[order]]\nzzz = 1"),
    ("`sets`", "[[order]]\nsets = [{ zzz = 1 }]"),
    ("`[[fence_device]]`", "[[fence_device]]\nzzz = 1"),
    ("`[[fence_level]]`", "[[fence_level]]\nzzz = 1"),
    ("`[[reach]]`", "[[reach]]\nzzz = 1"),
    ("`[[alert]]`", "[[alert]]\nzzz = 1"),
];
/// Roles and actions of which only some make sense there.
const SOME: [(&str, &str); 6] = [
    ("`[[colocation]]`", "role"),
    ("`[[colocation]]`", "with_role"),
    ("`[[order]]`", "first_action"),
    ("`[[order]]`", "then_action"),
    ("`sets`", "role"),
    ("`sets`", "action"),
];

/// What stands in backticks.
fn spans(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// The rows of the table that begins with this cell, each with the names in its own first cell.
fn table(page: &'static str, head: &str) -> Vec<(Vec<&'static str>, &'static str)> {
    let head = format!("| {head} |");
    let found = page.split("\n\n").find(|part| part.starts_with(&head)).unwrap_or_default();
    let rows = found.lines().skip(2);
    rows.map(|row| (spans(row.split(" | ").next().unwrap_or_default()).collect(), row)).collect()
}

/// The TOML blocks of a page.
fn examples(page: &str) -> impl Iterator<Item = &str> {
    page.split("```toml\n").skip(1).filter_map(|rest| rest.split("```").next())
}

/// All names in the first cells of a table of the page.
fn names(head: &str) -> BTreeSet<String> {
    let names = table(PAGE, head).into_iter().flat_map(|(names, _)| names);
    names.map(|name| name.trim_matches(['[', ']']).to_owned()).collect()
}

/// What the code knows where `zzz` stands; nothing if it takes that, or wants no name there.
fn known(text: &str) -> BTreeSet<String> {
    let Err(error) = toml::from_str::<Desired>(text) else { return BTreeSet::new() };
    let (_, known) = error.message().split_once("`zzz`, expected ").unwrap_or_default();
    spans(known).map(str::to_owned).collect()
}

#[test]
fn every_key_has_its_row() {
    for (head, text) in PARTS {
        let (shown, known) = (names(head), known(text));
        assert!(!known.is_empty(), "{text}");
        let difference: Vec<&String> = shown.symmetric_difference(&known).collect();
        assert!(difference.is_empty(), "{head}: only in the page, or only in the code: {difference:?}");
    }
}

/// In the row of the key, or in a table of its own.
#[test]
fn every_choice_is_named() {
    let mut count = 0;
    for (head, text) in PARTS {
        for (keys, row) in table(PAGE, head) {
            for key in keys.into_iter().filter(|key| !SOME.contains(&(*head, *key))) {
                let known = known(&text.replace(UNKNOWN, &format!("{key} = \"zzz\"")));
                if known.is_empty() {
                    continue;
                }
                let own = names(&format!("`{key}`"));
                let is_whole = if own.is_empty() {
                    known.iter().all(|choice| spans(row).any(|span| span == choice))
                } else {
                    own == known
                };
                assert!(is_whole, "{head}: {key} is one of {known:?}");
                count += 1;
            }
        }
    }
    assert!(count > 10, "only {count} keys have choices");
}

#[test]
fn defaults_are_the_real_ones() {
    let mut cluster = toml::Table::try_from(Properties::default()).unwrap();
    // Older builds would refuse the key, so its default is never written.
    let grace_ms = i64::try_from(Properties::default().grace_period_ms).unwrap();
    assert_eq!(cluster.insert("grace_period_ms".to_owned(), grace_ms.into()), None);
    let reach = toml::Table::try_from(Reach::default()).unwrap();
    for (head, defaults) in [("`[cluster]`", cluster), ("`[[reach]]`", reach)] {
        for (keys, row) in table(PAGE, head) {
            let cell = row.split(" | ").nth(1).unwrap();
            let shown: Vec<&str> = cell.split(", ").map(|shown| shown.trim_matches('`')).collect();
            assert_eq!(keys.len(), shown.len(), "{row}");
            for (key, shown) in keys.into_iter().zip(shown) {
                let default = match defaults.get(key) {
                    None => "none".to_owned(),
                    Some(toml::Value::Array(_)) => "required".to_owned(),
                    Some(toml::Value::String(text)) => text.clone(),
                    Some(value) => value.to_string(),
                };
                assert_eq!(shown, default, "{head}: {key}");
            }
        }
    }
}

#[test]
fn limits_are_the_real_ones() {
    let limits = [
        STATE_VALUE_MAX.to_string(),
        RESOURCES_MAX.to_string(),
        CONSTRAINTS_MAX.to_string(),
        MEMBERS_MAX.to_string(),
        COPIES_MAX.to_string(),
        CLONE_INSTANCES_MAX.to_string(),
        DEVICES_MAX.to_string(),
        OPERATIONS_MAX.to_string(),
        VALUES_MAX.to_string(),
        VALUE_BYTES_MAX.to_string(),
        ENVIRONMENT_BYTES_MAX.to_string(),
        NAME_BYTES_MAX.to_string(),
        RULE_DEPTH_MAX.to_string(),
        REACHES_MAX.to_string(),
        REACH_ADDRESSES_MAX.to_string(),
        ALERTS_MAX.to_string(),
        RECIPIENTS_MAX.to_string(),
        TRACKS_MAX.to_string(),
        NOTIFY_SCRIPTS_MAX.to_string(),
        NODE_ADDRESSES_MAX.to_string(),
    ];
    let rows = table(LIMITS, "at most").into_iter();
    let shown: Vec<&str> = rows.filter_map(|(_, row)| row.split(' ').nth(1)).collect();
    assert_eq!(shown, limits);
}

/// Each goes on where the one before it ends.
#[test]
fn the_examples_are_one_state_without_faults() {
    let text: String = examples(PAGE).collect();
    let desired: Desired = toml::from_str(&text).unwrap_or_else(|error| panic!("{error}"));
    let faults = desired.check(&["n1", "n2", "n3"]);
    assert!(faults.is_empty(), "{faults:?}");
    assert!(desired.locations.iter().any(|location| location.rule.is_some()), "an example of a rule");
}

#[test]
fn guides_name_no_other_keys() {
    for guide in GUIDES {
        assert!(examples(guide).next().is_some(), "a guide without examples");
        for example in examples(guide) {
            toml::from_str::<Desired>(example).unwrap_or_else(|error| panic!("{example}: {error}"));
        }
    }
    let parameters = table(AGENTS, "parameter").into_iter().flat_map(|(names, _)| names);
    assert_eq!(parameters.collect::<BTreeSet<&str>>(), BTreeSet::from(SERVICE_PARAMETERS));
}
