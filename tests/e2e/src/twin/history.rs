//! What a story has configured and done up to one step.

use std::collections::BTreeSet;

use super::story::{Outcome, Step, Story, is_cloned, parts, words};

pub(super) struct History<'a> {
    story: &'a Story,
    /// The setup lines and then the actions, including the present one.
    lines: Vec<Vec<&'a str>>,
    /// The steps before the present one.
    pub(super) earlier: &'a [Step],
    pub(super) action: Vec<&'a str>,
    pub(super) before: Outcome,
}

impl<'a> History<'a> {
    pub(super) fn new(story: &'a Story, index: usize) -> Self {
        let actions = story.steps[..=index].iter().map(|it| &it.action);
        let earlier = &story.steps[..index];
        Self {
            lines: story.setup.iter().chain(actions).map(|it| words(it)).collect(),
            earlier,
            story,
            action: words(&story.steps[index].action),
            before: earlier.last().map(|it| it.outcome.clone()).unwrap_or_default(),
        }
    }

    /// Whether a line begins with `begin`, and no later one with `end`.
    pub(super) fn is_between(&self, begin: &[&str], end: &[&str]) -> bool {
        let last = |start: &[&str]| self.lines.iter().rposition(|it| it.starts_with(start));
        last(begin) > last(end)
    }

    pub(super) fn has(&self, start: &[&str]) -> bool {
        self.lines.iter().any(|it| it.starts_with(start))
    }

    /// The resources in a group or clone, or the resource itself.
    pub(super) fn members(&self, name: &'a str) -> BTreeSet<&'a str> {
        let mut found = BTreeSet::from([name]);
        for line in &self.lines {
            match line[..] {
                ["group", it, ref members @ ..] if it == name => found = members.iter().copied().collect(),
                ["clone", it, of, ..] if it == name => found = self.members(of),
                ["append", new, it] | ["insert", it, new, ..] if it == name => drop(found.insert(new)),
                ["extract", _, old] | ["remove", old] if old != name => drop(found.remove(old)),
                _ => {}
            }
        }
        found
    }

    /// The resources that one is ordered after by mandatory constraints, directly or not.
    pub(super) fn dependencies(&self, resource: &str) -> BTreeSet<&'a str> {
        let mut found = BTreeSet::new();
        for line in &self.lines {
            if let ["order", id, _, first, then, "Mandatory"] = line[..]
                && self.is_between(&["order", id], &["unconstrain", id])
                && self.members(then).contains(resource)
            {
                for member in self.members(first) {
                    found.extend(self.dependencies(member).into_iter().chain([member]));
                }
            }
        }
        found
    }

    /// Whether a resource is ordered after a promotion, directly or not.
    pub(super) fn needs_promoted(&self, resource: &str) -> bool {
        let chain = self.dependencies(resource);
        let is_in_chain = |name: &&str| *name == resource || chain.contains(name);
        self.lines.iter().any(|it| matches!(it[..], ["order", _, "promote", _, then, "Mandatory"] if self.members(then).iter().any(is_in_chain)))
    }

    /// Whether one of two nodes was lost, and is neither fenced nor back.
    pub(super) fn has_unfenced_peer(&self) -> bool {
        let is_settled =
            |it: &&Step| !it.outcome.fenced.is_empty() || matches!(words(&it.action)[0], "start" | "confirm");
        let mut since = self.earlier.iter().rev().take_while(|it| !is_settled(it));
        self.story.nodes == 2 && since.any(|it| it.action.starts_with("crash"))
    }

    pub(super) fn follows_clone(&self, resource: &str) -> bool {
        self.dependencies(resource).into_iter().any(is_cloned)
    }

    /// The resource and node of each fault that no cleanup has followed. A lasting one can strike again.
    pub(super) fn faults(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let faults = self.lines.iter().enumerate().filter(|(index, line)| {
            matches!(line[0], "break" | "by-hand")
                && (line.contains(&"always") || !self.is_cleaned(line[2], *index))
        });
        faults.map(|(_, line)| (line[2], line[1]))
    }

    fn is_cleaned(&self, resource: &str, since: usize) -> bool {
        let mut cleanups = self.lines[since..self.lines.len() - 1]
            .iter()
            .filter(|it| matches!(it[0], "cleanup" | "refresh"));
        cleanups.any(|it| it.get(1).is_none_or(|name| self.members(name).contains(resource)))
    }

    /// A resource and all that groups and constraints tie to it.
    pub(super) fn related(&self, resource: &'a str) -> BTreeSet<&'a str> {
        let mut found = BTreeSet::from([resource]);
        for line in self.lines.iter().cycle().take(self.lines.len().pow(2)) {
            let tied = match line[..] {
                ["group", name, ..] => self.members(name),
                ["colocation", _, one, _, other, _] | ["order", _, _, one, other, _] => {
                    &self.members(one) | &self.members(other)
                }
                _ => continue,
            };
            if !tied.is_disjoint(&found) {
                found.extend(tied);
            }
        }
        found
    }

    /// The nodes that are online after the present action, unless it gets one fenced.
    pub(super) fn online(&self) -> BTreeSet<String> {
        let mut online: BTreeSet<String> = (1..=self.story.nodes).map(|id| format!("n{id}")).collect();
        let steps = self.earlier.iter().map(|it| (words(&it.action), Some(&it.outcome.fenced)));
        for (action, fenced) in steps.chain([(self.action.clone(), None)]) {
            match action[..] {
                ["start", node] => drop(online.insert(node.to_owned())),
                ["stop" | "shutdown" | "crash", node] => drop(online.remove(node)),
                _ => {}
            }
            online.retain(|node| fenced.is_none_or(|it| !it.contains(node)));
        }
        online
    }

    pub(super) fn has_quorum(&self) -> bool {
        self.online().len() + 1 >= self.story.nodes.into()
    }

    /// Whether the cluster has to leave a resource on a node alone.
    pub(super) fn is_unmanaged(&self, resource: &str, node: &str) -> bool {
        let mut names = self.lines.iter().filter(|it| it[0] == "unmanage").map(|it| it[1]);
        names.any(|it| {
            self.members(it).contains(resource) && self.is_between(&["unmanage", it], &["manage", it])
        }) || self.is_between(&["maintenance", node], &["unmaintenance", node])
            || self
                .is_between(&["property", "maintenance-mode=true"], &["property", "maintenance-mode=false"])
    }

    /// Whether a resource had a fault while it was unmanaged.
    pub(super) fn has_changed_unmanaged(&self, resource: &str) -> bool {
        (0..self.earlier.len()).map(|index| Self::new(self.story, index)).any(|then| {
            matches!(then.action[..], ["by-hand" | "break", node, it, ..] if it == resource && then.is_unmanaged(it, node))
        })
    }

    /// Whether a resource is colocated with the promoted role.
    pub(super) fn follows_promoted(&self, resource: &str) -> bool {
        let is_it = |line: &Vec<&'a str>| matches!(line[..], ["colocation", _, it, "Promoted", ..] if self.members(it).contains(resource));
        self.lines.iter().any(is_it)
    }

    /// Whether a node ran nothing when it was last lost.
    pub(super) fn was_lost_idle(&self, node: &str) -> bool {
        let is_loss =
            |action: &[&str]| matches!(*action, ["crash" | "isolate" | "kill-daemon", it] if it == node);
        let index = self.earlier.iter().rposition(|it| is_loss(&words(&it.action)));
        let index = if is_loss(&self.action) { Some(self.earlier.len()) } else { index };
        let before = index.and_then(|it| self.earlier[..it].last());
        before.is_some_and(|step| step.outcome.running.iter().all(|it| parts(it).1 != node))
    }
}
