//! The options of quorum, with the names and meanings of votequorum(5), and which of them cannot be together.
//!
//! Corosync turns off what does not fit, and goes on; here it is refused with the reason, for a rule that is not in
//! force is found out about in the worst moment.
//!
//! Deliberately not here: what follows for a set of nodes; that is [`Quorum`](super::Quorum).

use ringbeat_common::limits::NODES_MAX;
use ringbeat_common::siphash::siphash24;

use crate::slots::bits;

/// `last_man_standing_window` unless told otherwise, in ms.
pub const WINDOW_MS: u32 = 10_000;
/// `device.timeout` unless told otherwise, in ms.
pub const DEVICE_TIMEOUT_MS: u32 = 10_000;
/// `device.sync_timeout` unless told otherwise, in ms.
pub const DEVICE_SYNC_TIMEOUT_MS: u32 = 30_000;

/// The nodes, and how many votes each has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Voters {
    /// The votes of each slot.
    pub votes: [u8; NODES_MAX],
    /// The configured slots.
    pub everybody: u64,
    /// The votes of all.
    all: u32,
}

impl Voters {
    /// Of slots and their votes.
    pub fn new(nodes: impl IntoIterator<Item = (u8, u8)>) -> Self {
        let mut voters = Self { votes: [0; NODES_MAX], everybody: 0, all: 0 };
        for (slot, votes) in nodes {
            let at = usize::from(slot) % NODES_MAX;
            voters.votes[at] = votes;
            voters.everybody |= 1 << at;
        }
        voters.all = voters.of(voters.everybody);
        voters
    }

    /// The votes of a set of slots.
    pub fn of(&self, slots: u64) -> u32 {
        bits(slots).map(|slot| u32::from(self.votes[usize::from(slot)])).sum()
    }

    /// The votes of all.
    pub const fn all(&self) -> u32 {
        self.all
    }

    /// Whether these are more than half of all votes: any two such sets have a node in common, and a lease rests on
    /// that.
    pub fn is_majority(&self, slots: u64) -> bool {
        self.of(slots) > self.all() / 2
    }

    /// The other voter, if there are exactly two with equal votes and `own` is one of them.
    pub fn partner_of(&self, own: u8) -> Option<u8> {
        let votes = |slot: u8| self.votes[usize::from(slot) % NODES_MAX];
        let other = bits(self.everybody).find(|slot| *slot != own && votes(*slot) != 0)?;
        (votes(own) == votes(other) && self.all == 2 * u32::from(votes(own))).then_some(other)
    }

    fn each_has_one(&self) -> bool {
        bits(self.everybody).all(|slot| self.votes[usize::from(slot)] == 1)
    }
}

/// Which node a half has to have to be the quorate one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TieBreaker {
    /// The one with the lowest id.
    Lowest,
    /// The one with the highest id.
    Highest,
    /// The first of these slots that was there before the split.
    Nodes(Vec<u8>),
}

impl TieBreaker {
    /// The one that counts, if these were there before.
    pub fn of(&self, before: u64) -> Option<u8> {
        match self {
            Self::Lowest => bits(before).next(),
            Self::Highest => bits(before).last(),
            Self::Nodes(slots) => slots.iter().copied().find(|slot| before >> slot & 1 != 0),
        }
    }
}

/// Something outside of the cluster that gives its votes to one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Device {
    /// How many.
    pub votes: u32,
    /// An answer counts for so long, in ms.
    pub timeout_ms: u32,
    /// After a change of the view the first answer may take so long, in ms.
    pub sync_timeout_ms: u32,
    /// Who has its votes is quorate, whatever the nodes' votes are.
    pub master_wins: bool,
}

/// The rule in force; the default is a plain majority of all votes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// All votes that there are to be, the device's among them; none for the sum.
    pub expected_votes: Option<u32>,
    /// Either of two nodes is quorate by itself.
    pub two_node: bool,
    /// No quorum before all nodes have been there at once; none for what `two_node` is.
    pub wait_for_all: Option<bool>,
    /// Those who are left of a quorate view are all that is expected, after the window.
    pub last_man_standing: bool,
    /// How long that is, in ms.
    pub last_man_standing_window_ms: u32,
    /// Half of the votes are enough with this node.
    pub auto_tie_breaker: Option<TieBreaker>,
    /// The most votes that were ever expected are on disk, and expected after a start.
    pub expected_votes_tracking: bool,
    /// Nodes that leave in good order are expected no more, down to `expected_votes`.
    pub allow_downscale: bool,
    /// The quorum device.
    pub device: Option<Device>,
    /// The nodes were found by discovery and may not be all of them, so no view is quorate.
    pub provisional: bool,
}

impl Default for Rule {
    fn default() -> Self {
        Self {
            expected_votes: None,
            two_node: false,
            wait_for_all: None,
            last_man_standing: false,
            last_man_standing_window_ms: WINDOW_MS,
            auto_tie_breaker: None,
            expected_votes_tracking: false,
            allow_downscale: false,
            device: None,
            provisional: false,
        }
    }
}

/// Options that cannot be as they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Odds {
    /// The option, as the configuration names it.
    pub key: &'static str,
    /// Why it cannot be.
    pub why: &'static str,
    /// What to do.
    pub help: &'static str,
}

impl Rule {
    /// Whether it is in force that all have to be seen first.
    pub fn waits_for_all(&self) -> bool {
        self.wait_for_all.unwrap_or(self.two_node)
    }

    /// Whether the most expected votes are kept on disk.
    pub const fn tracks(&self) -> bool {
        self.expected_votes_tracking || self.allow_downscale
    }

    /// Whether what is expected can become less while the cluster runs.
    pub const fn is_dynamic(&self) -> bool {
        self.last_man_standing || self.allow_downscale
    }

    /// Whether no option gives quorum to less than a majority of the nodes' votes, or says how a tie is decided.
    pub const fn is_plain_majority(&self) -> bool {
        let decides_ties = self.two_node || self.auto_tie_breaker.is_some() || self.device.is_some();
        !decides_ties && !self.is_dynamic() && !self.provisional
    }

    /// The votes that are expected at first.
    pub fn expected(&self, voters: &Voters) -> u32 {
        self.expected_votes.unwrap_or_else(|| voters.all() + self.device.map_or(0, |device| device.votes))
    }

    /// The one node that breaks every tie; none if that hangs on who was there before.
    fn fixed_breaker(&self, voters: &Voters) -> Option<u8> {
        match &self.auto_tie_breaker {
            Some(TieBreaker::Nodes(slots)) if slots.len() > 1 => None,
            Some(breaker) if !self.is_dynamic() => breaker.of(voters.everybody),
            _ => None,
        }
    }

    /// Whether these, who have so many votes, are quorate by what never changes: what the choice of a view looks at,
    /// the same on every node.
    pub fn prefers(&self, voters: &Voters, slots: u64, votes: u32) -> bool {
        if votes > voters.all() / 2 {
            return true;
        }
        let with_half = self.fixed_breaker(voters).is_some_and(|slot| slots >> slot & 1 != 0);
        with_half && 2 * votes == self.expected(voters)
    }

    /// Who breaks a tie of `slots`, and whether it is among them. `before` are the members of the last quorate view,
    /// if all of `slots` come from it: only then does everybody mean the same ones.
    pub(super) fn tie(&self, voters: &Voters, slots: u64, before: Option<u64>) -> Option<(u8, bool)> {
        let breaker = self.auto_tie_breaker.as_ref()?;
        let slot = match self.fixed_breaker(voters) {
            Some(slot) => slot,
            None => breaker.of(before?)?,
        };
        Some((slot, slots >> slot & 1 != 0))
    }

    /// Whether there are never two quorate partitions, whatever is cut and started again; where it does not hold,
    /// fencing has to see to it that one of them is off.
    pub fn is_exclusive(&self) -> bool {
        !self.two_node && (!self.is_dynamic() || self.waits_for_all())
    }

    /// The fewest votes of nodes that can ever be quorate.
    pub fn least(&self, voters: &Voters) -> u32 {
        let expected = self.expected(voters);
        let mut least = expected / 2 + 1;
        if self.auto_tie_breaker.is_some() {
            least = expected.div_ceil(2);
        }
        if self.last_man_standing {
            least = if self.auto_tie_breaker.is_some() { 1 } else { 2 };
        }
        if let Some(device) = self.device {
            least = if device.master_wins { 1 } else { least.saturating_sub(device.votes) };
        }
        if self.two_node { 1 } else { least.max(1) }
    }

    /// Whether a quorum may outlive the loss of a voter, and a lease never does: of two nodes one may go on alone.
    pub fn is_pair(&self, voters: &Voters) -> bool {
        let mut voting = bits(voters.everybody).filter(|slot| voters.votes[usize::from(*slot)] != 0);
        let outlives = |slot: u8| voters.is_majority(voters.everybody & !(1 << slot));
        self.least(voters) <= voters.all() / 2 && !voting.any(outlives)
    }

    /// All that it says, as words: two rules that differ have other ones.
    pub fn words(&self) -> Vec<u64> {
        let device = self.device.map_or([0; 4], |device| {
            let times = [device.timeout_ms, device.sync_timeout_ms].map(u64::from);
            [u64::from(device.votes) + 1, times[0], times[1], u64::from(device.master_wins)]
        });
        let mut words = self.quorums();
        words.extend(device);
        words.push(u64::from(self.waits_for_all()) | u64::from(self.tracks()) << 1);
        words.push(if self.last_man_standing { self.last_man_standing_window_ms.into() } else { 0 });
        words
    }

    /// What of it decides which sets of nodes can be quorate.
    fn quorums(&self) -> Vec<u64> {
        let flags = [self.two_node, self.last_man_standing, self.allow_downscale];
        let flags = flags.iter().enumerate().fold(0, |word, (at, flag)| word | u64::from(*flag) << at);
        let device = self
            .device
            .map_or(0, |device| u64::from(device.votes) << 1 | u64::from(device.master_wins) | 1 << 63);
        let mut words = vec![self.expected_votes.map_or(0, |votes| u64::from(votes) + 1), flags, device];
        match &self.auto_tie_breaker {
            None => words.push(0),
            Some(TieBreaker::Lowest) => words.push(1),
            Some(TieBreaker::Highest) => words.push(2),
            Some(TieBreaker::Nodes(slots)) => {
                words.push(3 + slots.len() as u64);
                words.extend(slots.iter().map(|slot| u64::from(*slot)));
            }
        }
        words
    }

    /// A number for what decides which sets of nodes can be quorate; 0 for a plain majority.
    pub fn digest(&self) -> u64 {
        let words = self.quorums();
        if words == Self::default().quorums() { 0 } else { siphash24([0, 5], &words).max(1) }
    }

    /// Whether all of it can be, for these nodes; else the first reason why not.
    pub fn check(&self, voters: &Voters) -> Result<(), Odds> {
        let refuse =
            |is_wrong: bool, key, why, help| if is_wrong { Err(Odds { key, why, help }) } else { Ok(()) };
        self.check_two_node(voters)?;
        refuse(
            self.last_man_standing && !voters.each_has_one(),
            "last_man_standing",
            "it requires exactly one vote per node",
            "give every node one vote, or remove last_man_standing",
        )?;
        if let Some(device) = self.device {
            self.check_device(&device, voters)?;
        }
        let (all, device) = (voters.all(), self.device.map_or(0, |device| device.votes));
        let given = self.expected_votes.unwrap_or(all + device);
        refuse(
            self.allow_downscale && given >= all,
            "allow_downscale",
            "it needs expected_votes, its lower limit, to be less than the sum of all votes",
            "set expected_votes to the votes of the permanent nodes, or remove allow_downscale",
        )?;
        refuse(
            !self.allow_downscale && given < all + device,
            "expected_votes",
            "it is less than the sum of all votes, so two partitions could be quorate at once",
            "remove it: the default is the sum of all votes, including the quorum device's",
        )?;
        refuse(
            given / 2 + 1 > all + device,
            "expected_votes",
            "it is so high that all nodes together would have no quorum",
            "remove it: the default is the sum of all votes, including the quorum device's",
        )
    }

    fn check_two_node(&self, voters: &Voters) -> Result<(), Odds> {
        if !self.two_node {
            return Ok(());
        }
        let refuse = |why, help| Err(Odds { key: "two_node", why, help });
        if voters.everybody.count_ones() != 2 || !voters.each_has_one() {
            return refuse(
                "it requires exactly two nodes with one vote each",
                "remove it: with a third vote, such as a witness, the cluster survives the loss of one node",
            );
        }
        if self.expected_votes.is_some_and(|votes| votes != 2) {
            return refuse("it requires expected_votes to be 2", "remove expected_votes");
        }
        if self.auto_tie_breaker.is_some() {
            return refuse(
                "it conflicts with auto_tie_breaker, because either node is quorate by itself",
                "keep one: with auto_tie_breaker one fixed node continues alone; with two_node either does, \
                 after fencing the other",
            );
        }
        if self.last_man_standing || self.allow_downscale {
            return refuse(
                "it conflicts with last_man_standing and allow_downscale, because one vote is already \
                 enough",
                "remove last_man_standing and allow_downscale",
            );
        }
        if self.device.is_some() {
            return refuse(
                "it conflicts with a quorum device, whose vote decides between the two nodes",
                "remove two_node",
            );
        }
        Ok(())
    }

    fn check_device(&self, device: &Device, voters: &Voters) -> Result<(), Odds> {
        let refuse = |key, why, help| Err(Odds { key, why, help });
        if self.last_man_standing {
            return refuse(
                "last_man_standing",
                "it conflicts with a quorum device, whose votes would outweigh the remaining nodes",
                "keep one of the two; a device with its default votes also lets the last node continue",
            );
        }
        if self.auto_tie_breaker.is_some() {
            return refuse(
                "auto_tie_breaker",
                "it conflicts with a quorum device, which could break a tie for the other half",
                "keep one of the two",
            );
        }
        if self.allow_downscale {
            return refuse(
                "allow_downscale",
                "it conflicts with a quorum device, whose votes would outweigh the remaining nodes",
                "keep one of the two",
            );
        }
        if device.votes >= voters.all() {
            return refuse(
                "device.votes",
                "without the quorum device all nodes together would have no quorum",
                "remove it: the default is the sum of the nodes' votes minus one",
            );
        }
        let fewest = bits(voters.everybody).map(|slot| voters.votes[usize::from(slot)]).min().unwrap_or(0);
        let others = voters.all() - u32::from(fewest);
        if device.master_wins && others > self.expected(voters) / 2 {
            return refuse(
                "device.master_wins",
                "one node could be quorate through the quorum device while the others are quorate without \
                 it",
                "remove device.votes, so that quorum needs the device or all nodes, or remove master_wins",
            );
        }
        Ok(())
    }
}
