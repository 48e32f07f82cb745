//! The transition graph: steps, and what each waits for.
//!
//! Edges that safety asks for (nothing starts before its former place is stopped or fenced) are firm. Those that users
//! ask for can contradict one another; a circle is broken by leaving out one of those in it, and a remark says so.

use std::collections::{BTreeMap, BTreeSet};

use super::plan::{Motive, Step, Task};

pub(super) type StepId = usize;

/// Steps in the order in which they were thought of.
#[derive(Default)]
pub(super) struct Graph {
    steps: Vec<Step>,
    /// For each step those that it waits for; the number of the constraint that says so, if it is not firm.
    edges: Vec<BTreeMap<StepId, Option<usize>>>,
}

impl Graph {
    pub(super) fn add(&mut self, step: Step) -> StepId {
        self.steps.push(step);
        self.edges.push(BTreeMap::new());
        self.steps.len() - 1
    }

    pub(super) fn task(&self, step: StepId) -> Task {
        self.steps[step].task
    }

    pub(super) fn node(&self, step: StepId) -> &str {
        &self.steps[step].node
    }

    /// `then` waits for `first`, whatever else is wanted.
    pub(super) fn firm(&mut self, first: StepId, then: StepId) {
        if first != then {
            self.edges[then].insert(first, None);
        }
    }

    /// The same, but a node is fenced without waiting for anybody.
    pub(super) fn firm_unless_fence(&mut self, first: StepId, then: StepId) {
        if self.task(then) != Task::Fence {
            self.firm(first, then);
        }
    }

    pub(super) fn set_motive(&mut self, step: StepId, motive: Motive) {
        self.steps[step].motive = motive;
    }

    pub(super) fn set_in_flight(&mut self, step: StepId) {
        self.steps[step].in_flight = true;
    }

    pub(super) fn set_preferred(&mut self, step: StepId) {
        self.steps[step].is_preferred = true;
    }

    pub(super) fn set_stays_off(&mut self, step: StepId) {
        self.steps[step].stays_off = true;
    }

    /// `then` waits for `first`, if that is possible.
    pub(super) fn wish(&mut self, first: StepId, then: StepId, constraint: usize) {
        if first != then {
            self.edges[then].entry(first).or_insert(Some(constraint));
        }
    }

    /// A wish that gives way to all edges so far.
    pub(super) fn wish_unless_reversed(&mut self, first: StepId, then: StepId) {
        let (mut open, mut earlier) = (vec![first], BTreeSet::new());
        while let Some(step) = open.pop() {
            open.extend(self.edges[step].keys().filter(|it| earlier.insert(**it)));
        }
        if !earlier.contains(&then) {
            self.wish(first, then, usize::MAX);
        }
    }

    /// The steps in an order in which they can be done, and the constraints that had to give way.
    ///
    /// `apart` are pairs of steps that must not run at once, whichever goes first.
    pub(super) fn sorted(mut self, apart: &[(StepId, StepId)]) -> (Vec<Step>, BTreeSet<usize>) {
        let mut broken = BTreeSet::new();
        let mut order: Vec<StepId> = Vec::with_capacity(self.steps.len());
        let mut place = vec![None; self.steps.len()];
        let mut waits: Vec<usize> = self.edges.iter().map(BTreeMap::len).collect();
        let mut followers: Vec<Vec<StepId>> = vec![Vec::new(); self.steps.len()];
        for (then, edges) in self.edges.iter().enumerate() {
            for first in edges.keys() {
                followers[*first].push(then);
            }
        }
        let mut ready: BTreeSet<StepId> = (0..self.steps.len()).filter(|step| waits[*step] == 0).collect();
        while order.len() < self.steps.len() {
            let Some(step) = ready.pop_first() else {
                let wish = self.wish_in_a_circle(&place);
                debug_assert!(wish.is_some(), "a circle of firm edges: {:?} {:?}", self.steps, self.edges);
                // To do nothing of it is safe.
                let Some((then, first, constraint)) = wish else { break };
                broken.insert(constraint);
                self.edges[then].remove(&first);
                followers[first].retain(|other| *other != then);
                waits[then] -= 1;
                ready.extend((waits[then] == 0).then_some(then));
                continue;
            };
            place[step] = Some(order.len());
            order.push(step);
            for then in &followers[step] {
                waits[*then] -= 1;
                if waits[*then] == 0 {
                    ready.insert(*then);
                }
            }
        }
        for (one, two) in apart {
            if let (Some(first), Some(second)) = (place[*one], place[*two]) {
                let (first, then) = if first < second { (*one, *two) } else { (*two, *one) };
                self.edges[then].entry(first).or_insert(None);
            }
        }
        let number = |step: &StepId| place[*step].and_then(|place| u32::try_from(place).ok());
        let steps = order.iter().map(|step| {
            let mut after: Vec<u32> = self.edges[*step].keys().filter_map(number).collect();
            after.sort_unstable();
            Step { after, ..self.steps[*step].clone() }
        });
        (steps.collect(), broken)
    }

    /// Each step without a place waits for another such one, so going back from any leads into a circle. Of that the oldest step that
    /// waits by a wish, for which one, and the constraint. What only hangs on the circle keeps its order.
    fn wish_in_a_circle(&self, place: &[Option<usize>]) -> Option<(StepId, StepId, usize)> {
        let (mut path, mut met) = (Vec::new(), BTreeMap::new());
        let mut then = place.iter().position(Option::is_none)?;
        while *met.entry(then).or_insert(path.len()) == path.len() {
            let (first, wish) = self.edges[then].iter().find(|(first, _)| place[**first].is_none())?;
            path.push(wish.map(|constraint| (then, *first, constraint)));
            then = *first;
        }
        path.drain(met[&then]..).flatten().min()
    }
}

#[cfg(test)]
mod tests {
    use super::{Graph, Step, Task};

    fn step(node: &str) -> Step {
        Step {
            task: Task::Fence,
            resource: None,
            copy: None,
            node: node.to_string(),
            after: Vec::new(),
            in_flight: false,
            is_preferred: false,
            stays_off: false,
            reason: String::new(),
            motive: super::Motive::Other,
        }
    }

    #[test]
    fn wishes_give_way_and_firm_edges_do_not() {
        let mut graph = Graph::default();
        let [a, b, c] = ["a", "b", "c"].map(|node| graph.add(step(node)));
        graph.firm(b, a);
        graph.wish(a, c, 7);
        graph.wish(c, b, 8);
        let (steps, broken) = graph.sorted(&[]);
        let order: Vec<&str> = steps.iter().map(|step| step.node.as_str()).collect();
        assert_eq!(order, ["b", "a", "c"]);
        assert_eq!(broken.into_iter().collect::<Vec<_>>(), [8]);
        assert_eq!(steps[1].after, [0]);
        assert_eq!(steps[2].after, [1]);
    }
}
