//! Whoever has not died has delivered all its own messages (3), once all is calm.

use super::History;

pub(crate) fn broken(history: &History<'_>) -> Option<String> {
    let log = history.logs.iter().find(|log| !log.has_died && log.own() != log.sent())?;
    Some(format!("{} has delivered {} of its own {} messages", log.slot, log.own(), log.sent()))
}
