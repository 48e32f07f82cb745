//! Chooses each next step from the seed and from what runs where, so that faults hit something.

use std::collections::{BTreeSet, VecDeque};

use fastrand::Rng;

use super::{
    floating_ip,
    layout::{Layout, Unit, pick, score, stickiness},
    story::{Outcome, Story, is_cloned, parts},
};

pub(super) struct Generator {
    rng: Rng,
    layout: Layout,
    nodes: Vec<String>,
    steps_left: usize,
    /// Steps that come next, in this order.
    queue: VecDeque<String>,
    /// Steps that undo earlier ones, and come at some later time.
    undo: BTreeSet<Vec<String>>,
    /// Makes names and values new.
    serial: u32,
}

/// Steps to take now, and the steps that undo them.
type Episode = (Vec<String>, Vec<String>);

fn once(action: String) -> Episode {
    (vec![action], Vec::new())
}

fn until(action: String, undo: String) -> Episode {
    (vec![action], vec![undo])
}

impl Generator {
    pub(super) fn new(seed: u64) -> (Self, Story) {
        let mut rng = Rng::with_seed(seed);
        let (layout, story) = Layout::random(&mut rng);
        let nodes = (1..=story.nodes).map(|id| format!("n{id}")).collect();
        let queue = VecDeque::from(["property stop-all-resources=false".to_owned()]);
        (
            Self {
                steps_left: rng.usize(10..=20),
                rng,
                layout,
                nodes,
                queue,
                undo: BTreeSet::new(),
                serial: 0,
            },
            story,
        )
    }

    pub(super) fn next(&mut self, last: &Outcome, online: &[String]) -> Option<String> {
        self.steps_left = self.steps_left.checked_sub(1).filter(|_| !online.is_empty())?;
        if !last.fenced.is_empty() {
            self.queue.retain(|it| it.starts_with("device"));
        }
        while self.queue.is_empty() {
            self.serial += 1;
            let Some((now, undo)) = self.episode(last, online) else { continue };
            self.queue.extend(now);
            self.undo.extend(Some(undo).filter(|it| !it.is_empty()));
        }
        self.queue.pop_front()
    }

    fn episode(&mut self, last: &Outcome, online: &[String]) -> Option<Episode> {
        let absent: Vec<&String> = self.nodes.iter().filter(|it| !online.contains(it)).collect();
        if absent.len() > 1 || (!absent.is_empty() && self.rng.u8(..5) < 2) {
            return Some(once(format!("start {}", pick(&mut self.rng, &absent))));
        }
        if self.rng.usize(..6) < self.undo.len() {
            let steps = self.rng.choice(&self.undo)?.clone();
            self.undo.remove(&steps);
            return Some((steps, Vec::new()));
        }
        if self.rng.u8(..5) == 0
            && let Some(episode) = self.maintain(last, online)
        {
            return Some(episode);
        }
        match self.rng.u8(..100) {
            0..32 => self.operate(last),
            32..54 => self.edit(),
            54..82 => self.resource_fault(last, online),
            _ => self.node_fault(online),
        }
    }

    /// Work on the holder of the floating IP during maintenance.
    fn maintain(&mut self, last: &Outcome, online: &[String]) -> Option<Episode> {
        let (rng, is_whole) = (&mut self.rng, online.len() == self.nodes.len());
        let (_, node) = last
            .running
            .iter()
            .map(|instance| parts(instance))
            .find(|(name, _)| *name == floating_ip::NAME)
            .filter(|_| is_whole)?;
        let is_of_node = rng.u8(..3) > 0;
        let [begin, end] = if is_of_node {
            ["maintenance", "unmaintenance"].map(|verb| format!("{verb} {node}"))
        } else {
            [true, false].map(|is_on| format!("property maintenance-mode={is_on}"))
        };
        let work = pick::<&[&str]>(
            rng,
            &[&["stop", "start"], &["carrier-blip"], &["stop", "start", "carrier-blip"]],
        );
        let mut steps = vec![begin];
        steps.extend(work.iter().map(|verb| format!("{verb} {node}")));
        let other = pick(rng, online);
        if is_of_node && other != node && rng.bool() {
            steps.push(format!("crash {other}"));
        }
        Some((steps, vec![end]))
    }

    /// A daily command.
    fn operate(&mut self, last: &Outcome) -> Option<Episode> {
        let rng = &mut self.rng;
        let (unit, node) = (rng.choice(&self.layout.units)?, pick(rng, &self.nodes));
        let (outer, member) = (&unit.name, pick(rng, &unit.members));
        let name = if unit.is_clone() || rng.bool() { outer } else { &member };
        let role = if outer == "db-clone" { " --promoted" } else { "" };
        // pcs refuses a move to the present node, where Ringbeat pins the resource.
        let holders = if role.is_empty() { &last.running } else { &last.promoted };
        let is_there = holders.contains(&format!("{}@{node}", unit.members[0]));
        Some(match rng.u8(..16) {
            0 | 1 => until(format!("disable {name}"), format!("enable {name}")),
            2 => until(format!("unmanage {name}"), format!("manage {name}")),
            3 | 4 if outer != "cache-clone" && !is_there => {
                until(format!("move {outer} {node}{role}"), format!("clear {outer}"))
            }
            5 | 6 => until(format!("ban {outer} {node}{}", pick(rng, &["", role])), format!("clear {outer}")),
            7 if unit.is_clone() => once(format!("restart {outer} {node}")),
            7 | 8 => once(format!("restart {name}")),
            9 => once(pick(rng, &["cleanup", "refresh"]).to_owned()),
            10 => once(format!("{} {outer}", pick(rng, &["cleanup", "refresh"]))),
            11 => until(format!("maintenance {node}"), format!("unmaintenance {node}")),
            12 => until("property maintenance-mode=true".into(), "property maintenance-mode=false".into()),
            _ => until(format!("standby {node}"), format!("unstandby {node}")),
        })
    }

    /// A change of resources or constraints.
    fn edit(&mut self) -> Option<Episode> {
        let (rng, layout, serial) = (&mut self.rng, &mut self.layout, self.serial);
        let (unit, node) = (rng.choice(&layout.units)?.clone(), pick(rng, &self.nodes));
        let (outer, member, new) = (&unit.name, pick(rng, &unit.members), format!("new{serial}"));
        Some(match rng.u8(..17) {
            0 | 1 => once(format!("set {member} config=v{serial}")),
            2 => once(format!("set {member} tuning=v{serial}")),
            3 => until(
                format!("set {member} config=bad{}", pick(rng, &[1, 6])),
                format!("set {member} config=good"),
            ),
            4 => once(format!("meta {member} migration-threshold={}", rng.u8(1..4))),
            5 => once(format!("default {}", stickiness(rng))),
            6 | 7 => once(layout.add_constraint(rng)?),
            8 => once(format!(
                "unconstrain {}",
                layout.constraints.remove(rng.choice(0..layout.constraints.len())?)
            )),
            9..12 if !unit.takes_scores() => return None,
            // pcs would replace the constraint of a move or ban too.
            9 if !self.undo.contains(&vec![format!("clear {outer}")]) => {
                let (finite, line) = (score(rng), format!("location {outer}-{node} {outer} {node}"));
                until(
                    format!("{line} {}", pick(rng, &[&finite, "123456", "-INFINITY"])),
                    format!("{line} {}", score(rng)),
                )
            }
            10 | 11 if unit.is_clone() => {
                once(format!("clone-max {outer} {}", rng.usize(1..=self.nodes.len())))
            }
            10 | 11 if outer == "web" => until(format!("append {new} web"), format!("remove {new}")),
            12..15 if outer == "web" => {
                let insert = format!("insert web {new} {} {member}", pick(rng, &["--before", "--after"]));
                (vec![format!("add {new}"), insert], vec![format!("extract web {new}")])
            }
            15 => {
                layout.units.push(Unit::new(&new, &[&new]));
                once(format!("add {new}"))
            }
            16 if layout.units.len() > 1 => {
                let names = |text: &String| unit.members.iter().chain([outer]).any(|it| text.contains(it));
                layout.units.retain(|it| it.name != *outer);
                layout.constraints.retain(|it| !names(it));
                self.undo.retain(|steps| !steps.iter().any(names));
                once(format!("remove {outer}"))
            }
            _ => return None,
        })
    }

    /// A failure of a service or its agent, or a change by hand.
    fn resource_fault(&mut self, last: &Outcome, online: &[String]) -> Option<Episode> {
        let rng = &mut self.rng;
        let among = if rng.u8(..5) == 0 { &last.promoted } else { &last.running };
        let instance = rng.choice(among)?;
        let ((name, node), other) = (parts(instance), pick(rng, online));
        let outer = &self.layout.units.iter().find(|unit| unit.members.iter().any(|it| it == name))?.name;
        let (dies, cleanup) = (format!("by-hand {node} {name} stopped"), format!("cleanup {outer}"));
        let (fails, is_promoted) =
            (format!("break {node} {name} monitor once 1"), last.promoted.contains(instance));
        let appears = format!("by-hand {other} {name} started");
        let is_free = !last.running.contains(&format!("{name}@{other}"));
        Some(match rng.u8(..14) {
            0..3 => once(dies),
            3 | 4 => until(fails, cleanup),
            5..8 => {
                let place = pick(rng, &[node, node, &other]);
                let repair = vec![format!("repair {place} {name} start"), cleanup];
                // Whether Pacemaker 2.1.5 stops the other instances after a 6 depends on their numbers.
                let code = pick(rng, &[1, 1, 1, 5, if is_cloned(name) { 5 } else { 6 }]);
                let fault = format!("break {place} {name} start always {code}");
                (vec![fault, pick(rng, &[dies, format!("restart {outer}")])], repair)
            }
            8 if online.len() == self.nodes.len() => {
                let cause = pick(rng, &[fails, format!("set {name} config=v{}", self.serial)]);
                (vec![format!("break {node} {name} stop once 1"), cause], Vec::new())
            }
            9 | 10 if is_promoted => until(format!("by-hand {node} {name} started"), cleanup),
            11..14 if is_promoted => {
                let fault = format!("break {node} {name} {} once 1", pick(rng, &["promote", "demote"]));
                (vec![fault, format!("set {name} config=v{}", self.serial)], vec![cleanup])
            }
            9 | 10 if is_free => (vec![appears, format!("refresh {outer}")], Vec::new()),
            11 if is_free && !is_cloned(name) => {
                let [begin, end] = [true, false].map(|it| format!("property maintenance-mode={it}"));
                (vec![begin, dies, appears, format!("refresh {outer}"), end], Vec::new())
            }
            _ => return None,
        })
    }

    fn node_fault(&mut self, online: &[String]) -> Option<Episode> {
        let (rng, is_whole) = (&mut self.rng, online.len() == self.nodes.len());
        let node = rng.choice(online).filter(|_| online.len() > 1)?;
        Some(match rng.u8(..13) {
            0..3 => once(format!("crash {node}")),
            3 | 4 => once(format!("stop {node}")),
            5..8 => (vec![format!("shutdown {node}"), format!("start {node}")], Vec::new()),
            8 if is_whole => once(format!("fence {node}")),
            9 if is_whole => once(format!("kill-daemon {node}")),
            // In a pair, chance would decide which node is fenced.
            10 if online.len() == 3 => once(format!("isolate {node}")),
            11 | 12 if is_whole => {
                let mut steps = vec!["device power fail".to_owned(), format!("crash {node}")];
                steps.extend(
                    pick(rng, &[None, Some("confirm"), Some("start")]).map(|it| format!("{it} {node}")),
                );
                steps.push("device power work".to_owned());
                (steps, Vec::new())
            }
            _ => return None,
        })
    }
}
