//! Passes the colocations of groups and clones on to the resources in them, which are what gets placed.
//!
//! The first member of a group is placed first, so it takes the primaries of the group and of all members. The last member takes their
//! dependents, and the members' own colocations carry those scores forward. Each clone instance takes the colocations of its clone.

use super::board::{Board, Shape, UnitId};

impl Board<'_> {
    pub(super) fn inherit_colocations(&mut self) {
        for top in self.top.clone() {
            if matches!(self.units[top].shape, Shape::Clone(_)) {
                for instance in self.units[top].members.clone() {
                    self.inherit(instance, &self.units[top].follows.clone(), &self.units[top].leads.clone());
                    self.pass_to_members(instance);
                }
            } else {
                self.pass_to_members(top);
            }
        }
    }

    fn pass_to_members(&mut self, group: UnitId) {
        let found = &self.units[group];
        let (members, mut follows, mut leads) =
            (found.members.clone(), found.follows.clone(), found.leads.clone());
        let (Some(&first), Some(&last)) = (members.first(), members.last()) else { return };
        if !found.is_colocated {
            return members.iter().for_each(|member| self.inherit(*member, &follows, &leads));
        }
        // An unmanaged member stays where it is, so the members after it need the group's mandatory colocations themselves.
        let mandatory: Vec<usize> =
            follows.iter().copied().filter(|it| self.bonds[*it].score.is_always()).collect();
        if let Some(unmanaged) = members.iter().position(|member| !self.units[*member].managed) {
            members[unmanaged + 1..].iter().for_each(|member| self.inherit(*member, &mandatory, &[]));
        }
        let is_member = |unit: UnitId| self.units[unit].parent == Some(group);
        for member in &members {
            let found = &self.units[*member];
            let own = |number: &&usize| {
                let bond = &self.bonds[**number];
                (bond.follower == *member || bond.leader == *member)
                    && is_member(bond.follower) != is_member(bond.leader)
            };
            // A primary that follows an earlier member has to be placed after that one.
            let is_independent = |number: &&usize| {
                let primary = &self.units[self.bonds[**number].leader];
                !primary.follows.iter().any(|it| is_member(self.bonds[*it].leader))
            };
            follows
                .extend(found.follows.iter().filter(own).filter(is_independent).filter(|_| *member != first));
            leads.extend(found.leads.iter().filter(own).filter(|_| *member != last));
        }
        self.inherit(first, &follows, &[]);
        self.inherit(last, &[], &leads);
    }

    fn inherit(&mut self, unit: UnitId, follows: &[usize], leads: &[usize]) {
        let mut follows = [&self.units[unit].follows, follows].concat();
        let mut leads = [&self.units[unit].leads, leads].concat();
        self.sort_by_other(&mut follows, |bond| bond.leader);
        self.sort_by_other(&mut leads, |bond| bond.follower);
        (self.units[unit].follows, self.units[unit].leads) = (follows, leads);
    }
}
