//! Programs that join groups, talk and leave, and what the groups tell them: what stands on the rings here.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};
use ringbeat_common::view::View;
use ringbeat_core::cpg::{self, Groups, Name};
use ringbeat_core::srp;

use crate::above::Above;
use crate::invariants::Body;
use crate::log::{GroupLog, GroupTold};
use crate::plan::MS;
use crate::world::{Event, World};

pub(crate) const GROUPS: [&str; 2] = ["a", "b"];
/// Of a thousand messages so many are delivered only once all have them.
const SAFE_PERMILLE: u64 = 100;
/// All nodes are together, their ring turns, nothing waits and every address is served so long after the last fault, at the
/// latest. Who starts last waits for others for 100 ms before it leaves them out; a ring that was lost a few times is tried
/// again after 0.2 s, and after twice as long each time.
pub(crate) const STABLE_NS: u64 = 3000 * MS;

/// Of all groups.
#[derive(Debug)]
pub(crate) struct Upper {
    pub(crate) logs: Vec<GroupLog>,
    /// Programs talk.
    pub(crate) talks: bool,
}

impl Upper {
    pub(crate) const fn new(talks: bool) -> Self {
        Self { logs: Vec::new(), talks }
    }
}

/// A program does something.
#[derive(Clone, Debug)]
pub(crate) struct Happening;

impl Happening {
    pub(crate) const FIRST: Self = Self;
}

/// A program in a group.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    pub(crate) sent: u32,
    pub(crate) back: u32,
}

/// The groups of a daemon.
pub(crate) struct Part {
    pub(crate) groups: Groups,
    pub(crate) log: usize,
    pub(crate) programs: BTreeMap<(usize, u32), Program>,
    waiting: Vec<Bytes>,
    /// The next number of each program, over its times in the group.
    next: BTreeMap<(usize, u32), u32>,
    /// Who is in each group, as it was told last.
    among: [u64; 2],
}

impl Above for World {
    fn part(&mut self, slot: u8) -> Part {
        self.upper.logs.push(GroupLog::new(slot));
        Part {
            groups: Groups::mutated(slot, self.mutation),
            log: self.upper.logs.len() - 1,
            programs: BTreeMap::new(),
            waiting: Vec::new(),
            next: BTreeMap::new(),
            among: [0; 2],
        }
    }

    fn happens(&mut self, _: Happening) {
        self.talk();
    }

    fn delivered(&mut self, slot: u8, from: u8, bytes: Bytes) {
        self.nodes[usize::from(slot)].part.groups.delivered(from, bytes);
    }

    fn transitional(&mut self, slot: u8, members: u64) {
        self.nodes[usize::from(slot)].part.groups.transitional(members);
    }

    fn order_ring(&mut self, slot: u8, input: srp::Input) {
        self.ring(slot, input);
    }

    /// In each view of the ring this node's groups have the first word.
    fn regular(&mut self, slot: u8, view: View) {
        let part = &mut self.nodes[usize::from(slot)].part;
        part.groups.regular(view.members);
        self.upper.logs[part.log].told.push(GroupTold::Regular(view));
    }

    fn follows(&mut self, slot: u8) {
        self.drain_groups(slot);
    }

    fn send_more(&mut self, slot: u8) {
        let node = &self.nodes[usize::from(slot)];
        if !node.part.waiting.is_empty() && node.ring.has_room() {
            self.send_waiting(slot);
        }
    }

    /// Addresses live on a lease.
    fn beats(&self) -> bool {
        self.plan.resources > 0
    }

    fn missing(&self) -> Option<String> {
        let waits = |part: &Part| part.programs.values().any(|program| program.back < program.sent);
        let slot = self.nodes.iter().position(|node| waits(&node.part))?;
        Some(format!("messages of programs on {slot} have not come back"))
    }
}

impl World {
    fn talk(&mut self) {
        if self.calm.is_some() || !self.upper.talks {
            return;
        }
        self.after(self.plan.talk_ns, Event::Above(Happening));
        let slot = self.dice.index(self.nodes.len()) as u8;
        if !self.nodes[usize::from(slot)].is_alive || self.stands_still(slot) {
            return;
        }
        let (group, pid) = (self.dice.index(GROUPS.len()), self.dice.within(1, 4) as u32);
        let deed = self.dice.within(0, 20);
        let size = if deed == 19 { self.dice.within(0, 5000) } else { self.dice.within(0, 200) };
        let key = (group, pid);
        let node = &mut self.nodes[usize::from(slot)];
        let part = &mut node.part;
        let bytes = match deed {
            0 | 1 => part.groups.join(&name(group), pid).inspect(|_| {
                part.groups.asked_in(name(group), pid);
                part.programs.insert(key, Program { sent: 0, back: 0 });
            }),
            2 => {
                part.programs.remove(&key);
                part.groups.leave(&name(group), pid, pid == 2)
            }
            _ => {
                let counter = part.next.get(&key).copied().unwrap_or(0);
                let mut body = BytesMut::new();
                body.put_u32_le(node.life);
                body.put_u32_le(counter);
                body.put_bytes(counter as u8, size as usize);
                part.groups.send(&name(group), pid, cpg::Piece::default(), &body).inspect(|_| {
                    if let Some(program) = part.programs.get_mut(&key) {
                        program.sent += 1;
                    }
                    part.next.insert(key, counter + 1);
                })
            }
        };
        if let Ok(bytes) = bytes {
            part.waiting.push(bytes);
            self.send_waiting(slot);
            self.set_timer(slot);
        }
    }

    fn send_waiting(&mut self, slot: u8) {
        while let Some(bytes) = self.nodes[usize::from(slot)].part.waiting.first().cloned() {
            let safe = self.dice.permille(SAFE_PERMILLE);
            if !self.submit(slot, &bytes, safe) {
                return;
            }
            self.nodes[usize::from(slot)].part.waiting.remove(0);
            self.drain(slot);
        }
    }

    fn drain_groups(&mut self, slot: u8) {
        while let Some(output) = self.nodes[usize::from(slot)].part.groups.poll_output() {
            match output {
                cpg::Output::Synced => {}
                cpg::Output::First { bytes } => {
                    let node = &mut self.nodes[usize::from(slot)];
                    let log = &mut self.logs[node.log];
                    let counter = log.firsts.len() as u32;
                    let body = Body { slot, life: log.life, first: true, counter, safe: false };
                    log.firsts.push(log.told.len());
                    node.ring.submit_first(body.to_bytes(&bytes));
                }
                cpg::Output::Configuration { group, members, .. } => {
                    let group = place(&group);
                    self.note(|| format!("{slot}: {} has {members:?}", GROUPS[group]));
                    let sum = members.iter().fold(0u64, |sum, one| {
                        (sum ^ u64::from(one.slot) << 32 ^ u64::from(one.pid)).wrapping_mul(0x0100_0000_01b3)
                    });
                    self.nodes[usize::from(slot)].part.among[group] = sum;
                    self.tell_program(slot, GroupTold::Members { group, members });
                }
                cpg::Output::Message { group, from, bytes, .. } => {
                    let group = place(&group);
                    let word =
                        |at: usize| bytes[at..].first_chunk().map_or(0, |word| u32::from_le_bytes(*word));
                    let (life, counter) = (word(0), word(4));
                    if !bytes[8..].iter().all(|byte| *byte == counter as u8) {
                        self.wrong.push(("damage", format!("{slot} was told damage by {from:?}")));
                    }
                    if from.slot == slot
                        && let Some(program) =
                            self.nodes[usize::from(slot)].part.programs.get_mut(&(group, from.pid))
                    {
                        program.back += 1;
                    }
                    let part = &self.nodes[usize::from(slot)].part;
                    let among = if part.groups.knows_all() { part.among[group] } else { 0 };
                    self.tell_program(slot, GroupTold::Message { group, from, life, counter, among });
                }
            }
        }
    }

    fn tell_program(&mut self, slot: u8, told: GroupTold) {
        let log = self.nodes[usize::from(slot)].part.log;
        self.upper.logs[log].told.push(told);
    }
}

fn name(group: usize) -> Name {
    let name = Name::new(Bytes::from_static(GROUPS[group].as_bytes()));
    name.unwrap_or_else(|| unreachable!("a short name"))
}

fn place(group: &Name) -> usize {
    GROUPS.iter().position(|name| name.as_bytes() == group.as_bytes()).unwrap_or(0)
}
