//! Quorum: which view may act for the whole cluster, by the options that Corosync's users know from votequorum(5).
//!
//! The idea in a minute. A plain majority needs no memory: any two have a node in common. Most options give up some
//! of that for staying quorate with fewer nodes, and what they need instead is a memory of who was quorate last. So
//! every node keeps its [`Standing`]: how many votes it expects, whether its view is quorate, whether it has seen
//! all. It tells the others, and each new view is judged by what its members bring. What a quorate member expects
//! counts before what others do, for it knows of changes that they have missed.
//!
//! * `last_man_standing`: each node lowers what it expects once its window is over; the most that any member expects
//!   counts, so it falls when the last one has lowered it, and no node that stood still meanwhile lowers anything
//!   alone.
//! * Where what is expected can be lowered, a view needs more than half of the last quorate one that any member comes
//!   from, too: the others of that one may go on with less than newcomers make up for.
//! * Whoever loses a quorum under a rule that can lower what is expected has to see all nodes again, or a quorate
//!   one, if `wait_for_all` is set: the others may have gone on with less since.
//! * A tie is broken by one certain node. Where that hangs on who was there before the split, only members of one
//!   quorate view can win one.
//! * **A lease never rests on any of this**, but on a majority of the nodes' votes: [`Verdict::majority`], and
//!   [`Verdict::takeover`] for what follows. `docs/reference/quorum.md` says which rules promise a single quorate partition.
//!
//! DEVIATION from votequorum(5): options that do not fit are refused and not turned off; and only views are judged,
//! on which their members have agreed.
//!
//! Deliberately not here: views (membership's), the quorum device itself, the file of `expected_votes_tracking`, and
//! what is done without a quorum.

mod rule;
pub mod scene;
#[cfg(test)]
mod tests;
mod verdict;

use std::collections::VecDeque;

use ringbeat_common::limits::NODES_MAX;

pub use self::rule::{
    DEVICE_SYNC_TIMEOUT_MS, DEVICE_TIMEOUT_MS, Device, Odds, Rule, TieBreaker, Voters, WINDOW_MS,
};
pub use self::verdict::{Takeover, Verdict, Why};
use crate::limits::PAUSE_NS;
use crate::mutation::Mutation;
use crate::slots::bits;

/// What a machine is built for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The own slot.
    pub own: u8,
    /// All nodes.
    pub voters: Voters,
    /// The rule, checked by [`Rule::check`].
    pub rule: Rule,
    /// The most votes that this node ever expected, from its disk; 0 if none are known.
    pub tracked: u32,
}

/// What a node brings into a view.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// The votes that it expects.
    pub expected: u32,
    /// Whether its view is quorate.
    pub quorate: bool,
    /// Whether it has been in a quorate view since it started, and still goes by what it knew then.
    pub complete: bool,
}

impl Standing {
    /// As a word.
    pub const fn to_word(self) -> u64 {
        self.expected as u64 | (self.quorate as u64) << 32 | (self.complete as u64) << 33
    }

    /// From a word; bits that mean nothing are passed over.
    pub const fn from_word(word: u64) -> Self {
        Self { expected: word as u32, quorate: word >> 32 & 1 != 0, complete: word >> 33 & 1 != 0 }
    }
}

/// A standing, and the view in which it is so.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Said {
    /// The view's epoch.
    pub epoch: u64,
    /// Its members.
    pub members: u64,
    /// How the node stands under it.
    pub standing: Standing,
}

/// What goes in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Input {
    /// A view is installed.
    View {
        /// Its epoch.
        epoch: u64,
        /// Its members.
        members: u64,
    },
    /// What another node says of itself; the default for one that has just started.
    Said {
        /// Who.
        slot: u8,
        /// What.
        said: Said,
    },
    /// The quorum device has answered.
    Device {
        /// The epoch of the view that it was asked for; other ones count nothing.
        epoch: u64,
        /// Whether it gives its votes.
        votes: bool,
    },
    /// A member leaves in good order.
    Left {
        /// Who.
        slot: u8,
    },
    /// `next_timeout()` has come.
    Timeout,
}

/// What comes out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Output {
    /// The installed view is judged anew.
    Judged(Verdict),
    /// `expected_votes_tracking`: more votes are expected than ever, to be kept on disk.
    Track {
        /// How many.
        expected: u32,
    },
}

/// What the quorum device has said of a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    /// Nothing yet.
    Asked,
    /// It gives its votes.
    Yes,
    /// It does not, or has not said so again in time.
    No,
}

/// The state machine. See the module, and the crate for the driver's contract.
#[derive(Clone, Debug)]
pub struct Quorum {
    config: Config,
    /// What each node has said last, this one among them, which is under the installed view.
    said: [Said; NODES_MAX],
    /// Members that leave in good order.
    leaving: u64,
    /// Members of the view before that are not in this one. News that they leave may come later than the view without them.
    gone: u64,
    answer: Answer,
    /// Until when the answer counts, or is waited for.
    answer_until_ns: Option<u64>,
    /// When the window of `last_man_standing` is over.
    lower_at_ns: Option<u64>,
    tracked: u32,
    /// Those that are to take the place of the voters: until then a quorum needs a majority of both.
    incoming: Option<Voters>,
    /// Nodes whose vote alone counts as a majority.
    survivors: u64,
    known_survivors: u64,
    /// This node is one of two, and has their tie-breaking vote.
    has_tie_vote: bool,
    /// See [`Self::keep_quorum`].
    kept_epoch: Option<u64>,
    /// See [`Self::confirm_absent`]; it lasts until the members change.
    confirmed_members: Option<u64>,
    verdict: Verdict,
    mutation: Mutation,
    outputs: VecDeque<Output>,
}

impl Quorum {
    /// A machine that knows no view yet.
    pub fn new(config: Config) -> Self {
        Self::mutated(config, Mutation::None)
    }

    /// A machine without one of its clauses, for the tests of the tests.
    #[doc(hidden)]
    pub fn mutated(config: Config, mutation: Mutation) -> Self {
        let tracked = if config.rule.tracks() { config.tracked } else { 0 };
        let expected = config.rule.expected(&config.voters).max(tracked);
        let mut said = [Said::default(); NODES_MAX];
        said[usize::from(config.own)].standing.expected = expected;
        let mut machine = Self {
            said,
            leaving: 0,
            gone: 0,
            answer: Answer::Asked,
            answer_until_ns: None,
            lower_at_ns: None,
            tracked,
            incoming: None,
            survivors: 0,
            known_survivors: 0,
            has_tie_vote: false,
            kept_epoch: None,
            confirmed_members: None,
            verdict: Verdict {
                quorate: false,
                why: Why::NoView,
                votes: 0,
                needed: 0,
                expected,
                majority: false,
            },
            mutation,
            outputs: VecDeque::new(),
            config,
        };
        machine.verdict = machine.judge(0, 0, Answer::Asked);
        machine
    }

    /// Goes on where a daemon before this one stopped in a planned hand-over, under the view that is installed.
    pub fn take_over(&mut self, said: Said, now_ns: u64) {
        *self.own_mut() = said;
        // The members are the same, but what the device has said of them went with that daemon.
        self.answer_until_ns = self.config.rule.device.map(|device| after_ms(now_ns, device.sync_timeout_ms));
        self.handle(Input::View { epoch: said.epoch, members: said.members }, now_ns);
    }

    /// Whatever the rule says, a quorum needs a majority of the present voters and of these from here on.
    pub fn join(&mut self, incoming: Voters) {
        self.incoming = Some(incoming);
        self.judge_anew();
    }

    /// The joint view of a single node stays quorate until the next view, because no majority of the new voters lacks that node.
    pub const fn keep_quorum(&mut self, epoch: u64) {
        self.kept_epoch = Some(epoch);
    }

    /// Whether the installed view is still that one.
    pub fn is_quorum_kept(&self) -> bool {
        self.kept_epoch == Some(self.own().epoch)
    }

    /// The nodes outside `members` are confirmed to be off. That ends `wait_for_all`, and a survivor needs no quorum device.
    pub fn confirm_absent(&mut self, members: u64) {
        if members == self.own().members {
            self.confirmed_members = Some(members);
            self.judge_anew();
        }
    }

    /// The vote of each of `survivors` counts as a majority from here on; `known` are those that may be serving.
    pub fn set_survivors(&mut self, survivors: u64, known: u64) {
        let now = (survivors, known);
        if (self.survivors, self.known_survivors) != now {
            (self.survivors, self.known_survivors) = now;
            self.judge_anew();
        }
    }

    /// With the tie-breaking vote of two nodes, this node's vote counts as a majority, like that of a sole survivor.
    pub fn set_tie_vote(&mut self, has_tie_vote: bool) {
        if std::mem::replace(&mut self.has_tie_vote, has_tie_vote) != has_tie_vote {
            self.judge_anew();
        }
    }

    /// Whether a view of these would have a majority only by the tie-breaking vote.
    pub fn rests_on_tie_vote(&self, members: u64) -> bool {
        self.survivors & members == 0 && self.survivor_among(members).is_some()
    }

    /// A sole survivor that is not among these. It may serve, so they must not.
    pub fn survivor_outside(&self, members: u64) -> Option<u8> {
        bits(self.known_survivors & !members).next().filter(|_| self.survivors & members == 0)
    }

    /// The sole survivor or tie-breaker that a view of these would rest on; none if they have a majority, or while votes change.
    pub fn survivor_among(&self, members: u64) -> Option<u8> {
        let is_needed = !self.config.rule.provisional
            && self.incoming.is_none()
            && !self.config.voters.is_majority(members);
        let tie_breaker = u64::from(self.has_tie_vote) << self.config.own;
        bits((self.survivors | tie_breaker) & members).next().filter(|_| is_needed)
    }

    /// Takes one input.
    pub fn handle(&mut self, input: Input, now_ns: u64) {
        match input {
            Input::View { epoch, members } => self.view(epoch, members, now_ns),
            Input::Said { slot, said } => self.said(slot, said),
            Input::Device { epoch, votes } => self.device(epoch, votes, now_ns),
            Input::Left { slot } => self.left(slot),
            Input::Timeout => self.timeout(now_ns),
        }
    }

    /// The next output, until there is none.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When `Input::Timeout` is wanted.
    pub fn next_timeout(&self) -> Option<u64> {
        [self.answer_until_ns, self.lower_at_ns].into_iter().flatten().min()
    }

    /// What is said of the installed view.
    pub const fn verdict(&self) -> &Verdict {
        &self.verdict
    }

    /// What this node says to the others, and brings into its next view.
    pub fn own(&self) -> &Said {
        &self.said[usize::from(self.config.own)]
    }

    fn own_mut(&mut self) -> &mut Said {
        &mut self.said[usize::from(self.config.own)]
    }

    /// The rule in force.
    pub const fn rule(&self) -> &Rule {
        &self.config.rule
    }

    /// The nodes and their votes.
    pub const fn voters(&self) -> &Voters {
        &self.config.voters
    }

    /// What is in force, by the words of corosync-quorumtool.
    pub fn flags(&self) -> Vec<&'static str> {
        let rule = &self.config.rule;
        let flags = [
            (self.verdict.quorate, "Quorate"),
            (rule.two_node, "2Node"),
            (rule.waits_for_all(), "WaitForAll"),
            (rule.last_man_standing, "LastManStanding"),
            (rule.auto_tie_breaker.is_some(), "AutoTieBreaker"),
            (rule.allow_downscale, "AllowDownscale"),
            (rule.device.is_some(), "Qdevice"),
        ];
        flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, word)| word).collect()
    }

    /// What would be said of a view of these, before the quorum device is asked.
    pub fn would_say(&self, members: u64) -> Verdict {
        self.judge(0, members, Answer::Asked)
    }

    /// What would be said once a member is lost, if the quorum device keeps its answer.
    pub fn after_loss(&self, slot: u8) -> Verdict {
        self.judge(0, self.own().members & !(1 << slot), self.answer)
    }

    fn view(&mut self, epoch: u64, members: u64, now_ns: u64) {
        self.confirmed_members.take_if(|confirmed| *confirmed != members);
        // The same nodes under another view are the same partition to the device.
        if let Some(device) = self.config.rule.device.filter(|_| members != self.own().members) {
            if self.mutation != Mutation::DeviceAnswerKept {
                self.answer = Answer::Asked;
            }
            self.answer_until_ns = Some(after_ms(now_ns, device.sync_timeout_ms));
        }
        let verdict = self.judge(epoch, members, self.answer);
        let own = *self.own();
        let gone = if self.verdict.quorate { own.members & !members } else { 0 };
        // The others may hear later who has left, and expect fewer only then. All have come from one view: what they expect more is that.
        let left = self.config.voters.of(gone & self.leaving);
        let lowered = own.standing.expected;
        let is_early = left > 0 && (lowered..=lowered + left).contains(&verdict.expected);
        let expected = if is_early { lowered } else { verdict.expected };
        let own = self.own_mut();
        (own.epoch, own.members, own.standing.expected) = (epoch, members, expected);
        (self.leaving, self.gone) = (0, gone & !self.leaving);
        self.conclude(verdict);
        self.lower_at_ns = self.window_from(now_ns);
    }

    fn said(&mut self, slot: u8, said: Said) {
        let at = usize::from(slot);
        if at >= NODES_MAX || slot == self.config.own || self.said[at] == said {
            return;
        }
        self.said[at] = said;
        let own = self.own();
        let is_here = said.epoch == own.epoch && own.epoch != 0 && own.members >> slot & 1 != 0;
        // One who was quorate in another view says nothing of this one.
        if is_here && (self.verdict.quorate || said.standing.quorate) {
            self.judge_anew();
        }
    }

    fn device(&mut self, epoch: u64, votes: bool, now_ns: u64) {
        let Some(device) = self.config.rule.device else { return };
        let asked = self.own().epoch;
        if epoch != asked && self.mutation != Mutation::DeviceAnswerKept || asked == 0 {
            return;
        }
        self.answer = if votes { Answer::Yes } else { Answer::No };
        self.answer_until_ns = Some(after_ms(now_ns, device.timeout_ms));
        self.judge_anew();
    }

    fn left(&mut self, slot: u8) {
        let others = (self.own().members | self.gone) & !self.leaving & !(1 << self.config.own);
        if !self.config.rule.allow_downscale || !self.verdict.quorate || others >> (slot & 63) & 1 == 0 {
            return;
        }
        self.leaving |= 1 << slot;
        let (votes, floor) =
            (self.config.voters.of(1 << slot), self.config.rule.expected(&self.config.voters));
        let expected = &mut self.own_mut().standing.expected;
        *expected = expected.saturating_sub(votes).max(floor).min(*expected);
        if self.gone >> slot & 1 != 0 {
            self.judge_anew();
        }
    }

    fn timeout(&mut self, now_ns: u64) {
        if self.answer_until_ns.is_some_and(|at| at <= now_ns) {
            (self.answer, self.answer_until_ns) = (Answer::No, None);
            self.judge_anew();
        }
        let Some(due_ns) = self.lower_at_ns.filter(|at| *at <= now_ns) else { return };
        // This node has stood still: the others may be long in another view, and tell it in a moment.
        if now_ns - due_ns > PAUSE_NS {
            self.lower_at_ns = self.window_from(now_ns);
            return;
        }
        self.lower_at_ns = None;
        if self.verdict.quorate {
            let votes = self.verdict.votes;
            let expected = &mut self.own_mut().standing.expected;
            *expected = votes.min(*expected);
            self.judge_anew();
        }
    }

    /// The end of a window that starts now, if there is anything to lower then.
    fn window_from(&self, now_ns: u64) -> Option<u64> {
        let rule = &self.config.rule;
        let is_less = self.verdict.quorate && self.verdict.votes < self.own().standing.expected;
        (rule.last_man_standing && is_less).then(|| after_ms(now_ns, rule.last_man_standing_window_ms))
    }

    fn judge_anew(&mut self) {
        let own = *self.own();
        let verdict = self.judge(own.epoch, own.members, self.answer);
        if verdict.quorate && !self.verdict.quorate {
            self.own_mut().standing.expected = verdict.expected;
        }
        self.conclude(verdict);
    }

    /// What follows from a verdict on the installed view.
    fn conclude(&mut self, verdict: Verdict) {
        let forgets = self.config.rule.is_dynamic() && self.mutation != Mutation::LossForgotten;
        let standing = &mut self.own_mut().standing;
        standing.quorate = verdict.quorate;
        standing.complete = verdict.quorate || standing.complete && !forgets;
        if self.config.rule.tracks() && verdict.expected > self.tracked {
            self.tracked = verdict.expected;
            self.outputs.push_back(Output::Track { expected: verdict.expected });
        }
        if verdict != self.verdict {
            self.verdict = verdict;
            self.outputs.push_back(Output::Judged(verdict));
        }
    }

    /// Judges the view of this epoch by what its members bring; epoch 0 for one that is not installed.
    fn judge(&self, epoch: u64, members: u64, answer: Answer) -> Verdict {
        let Config { voters, rule, .. } = &self.config;
        let with = |what: &dyn Fn(&Said) -> bool| {
            bits(members)
                .filter(|slot| what(&self.said[usize::from(*slot)]))
                .fold(0, |set, slot| set | 1u64 << slot)
        };
        let quorate = with(&|said| said.standing.quorate);
        let who_knows = if quorate != 0 { quorate } else { members | 1 << self.config.own };
        let expected = bits(who_knows).map(|slot| self.said[usize::from(slot)].standing.expected).max();
        let nodes = voters.of(members);
        let expected = expected.unwrap_or(0).max(nodes);
        let needed = match self.mutation {
            _ if rule.two_node => 1,
            Mutation::HalfIsEnough => expected.div_ceil(2),
            _ => expected / 2 + 1,
        };
        let device = rule.device.filter(|_| answer == Answer::Yes);
        let votes = nodes + device.map_or(0, |device| device.votes);
        let is_joint = self.incoming.is_none_or(|incoming| incoming.is_majority(members));
        let survivor = self.survivor_among(members);
        let majority = voters.is_majority(members) && is_joint || survivor.is_some();
        let mut verdict = Verdict { quorate: false, why: Why::TooFew, votes, needed, expected, majority };
        if members == 0 {
            return Verdict { why: Why::NoView, ..verdict };
        }
        if rule.provisional {
            return Verdict { why: Why::Provisional, majority: false, ..verdict };
        }
        if let Some(by) = self.survivor_outside(members) {
            return Verdict { why: Why::SurvivorOutside { by }, majority: false, ..verdict };
        }
        if self.kept_epoch == Some(epoch) {
            return Verdict { quorate: true, why: Why::Votes, majority: true, ..verdict };
        }
        let is_confirmed = self.confirmed_members == Some(members);
        // Between two nodes a quorum device keeps the last word.
        if let Some(by) = survivor.filter(|_| is_confirmed || rule.device.is_none() || !rule.is_pair(voters))
        {
            let why = if self.rests_on_tie_vote(members) { Why::TieWon { by } } else { Why::Survivor { by } };
            return Verdict { quorate: true, why, ..verdict };
        }
        let missing = voters.everybody & !members;
        // A minority waits for its recovery.
        let is_cancelled = is_confirmed && majority;
        if rule.waits_for_all() && missing != 0 && !is_cancelled && with(&|said| said.standing.complete) == 0
        {
            return Verdict { why: Why::WaitsForAll { missing }, ..verdict };
        }
        // The last quorate view that any of them comes from. Somebody may have judged this very one already.
        let before = bits(quorate).map(|slot| self.said[usize::from(slot)]).max_by_key(|said| said.epoch);
        let is_judged = before.is_some_and(|before| before.epoch == epoch);
        let before = before.map_or(0, |before| before.members & !self.leaving);
        let stay = quorate & before;
        let goes_on = 2 * voters.of(stay) > voters.of(before) || self.mutation == Mutation::NewcomersCount;
        // Elsewhere the others of that view may go on with less than this; unless nobody is elsewhere.
        let is_all = voters.of(missing) == 0;
        let is_heir = !rule.is_dynamic() || quorate == 0 || is_judged || goes_on || is_all;
        let tie = rule.tie(voters, members, Some(before).filter(|_| stay == members));
        let tie = tie.filter(|_| 2 * votes == expected);
        (verdict.quorate, verdict.why) = if rule.two_node {
            (true, Why::TwoNode)
        } else if device.is_some_and(|device| device.master_wins) {
            (true, Why::MasterWins)
        } else if votes >= needed {
            if is_heir { (true, Why::Votes) } else { (false, Why::OthersMayGoOn) }
        } else {
            match tie {
                Some((by, true)) => (true, Why::TieWon { by }),
                Some((by, false)) => (self.mutation == Mutation::AnyHalfWins, Why::TieLost { by }),
                None => (false, Why::TooFew),
            }
        };
        if verdict.quorate && !majority && self.incoming.is_some() {
            (verdict.quorate, verdict.why) = (false, Why::NotJoint);
        }
        let could = rule.device.is_some_and(|device| device.master_wins || votes + device.votes >= needed);
        if !verdict.quorate && answer == Answer::Asked && could && verdict.why != Why::NotJoint {
            verdict.why = Why::DeviceAsked;
        }
        verdict
    }
}

const fn after_ms(now_ns: u64, ms: u32) -> u64 {
    now_ns.saturating_add(ms as u64 * 1_000_000)
}
