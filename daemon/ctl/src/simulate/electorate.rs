//! Who would have a quorum without some of the nodes: the rule's own machine, from where the cluster stands.
//!
//! The running cluster tells its votes, its rule, and what it expects by now. For nodes in a file the configuration tells them, if
//! it is of the same nodes; else each has one vote. What was taken for true is said beside the answer. Deliberately not here: time,
//! as in the window of `last_man_standing`.

use std::fmt;
use std::path::Path;

use ringbeat_cluster::membership::choice::bits;
use ringbeat_cluster::quorum::{self, Input, Quorum, Rule, Said, Standing, TieBreaker, Voters};
use ringbeat_config::Config;
use ringbeat_control::{ChangeStage, QuorumReport};
use ringbeat_policy::desired::Properties;
use ringbeat_policy::status::{NodeState, Status};
use serde::Serialize;

use crate::failure::Failure;

/// The votes of a cluster, and how it stands.
#[derive(Clone, Debug)]
pub(super) struct Electorate {
    /// All nodes with their slots, witnesses among them.
    nodes: Vec<(String, u8)>,
    voters: Voters,
    rule: Rule,
    /// Those that are to take the place of the voters: until then a majority of both is needed.
    incoming: Option<Voters>,
    /// Who takes part now.
    members: u64,
    /// What each of them says of itself.
    standing: Standing,
    /// The quorum device gives them its votes, and goes on to.
    is_backed: bool,
    /// The sole survivor, if there is one now.
    survivor: u64,
    /// The slot of the one of two nodes that has the tie-breaking vote.
    tie_breaker: Option<u8>,
    /// One of two nodes takes over from a peer that is only lost.
    is_availability_first: bool,
    assumed: Option<String>,
}

/// What the rule says of those who are left.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Judgement {
    pub(super) quorate: bool,
    /// Whether they have more than half of all votes: only then is there a lease.
    pub(super) majority: bool,
    /// That majority rests on the tie-breaking vote of two nodes.
    #[serde(skip)]
    pub(super) breaks_tie: bool,
    why: String,
    votes: u32,
    needed: u32,
    expected: u32,
    /// What was taken for true, as no cluster was asked.
    assumed: Option<String>,
}

impl Electorate {
    /// Of the running cluster. What its daemon does not tell of the rule, as who breaks a tie, the configuration does.
    pub(super) fn of_cluster(report: &QuorumReport, config: &Config) -> Self {
        let has = |flag: &str| report.flags.iter().any(|known| known == flag);
        let written = config.quorum();
        let breaker = || written.auto_tie_breaker.clone().unwrap_or(TieBreaker::Lowest);
        let rule = Rule {
            two_node: has("2Node"),
            wait_for_all: Some(has("WaitForAll")),
            last_man_standing: has("LastManStanding"),
            auto_tie_breaker: has("AutoTieBreaker").then(breaker),
            allow_downscale: has("AllowDownscale"),
            device: written.device.filter(|_| has("Qdevice")),
            ..written.clone()
        };
        let slot = |id: u8| id.saturating_sub(1);
        let votes = |votes: u32| u8::try_from(votes).unwrap_or(u8::MAX);
        let voters = Voters::new(report.nodes.iter().map(|node| (slot(node.id), votes(node.votes))));
        let here = report.nodes.iter().filter(|node| node.member);
        let members = here.fold(0u64, |set, node| set | bit(slot(node.id)));
        let survivor = report.nodes.iter().find(|node| report.survivor.as_ref() == Some(&node.name));
        let tie_breaker = report.nodes.iter().find(|node| report.tie_breaker.as_ref() == Some(&node.name));
        let is_joint = report.change.as_ref().is_some_and(|change| change.stage == ChangeStage::Joint);
        Self {
            nodes: report.nodes.iter().map(|node| (node.name.clone(), slot(node.id))).collect(),
            is_backed: report.total_votes > voters.of(members),
            survivor: survivor.map_or(0, |node| bit(slot(node.id))),
            tie_breaker: tie_breaker.map(|node| slot(node.id)),
            is_availability_first: false,
            voters,
            rule,
            incoming: is_joint.then(|| config.voters()),
            members,
            standing: Standing {
                expected: report.expected_votes,
                quorate: report.quorate,
                complete: report.quorate,
            },
            assumed: None,
        }
    }

    /// Of the nodes of a file; none if the configuration is of others.
    pub(super) fn of_config(config: &Config, path: &Path, status: &Status) -> Option<Self> {
        let holders: Vec<&str> =
            config.nodes().iter().filter(|node| !node.witness()).map(|node| node.name()).collect();
        let is_same = holders.len() == status.nodes.len()
            && status.nodes.iter().all(|node| holders.contains(&node.name.as_str()));
        let nodes = config.nodes().iter().map(|node| (node.name().to_owned(), node.slot())).collect();
        let assumed = format!("the votes and quorum settings of {}", path.display());
        is_same.then(|| Self::of_file(status, nodes, config.voters(), config.quorum().clone(), assumed))
    }

    /// Of nodes that nobody knows more of.
    pub(super) fn unknown(status: &Status) -> Self {
        let slot = |at: usize| u8::try_from(at).unwrap_or(u8::MAX);
        let nodes: Vec<(String, u8)> =
            status.nodes.iter().enumerate().map(|(at, node)| (node.name.clone(), slot(at))).collect();
        let voters = Voters::new(nodes.iter().map(|(_, slot)| (*slot, 1)));
        let rule = Rule { two_node: status.pair, ..Rule::default() };
        let enough = if status.pair { "either of two nodes" } else { "more than half" };
        let assumed = format!("one vote for each node, no witness, and {enough} is enough");
        Self::of_file(status, nodes, voters, rule, assumed)
    }

    /// All that are not said to be away are together, witnesses too.
    fn of_file(
        status: &Status,
        nodes: Vec<(String, u8)>,
        voters: Voters,
        rule: Rule,
        assumed: String,
    ) -> Self {
        let is_here = |state: NodeState| matches!(state, NodeState::Online | NodeState::Pending);
        let is_away =
            |name: &String| status.nodes.iter().any(|node| node.name == *name && !is_here(node.state));
        let here = nodes.iter().filter(|(name, _)| !is_away(name));
        let members = here.fold(0u64, |set, (_, slot)| set | bit(*slot));
        let standing =
            Standing { expected: rule.expected(&voters), quorate: status.quorate, complete: status.quorate };
        let (is_backed, assumed) = (rule.device.is_some(), Some(assumed));
        let (survivor, is_availability_first) = (0, false);
        Self {
            nodes,
            voters,
            rule,
            incoming: None,
            members,
            standing,
            is_backed,
            survivor,
            tie_breaker: None,
            is_availability_first,
            assumed,
        }
    }

    /// The same under these cluster options.
    pub(super) fn under(self, cluster: &Properties) -> Self {
        Self { is_availability_first: cluster.is_availability_first(self.rule.two_node), ..self }
    }

    /// Who is the sole survivor once these nodes are gone.
    fn survivor_after(&self, lost: u64, left: u64) -> u64 {
        let ended = left | if self.is_availability_first { lost } else { 0 };
        let outlives = |slot: &u8| self.voters.partner_of(*slot).is_some_and(|other| ended & bit(other) != 0);
        bits(self.members).filter(outlives).fold(self.survivor, |set, slot| set | bit(slot))
    }

    /// The nodes of these names.
    pub(super) fn slots(&self, names: &[String]) -> Result<u64, Failure> {
        let mut slots = 0u64;
        for name in names {
            let found = self.nodes.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
            let Some((_, slot)) = found else {
                let known = self.nodes.iter().map(|(known, _)| known.clone()).collect();
                return Err(Failure::NoSuchNode { name: name.clone(), known });
            };
            slots |= bit(*slot);
        }
        Ok(slots)
    }

    /// What is said once some are lost, and then others have left in good order.
    pub(super) fn without(&self, lost: u64, left: u64) -> Judgement {
        let rest = self.members & !lost & !left;
        // All of them say the same: the first speaks.
        let own = bits(rest).next().unwrap_or_default();
        let config = quorum::Config { own, voters: self.voters, rule: self.rule.clone(), tracked: 0 };
        let mut machine = Quorum::new(config);
        if let Some(incoming) = self.incoming {
            machine.join(incoming);
        }
        machine.take_over(Said { epoch: 1, members: self.members, standing: self.standing }, 0);
        self.agree(&mut machine);
        machine.handle(Input::View { epoch: 2, members: self.members & !lost }, 0);
        self.agree(&mut machine);
        if left != 0 {
            bits(left).for_each(|slot| machine.handle(Input::Left { slot }, 0));
            self.agree(&mut machine);
            machine.handle(Input::View { epoch: 3, members: rest }, 0);
            self.agree(&mut machine);
        }
        machine.set_survivors(self.survivor_after(lost, left), rest);
        machine.set_tie_vote(self.tie_breaker == Some(own));
        let verdict = *machine.verdict();
        let (quorate, why) = if rest == 0 {
            (false, "no node is left".to_owned())
        } else if !self.standing.quorate {
            // Fewer nodes bring none.
            (false, "there is no quorum now".to_owned())
        } else {
            (verdict.quorate, verdict.why.to_string())
        };
        Judgement {
            quorate,
            majority: verdict.majority,
            breaks_tie: machine.rests_on_tie_vote(rest),
            why,
            votes: verdict.votes,
            needed: verdict.needed,
            expected: verdict.expected,
            assumed: self.assumed.clone(),
        }
    }

    /// The quorum device answers, and all members stand as this one does.
    fn agree(&self, machine: &mut Quorum) {
        if self.is_backed {
            let epoch = machine.own().epoch;
            machine.handle(Input::Device { epoch, votes: true }, 0);
        }
        let said = *machine.own();
        bits(said.members).for_each(|slot| machine.handle(Input::Said { slot, said }, 0));
    }
}

/// A set of one slot; an empty one for a slot that no node can have.
fn bit(slot: u8) -> u64 {
    1u64.checked_shl(slot.into()).unwrap_or(0)
}

impl fmt::Display for Judgement {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { why, votes, needed, expected, .. } = self;
        let word = if self.quorate { "yes" } else { "no" };
        writeln!(
            out,
            "quorum of the remaining nodes: {word}, {why} ({votes} of {expected} votes, {needed} \
             needed)"
        )?;
        self.assumed.iter().try_for_each(|assumed| writeln!(out, "assumed: {assumed}"))
    }
}

#[cfg(test)]
mod tests {
    use ringbeat_control::QuorumNode;
    use ringbeat_policy::scene::beginning;

    use super::*;

    /// Nodes with a vote each; the last one may be a witness.
    fn config(quorum: &str, nodes: u8, has_witness: bool) -> Config {
        let mut text = format!(
            "[cluster]\nname = \"test\"\n{quorum}\n[[link]]\nid = 0\ninterface = \"hb0\"\nnetwork = \"10.77.0.0/24\"\n"
        );
        for id in 1..=nodes {
            let witness = has_witness && id == nodes;
            text.push_str(&format!(
                "[[node]]\nid = {id}\nname = \"n{id}\"\naddresses = [\"10.77.0.{id}\"]\nwitness = {witness}\n"
            ));
        }
        Config::parse(&text, "ringbeat.toml", Some("n1")).expect("a good file")
    }

    /// A quorate cluster under this configuration of which so many are there, the first ones.
    fn running(config: &Config, here: u8, flags: &[&str], expected_votes: u32) -> Electorate {
        let nodes = config.nodes().iter().map(|node| QuorumNode {
            id: node.id(),
            name: node.name().to_owned(),
            votes: node.votes().into(),
            witness: node.witness(),
            member: node.id() <= here,
        });
        let device = config.quorum().device.map_or(0, |device| device.votes);
        let report = QuorumReport {
            quorate: true,
            expected_votes,
            total_votes: u32::from(here) + device,
            flags: flags.iter().map(|flag| (*flag).to_owned()).collect(),
            nodes: nodes.collect(),
            ..QuorumReport::default()
        };
        Electorate::of_cluster(&report, config)
    }

    /// Whether those who are left have a quorum, and whether they have a majority.
    fn without(electorate: &Electorate, lost: &[&str], left: &[&str]) -> (bool, bool) {
        let slots = |names: &[&str]| {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            electorate.slots(&names).expect("they are there")
        };
        let judged = electorate.without(slots(lost), slots(left));
        (judged.quorate, judged.majority)
    }

    #[test]
    fn a_witness_has_the_third_vote() {
        let config = config("", 3, true);
        let cluster = running(&config, 3, &["Quorate"], 3);
        assert_eq!(without(&cluster, &["n1"], &[]), (true, true));
        assert_eq!(without(&cluster, &["n3"], &[]), (true, true));
        assert_eq!(without(&cluster, &["n1", "N3"], &[]), (false, false));
        assert_eq!(without(&cluster, &["n1"], &["n2"]), (false, false), "the witness alone");
        assert_eq!(without(&cluster, &["n1", "n2", "n3"], &[]), (false, false));
        // The same of a file that names the two that can run something, and of one that says nothing of votes.
        let status = beginning(["n1", "n2"]);
        let known = Electorate::of_config(&config, Path::new("a.toml"), &status).expect("the same nodes");
        assert_eq!(without(&known, &["n1"], &[]), (true, true));
        assert!(Electorate::of_config(&config, Path::new("a.toml"), &beginning(["n1", "n9"])).is_none());
        let unknown = Electorate::unknown(&status);
        assert_eq!(without(&unknown, &["n1"], &[]), (false, false));
        assert!(unknown.without(1, 0).to_string().contains("\nassumed: one vote for each node, no witness"));
        let pair = Electorate::unknown(&Status { pair: true, ..status });
        assert_eq!(without(&pair, &["n1"], &[]), (true, false));
    }

    #[test]
    fn the_rule_in_force_decides() {
        let pair = running(&config("[quorum]\ntwo_node = true", 2, false), 2, &["2Node", "WaitForAll"], 2);
        assert_eq!(without(&pair, &["n1"], &[]), (true, false));
        assert_eq!(without(&pair, &[], &["n2"]), (true, true), "the sole survivor");
        let options =
            Properties { stonith_enabled: false, availability_first: Some(true), ..Properties::default() };
        assert_eq!(without(&pair.under(&options), &["n1"], &[]), (true, true));

        let tie = running(&config("[quorum]\nauto_tie_breaker = true", 4, false), 4, &["AutoTieBreaker"], 4);
        assert_eq!(without(&tie, &["n3", "n4"], &[]), (true, false));
        assert_eq!(without(&tie, &["n1", "n2"], &[]), (false, false));

        // Two of five are gone, and three are expected by now.
        let last = config("[quorum]\nlast_man_standing = true", 5, false);
        assert_eq!(
            without(&running(&last, 3, &["LastManStanding"], 3), &["n3"], &[]),
            (true, false),
            "two of three"
        );
        assert_eq!(
            without(&running(&last, 3, &["LastManStanding"], 5), &["n3"], &[]),
            (false, false),
            "its window is not over"
        );
        // The daemon knows better than a file that was changed since.
        let changed = running(&config("[quorum]\ntwo_node = true", 2, false), 2, &[], 2);
        assert_eq!(without(&changed, &["n1"], &[]), (false, false));

        let device = running(&config("[quorum.device]\nvotes = 1", 2, false), 2, &["Qdevice"], 3);
        assert_eq!(without(&device, &["n1"], &[]), (true, false));
    }

    #[test]
    fn who_leaves_in_order_may_be_expected_no_more() {
        let rule = "[quorum]\nallow_downscale = true\nexpected_votes = 2";
        let cluster = running(&config(rule, 4, false), 4, &["AllowDownscale"], 4);
        assert_eq!(without(&cluster, &[], &["n3", "n4"]), (true, false));
        assert_eq!(without(&cluster, &["n3", "n4"], &[]), (false, false));
    }

    #[test]
    fn fewer_nodes_bring_no_quorum() {
        let mut cluster = running(&config("", 3, false), 3, &[], 3);
        cluster.standing = Standing { quorate: false, complete: false, ..cluster.standing };
        let judged = cluster.without(1, 0);
        assert_eq!((judged.quorate, judged.why.as_str()), (false, "there is no quorum now"));
    }
}
