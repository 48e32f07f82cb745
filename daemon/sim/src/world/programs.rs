//! Programs that join groups, talk and leave, and what the groups tell them.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};
use ringbeat_cluster::cpg::{self, Name};
use ringbeat_core::failover::inspection::health_message;
use ringbeat_core::node::messages::ToReplication;

use crate::invariants::Body;
use crate::world::group_log::GroupTold;
use crate::world::node::Node;
use crate::world::{Event, World};

pub(crate) const GROUPS: [&str; 2] = ["a", "b"];
/// Of a thousand messages so many are delivered only once all have them.
const SAFE_PERMILLE: u64 = 100;

/// A program in a group.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    pub(crate) sent: u32,
    pub(crate) back: u32,
}

/// The clients of a daemon.
#[derive(Default)]
pub(crate) struct Programs {
    pub(crate) programs: BTreeMap<(usize, u32), Program>,
    /// The next number of each program, over its times in the group.
    next: BTreeMap<(usize, u32), u32>,
    /// Who is in each group, as it was told last.
    among: [u64; 2],
}

impl World {
    pub(crate) fn unanswered(&self) -> Option<String> {
        let waits = |node: &Node| {
            let log = &self.logs[node.daemon.log];
            node.daemon.programs.programs.values().any(|program| program.back < program.sent)
                || log.own() < log.sent()
        };
        let mut listed = (0..self.plan.nodes).filter(|slot| self.plan.lists(*slot, true));
        Some(format!(
            "messages of programs on {} have not come back",
            listed.find(|slot| waits(&self.nodes[usize::from(*slot)]))?
        ))
    }

    pub(crate) fn talk(&mut self) {
        if !self.is_stormy() || self.plan.talk_ns == 0 {
            return;
        }
        self.after(self.plan.talk_ns, Event::Talk);
        let slot = self.dice.index(self.nodes.len()) as u8;
        if !self.nodes[usize::from(slot)].is_alive || self.stands_still(slot) {
            return;
        }
        let (group, pid) = (self.dice.index(GROUPS.len()), self.dice.within(1, 4) as u32);
        let (deed, safe) = (self.dice.within(0, 40), self.dice.permille(SAFE_PERMILLE));
        let size = self.dice.within(0, if deed % 20 == 19 { 5000 } else { 200 }) as usize;
        let (key, node) = ((group, pid), &mut self.nodes[usize::from(slot)]);
        let (part, groups) = (&mut node.daemon.programs, node.daemon.replication.groups_mut());
        let bytes = match deed {
            0 | 1 => groups.join(&name(group), pid).inspect(|_| {
                groups.asked_in(name(group), pid);
                part.programs.insert(key, Program { sent: 0, back: 0 });
            }),
            2 => {
                part.programs.remove(&key);
                groups.leave(&name(group), pid, pid == 2)
            }
            3..20 => {
                let counter = part.next.get(&key).copied().unwrap_or(0);
                let mut body = BytesMut::new();
                body.put_u32_le(node.disk.life);
                body.put_u32_le(counter);
                body.put_bytes(counter as u8, size);
                groups.send(&name(group), pid, cpg::Piece::default(), &body).inspect(|_| {
                    part.programs.entry(key).and_modify(|program| program.sent += 1);
                    part.next.insert(key, counter + 1);
                })
            }
            _ if self.plan.strain.is_some() => return self.reply(slot),
            _ => Ok(self.numbered_message(slot, size, safe)),
        };
        self.daemon(slot).orders.extend(bytes.ok().map(|bytes| ToReplication::Submit(vec![(bytes, safe)])));
        self.ring_round(slot, None);
    }

    /// A message for the ring's invariants.
    pub(crate) fn numbered_message(&mut self, slot: u8, size: usize, safe: bool) -> Bytes {
        let log = &mut self.logs[self.nodes[usize::from(slot)].daemon.log];
        let body = Body { slot, life: log.life, counter: log.submits.len() as u32, safe };
        log.submits.push(log.told.len());
        health_message(&body.to_bytes(&vec![body.counter as u8; size]))
    }

    pub(crate) fn group_says(&mut self, slot: u8, output: cpg::Output) {
        match output {
            cpg::Output::Synced | cpg::Output::First { .. } => {}
            cpg::Output::Configuration { group, members, .. } => {
                let group = place(&group);
                self.note(|| format!("{slot}: {} has {members:?}", GROUPS[group]));
                let sum = members.iter().fold(0u64, |sum, one| {
                    (sum ^ u64::from(one.slot) << 32 ^ u64::from(one.pid)).wrapping_mul(0x0100_0000_01b3)
                });
                self.daemon(slot).programs.among[group] = sum;
                self.tell_program(slot, GroupTold::Members { group, members });
            }
            cpg::Output::Message { group, from, bytes, .. } => {
                let group = place(&group);
                let word = |at: usize| bytes[at..].first_chunk().map_or(0, |word| u32::from_le_bytes(*word));
                let (life, counter) = (word(0), word(4));
                if !bytes[8..].iter().all(|byte| *byte == counter as u8) {
                    self.wrong.push(("damage", format!("{slot} was told damage by {from:?}")));
                }
                if from.slot == slot
                    && let Some(program) = self.daemon(slot).programs.programs.get_mut(&(group, from.pid))
                {
                    program.back += 1;
                }
                let daemon = self.daemon(slot);
                let among =
                    if daemon.replication.groups().knows_all() { daemon.programs.among[group] } else { 0 };
                self.tell_program(slot, GroupTold::Message { group, from, life, counter, among });
            }
        }
    }

    fn tell_program(&mut self, slot: u8, told: GroupTold) {
        let log = self.daemon(slot).log;
        self.group_logs[log].told.push(told);
    }
}

fn name(group: usize) -> Name {
    let name = Name::new(Bytes::from_static(GROUPS[group].as_bytes()));
    name.unwrap_or_else(|| unreachable!("a short name"))
}

fn place(group: &Name) -> usize {
    GROUPS.iter().position(|name| name.as_bytes() == group.as_bytes()).unwrap_or(0)
}
