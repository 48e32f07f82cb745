//! Which versions of the daemons' messages two builds have in common.
//!
//! A cluster is brought to another build one node after the other, and in between members of one view are of different
//! ones. So every [envelope](crate::membership::envelope) names the oldest and the newest version that its sender speaks.
//! Nodes that have none in common hear nothing of one another, and share no view. All others speak the newest one that
//! all members of their ring know: the commit token finds it (`srp`), for spans that meet in pairs all have one version in common.
//!
//! Whoever changes a message raises [`Versions::OWN`]'s newest, writes the old form where an older one is spoken, and drops
//! the oldest a release later.
//!
//! Deliberately not here: heartbeats, whose frames have a least version of their own; and the text of the desired state.

/// The first version in which a move is an administrative operation.
pub const MOVES: u8 = 9;
/// The first version in which a resource without options is watched, retried and left in place.
pub const NEW_DEFAULTS: u8 = 9;
/// The first version in which measurements, takeover queries and start tests are requests of their own.
pub const TYPED_REQUESTS: u8 = 9;

/// A span of versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Versions {
    /// The oldest that is spoken.
    pub oldest: u8,
    /// The newest.
    pub newest: u8,
}

impl Versions {
    /// What this build speaks. Release 0.5.0 speaks 8.
    pub const OWN: Self = Self { oldest: 8, newest: 9 };

    /// Whether there is a version that both speak.
    pub const fn meet(self, other: Self) -> bool {
        self.oldest <= other.newest && other.oldest <= self.newest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What the commit token rests on: the lowest of the newest versions is one that all speak, if each two have one.
    #[test]
    fn who_meets_in_pairs_has_one_version_in_common() {
        let spans = || (1..5u8).flat_map(|oldest| (oldest..5).map(move |newest| Versions { oldest, newest }));
        let mut meetings = 0;
        for (a, b) in spans().flat_map(|a| spans().map(move |b| (a, b))) {
            let is_common =
                (1..5).any(|version| [a, b].iter().all(|it| (it.oldest..=it.newest).contains(&version)));
            assert_eq!(a.meet(b), is_common, "{a:?} {b:?}");
            for c in spans().filter(|c| a.meet(b) && a.meet(*c) && b.meet(*c)) {
                let spoken = a.newest.min(b.newest).min(c.newest);
                assert!([a, b, c].iter().all(|it| it.oldest <= spoken), "{a:?} {b:?} {c:?}");
                meetings += 1;
            }
        }
        assert!(meetings > 100);
    }
}
