//! Plans `resource move`: where to, and whether the resource would stay there without a constraint.

use ringbeat_policy::desired::{Desired, Location, Role};
use ringbeat_policy::exclusions;
use ringbeat_policy::scene::settle;
use ringbeat_policy::score::Score;
use ringbeat_policy::status::Status;

/// Scores from here on are INFINITY.
const SCORE_LIMIT: i64 = 1_000_000;

/// A resource, group or clone that is to move, in a cluster whose configuration has no earlier move of it.
#[derive(Clone, Copy, Debug)]
pub struct MovePlanner<'a> {
    /// The cluster configuration.
    pub desired: &'a Desired,
    /// What runs now.
    pub status: &'a Status,
    /// The resource, group or clone.
    pub name: &'a str,
    /// Only the promoted role moves.
    pub promoted: bool,
}

impl MovePlanner<'_> {
    /// The nodes that it is on.
    pub fn nodes(&self, status: &Status) -> Vec<String> {
        let names = self.desired.primitives_of(self.name);
        let running =
            status.instances.iter().filter(|it| names.contains(&it.resource) && it.role.is_active());
        let mut nodes: Vec<String> = running
            .filter(|it| !self.promoted || it.role == Role::Promoted)
            .map(|it| it.node.clone())
            .collect();
        nodes.sort();
        nodes.dedup();
        nodes
    }

    /// The node that the planner chooses if the present one is banned.
    pub fn best_target(&self) -> Option<String> {
        let sources = self.nodes(self.status);
        let after = self.settled(sources.iter().map(|node| (node.as_str(), Score::MINUS_INFINITY)));
        self.nodes(&after).into_iter().find(|node| !sources.contains(node))
    }

    /// Whether any constraint could bring it to this node.
    pub fn can_reach(&self, node: &str) -> bool {
        self.arrives(node, Score::INFINITY)
    }

    /// The least score that a constraint needs to bring it to this node, if without one it would leave that node again.
    pub fn needed_score(&self, node: &str) -> Option<Score> {
        let mut arrived = self.settled([(node, Score::INFINITY)]);
        self.pass_on_promotion_score(&mut arrived, node);
        let (_, released) = settle(self.desired, arrived);
        if self.nodes(&released).iter().any(|it| it == node) {
            return None;
        }
        let (mut too_low, mut enough): (i64, i64) = (0, SCORE_LIMIT);
        while enough - too_low > 1 {
            let middle = too_low.midpoint(enough);
            *if self.arrives(node, Score::new(middle)) { &mut enough } else { &mut too_low } = middle;
        }
        Some(Score::new(enough))
    }

    /// What keeps it from this node, even with a constraint for it.
    pub fn obstacle(&self, node: &str) -> String {
        let mut desired: Desired = self.with([(node, Score::INFINITY)]);
        let names = self.desired.primitives_of(self.name);
        // With no other node left, the planner names what keeps it from this one.
        let others = self.status.nodes.iter().filter(|other| other.name != node);
        desired.locations.extend(others.map(|other| self.location(&other.name, Score::MINUS_INFINITY)));
        let mut excluded =
            exclusions(&desired, self.status).into_iter().filter(|(name, _)| names.contains(name));
        if let Some((_, cause)) = excluded.find_map(|(_, causes)| causes.into_iter().find(|it| it.0 == node))
        {
            return cause;
        }
        if self.promoted { "it cannot be promoted there" } else { "it cannot run there" }.to_owned()
    }

    /// Whether it runs nowhere, and would not start by itself.
    pub fn is_stopped(&self) -> bool {
        let whole = Self { promoted: false, ..*self };
        whole.nodes(self.status).is_empty() && whole.nodes(&self.settled([])).is_empty()
    }

    /// Agents give their highest score to whichever instance is promoted.
    fn pass_on_promotion_score(&self, status: &mut Status, node: &str) {
        for name in self.desired.primitives_of(self.name).iter().filter(|_| self.promoted) {
            let scores =
                status.instances.iter().filter(|it| it.resource == *name).filter_map(|it| it.promotion_score);
            let highest = scores.max();
            for instance in status.instances.iter_mut().filter(|it| it.resource == *name && it.node == node) {
                instance.promotion_score = highest;
            }
        }
    }

    fn arrives(&self, node: &str, score: Score) -> bool {
        self.nodes(&self.settled([(node, score)])).iter().any(|it| it == node)
    }

    fn settled<'n>(&self, scores: impl IntoIterator<Item = (&'n str, Score)>) -> Status {
        settle(&self.with(scores), self.status.clone()).1
    }

    fn with<'n>(&self, scores: impl IntoIterator<Item = (&'n str, Score)>) -> Desired {
        let mut desired = self.desired.clone();
        desired.locations.extend(scores.into_iter().map(|(node, score)| self.location(node, score)));
        desired
    }

    fn location(&self, node: &str, score: Score) -> Location {
        Location {
            name: format!("move-{}", self.name),
            resource: self.name.to_owned(),
            node: Some(node.to_owned()),
            score: Some(score),
            role: self.promoted.then_some(Role::Promoted),
            ..Location::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use ringbeat_policy::scene::beginning;

    use super::*;

    #[test]
    fn a_constraint_is_needed_only_against_a_preference() {
        for (more, needed) in [
            ("", None),
            (
                "location = [{ name = 'home', resource = 'web', node = 'n1', score = 100 }]",
                Some(Score::new(102)),
            ),
            (
                "defaults.resource_stickiness = 200\nlocation = [{ name = 'home', resource = 'web', node = 'n1', score = 100 }]",
                None,
            ),
        ] {
            let text = format!(
                "resource = [{{ name = 'web', kind = 'service' }}]\nnode = [{{ name = 'n2', standby = true }}]\n{more}"
            );
            let desired: Desired = toml::from_str(&text).expect("valid");
            let (_, status) = settle(&desired, beginning(["n1", "n2", "n3"]));
            let planner = MovePlanner { desired: &desired, status: &status, name: "web", promoted: false };
            assert_eq!(planner.best_target().as_deref(), Some("n3"));
            assert!(planner.can_reach("n3") && !planner.can_reach("n2"));
            assert_eq!(planner.needed_score("n3"), needed, "{more}");
            assert!(planner.obstacle("n2").contains("standby"), "{}", planner.obstacle("n2"));
            assert!(!planner.is_stopped());
        }
    }
}
