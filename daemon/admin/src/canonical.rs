//! Rewrites a cluster configuration in its canonical spelling, keeping comments and order.
//!
//! Only canonical text is stored, so daemons of earlier releases can read it during a rolling upgrade.

use std::borrow::Cow;

use ringbeat_config::lenient::{self, Canonical, PathStep, ReadError, Rewrite};
use ringbeat_policy::desired::Desired;
use toml_edit::{DocumentMut, Item, Key, Value};

use crate::error::InvalidConfig;

/// A cluster configuration of the right form, not yet [checked](crate::validate::check).
#[derive(Clone, Debug, PartialEq)]
pub struct CanonicalConfig<'t> {
    /// The text to store. A text that was canonical is unchanged, byte for byte.
    pub text: Cow<'t, str>,
    /// Its contents.
    pub desired: Desired,
}

/// Reads a text in any accepted spelling. Errors name the line in `text`.
pub fn canonicalize(text: &str) -> Result<CanonicalConfig<'_>, InvalidConfig> {
    if let Ok(desired) = crate::stored::parse(text) {
        return Ok(CanonicalConfig { text: text.into(), desired });
    }
    let reading = lenient::read::<Desired>(text).map_err(|error| read_error(text, &error))?;
    let rewritten = reading.toml.parse::<DocumentMut>().ok().and_then(|mut document| {
        reading.rewrites.iter().try_for_each(|rewrite| apply(document.as_item_mut(), rewrite))?;
        Some(document.to_string())
    });
    // The cluster runs the stored text, so that text must mean exactly what was read.
    match rewritten.filter(|text| toml::from_str::<Desired>(text).is_ok_and(|it| it == reading.value)) {
        Some(text) => Ok(CanonicalConfig { text: text.into(), desired: reading.value.expand() }),
        None => Err(InvalidConfig::new(
            "cannot convert the text to its canonical spelling; write keys and words as `ringbeat config show` prints them",
        )),
    }
}

pub(crate) fn read_error(text: &str, error: &ReadError) -> InvalidConfig {
    let before = error.span.as_ref().and_then(|span| text.get(..span.start));
    let place = before.map(|before| format!("line {}: ", before.matches('\n').count() + 1));
    InvalidConfig::new(format!("{}{error}", place.unwrap_or_default()))
}

fn apply(root: &mut Item, Rewrite { path, to }: &Rewrite) -> Option<()> {
    let mut value: Value = match to {
        Canonical::Key(key) => return rename(root, path, key),
        Canonical::Text(text) => text.into(),
        Canonical::Integer(number) => (*number).into(),
        Canonical::Boolean(value) => (*value).into(),
    };
    let old = find(root, path)?.as_value_mut()?;
    *value.decor_mut() = old.decor().clone();
    *old = value;
    Some(())
}

fn find<'d>(root: &'d mut Item, path: &[PathStep]) -> Option<&'d mut Item> {
    path.iter().try_fold(root, |item, step| match step {
        PathStep::Key(key) => item.as_table_like_mut()?.get_mut(key),
        PathStep::Index(index) => item.get_mut(*index),
    })
}

/// A table cannot rename a key in place, so all its entries are taken out and put back in order.
fn rename(root: &mut Item, path: &[PathStep], new: &str) -> Option<()> {
    let (PathStep::Key(old), parent) = path.split_last()? else { return None };
    let table = find(root, parent)?.as_table_like_mut()?;
    let keys: Vec<Key> = table.iter().filter_map(|(key, _)| table.key(key).cloned()).collect();
    for mut key in keys {
        let item = table.remove(key.get())?;
        if key.get() == old {
            key = Key::new(new)
                .with_leaf_decor(key.leaf_decor().clone())
                .with_dotted_decor(key.dotted_decor().clone());
        }
        table.entry_format(&key).or_insert(item);
    }
    Some(())
}
