//! The address list changes under open gates, and the views in which held addresses are announced again.

use std::cell::Cell;
use std::collections::BTreeMap;

use super::*;

/// A lease table and an address table. Addresses are letters.
struct Tables {
    words: Vec<Cell<u64>>,
    now_ns: u64,
    list: Vec<u8>,
    entries: BTreeMap<u8, u8>,
    /// The entries before the last change, as a delayed BPF program has read them.
    stale: BTreeMap<u8, u8>,
    /// A bit for each call of `set_gates` that fails.
    failures: u64,
}

impl Words for Tables {
    fn load(&self, at: usize) -> u64 {
        self.words[at].get()
    }

    fn store(&self, at: usize, value: u64) {
        self.words[at].set(value);
    }

    fn swap_if(&self, at: usize, old: u64, new: u64) -> bool {
        self.load(at) == old && self.words[at].replace(new) == old
    }
}

impl Kernel for Tables {
    fn now_ns(&self) -> u64 {
        self.now_ns
    }

    fn nonces(&mut self, _: usize) -> Option<Vec<u64>> {
        None
    }

    fn accept(&mut self, _: u8, _: u64) -> bool {
        true
    }

    fn aim(&mut self, _: u64) {}
    fn say(&mut self, _: u64, _: u8) {}
    fn hand_over(&mut self, _: u64) {}
    fn close(&mut self) {}

    fn set_gates(&mut self, gates: &[Option<u8>]) -> bool {
        let works = self.failures & 1 == 0;
        self.failures >>= 1;
        if works {
            self.entries =
                self.list.iter().zip(gates).filter_map(|(name, gate)| Some((*name, (*gate)?))).collect();
        }
        works
    }
}

impl Tables {
    fn passing(&self, entries: &BTreeMap<u8, u8>) -> Vec<u8> {
        let is_open = |(_, gate): &(&u8, &u8)| lease::is_open(self, usize::from(**gate), self.now_ns);
        entries.iter().filter(is_open).map(|(name, _)| *name).collect()
    }
}

/// A node that is a majority by itself holds `a` and `c` of `abcd`.
fn change_to(list: &[u8], failures: u64) {
    let (words, entries) =
        (vec![Cell::new(0); lease::LEASE_WORDS], b"abcd".iter().copied().zip(0..).collect());
    let mut kernel =
        Tables { words, now_ns: 1, list: list.to_vec(), entries, stale: BTreeMap::new(), failures };
    lease::adopt_closed(&kernel);
    let (mut gates, mut out) = (Gates::new(4), VecDeque::new());
    let ballot = Ballot::majority(&std::array::from_fn(|slot| u8::from(slot == 0)));
    gates.install((View::new(1, 0, 1, 5000, 1), &ballot, 0), (0b101, true, true), &mut kernel, &mut out);
    let sources: Vec<_> = list.iter().map(|name| b"abcd".iter().position(|old| old == name)).collect();
    gates.change_list(&sources, &kernel, &mut out);
    let held: Vec<u8> = b"ac".iter().copied().filter(|name| list.contains(name)).collect();
    let owned = (0..).zip(list).fold(0, |set, (at, name)| set | u64::from(held.contains(name)) << at);
    for epoch in 2..20 {
        assert_eq!(kernel.passing(&kernel.entries), held, "{list:?}");
        assert!(kernel.passing(&kernel.stale).iter().all(|name| held.contains(name)), "{list:?}");
        let view = View::new(epoch, 0, 1, 5000, 2);
        gates.announce(view, owned, &mut kernel, &mut out);
        gates.install((view, &ballot, 0), (owned, true, true), &mut kernel, &mut out);
        (kernel.now_ns, kernel.stale) = (kernel.now_ns + STEP_NS, kernel.entries.clone());
        gates.step(&mut kernel);
    }
    assert!(gates.is_in_order(), "{list:?}: {:?}", gates.kernel_gates);
    assert_eq!(kernel.entries, list.iter().copied().zip(0..).collect());
    assert_eq!(lease::owned(&kernel), owned, "a graceful restart finds the gates by position");
}

#[test]
fn held_addresses_never_lapse_and_no_other_passes() {
    let mut lists = vec![Vec::new()];
    for length in 0..5 {
        let longer = |list: &Vec<u8>| {
            let unused = b"abcdxy".iter().filter(|name| !list.contains(name));
            unused.map(|name| [&list[..], &[*name]].concat()).collect::<Vec<_>>()
        };
        lists.extend(lists.iter().filter(|list| list.len() == length).flat_map(longer).collect::<Vec<_>>());
    }
    for list in &lists {
        [0, 0b1001, 0b110].into_iter().for_each(|failures| change_to(list, failures));
    }
}

#[test]
fn an_address_without_a_gate_is_not_served() {
    let (words, entries) = (vec![Cell::new(0); lease::LEASE_WORDS], BTreeMap::from([(b'a', 0)]));
    let mut kernel =
        Tables { words, now_ns: 1, list: vec![b'x'], entries, stale: BTreeMap::new(), failures: 0 };
    let (mut gates, mut out) = (Gates::new(1), VecDeque::new());
    gates.change_list(&[None], &kernel, &mut out);
    let ballot = Ballot::majority(&std::array::from_fn(|slot| u8::from(slot == 0)));
    gates.install((View::new(1, 0, 1, 5000, 1), &ballot, 0), (1, true, true), &mut kernel, &mut out);
    assert_eq!((lease::owned(&kernel), gates.all[0].owned, gates.usable() & 1), (0, false, 0));
}

/// A node that is a majority by itself, so that its lease begins with each view.
struct Holder {
    kernel: Tables,
    gates: Gates,
    epoch: u64,
}

impl Holder {
    fn of(members: u64) -> Self {
        let (words, entries) = (vec![Cell::new(0); lease::LEASE_WORDS], BTreeMap::new());
        let kernel =
            Tables { words, now_ns: 1, list: Vec::new(), entries, stale: BTreeMap::new(), failures: 0 };
        lease::adopt_closed(&kernel);
        let mut holder = Self { kernel, gates: Gates::new(0), epoch: 0 };
        assert_eq!(holder.announcements_in(members, true), 2);
        holder
    }

    fn install(&mut self, members: u64, keeps: bool) -> View {
        self.epoch += 1;
        let view = View::new(self.epoch, 0, members, 5000, 1);
        let ballot = Ballot::majority(&std::array::from_fn(|slot| u8::from(slot == 0)));
        self.gates.install((view, &ballot, 0), (0, keeps, true), &mut self.kernel, &mut VecDeque::new());
        view
    }

    fn lease_and_open(&mut self, view: &View) -> usize {
        let mut out = VecDeque::new();
        self.gates.open(&self.kernel, self.kernel.now_ns, &mut out);
        assert!(self.gates.open_services(view, &mut self.kernel, &mut out));
        out.iter().filter(|it| matches!(it, Output::AnnounceResources)).count()
    }

    fn announcements_in(&mut self, members: u64, keeps: bool) -> usize {
        let view = self.install(members, keeps);
        self.lease_and_open(&view)
    }
}

#[test]
fn a_survivor_does_not_announce_its_addresses_again() {
    let mut holder = Holder::of(0b1111);
    assert_eq!(holder.announcements_in(0b111, true), 0);
    assert_eq!(holder.announcements_in(0b11, true), 0);
}

#[test]
fn addresses_are_announced_again_if_a_member_may_have_held_them() {
    for members in [0b1111, 0b111, 0b1011] {
        assert_eq!(Holder::of(0b111).announcements_in(members, true), 2, "{members:b}");
    }
    let mut holder = Holder::of(0b111);
    holder.install(0b1111, true);
    assert_eq!(holder.announcements_in(0b1011, true), 2, "the view before ended too soon for it");
}

#[test]
fn addresses_are_announced_again_after_their_gate_was_closed() {
    assert_eq!(Holder::of(0b111).announcements_in(0b11, false), 2, "the node was not in front");

    let mut holder = Holder::of(0b111);
    let view = holder.install(0b11, true);
    holder.kernel.now_ns += 6_000_000;
    assert_eq!(holder.lease_and_open(&view), 1, "the carried lease has run out");

    let mut holder = Holder::of(0b111);
    holder.kernel.store(lease::LAPSES, 1);
    assert_eq!(holder.announcements_in(0b11, true), 1, "the event of a lapse was dropped");
}
