//! What the members of a new view go on from, and whether they may: a pure function of what all of them have told.

use ringbeat_common::view::View;

use super::entry::Place;
use super::lineage::{recovered, recovered_s};
use super::wire::Tell;
use crate::membership::electorate::Electorate;
use crate::mutation::Mutation;

/// Who votes.
#[derive(Clone, Debug)]
pub(super) struct Voters {
    pub(super) electorate: Electorate,
    pub(super) digest: u64,
    own: u8,
    total: u32,
    /// There are just two, and neither is a majority.
    pair: Option<[u8; 2]>,
}

impl Voters {
    pub(super) fn new(electorate: Electorate, own: u8) -> Self {
        let (total, pair) = (sum(&electorate, |_| true), pair(&electorate));
        Self { digest: electorate.digest(), electorate, own, total, pair }
    }

    pub(super) const fn is_pair(&self) -> bool {
        self.pair.is_some()
    }

    /// Of such two, the other one.
    pub(super) fn other(&self) -> Option<u8> {
        match self.pair? {
            [one, other] if one == self.own => Some(other),
            [other, one] if one == self.own => Some(other),
            _ => None,
        }
    }

    /// The votes of some.
    pub(super) fn sum(&self, has: impl Fn(u8) -> bool) -> u32 {
        sum(&self.electorate, has)
    }

    pub(super) const fn is_majority(&self, votes: u32) -> bool {
        votes * 2 > self.total
    }

    pub(super) const fn is_all(&self, votes: u32) -> bool {
        votes == self.total && self.total > 0
    }
}

/// The voters, if there are just two of them and neither is a majority.
fn pair(electorate: &Electorate) -> Option<[u8; 2]> {
    let mut voters = electorate.votes().iter().filter(|(_, votes)| *votes > 0);
    match (voters.next(), voters.next(), voters.next()) {
        (Some((one, votes)), Some((other, as_many)), None) if votes == as_many => Some([*one, *other]),
        _ => None,
    }
}

fn sum(electorate: &Electorate, has: impl Fn(u8) -> bool) -> u32 {
    let votes = electorate.votes().iter();
    votes.filter(|(slot, _)| has(*slot)).map(|(_, votes)| u32::from(*votes)).sum()
}

/// Why the members of a view cannot change the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Short {
    /// The stores that have a vote have no majority here, and not all voters are here.
    Votes,
    /// All voters are here, and those that were taken out or whose stores came back empty may alone have had what was
    /// acknowledged. An administrator has to recover the cluster from the newest store that is left.
    Lost,
    /// All voters are here, and some have the state of another cluster in their stores. Those have to be set aside.
    Strangers,
    /// A member has a later view in its store: the epochs of this one's members were lost.
    Late,
    /// What another member gave cannot be read here: it runs another version.
    Unreadable,
}

/// What the members do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Merge {
    /// Who has what wins.
    pub(super) giver: u8,
    /// The last changes of those who have something else.
    pub(super) lacking: Vec<Place>,
    /// Where that stands.
    pub(super) place: Place,
    /// Which cluster's state it is.
    pub(super) lineage: u64,
    /// By all: no store has a vote until all of them have what wins.
    pub(super) is_founding: bool,
    /// The slots whose stores stay sole if they are. Two that did would both go on after the next partition.
    pub(super) may_stay_sole: u64,
}

/// The rule.
pub(super) fn merge(
    tells: &[(u8, Tell)],
    view: &View,
    voters: &Voters,
    mutation: Mutation,
) -> Result<Merge, Short> {
    if tells.iter().any(|(_, tell)| tell.place.view >= *view) {
        return Err(Short::Late);
    }
    // The store of a node that was removed after a recovery has no vote, even if the same voters come back.
    let is_superseded = |tell: &Tell| {
        let is_later = |other: &Tell| {
            other.electorate != tell.electorate && recovered_s(other.lineage) > recovered_s(tell.lineage)
        };
        tell.recovery_s.is_none() && tells.iter().any(|(_, other)| is_later(other))
    };
    let votes = |tell: &Tell| {
        let is_new = mutation == Mutation::NewStoreVotes && tell.place == Place::NONE;
        tell.has_vote && tell.electorate == voters.electorate && !is_superseded(tell) || is_new
    };
    let find = |slot: u8| tells.iter().find(|(of, _)| *of == slot).map(|(_, tell)| tell);
    let is_by_majority = voters.is_majority(voters.sum(|slot| find(slot).is_some_and(votes)))
        || tells.iter().any(|(_, tell)| votes(tell) && tell.is_sole)
        || mutation == Mutation::FewMerge;
    let mut lineage = None;
    if !is_by_majority {
        if !voters.is_all(voters.sum(|slot| find(slot).is_some())) {
            return Err(Short::Votes);
        }
        lineage = by_all(tells, mutation)?;
    }
    let counts = |tell: &Tell| match (is_by_majority, lineage) {
        (true, _) => votes(tell) || mutation == Mutation::FewMerge,
        (false, Some(lineage)) => tell.lineage == lineage,
        (false, None) => true,
    };
    let recovery = |tell: &Tell| recovered_s(tell.lineage);
    let counting = || tells.iter().filter(|(_, tell)| counts(tell));
    let top = if mutation == Mutation::FirstWins {
        counting().next()
    } else {
        counting().max_by_key(|(_, tell)| (recovery(tell), tell.place, tell.lineage))
    };
    let Some((_, top)) = top else { return Err(Short::Votes) };
    let has_it = |tell: &Tell| tell.version == top.version;
    let Some((giver, first)) = tells.iter().filter(|(_, tell)| has_it(tell)).min_by_key(|(slot, _)| *slot)
    else {
        return Err(Short::Votes);
    };
    let lineage = if top.lineage == 0 { first.life } else { top.lineage };
    let recovery_s = tells.iter().filter_map(|(_, tell)| tell.recovery_s).max();
    let is_in_force = |tell: &Tell| tell.recovery_s.is_some() || recovery(tell) >= recovery(top);
    let soles = tells.iter().filter(|(_, tell)| tell.is_sole && is_in_force(tell));
    let sole = soles.max_by_key(|(slot, tell)| (tell.recovery_s, tell.place, *slot));
    Ok(Merge {
        may_stay_sole: sole.map_or(0, |(slot, _)| 1 << slot),
        giver: *giver,
        lacking: tells.iter().filter(|(_, tell)| !has_it(tell)).map(|(_, tell)| tell.version).collect(),
        place: top.place,
        lineage: recovery_s.map_or(lineage, |now_s| recovered(lineage, now_s)),
        is_founding: !is_by_majority,
    })
}

/// Whether a merge by all can have missed nothing; the lineage of those that have anything, if there are such.
fn by_all(tells: &[(u8, Tell)], mutation: Mutation) -> Result<Option<u64>, Short> {
    // A store is of a lineage from the first merge on that it was in, if there was nothing to be had there, too.
    let has_kept = |slot: u8| tells.iter().any(|(of, tell)| *of == slot && tell.lineage != 0);
    let has_nothing = |slot: u8| tells.iter().any(|(of, tell)| *of == slot && tell.lineage == 0);
    let is_abreast = tells.iter().any(|(_, tell)| tell.is_abreast);
    let may_lack = |tell: &Tell| {
        let (kept, all) = (sum(&tell.electorate, has_kept), sum(&tell.electorate, |_| true));
        // Of two, the one that has lost its store may have gone on alone.
        let is_one_lost = pair(&tell.electorate).is_some_and(|two| two.into_iter().any(has_nothing));
        // A sole store has all that counts.
        let has_sole = tells.iter().any(|(_, other)| other.is_sole && other.electorate == tell.electorate);
        kept * 2 < all && !has_sole || is_one_lost && !is_abreast
    };
    if tells.iter().any(|(_, tell)| may_lack(tell)) && mutation != Mutation::LossIgnored {
        return Err(Short::Lost);
    }
    let having = tells.iter().filter(|(_, tell)| tell.version != Place::NONE);
    let mut lineages = having.map(|(_, tell)| tell.lineage);
    let lineage = lineages.next();
    if mutation == Mutation::StrangersMixed {
        return Ok(None);
    }
    if lineages.any(|other| Some(other) != lineage) { Err(Short::Strangers) } else { Ok(lineage) }
}
