//! Every primary has every acknowledged write. A former primary that can acknowledge nothing any more does not count.

use crate::exemptions::Exemption;
use crate::invariants::Broken;
use crate::world::World;
use crate::world::database::{Database, DatabaseAgent, Server};

/// The last acknowledged write of a timeline that a server lacks.
fn missing(database: &Database, server: &Server) -> Option<(u32, usize)> {
    let mut writes = database.acknowledged.iter().map(|(timeline, length)| (*timeline, *length));
    writes.find(|(timeline, length)| !server.log.has(*timeline, *length))
}

fn broken(slot: usize, (timeline, length): (u32, usize)) -> Broken {
    ("acknowledged", format!("the primary on {slot} lacks write {length} of timeline {timeline}"))
}

/// A server has become a primary.
pub(crate) fn after_promotion(world: &mut World, slot: u8) -> Option<Broken> {
    let database: &Database = world.upper.database.as_ref()?;
    let (timeline, length) = missing(database, &database.servers[usize::from(slot)])?;
    // PAF promotes the best of the running instances, however few they are.
    let has_write = |node: &u8| database.servers[usize::from(*node)].log.has(timeline, length);
    let was_unreachable: bool =
        database.agent == DatabaseAgent::Paf && !world.paf_participants(slot).iter().any(has_write);
    if !Exemption::AbsentWrite.excuses(was_unreachable) {
        return Some(broken(usize::from(slot), (timeline, length)));
    }
    world.upper.database.as_mut()?.acknowledged.clear();
    None
}

/// A primary has acknowledged a write. It has all earlier ones, and each later primary has this one.
pub(crate) fn after_commit(world: &World, slot: u8) -> Option<Broken> {
    let database: &Database = world.upper.database.as_ref()?;
    let timeline: Option<u32> = database.servers[usize::from(slot)].timeline;
    let mut primaries = database.servers.iter().enumerate().filter(|(_, server)| server.timeline >= timeline);
    primaries.find_map(|(primary, server)| Some(broken(primary, missing(database, server)?)))
}

/// The primary of this timeline was told that it was the last instance, so its agent takes its data for the newest.
pub(crate) fn after_unlock(world: &World, slot: u8, timeline: u32) -> Option<Broken> {
    let is_replaced: bool = world.upper.database.as_ref()?.timeline > timeline;
    is_replaced.then(|| {
        ("last_instance", format!("{slot} has a successor, and is told that it was the last instance"))
    })
}
