//! Random configurations, and the names that steps can refer to.

use fastrand::Rng;

use super::{floating_ip, story::Story};

/// A resource, group or clone that is inside no other.
#[derive(Clone, Debug)]
pub(super) struct Unit {
    pub(super) name: String,
    pub(super) members: Vec<String>,
}

impl Unit {
    pub(super) fn new(name: &str, members: &[&str]) -> Self {
        Self { name: name.to_owned(), members: members.iter().map(ToString::to_string).collect() }
    }

    pub(super) fn is_clone(&self) -> bool {
        self.name.ends_with("-clone")
    }

    /// Pacemaker 2.1.5 shuffles the instances of a cloned group without end if its nodes have different scores.
    pub(super) fn takes_scores(&self) -> bool {
        !self.is_clone() || self.members.len() == 1
    }
}

#[derive(Debug, Default)]
pub(super) struct Layout {
    /// A constraint makes a unit depend on an earlier one, so there are no cycles.
    pub(super) units: Vec<Unit>,
    /// The names of the constraints that may be removed.
    pub(super) constraints: Vec<String>,
}

pub(super) fn pick<T: Clone>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.usize(..choices.len())].clone()
}

/// Sums of such scores are almost never equal.
pub(super) fn score(rng: &mut Rng) -> String {
    rng.u32(100..9000).to_string()
}

pub(super) fn stickiness(rng: &mut Rng) -> String {
    format!("resource-stickiness={}", pick(rng, &[0, 1501, 40_000, 40_000]))
}

impl Layout {
    /// A story without steps.
    pub(super) fn random(rng: &mut Rng) -> (Self, Story) {
        let (mut layout, nodes) = (Self::default(), pick(rng, &[2, 3, 3]));
        let mut setup = vec![format!("default {}", stickiness(rng)), "device power work".to_owned()];
        if rng.u8(..5) == 0 {
            setup.insert(1, "device dead fail".to_owned());
        }
        let cloned = pick::<&[&str]>(rng, &[&["cache"], &["cache"], &["cache", "queue"]]);
        let units = [
            (Unit::new("cache-clone", cloned), 40),
            (Unit::new("db-clone", &["db"]), 50),
            (Unit::new("web", &["fs", "ip", "app"][rng.usize(..2)..]), 70),
            (Unit::new("mail", &["mail"]), 100),
            (Unit::new("cron", &["cron"]), 40),
        ];
        let scores = |rng: &mut Rng| (0..nodes).map(|_| score(rng)).collect::<Vec<String>>().join(" ");
        for (unit, percent) in units {
            if rng.u8(..100) < percent {
                setup.extend(define(rng, &unit, nodes));
                let scores = if unit.takes_scores() { scores(rng) } else { "0".to_owned() };
                setup.push(format!("scores {} {scores}", unit.name));
                layout.units.push(unit);
            }
        }
        setup.push(format!("scores-by-prefix new {}", scores(rng)));
        for _ in 0..rng.u8(1..6) {
            setup.extend(layout.add_constraint(rng));
        }
        (layout, Story { nodes, setup, steps: Vec::new() })
    }

    /// A colocation or an order, which reads the same as a setup line and as an action.
    pub(super) fn add_constraint(&mut self, rng: &mut Rng) -> Option<String> {
        // Added resources stay free, so that they can join a group.
        let units: Vec<&Unit> = self.units.iter().filter(|it| !it.name.starts_with("new")).collect();
        let index = rng.choice(1..units.len())?;
        let (first, then) = (&units[rng.usize(..index)].name, &units[index].name);
        let is_promoted = first == "db-clone" && rng.u8(..5) > 0;
        let (id, line) = if rng.bool() {
            let (id, role) =
                (format!("{then}-with-{first}"), if is_promoted { "Promoted" } else { "Started" });
            // A group starts before any promotion, and its stickiness then depends on how many members were quick enough.
            let may_repel = !(units[index].is_clone() || is_promoted && then == "web");
            let sign = if rng.u8(..4) == 0 && may_repel { "-" } else { "" };
            // Pacemaker applies a finite aversion to a clone instance by instance, so their numbers would decide.
            let is_tie = sign == "-" && first.ends_with("-clone") && !is_promoted;
            let finite = (!is_tie).then_some(score(rng));
            let score = pick(rng, &[None, None, finite]).unwrap_or_else(|| "INFINITY".to_owned());
            (id.clone(), format!("colocation {id} {then} {role} {first} {sign}{score}"))
        } else {
            let (id, action) =
                (format!("{then}-after-{first}"), if is_promoted { "promote" } else { "start" });
            let kind = pick(rng, &["Mandatory", "Mandatory", "Mandatory", "Optional"]);
            (id.clone(), format!("order {id} {action} {first} {then} {kind}"))
        };
        (!self.constraints.contains(&id)).then(|| {
            self.constraints.push(id);
            line
        })
    }
}

fn define(rng: &mut Rng, unit: &Unit, nodes: u8) -> Vec<String> {
    let mut lines = Vec::new();
    for name in &unit.members {
        let unusual = if name == "db" { "demote" } else { pick(rng, &["stop", "block", "fence", "standby"]) };
        let on_fail = if rng.u8(..6) == 0 { unusual } else { "restart" };
        let meta = pick(rng, &["", "", "", " migration-threshold=1", " migration-threshold=2"]);
        lines.push(format!("resource {name} {on_fail}{meta}"));
    }
    let mut inner = unit.members[0].as_str();
    if unit.members.len() > 1 {
        inner = if unit.is_clone() { "base" } else { &unit.name };
        let mut members = unit.members.clone();
        // It has no agent that steps could break, so the unit does not list it.
        if !unit.is_clone() && rng.u8(..3) > 0 {
            lines.push(format!("resource {}", floating_ip::NAME));
            members.insert(rng.usize(..members.len()), floating_ip::NAME.to_owned());
        }
        lines.push(format!("group {inner} {}", members.join(" ")));
    }
    if unit.is_clone() {
        let (name, instances) =
            (&unit.name, if unit.takes_scores() { pick(rng, &[nodes, nodes, 2]) } else { nodes });
        let (is_promotable, interleave, notify) = (inner == "db", rng.u8(..4) > 0, rng.u8(..3) == 0);
        lines.push(format!(
            "clone {name} {inner} clone-max={instances} promotable={is_promotable} interleave={interleave} notify={notify}"
        ));
    }
    lines
}
