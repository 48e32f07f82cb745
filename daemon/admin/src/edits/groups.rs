//! Edits of a group's members.

use ringbeat_policy::desired::Desired;
use toml_edit::{Array, Item};

use crate::draft::Draft;
use crate::error::EditError;

/// Appends existing resources to a group, which is created if necessary. Its present members keep their place.
pub fn add(draft: &mut Draft, desired: &Desired, group: &str, names: &[String]) -> Result<(), EditError> {
    for name in names {
        if draft.entry("resource", name).is_none() {
            return Err(EditError::no_such_resource(name, desired.resources.iter().map(|it| &it.name)));
        }
        match desired.groups.iter().find(|it| it.members.contains(name)) {
            None => append(draft, group, name),
            Some(present) if present.name == group => {}
            Some(other) => {
                return Err(EditError::Refused {
                    what: format!("{name} is in the group {}", other.name),
                    help: format!("run `ringbeat resource group remove {} {name}` first", other.name),
                });
            }
        }
    }
    Ok(())
}

/// Moves members of a group before or after another one.
pub fn reorder(
    draft: &mut Draft,
    group: &str,
    names: &[String],
    anchor: &str,
    is_after: bool,
) -> Result<(), EditError> {
    let refused = || EditError::Refused {
        what: format!("{anchor} is not another member of the group {group}"),
        help: "`ringbeat resource` lists the groups and their members".to_owned(),
    };
    let members = members(draft, group).ok_or_else(refused)?;
    let position = |members: &Array, name: &str| members.iter().position(|it| it.as_str() == Some(name));
    let moved: Vec<_> =
        names.iter().filter_map(|name| Some(members.remove(position(members, name)?))).collect();
    let first = position(members, anchor).ok_or_else(refused)? + usize::from(is_after);
    (first..).zip(moved).for_each(|(index, member)| members.insert_formatted(index, member));
    if !members.to_string().contains('\n') {
        members.fmt();
    }
    Ok(())
}

/// Takes resources out of a group. An empty group is removed with its constraints.
pub fn remove(draft: &mut Draft, group: &str, names: &[String]) -> Result<(), EditError> {
    let refuse = |what: String| EditError::Refused {
        what,
        help: "`ringbeat resource` lists the groups and their members".to_owned(),
    };
    let members = members(draft, group).ok_or_else(|| refuse(format!("there is no group {group}")))?;
    for name in names {
        let index = members.iter().position(|member| member.as_str() == Some(name));
        members.remove(index.ok_or_else(|| refuse(format!("{name} is not in the group {group}")))?);
    }
    if members.is_empty() {
        draft.forget(group);
    } else if !members.to_string().contains('\n') {
        members.fmt();
    }
    Ok(())
}

pub(super) fn append(draft: &mut Draft, group: &str, name: &str) {
    match members(draft, group) {
        Some(members) => members.push(name),
        None => draft.add("group", [("name", group.into()), ("members", Array::from_iter([name]).into())]),
    }
}

fn members<'d>(draft: &'d mut Draft, group: &str) -> Option<&'d mut Array> {
    draft.entry("group", group)?.get_mut("members").and_then(Item::as_array_mut)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_move_next_to_another_one() {
        let order = |anchor: &str, is_after: bool| {
            let mut draft =
                Draft::parse("[[group]]\nname = 'g'\nmembers = ['a', 'b', 'c', 'd']\n").expect("TOML");
            reorder(&mut draft, "g", &["d".into(), "a".into()], anchor, is_after).ok()?;
            Some(members(&mut draft, "g")?.iter().filter_map(|it| it.as_str()).collect::<String>())
        };
        assert_eq!([order("b", false), order("b", true)], [Some("dabc".into()), Some("bdac".into())]);
        assert_eq!([order("a", true), order("x", true)], [None, None]);
    }
}
