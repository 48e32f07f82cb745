//! `move`, `ban` and `clear`: location constraints that are known again by their names.
//!
//! Deliberately not here: constraints with other names; `clear` leaves them alone.

use ringbeat_policy::desired::{Desired, Location, Moment, NAME_BYTES_MAX};
use ringbeat_policy::score::Score;
use toml_edit::Value;

use crate::draft::Draft;
use crate::edits::{Ground, owner};
use crate::error::EditError;
use crate::span::Span;

/// What the names begin with.
pub(crate) const MOVE: &str = "move-";
pub(crate) const BAN: &str = "ban-";

/// Whether `move` or `ban` has made the constraint with this name.
pub fn is_mark(name: &str) -> bool {
    name.starts_with(MOVE) || name.starts_with(BAN)
}

/// A wish about one resource and one node.
#[derive(Clone, Copy, Debug)]
pub struct Wish<'a> {
    /// The resource, group or clone.
    pub resource: &'a str,
    /// The node's name.
    pub node: &'a str,
    /// It ends by itself.
    pub lasting: Option<Span>,
    /// It is about the promoted copy alone.
    pub promoted: bool,
}

/// Gives it a score for a node.
pub fn move_to(draft: &mut Draft, ground: &Ground, wish: Wish<'_>, score: Score) -> Result<(), EditError> {
    clear_for_move(draft, ground, wish.resource, wish.node)?;
    add_mark(draft, ground, wish, &format!("{MOVE}{}", wish.resource), &score.to_string());
    Ok(())
}

/// Takes back an earlier move, and a ban from the target of the next.
pub fn clear_for_move(
    draft: &mut Draft,
    ground: &Ground,
    resource: &str,
    target: &str,
) -> Result<(), EditError> {
    owner(draft, resource)?;
    for location in ground.desired.locations.iter().filter(|it| opposes_move(it, resource, Some(target))) {
        draft.remove("location", &location.name);
    }
    Ok(())
}

/// The same in a parsed configuration, also if the target is not known yet.
pub fn forget_move(desired: &mut Desired, resource: &str, target: Option<&str>) {
    desired.locations.retain(|location| !opposes_move(location, resource, target));
}

fn opposes_move(location: &Location, resource: &str, target: Option<&str>) -> bool {
    let bans_target =
        location.name.starts_with(BAN) && target.is_some() && location.node.as_deref() == target;
    location.resource == resource && (location.name.starts_with(MOVE) || bans_target)
}

/// Keeps it from a node.
pub fn ban(draft: &mut Draft, ground: &Ground, wish: Wish<'_>) -> Result<(), EditError> {
    owner(draft, wish.resource)?;
    let of_node = marks(&ground.desired, wish.resource).filter(|(_, node)| *node == Some(wish.node));
    of_node.for_each(|(name, _)| {
        draft.remove("location", name);
    });
    add_mark(draft, ground, wish, &format!("{BAN}{}-{}", wish.resource, wish.node), "-INFINITY");
    Ok(())
}

/// Takes back what `move` and `ban` have set.
pub fn clear(draft: &mut Draft, ground: &Ground, name: &str) -> Result<(), EditError> {
    owner(draft, name)?;
    marks(&ground.desired, name).for_each(|(name, _)| {
        draft.remove("location", name);
    });
    Ok(())
}

/// The constraints of `move` and `ban` about a resource: name and node.
fn marks<'d>(desired: &'d Desired, resource: &str) -> impl Iterator<Item = (&'d str, Option<&'d str>)> {
    let about = desired.locations.iter().filter(move |location| location.resource == resource);
    about
        .filter(|location| is_mark(&location.name))
        .map(|location| (location.name.as_str(), location.node.as_deref()))
}

fn add_mark(draft: &mut Draft, ground: &Ground, wish: Wish<'_>, name: &str, score: &str) {
    // Names are ASCII, or are refused anyway.
    let name = &name[..name.floor_char_boundary(NAME_BYTES_MAX)];
    let mut values: Vec<(&str, Value)> = vec![
        ("name", name.into()),
        ("resource", wish.resource.into()),
        ("node", wish.node.into()),
        ("score", crate::edits::score(score)),
    ];
    if wish.promoted {
        values.push(("role", "promoted".into()));
    }
    if let Some(lasting) = wish.lasting {
        let end = Moment(ground.now.0 + lasting.0.as_secs());
        values.push(("expires", end.to_string().into()));
    }
    draft.add("location", values);
}
