//! Which of the wanted addresses this node reaches, as attributes of it.
//!
//! Agents look again and again, and tell what changes. More than before counts at once; less has to last, for echoes get lost.
//! Deliberately not here: what follows from it. Rules of location say that.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ringbeat_agents::{Action, Agent, Check, Code, Every, Order, Outcome, REACH_MAX, Role};
use ringbeat_core::failover::Input;
use ringbeat_core::policy::desired::{Desired, REACH_ADDRESSES_MAX, Reach};

use ringbeat_agents::Agents;
use ringbeat_core::node::controller::Controller;

use crate::sys::clock::boot_ns;

/// The name of the ping check of the gateways. No attribute has a space in its name.
const GATEWAYS: &str = "the gateways";

const _: () = assert!(REACH_ADDRESSES_MAX <= REACH_MAX, "each address has to be asked");

/// Orders to look have numbers from here on: above those of resources, below those about what was left running.
const FIRST_LOOK: u64 = 1 << 60;

/// What this node looks at.
pub(super) struct Reaches {
    /// It runs no resource, so nobody asks what it reaches.
    is_witness: bool,
    next_order: u64,
    /// By the names of the attributes.
    looks: BTreeMap<String, Look>,
}

#[derive(Default)]
struct Look {
    wanted: Reach,
    order: u64,
    /// How many addresses were reached, and since when no more, in ns: the first is what counts, the last what was seen last, and each
    /// is less than the one before.
    counts: VecDeque<(u32, u64)>,
    told: Option<u64>,
    is_blind: bool,
}

/// What follows from another desired state.
#[derive(Default)]
pub(super) struct Change {
    pub(super) called_off: Vec<u64>,
    pub(super) orders: Vec<Order>,
    /// Attributes that nobody looks after any more.
    pub(super) gone: Vec<String>,
}

impl Reaches {
    pub(super) const fn new(is_witness: bool) -> Self {
        Self { is_witness, next_order: FIRST_LOOK, looks: BTreeMap::new() }
    }

    /// What is looked at from now on. What was counted stands until there is something new.
    pub(super) fn configure(&mut self, wanted: &[Reach]) -> Change {
        let mut change = Change::default();
        let mut before = std::mem::take(&mut self.looks);
        for reach in wanted.iter().filter(|_| !self.is_witness) {
            let mut look = before.remove(&reach.name).unwrap_or_default();
            if look.wanted != *reach || look.order == 0 {
                change.called_off.extend((look.order != 0).then_some(look.order));
                (look.wanted, look.order) = (reach.clone(), self.next_order);
                change.orders.push(order_of(look.order, reach));
                self.next_order += 1;
            }
            self.looks.insert(reach.name.clone(), look);
        }
        for (name, look) in before {
            change.called_off.push(look.order);
            change.gone.push(name);
        }
        change
    }

    /// Somebody has looked. Whether it was for this.
    pub(super) fn heard(&mut self, outcome: &Outcome, now_ns: u64) -> bool {
        let Some(look) = self.looks.values_mut().find(|look| look.order == outcome.id) else { return false };
        // An order that was refused never started.
        let has_looked = outcome.started_ns != 0 && matches!(outcome.code, Code::Success | Code::Generic);
        if has_looked {
            look.count(outcome.reached.len() as u32, now_ns);
        } else if !look.is_blind {
            let (attribute, reason) = (&look.wanted.name, &outcome.reason);
            tracing::warn!(
                attribute,
                reason,
                "cannot run the ping check; the attribute keeps its last value"
            );
        }
        look.is_blind = !has_looked;
        true
    }

    /// Attributes with a new value.
    pub(super) fn poll(&mut self, now_ns: u64) -> Vec<(String, String)> {
        let changed =
            |(name, look): (&String, &mut Look)| Some((name.clone(), look.news(now_ns)?.to_string()));
        self.looks.iter_mut().filter_map(changed).collect()
    }

    /// When less than before has lasted for long enough.
    pub(super) fn next_timeout(&self) -> Option<u64> {
        self.looks.values().filter_map(Look::falls_at).min()
    }

    /// Whom this node looks for from now on.
    pub(super) fn apply(&mut self, desired: &Desired, controller: &mut Controller, agents: &Agents) {
        let gateways = controller.needs_gateway().then(|| Reach {
            name: GATEWAYS.to_owned(),
            addresses: desired.cluster.gateways.clone(),
            interval_ms: 250,
            timeout_ms: 600,
            dampen_ms: 1000,
            ..Reach::default()
        });
        let change = self.configure(&[&desired.reaches, gateways.as_slice()].concat());
        change.called_off.into_iter().for_each(|id| agents.cancel(id));
        change.orders.into_iter().for_each(|order| agents.order(order));
        change
            .gone
            .into_iter()
            .for_each(|name| controller.handle(Input::Attribute { name, value: None }, boot_ns()));
    }

    /// Rules of location read what this node reaches.
    pub(super) fn report(&mut self, controller: &mut Controller) {
        for (name, value) in self.poll(boot_ns()) {
            if name == GATEWAYS {
                controller.set_gateway(value != "0");
            } else {
                controller.handle(Input::Attribute { name, value: Some(value) }, boot_ns());
            }
        }
    }
}

impl Look {
    fn count(&mut self, reached: u32, now_ns: u64) {
        let mut since_ns = now_ns;
        while let Some((_, since)) = self.counts.pop_back_if(|(count, _)| *count <= reached) {
            since_ns = since;
        }
        self.counts.push_back((reached, since_ns));
    }

    fn falls_at(&self) -> Option<u64> {
        let (_, since_ns) = self.counts.get(1)?;
        Some(since_ns.saturating_add(self.wanted.dampen_ms.saturating_mul(1_000_000)))
    }

    fn news(&mut self, now_ns: u64) -> Option<u64> {
        while self.falls_at().is_some_and(|at_ns| at_ns <= now_ns) {
            self.counts.pop_front();
        }
        let (count, _) = self.counts.front()?;
        let value = u64::from(*count) * u64::from(self.wanted.multiplier);
        (self.told.replace(value) != Some(value)).then_some(value)
    }
}

fn order_of(id: u64, reach: &Reach) -> Order {
    let check = Check::Reach { addresses: reach.addresses.clone(), attempts: reach.attempts };
    let action = Action::Monitor { role: Role::Started, depth: 0 };
    // No resource has a name with a space.
    let order = Order::new(id, &format!("reach {}", reach.name), action, Agent::Check(check));
    let every = Every { interval: Duration::from_millis(reach.interval_ms), failures: 1 };
    Order { timeout: Duration::from_millis(reach.timeout_ms), every: Some(every), ..order }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    fn reach(name: &str) -> Reach {
        let addresses = (1..=3).map(|last| [10, 0, 0, last].into()).collect();
        Reach { name: name.to_owned(), addresses, multiplier: 10, dampen_ms: 5000, ..Reach::default() }
    }

    fn saw(order: &Order, count: usize) -> Outcome {
        let Agent::Check(Check::Reach { addresses, .. }) = &order.agent else { panic!("{order:?}") };
        Outcome {
            id: order.id,
            resource: order.resource.clone(),
            action: order.action,
            code: if count > 0 { Code::Success } else { Code::Generic },
            reason: String::new(),
            output: String::new(),
            errors: String::new(),
            exit_status: None,
            reached: addresses[..count].to_vec(),
            started_ns: 1,
            ended_ns: 2,
        }
    }

    /// What is told of one attribute if so many are reached at these times, in ms; None: nobody has looked.
    fn told(looks: &[(u64, Option<usize>)]) -> Vec<(u64, String)> {
        let mut reaches = Reaches::new(false);
        let orders = reaches.configure(&[reach("lan")]).orders;
        let mut told = Vec::new();
        for (at, count) in looks {
            if let Some(count) = count {
                assert!(reaches.heard(&saw(&orders[0], *count), at * MS));
            }
            told.extend(reaches.poll(at * MS).into_iter().map(|(_, value)| (*at, value)));
        }
        told
    }

    fn values<const N: usize>(values: [(u64, &str); N]) -> Vec<(u64, String)> {
        values.map(|(at, value)| (at, value.to_owned())).to_vec()
    }

    #[test]
    fn a_lost_echo_moves_nothing() {
        let looks = [(0, Some(3)), (1000, Some(0)), (2000, Some(3)), (6000, None), (9000, None)];
        assert_eq!(told(&looks), values([(0, "30")]));
    }

    #[test]
    fn less_counts_once_it_has_lasted_and_more_at_once() {
        let looks = [(0, Some(3)), (1000, Some(0)), (5999, None), (6000, None), (7000, Some(1))];
        assert_eq!(told(&looks), values([(0, "30"), (6000, "0"), (7000, "10")]));
        assert_eq!(told(&[(0, Some(0))]), values([(0, "0")]), "the first is news, whatever it is");
    }

    #[test]
    fn what_counts_is_the_most_of_the_time_of_dampening() {
        let looks =
            [(0, Some(3)), (1000, Some(1)), (4000, Some(2)), (5000, Some(0)), (6000, None), (9999, None)];
        assert_eq!(told(&looks), values([(0, "30"), (6000, "20")]));
        assert_eq!(told(&[&looks[..], &[(10_000, None)]].concat()).last(), values([(10_000, "0")]).last());
    }

    #[test]
    fn it_wakes_up_for_what_has_lasted() {
        let mut reaches = Reaches::new(false);
        let order = reaches.configure(&[reach("lan")]).orders.remove(0);
        reaches.heard(&saw(&order, 3), 0);
        assert_eq!(reaches.next_timeout(), None);
        reaches.heard(&saw(&order, 2), 1000 * MS);
        assert_eq!(reaches.next_timeout(), Some(6000 * MS));
        assert_eq!(reaches.poll(6000 * MS), [("lan".to_owned(), "20".to_owned())]);
        assert_eq!(reaches.next_timeout(), None);
    }

    #[test]
    fn checks_follow_the_desired_state() {
        let mut reaches = Reaches::new(false);
        let first = reaches.configure(&[reach("lan"), reach("wan")]);
        assert_eq!((first.orders.len(), first.called_off.len(), first.gone.len()), (2, 0, 0));
        let [lan, wan] = &first.orders[..] else { panic!("two orders") };
        assert!(reaches.heard(&saw(lan, 3), 0));
        assert_eq!(reaches.poll(0), [("lan".to_owned(), "30".to_owned())]);

        let same = reaches.configure(&[reach("wan"), reach("lan")]);
        assert_eq!((same.orders.len(), same.called_off.len(), same.gone.len()), (0, 0, 0));

        let other = Reach { attempts: 1, ..reach("lan") };
        let change = reaches.configure(&[other]);
        assert_eq!(change.called_off, [lan.id, wan.id]);
        assert_eq!(change.gone, ["wan"]);
        let [again] = &change.orders[..] else { panic!("one order") };
        assert!(again.id != lan.id && again.id != wan.id);
        assert!(!reaches.heard(&saw(lan, 0), 0), "it was called off");
        assert!(reaches.heard(&saw(again, 2), 0));
        assert!(reaches.poll(0).is_empty(), "what was counted has its time");
        assert_eq!(reaches.poll(5000 * MS), [("lan".to_owned(), "20".to_owned())]);
        assert_eq!(reaches.configure(&[]).gone, ["lan"]);
    }

    #[test]
    fn who_cannot_look_says_nothing() {
        let mut reaches = Reaches::new(false);
        let order = reaches.configure(&[reach("lan")]).orders.remove(0);
        reaches.heard(&saw(&order, 3), 0);
        reaches.poll(0);
        let refused = Outcome { started_ns: 0, ..saw(&order, 0) };
        let forbidden = Outcome { code: Code::Permission, ..saw(&order, 0) };
        for outcome in [refused, forbidden] {
            assert!(reaches.heard(&outcome, 0));
            assert_eq!((reaches.poll(u64::MAX), reaches.next_timeout()), (Vec::new(), None));
        }
    }

    #[test]
    fn a_witness_looks_at_nothing() {
        assert!(Reaches::new(true).configure(&[reach("lan")]).orders.is_empty());
    }
}
