//! This node's transient attributes and signals, and the scores and bans that its agents set.

use std::collections::BTreeMap;

use ringbeat_policy::score::Score;
use ringbeat_policy::signal::{ATTRIBUTE_BYTES_MAX, SIGNALS_MAX, SignalKind};

use super::Own;
use crate::failover::message::{Key, Update};

/// Attributes of a node that agents may set.
const ATTRIBUTES_MAX: usize = 1024;

/// Attributes by which agents say how much they want to be promoted, as `crm_master` writes them.
const PROMOTION: [&str; 2] = ["master-", "promotion-"];

impl Own {
    /// Whether an attribute or a signal is within the limits of its kind.
    pub(in crate::failover::executor) fn has_room(&self, name: &str, value: &str) -> bool {
        let attributes: &BTreeMap<String, String> = &self.traits.attributes;
        let is_signal: bool = SignalKind::of(name).is_some();
        let count_max: usize = if is_signal { SIGNALS_MAX } else { ATTRIBUTES_MAX };
        let count = || attributes.keys().filter(|other| SignalKind::of(other).is_some() == is_signal).count();
        let is_full: bool =
            attributes.len() >= count_max && !attributes.contains_key(name) && count() >= count_max;
        name.len() + value.len() <= ATTRIBUTE_BYTES_MAX && !is_full
    }

    /// An agent has set an attribute of this node, or taken it back. News of a resource, if it is about one.
    pub(in crate::failover::executor) fn attribute(
        &mut self,
        name: &str,
        value: Option<String>,
    ) -> Option<Update> {
        match &value {
            Some(value) => self.traits.attributes.insert(name.to_string(), value.clone()),
            None => self.traits.attributes.remove(name),
        };
        let key = self.scored_by(name)?;
        let record = self.records.get_mut(&key)?;
        let promotion = value.and_then(|value| value.parse().ok());
        if std::mem::replace(&mut record.promotion, promotion) == promotion {
            return None;
        }
        Some(Update { key, record: record.clone(), ended: None, reason: String::new() })
    }

    /// The attributes that give an instance its promotion score.
    pub(in crate::failover::executor) fn score_attributes(&self, key: &Key) -> Vec<String> {
        let is_score = |name: &&String| self.scored_by(name).as_ref() == Some(key);
        self.traits.attributes.keys().filter(is_score).cloned().collect()
    }

    /// The instance whose promotion score an attribute is.
    pub(in crate::failover::executor) fn scored_by(&self, name: &str) -> Option<Key> {
        PROMOTION.iter().find_map(|prefix| name.strip_prefix(prefix)).map(|instance| self.key_of(instance))
    }

    /// Whether an instance has a transient score that allows its promotion.
    pub(in crate::failover::executor) fn has_favourable_score(&self, key: &Key) -> bool {
        self.records.get(key).is_some_and(|record| record.promotion >= Some(Score::ZERO))
    }

    /// Removes such a score. Returns whether there was one.
    pub(in crate::failover::executor) fn drop_score(&mut self, key: &Key) -> bool {
        let had_score: bool = self.has_favourable_score(key);
        if had_score {
            for name in self.score_attributes(key) {
                self.attribute(&name, None);
            }
        }
        had_score
    }

    /// A resource as its agent calls it: a copy may have its number behind the name.
    fn key_of(&self, instance: &str) -> Key {
        let (resource, copy) = instance.rsplit_once(':').unwrap_or((instance, ""));
        let exact = Key { resource: resource.to_string(), copy: copy.parse().ok() };
        if self.records.contains_key(&exact) { exact } else { Key { copy: None, ..exact } }
    }

    /// An agent wants its resource to leave this node. It counts like a start that failed: until somebody cleans up.
    pub(in crate::failover::executor) fn ban(&mut self, instance: &str) -> Option<Update> {
        let key = self.key_of(instance);
        let record = self.records.get_mut(&key)?;
        if std::mem::replace(&mut record.start_failed, true) {
            return None;
        }
        record.fail_count = record.fail_count.saturating_add(1);
        Some(Update { key, record: record.clone(), ended: None, reason: String::new() })
    }
}
