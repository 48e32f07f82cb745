//! A node's row: what it says of itself to everybody, and how old that is.

use ringbeat_common::view::View;

use super::joint::joint_id;
use super::{RecoveryMark, TieStanding};
use crate::quorum::{Said, Standing};

/// Words of a row on the wire.
pub const ROW_WORDS: usize = 13;
/// The bit of [`Row::quorum`] that says that the node is a sole survivor. Builds before message version 5 pass over it.
const SURVIVOR: u64 = 1 << 34;
/// Above it stands the survivor's rank, or in any other row the [`RecoveryMark`].
const RANK_SHIFT: u32 = 35;
/// The bit of the last word that stands for [`Row::heeds_steps_back`].
const HEEDS_STEPS_BACK: u64 = 1 << 60;

/// What one life of a node says of itself. The highest number counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Row {
    /// Who.
    pub slot: u8,
    /// Which life of it.
    pub incarnation: u64,
    /// Rises with every change.
    pub number: u64,
    /// Whom it hears, itself included.
    pub heard: u64,
    /// The lower half of its config version.
    pub config: u32,
    /// The length of the lease that it counts on, in µs.
    pub lease_us: u32,
    /// It announces no view with an epoch below this.
    pub floor: u64,
    /// The view that it has installed.
    pub installed: View,
    /// The resources that are its own under that view, and [`Row::RUNS_RESOURCES`].
    pub holds: u64,
    /// The resources that it could serve now, and [`Row::STEPS_BACK`].
    pub able: u64,
    /// The digest of its electorate, whether it has never run another, and whether it is confirmed.
    pub electorate: u64,
    /// What it says of its quorum, as [`Standing::to_word`](crate::quorum::Standing::to_word) has it.
    pub quorum: u64,
    /// The config version that it is ready to go over to, 0 for none; and whether it has parted with the one before.
    pub incoming: u64,
    /// Its part in the tie-breaking vote of two nodes.
    pub tie: TieStanding,
    /// Its choice of members takes [`Row::STEPS_BACK`] into account. That of 0.5.0 does not.
    pub heeds_steps_back: bool,
}

impl Row {
    /// In `holds`: it has quorum, and runs a resource that runs on only one node. No `[[address]]` has this bit, and all
    /// releases count a node with any bit as a holder.
    pub const RUNS_RESOURCES: u64 = 1 << ringbeat_common::limits::SERVICE_GATE;

    /// In `able`: it is cut off from its clients and runs nothing, so another node is the better member. No `[[address]]` has
    /// this bit.
    pub const STEPS_BACK: u64 = 1 << ringbeat_common::limits::SERVICE_GATE;

    /// See [`Self::STEPS_BACK`].
    pub const fn steps_back(&self) -> bool {
        self.able & Self::STEPS_BACK != 0
    }

    /// Whether it hears a slot.
    pub const fn hears(&self, slot: u8) -> bool {
        self.heard >> (slot & 63) & 1 != 0
    }

    /// How it stands under the view that it has installed.
    pub const fn said(&self) -> Said {
        let View { epoch, members, .. } = self.installed;
        Said { epoch, members, standing: Standing::from_word(self.quorum) }
    }

    pub(super) const fn set_standing(&mut self, standing: Standing) {
        self.quorum = self.quorum & !(SURVIVOR - 1) | standing.to_word();
    }

    /// Whether its vote alone counts as a majority.
    pub const fn is_survivor(&self) -> bool {
        self.quorum & SURVIVOR != 0
    }

    /// Of two survivors that cannot share a view, the one with the lower rank gives way.
    pub(super) const fn survivor_rank(&self) -> u64 {
        self.quorum >> RANK_SHIFT
    }

    /// The latest recovery that it knows of, unless it is a survivor itself.
    pub(super) fn recovery(&self) -> Option<RecoveryMark> {
        (!self.is_survivor()).then(|| RecoveryMark::from_word(self.quorum >> RANK_SHIFT))
    }

    /// None: it is no survivor.
    pub(super) fn set_survivor(&mut self, rank: Option<u64>, recovery: RecoveryMark) {
        let upper = rank.map_or(recovery.to_word() << RANK_SHIFT, |rank| SURVIVOR | rank << RANK_SHIFT);
        self.quorum = self.quorum & (SURVIVOR - 1) | upper;
    }

    /// The digest of its electorate.
    pub const fn electorate(&self) -> u64 {
        self.electorate & !0b11
    }

    /// Whether it says that its electorate is confirmed.
    pub const fn is_confirmed(&self) -> bool {
        self.electorate & 1 != 0
    }

    /// Whether it has never run another.
    pub const fn is_sole(&self) -> bool {
        self.electorate & 2 != 0
    }

    /// The config version that it is ready to go over to; 0 for none.
    pub const fn incoming(&self) -> u32 {
        self.incoming as u32
    }

    /// Whether its disk says that it has parted with the electorate before that.
    pub const fn has_parted(&self) -> bool {
        self.incoming >> 32 & 1 != 0
    }

    /// What decides with whom it could be in one view.
    pub const fn kind(&self) -> (u32, u32, u64, u32) {
        (self.config, self.lease_us, self.electorate(), self.incoming())
    }

    /// Whether it could be in one view with another: both stand by the same configuration, or one could go over to the other's.
    pub fn fits(&self, other: &Self) -> bool {
        let is_alike = self.config == other.config && self.electorate() == other.electorate();
        is_alike && self.lease_us == other.lease_us || self.leads_to(other) || other.leads_to(self)
    }

    fn leads_to(&self, other: &Self) -> bool {
        let next = self.incoming();
        // The lease length changes at the end of a change.
        let is_joint = || other.config == joint_id(self.config, next) && self.lease_us == other.lease_us;
        next != 0 && (other.config == next || is_joint())
    }

    /// Whether the choice is the same with it as with another of its slot.
    pub fn weighs_like(&self, other: &Self) -> bool {
        self.kind() == other.kind()
            && self.is_survivor() == other.is_survivor()
            && self.steps_back() == other.steps_back()
            && (self.incarnation, self.heard, self.installed, self.holds)
                == (other.incarnation, other.heard, other.installed, other.holds)
    }

    /// As words.
    pub const fn to_words(&self) -> [u64; ROW_WORDS] {
        [
            self.slot as u64 | (self.lease_us as u64 & 0xff_ffff) << 8 | (self.config as u64) << 32,
            self.incarnation,
            self.number,
            self.heard,
            self.floor,
            self.installed.epoch,
            self.installed.members,
            self.installed.rest,
            self.holds,
            self.able,
            self.electorate,
            self.quorum,
            self.incoming | self.tie.to_word() | if self.heeds_steps_back { HEEDS_STEPS_BACK } else { 0 },
        ]
    }

    /// From words; none of a slot that cannot be.
    pub const fn from_words(words: &[u64; ROW_WORDS]) -> Option<Self> {
        let slot = words[0] as u8;
        if slot >= 64 {
            return None;
        }
        Some(Self {
            slot,
            lease_us: (words[0] >> 8) as u32 & 0xff_ffff,
            config: (words[0] >> 32) as u32,
            incarnation: words[1],
            number: words[2],
            heard: words[3],
            floor: words[4],
            installed: View { epoch: words[5], members: words[6], rest: words[7] },
            holds: words[8],
            able: words[9],
            electorate: words[10],
            quorum: words[11],
            incoming: words[12] & !(TieStanding::MASK | HEEDS_STEPS_BACK),
            heeds_steps_back: words[12] & HEEDS_STEPS_BACK != 0,
            tie: TieStanding::from_word(words[12]),
        })
    }
}
