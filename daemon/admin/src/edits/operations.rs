//! Changes the operations of an existing resource.

use ringbeat_policy::desired::Desired;
use toml_edit::{Array, Item, TableLike, Value};

use super::owner;
use crate::draft::{Draft, remove_table, set, tables};
use crate::error::EditError;
use crate::settings::Operation;

/// Updates the matching operation, or adds one if none matches. Keys that `operation` does not name keep their values.
pub fn set_operation(draft: &mut Draft, name: &str, operation: &Operation) -> Result<(), EditError> {
    let list = operations_of(draft, name)?;
    let found = find(list, name, operation)?;
    if found.is_empty() {
        match list {
            Item::ArrayOfTables(list) => list.push(operation.without_removals().into_table()),
            Item::Value(Value::Array(list)) => push_aligned(list, operation.without_removals().into()),
            _ => {}
        }
    }
    for index in found {
        let mut entries = tables(list);
        for (key, value) in &operation.0 {
            if value.as_str() == Some("") {
                entries[index].remove(key);
            } else {
                set(entries[index], &[key], value.clone());
            }
        }
        if let Some(entry) = list.get_mut(index).and_then(Item::as_inline_table_mut) {
            entry.fmt();
        }
    }
    Ok(())
}

/// Removes the matching operation.
pub fn remove_operation(
    draft: &mut Draft,
    before: &Desired,
    name: &str,
    operation: &Operation,
) -> Result<(), EditError> {
    let list = operations_of(draft, name)?;
    // An interval that no operation has must not select another one, as it does for an update.
    let mut found = find(list, name, operation)?;
    found.retain(|index| {
        !operation.0.contains_key("interval_ms") || interval(tables(list)[*index]) == interval(&operation.0)
    });
    if found.is_empty() {
        let template = before.resources.iter().find(|it| it.name == name).and_then(|it| it.template.as_ref());
        return Err(EditError::Refused {
            what: format!("{name} has no such {} operation", text(&operation.0, "action")),
            help: match template {
                Some(template) => {
                    format!("operations of its template {template} are changed with `ringbeat config edit`")
                }
                None => format!("`ringbeat resource show {name}` lists its operations"),
            },
        });
    }
    for index in found.into_iter().rev() {
        remove_table(list, index);
    }
    if tables(list).is_empty() {
        owner(draft, name)?.remove("operations");
    }
    Ok(())
}

fn operations_of<'d>(draft: &'d mut Draft, name: &str) -> Result<&'d mut Item, EditError> {
    if let Some(list @ ("group" | "clone")) = draft.list_of(name) {
        return Err(EditError::Refused {
            what: format!("{name} is a {list}, and only resources have operations"),
            help: "name a resource in it".to_owned(),
        });
    }
    Ok(owner(draft, name)?.entry("operations").or_insert(Item::Value(Array::new().into())))
}

/// The operation of the same action and interval; else that of the same action, role and depth; else, if only the action is
/// given, any operation of that action. The two monitors that `resource add` writes for the two roles count as one.
fn find(list: &mut Item, name: &str, operation: &Operation) -> Result<Vec<usize>, EditError> {
    let (entries, wanted) = (tables(list), &operation.0);
    let (action, has_interval) = (text(wanted, "action"), wanted.contains_key("interval_ms"));
    let matching = |is_it: &dyn Fn(&dyn TableLike) -> bool| -> Vec<usize> {
        let is_match = |index: &usize| text(entries[*index], "action") == action && is_it(entries[*index]);
        (0..entries.len()).filter(is_match).collect()
    };
    let mut found = matching(&|entry| has_interval && interval(entry) == interval(wanted));
    if found.is_empty() && (has_interval || wanted.contains_key("role") || wanted.contains_key("depth")) {
        found = matching(&|entry| {
            // A monitor without an interval is the probe, which is another operation than a recurring monitor.
            let is_alike = !has_interval || (interval(entry) == 0) == (interval(wanted) == 0);
            is_alike
                && text(entry, "role") == text(wanted, "role")
                && number(entry, "depth") == number(wanted, "depth")
        });
    } else if found.is_empty() {
        found = matching(&|_| true);
    }
    let has_role = |role: &&str| found.iter().any(|index| text(entries[*index], "role") == *role);
    if found.len() > 1 + usize::from(["promoted", "unpromoted"].iter().all(has_role)) {
        let choices: Vec<String> =
            found.iter().map(|index| format!("interval={}ms", interval(entries[*index]))).collect();
        return Err(EditError::Refused {
            what: format!("{name} has {} {action} operations that match", found.len()),
            help: format!("select one with {}, or use `ringbeat config edit`", choices.join(" or ")),
        });
    }
    Ok(found)
}

/// Appends on a line of its own if the list has one element per line.
fn push_aligned(list: &mut Array, value: Value) {
    let prefix = list.iter().last().and_then(|last| last.decor().prefix()?.as_str());
    let Some(indent) = prefix.and_then(|prefix| Some(prefix.rsplit_once('\n')?.1.to_owned())) else {
        return list.push(value);
    };
    // A comment after the last element stays on that element's line.
    let trailing = list.trailing().as_str().unwrap_or_default().to_owned();
    let (comment, end) = trailing.rsplit_once('\n').unwrap_or(("", &trailing));
    list.push_formatted(value.decorated(format!("{comment}\n{indent}"), ""));
    list.set_trailing(format!("\n{end}"));
}

fn text<'t>(entry: &'t dyn TableLike, key: &str) -> &'t str {
    entry.get(key).and_then(Item::as_str).unwrap_or_default()
}

fn number(entry: &dyn TableLike, key: &str) -> i64 {
    entry.get(key).and_then(Item::as_integer).unwrap_or_default()
}

fn interval(entry: &dyn TableLike) -> i64 {
    number(entry, "interval_ms")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::validate::parse;

    const INLINE: &str = r#"[[resource]]
name = "db"
operations = [
    { action = "monitor", interval_ms = 10000, timeout_ms = 5000 },
    { action = "monitor", interval_ms = 3000, role = "promoted" }, # the primary
]
"#;
    const TABLES: &str = r#"[[resource]]
name = "db"
[[resource.operations]]
action = "monitor"
interval_ms = 10000
timeout_ms = 5000
[[resource.operations]]
action = "monitor"
interval_ms = 3000
role = "promoted" # the primary
[[resource]]
name = "other"
"#;

    /// Each operation after the edit as action, interval and timeout; a `-` in front removes.
    fn edited(text: &str, argument: &str) -> Result<String, EditError> {
        let mut draft = Draft::parse(text).expect("TOML");
        let operation = argument.trim_start_matches('-').parse().expect(argument);
        if argument.starts_with('-') {
            remove_operation(&mut draft, &parse(text).expect("valid"), "db", &operation)?;
        } else {
            set_operation(&mut draft, "db", &operation)?;
        }
        assert!(draft.text().contains("# the primary\n"), "{}", draft.text());
        let operations = parse(&draft.text()).expect("valid").resources.remove(0).operations;
        let brief = operations
            .iter()
            .map(|it| format!("{} {} {}", it.action.word(), it.interval_ms, it.timeout_ms.unwrap_or(0)));
        Ok(brief.collect::<Vec<_>>().join(", "))
    }

    #[test]
    fn the_matching_operation_is_changed_and_another_is_added() {
        for text in [INLINE, TABLES] {
            for (argument, wanted) in [
                ("monitor:interval=20s", "monitor 20000 5000, monitor 3000 0"),
                ("monitor:interval=3s,timeout=1s", "monitor 10000 5000, monitor 3000 1000"),
                ("Monitor:Role=Master,interval=4s", "monitor 10000 5000, monitor 4000 0"),
                ("monitor:interval=10s,timeout=", "monitor 10000 0, monitor 3000 0"),
                ("monitor:interval=0,timeout=9s", "monitor 10000 5000, monitor 3000 0, monitor 0 9000"),
                ("stop:timeout=2min", "monitor 10000 5000, monitor 3000 0, stop 0 120000"),
                ("-monitor:interval=10s", "monitor 3000 0"),
            ] {
                assert_eq!(edited(text, argument).as_deref(), Ok(wanted), "{argument}");
            }
        }
    }

    #[test]
    fn the_monitors_of_both_roles_are_changed_together() {
        let text = INLINE.replace("timeout_ms = 5000", "role = \"unpromoted\"");
        assert_eq!(
            edited(&text, "monitor:timeout=1s").as_deref(),
            Ok("monitor 10000 1000, monitor 3000 1000")
        );
        let mut draft = Draft::parse(&text).expect("valid");
        remove_operation(&mut draft, &Desired::default(), "db", &"monitor".parse().expect("valid"))
            .expect("removed");
        assert!(!draft.text().contains("monitor"));
    }

    #[test]
    fn an_ambiguous_or_missing_operation_is_refused() {
        for (argument, cause) in [
            ("monitor:timeout=1s", "2 monitor operations"),
            ("-monitor:interval=7s", "no such"),
            ("-stop", "no such"),
        ] {
            let error = edited(INLINE, argument).expect_err(argument);
            assert!(error.to_string().contains(cause), "{argument}: {error}");
        }
    }
}
