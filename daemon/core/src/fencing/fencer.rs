//! Fencing as a node is asked for it: in a view, by the devices of a desired state that may change meanwhile, or by somebody's
//! word.
//!
//! What a fencing has come to is said of the view in which it *began*: a node that was in a later one came back, and it may be
//! another life that runs now. Deliberately not here: how devices are tried, which is [`Fencing`]'s.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringbeat_common::view::View;
use ringbeat_policy::desired::{Desired, FenceAction};

use super::{Act, Answer, Fate, Fencing, Input, Level, Output};

/// A node is spared once within so long, in ns: a daemon that dies again after each start would else never be taken over from.
const SPARE_NS: u64 = 600_000_000_000;

/// What there is to do, or what has come of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// See [`Output::Order`].
    Order {
        /// Its number.
        order: u64,
        /// The device's name.
        device: String,
        /// What.
        act: Act,
        /// To which node.
        target: u8,
    },
    /// See [`Output::CallOff`].
    CallOff {
        /// Which order.
        order: u64,
    },
    /// A fencing has ended.
    Ended {
        /// The node's slot.
        slot: u8,
        /// The view in which it began.
        began: View,
        /// The life that the node had then is over for certain.
        is_dead: bool,
    },
}

/// See the file.
#[derive(Clone, Debug)]
pub struct Fencer {
    machine: Fencing,
    /// Numbers below were given by machines before this one.
    next_order: u64,
    desired: Arc<Desired>,
    /// It comes into force once nothing is pending.
    wanted: Option<Arc<Desired>>,
    names: BTreeMap<u8, String>,
    /// In which view each fencing began that has not ended.
    begun: BTreeMap<u8, View>,
    /// Nodes of which somebody has said that they are off, and in which view. It is true as long as that stands: who comes
    /// back brings another one.
    vouched: BTreeMap<u8, View>,
    /// What somebody wants to become of nodes, and in which view. Without it the desired state says so.
    wished: BTreeMap<u8, (View, Option<Fate>)>,
    /// Nodes that their next fencing leaves off.
    kept_off: BTreeSet<u8>,
    /// Fencings that have not ended, and that somebody has asked for.
    by_hand: BTreeSet<u8>,
    /// When nodes were last spared, in ns.
    spared: BTreeMap<u8, u64>,
    /// Ended by such a word alone.
    confirmed: Vec<u8>,
}

impl Fencer {
    /// For nodes with these names. Orders are numbered from `first_order` on.
    pub fn new(names: BTreeMap<u8, String>, first_order: u64) -> Self {
        Self {
            machine: Fencing::new(BTreeMap::new(), 0, first_order),
            next_order: first_order,
            desired: Arc::default(),
            wanted: None,
            names,
            begun: BTreeMap::new(),
            vouched: BTreeMap::new(),
            wished: BTreeMap::new(),
            kept_off: BTreeSet::new(),
            by_hand: BTreeSet::new(),
            spared: BTreeMap::new(),
            confirmed: Vec::new(),
        }
    }

    /// Other nodes are configured from here on.
    pub fn enrol(&mut self, names: BTreeMap<u8, String>) {
        self.names = names;
        self.wanted.get_or_insert_with(|| Arc::clone(&self.desired));
        self.renew();
    }

    /// The devices from now on, or once those are done that are at work.
    pub fn configure(&mut self, desired: Arc<Desired>) {
        self.wanted = Some(desired);
        self.renew();
    }

    fn renew(&mut self) {
        if self.machine.pending().next().is_some() || !self.machine.outputs.is_empty() {
            return;
        }
        let Some(desired) = self.wanted.take() else { return };
        let levels = self.names.iter().map(|(slot, name)| (*slot, desired.fence_levels(name))).collect();
        let delay_ns = desired.cluster.priority_fencing_delay_ms.saturating_mul(1_000_000);
        self.machine = Fencing::new(levels, delay_ns, self.next_order);
        self.desired = desired;
    }

    /// What the devices are of that are in force.
    pub const fn desired(&self) -> &Arc<Desired> {
        &self.desired
    }

    /// Whom it is working on.
    pub fn pending(&self) -> impl Iterator<Item = u8> {
        self.machine.pending().map(|(slot, _)| slot)
    }

    /// Whether a fencing that an administrator has asked for has yet to end.
    pub fn has_request(&self) -> bool {
        !self.by_hand.is_empty()
    }

    /// What is to become of a node that is being fenced.
    pub fn fate(&self, slot: u8) -> Option<Fate> {
        self.machine.pending().find(|(pending, _)| *pending == slot).map(|(_, fate)| fate)
    }

    /// Somebody has made sure that a node is off: its fencing, to be ordered in this view, needs no device.
    pub fn vouch(&mut self, slot: u8, view: View) {
        self.vouched.insert(slot, view);
    }

    /// Somebody asks for a fencing, to be ordered in this view, and may have said what is to become of the node.
    pub fn wish(&mut self, slot: u8, view: View, fate: Option<Fate>) {
        self.wished.insert(slot, (view, fate));
    }

    /// The next [`Self::fence`] leaves the node off, whatever the desired state says.
    pub fn keep_off(&mut self, slot: u8) {
        self.kept_off.insert(slot);
    }

    /// Somebody wants a node to be fenced, in this view; a preferred one gets the priority delay. False: somebody's word is
    /// enough.
    pub fn fence(&mut self, slot: u8, view: View, is_preferred: bool, now_ns: u64) -> bool {
        let wished = self.wished.remove(&slot);
        self.by_hand.extend(wished.map(|_| slot));
        let stays_off = self.kept_off.remove(&slot);
        let fate = match (wished, self.desired.cluster.stonith_action) {
            (Some((wished_in, Some(fate))), _) if wished_in == view => fate,
            (_, FenceAction::Reboot) if !stays_off => Fate::Reboot,
            _ => Fate::Off,
        };
        // One that is under way may have done its work before the node came back.
        self.begun.entry(slot).or_insert(view);
        if self.vouched.remove(&slot) != Some(view) {
            self.machine.handle(Input::Wanted { target: slot, fate, is_preferred }, now_ns);
            return true;
        }
        // The word is about its last life.
        self.begun.insert(slot, view);
        if self.pending().any(|pending| pending == slot) {
            self.machine.handle(Input::Confirmed { target: slot }, now_ns);
        } else {
            // A node without devices would have failed at once.
            self.confirmed.push(slot);
        }
        false
    }

    /// A view begins. Gives the members whose fencing still waits for its delay, each with the view for which that counts now; none: it
    /// is called off. Whoever was lost and is back says what it runs, and need not die. Any other will lose the life that it has now:
    /// if that did not count it would be fenced again, and for ever if it boots within the delay.
    pub fn enter(&mut self, view: View, now_ns: u64) -> Vec<(u8, Option<View>)> {
        self.spared.retain(|_, at_ns| now_ns < at_ns.saturating_add(SPARE_NS));
        let delayed: Vec<u8> = self.machine.delayed().filter(|slot| view.has(*slot)).collect();
        // A device may have rebooted the node although it failed. A retry would hit the next boot, which reports its own resources.
        for slot in
            self.pending().filter(|slot| view.has(*slot) && !delayed.contains(slot)).collect::<Vec<u8>>()
        {
            if self.begun.get(&slot).is_some_and(|began| !began.has(slot)) && !self.by_hand.contains(&slot) {
                self.machine.handle(Input::Returned { target: slot }, now_ns);
            }
        }
        let judge = |slot| {
            let was_lost = self.begun.insert(slot, view).is_some_and(|began| !began.has(slot));
            if !was_lost || self.by_hand.contains(&slot) || self.spared.contains_key(&slot) {
                return (slot, Some(view));
            }
            self.machine.handle(Input::Spared { target: slot }, now_ns);
            self.begun.remove(&slot);
            self.spared.insert(slot, now_ns);
            (slot, None)
        };
        delayed.into_iter().map(judge).collect()
    }

    /// The target and its level, if this answer would complete a fencing.
    pub fn completed_by(&self, order: u64, answer: Answer) -> Option<(u8, &Level)> {
        self.machine.completed_by(order, answer)
    }

    /// What a device has come to.
    pub fn answered(&mut self, order: u64, answer: Answer, now_ns: u64) {
        self.machine.handle(Input::Answered { order, answer }, now_ns);
    }

    /// When a delay is over.
    pub fn next_timeout(&self) -> Option<u64> {
        self.machine.next_timeout()
    }

    /// What is to be done now, until there is nothing.
    pub fn poll(&mut self, now_ns: u64) -> Option<Step> {
        if self.next_timeout().is_some_and(|at| at <= now_ns) {
            self.machine.handle(Input::Timeout, now_ns);
        }
        let step = match self.machine.poll_output() {
            Some(Output::Order { order, device, act, target }) => {
                self.next_order = order + 1;
                Some(Step::Order { order, device, act, target })
            }
            Some(Output::CallOff { order }) => Some(Step::CallOff { order }),
            Some(Output::Fenced { target }) => Some(self.ended(target, true)),
            Some(Output::Failed { target }) => Some(self.ended(target, false)),
            None => self.confirmed.pop().map(|slot| self.ended(slot, true)),
        };
        if step.is_none() {
            self.renew();
        }
        step
    }

    fn ended(&mut self, slot: u8, is_dead: bool) -> Step {
        self.by_hand.remove(&slot);
        let began = self.begun.remove(&slot).unwrap_or(View::NONE);
        Step::Ended { slot, began, is_dead }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAY_NS: u64 = 10_000_000_000;

    fn fencer() -> Fencer {
        let desired =
            "[[fence_device]]\nname = 'ipmi'\nagent = 'fence_dummy'\nis_blind = true\ndelay_ms = 10000";
        let mut fencer = Fencer::new([(0, "n0".to_owned()), (1, "n1".to_owned())].into(), 0);
        fencer.configure(Arc::new(toml::from_str(desired).expect("TOML")));
        fencer
    }

    /// n1 is in those with an even number.
    fn view(epoch: u64) -> View {
        View::new(epoch, 0, if epoch.is_multiple_of(2) { 0b11 } else { 0b01 }, 5000, 1)
    }

    fn ends(fencer: &mut Fencer, began: View) {
        fencer.answered(0, Answer::Done, DELAY_NS);
        assert_eq!(fencer.poll(DELAY_NS), Some(Step::Ended { slot: 1, began, is_dead: true }));
    }

    #[test]
    fn who_is_back_within_the_delay_is_spared_once() {
        let mut fencer = fencer();
        fencer.fence(1, view(1), false, 0);
        assert_eq!(fencer.enter(view(3), 0), []);
        assert_eq!(fencer.enter(view(4), 0), [(1, None)]);
        assert_eq!(fencer.next_timeout(), None);
        fencer.fence(1, view(5), false, 0);
        assert_eq!(fencer.clone().enter(view(6), SPARE_NS), [(1, None)]);
        assert_eq!(fencer.enter(view(6), 0), [(1, Some(view(6)))]);
        assert!(fencer.poll(DELAY_NS).is_some());
        ends(&mut fencer, view(6));
    }

    #[test]
    fn a_member_is_not_spared_nor_whom_somebody_wants_off() {
        let (mut member, mut by_hand) = (fencer(), fencer());
        member.fence(1, view(2), false, 0);
        by_hand.wish(1, view(1), None);
        by_hand.fence(1, view(1), false, 0);
        for mut fencer in [member, by_hand] {
            assert_eq!(fencer.enter(view(4), 0), [(1, Some(view(4)))]);
        }
    }

    #[test]
    fn a_failed_attempt_is_not_repeated_on_a_node_that_has_rejoined() {
        for (next, is_repeated) in [(view(2), false), (view(3), true)] {
            let mut fencer = fencer();
            fencer.fence(1, view(1), false, 0);
            assert!(fencer.poll(DELAY_NS).is_some());
            fencer.enter(next, DELAY_NS);
            fencer.answered(0, Answer::Failed, DELAY_NS);
            assert_eq!(matches!(fencer.poll(2 * DELAY_NS), Some(Step::Order { .. })), is_repeated);
        }
    }

    #[test]
    fn a_device_that_was_asked_may_have_ended_the_life_before() {
        let mut fencer = fencer();
        fencer.fence(1, view(1), false, 0);
        assert!(fencer.poll(DELAY_NS).is_some());
        assert_eq!(fencer.enter(view(2), DELAY_NS), []);
        ends(&mut fencer, view(1));
    }
}
