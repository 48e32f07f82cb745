//! Floating IPs: the shipped machine in the main loop, the address thread, and a client on the service network.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ringbeat_common::limits::{SERVICE_GATE, SHUT_GATE};
use ringbeat_common::maps::Desired as GateEntry;
use ringbeat_core::node::floating::{Addition, Command, ConfiguredAddress, Input, Output, Presence, Report};
use ringbeat_policy::desired::Action;

use super::World;
use super::controller::Job;
use super::host::{HostView, configured_address};
use super::plan::{MS, US};
use super::promises;
use super::threads::Thread;

impl World {
    /// The supervisor may have outputs afterwards.
    pub(crate) fn feed_addresses(&mut self, slot: u8, input: Input) {
        let (now_ns, node) = (self.local_ns(slot), &mut self.nodes[usize::from(slot)]);
        node.kernel.now_ns = now_ns;
        let mut host = HostView {
            host: &mut self.upper.machines[usize::from(slot)].host,
            kernel: &node.kernel,
            plan: &self.plan,
            slot,
        };
        node.daemon.floating.handle(input, &node.daemon.supervisor, &mut host, now_ns);
        self.send_probes(slot);
        while let Some(output) = self.daemon(slot).floating.poll_output() {
            match output {
                Output::Command(command) => {
                    self.daemon(slot).commands.push_back(command);
                    self.wake(slot, Thread::Address);
                }
                Output::Supervisor(input) => {
                    let node = &mut self.nodes[usize::from(slot)];
                    node.daemon.supervisor.handle(input, &mut node.kernel, now_ns);
                }
                Output::Controller(message) => self.tell_failover(slot, Job::Message(message)),
                Output::Send { to, bytes, is_routine } => {
                    for peer in ringbeat_cluster::slots::bits(to) {
                        self.send_message(slot, peer, &bytes, is_routine);
                    }
                }
                Output::Connectivity { slot: node, is_cut_off, .. } => {
                    self.note(|| format!("{slot}: {node} is cut off: {is_cut_off}"));
                }
                Output::Event { address, event, .. } => self.note(|| format!("{slot}: {address} {event:?}")),
            }
        }
    }

    /// Queues an input for the main loop's next round.
    pub(crate) fn tell_addresses(&mut self, slot: u8, input: Input) {
        if self.nodes[usize::from(slot)].is_alive {
            self.daemon(slot).address_inputs.push_back(input);
            self.wake(slot, Thread::Main);
        }
    }

    /// The `[[address]]` entries of a configuration come into force on a node.
    pub(crate) fn use_addresses(&mut self, slot: u8, is_next: bool) {
        let list = self.plan.addresses(is_next);
        let entry = |number: &u8| ConfiguredAddress { address: configured_address(*number), interface: None };
        let entries = list.iter().map(entry).collect();
        self.nodes[usize::from(slot)].kernel.list = list;
        self.feed_addresses(slot, Input::List(entries));
    }

    /// What a daemon does before it has a main loop: it removes all addresses that it does not take over.
    pub(crate) fn clear_addresses(&mut self, slot: u8, is_handover: bool) {
        let (host, gates) =
            (&mut self.upper.machines[usize::from(slot)].host, &self.nodes[usize::from(slot)].kernel.gates);
        let is_held = |entry: &GateEntry| is_handover && entry.gate() == SERVICE_GATE;
        let is_configured =
            |address: &IpAddr| gates.iter().any(|it| configured_address(it.0).addr() == *address);
        host.addresses.retain(|address, _| match host.table.get(address) {
            None if self.upper.former.is_some() => true,
            entry => entry.is_some_and(is_held) || is_handover && is_configured(address),
        });
        host.answers.clear();
        host.table
            .values_mut()
            .filter(|it| !is_held(it))
            .for_each(|it| *it = GateEntry::new(SHUT_GATE, 0, 0));
    }

    /// A clean exit waits until all addresses are gone.
    pub(crate) fn give_up_addresses(&mut self, slot: u8) {
        let removals = self.daemon(slot).floating.clear();
        while let Some(Output::Command(command)) = self.daemon(slot).floating.poll_output() {
            self.daemon(slot).commands.push_back(command);
        }
        while let Some(command) = self.daemon(slot).commands.pop_front() {
            self.execute(slot, command);
        }
        let host = &mut self.upper.machines[usize::from(slot)].host;
        host.addresses.retain(|address, _| removals.iter().all(|it| it.ticket.address != *address));
    }

    /// The address thread carries out one command. Now and then it waits for the kernel's network lock.
    pub(crate) fn address_round(&mut self, slot: u8) {
        let Some(command) = self.daemon(slot).commands.pop_front() else { return };
        let is_change = matches!(command, Command::Add(_) | Command::Remove(_));
        if let Some(report) = self.execute(slot, command) {
            self.tell_addresses(slot, Input::Report(report));
        }
        let hangs = is_change && self.is_stormy() && self.dice.permille(self.upper.story.agents.hangs);
        let wait_ns = if hangs { self.dice.within(20, 1100) * MS } else { self.dice.within(10, 200) * US };
        self.daemon(slot).address_busy_ns = self.now_ns + wait_ns;
        if hangs {
            self.note_failure(slot, None, Action::Stop);
            self.disturbed();
        }
        self.wake_at(slot, Thread::Address, self.now_ns + wait_ns);
        if is_change {
            self.moment(slot);
            self.check_addresses(slot);
        }
    }

    fn fails(&mut self, slot: u8, action: Action) -> bool {
        let fails = self.is_stormy() && self.upper.story.netlink_fails(&mut self.dice);
        if fails {
            self.note_failure(slot, None, action);
            self.disturbed();
        }
        fails
    }

    fn execute(&mut self, slot: u8, command: Command) -> Option<Report> {
        let stamp_ns = self.local_ns(slot);
        let fails = match command {
            Command::Add(_) => self.fails(slot, Action::Start),
            Command::Remove(_) => self.fails(slot, Action::Stop),
            _ => false,
        };
        let host = &mut self.upper.machines[usize::from(slot)].host;
        match command {
            Command::Add(Addition { ticket, placement, .. })
                if fails || host.is_family_off || placement.ifindex != host.ifindex =>
            {
                return Some(Report::Added { ticket, result: Err("netlink refuses".to_owned()), stamp_ns });
            }
            Command::Add(Addition { ticket, placement, is_announced, routes, .. }) => {
                host.addresses.insert(ticket.address, true);
                host.routes.extend(routes.into_iter().map(|it| it.0));
                if is_announced {
                    self.announce(slot, ticket.address, placement.ifindex);
                }
                return Some(Report::Added { ticket, result: Ok(()), stamp_ns });
            }
            Command::Remove(removals) => {
                let gone: BTreeSet<IpAddr> = removals.iter().map(|it| it.ticket.address).collect();
                host.addresses.retain(|address, _| fails || !gone.contains(address));
                let result = |address: IpAddr| {
                    host.addresses.get(&address).map_or(Ok(()), |_| Err("it stays".to_owned()))
                };
                let results = removals.iter().map(|it| (it.ticket, result(it.ticket.address))).collect();
                return Some(Report::Removed { results, stamp_ns });
            }
            Command::Verify(placements) => {
                let presence = |address: IpAddr, ifindex: u32| match host.addresses.get(&address) {
                    Some(true) if ifindex == host.ifindex => Presence::Marked,
                    Some(false) if ifindex == host.ifindex => Presence::Unmarked,
                    _ => Presence::Missing,
                };
                let found =
                    placements.iter().map(|(ticket, it)| (*ticket, presence(ticket.address, it.ifindex)));
                return Some(Report::Verified(Ok(found.collect())));
            }
            Command::Announce { address, ifindex, .. } => self.announce(slot, address, ifindex),
            Command::Mark(placement) => {
                host.addresses.entry(placement.address.addr()).and_modify(|it| *it = true);
            }
            Command::AddRoutes(_, routes) => host.routes.extend(routes.into_iter().map(|it| it.0)),
            Command::DeleteRoute(route) => drop(host.routes.remove(&route)),
            // The client has no connections.
            Command::ResetConnections(_) | Command::EndResets(_) => {
                self.note(|| format!("{slot}: {command:?}"))
            }
        }
        None
    }

    /// The gate applies to announcements too. Other nodes that have the address take them for a claim.
    fn announce(&mut self, slot: u8, address: IpAddr, ifindex: u32) {
        let is_current = self.upper.machines[usize::from(slot)].host.ifindex == ifindex;
        if !is_current
            || !self.passes(slot, address)
            || !self.reaches_clients(slot)
            || self.is_stormy() && self.dice.permille(self.plan.loss_permille)
        {
            return;
        }
        self.service.neighbours.insert(address, slot);
        for other in (0..self.plan.nodes).filter(|other| *other != slot) {
            if self.upper.machines[usize::from(other)].host.addresses.contains_key(&address) {
                self.tell_addresses(other, Input::Report(Report::Claim { address, mac: [slot; 6] }));
            }
        }
    }

    fn passes(&self, slot: u8, address: IpAddr) -> bool {
        let node = &self.nodes[usize::from(slot)];
        node.is_up
            && self.upper.machines[usize::from(slot)].host.passes(address, &node.kernel, self.local_ns(slot))
    }

    /// Whether a client that sends to this node for an address gets an answer.
    pub(crate) fn serves_address(&self, slot: u8, address: IpAddr) -> bool {
        self.upper.machines[usize::from(slot)].host.addresses.contains_key(&address)
            && self.passes(slot, address)
    }

    pub(crate) fn check_addresses(&mut self, slot: u8) {
        if self.wrong.is_empty() {
            let broken = promises::floating::broken(self, slot);
            self.wrong.extend(broken);
        }
    }

    /// Another program removes an address, or wipes its mark.
    pub(crate) fn tamper(&mut self, slot: u8, which: u8) {
        let addresses = &mut self.upper.machines[usize::from(slot)].host.addresses;
        let Some(address) = addresses.keys().nth(usize::from(which) % addresses.len().max(1)).copied() else {
            return;
        };
        if which < 200 {
            addresses.remove(&address);
        } else {
            addresses.insert(address, false);
        }
        self.tell_addresses(slot, Input::Report(Report::AddressesChanged));
    }

    /// The service interface loses its carrier, or gets it back.
    pub(crate) fn set_carrier(&mut self, slot: u8, is_up: bool) {
        self.busy_for(0);
        self.facts.holds.unplugged_ns.insert(slot, self.now_ns);
        self.facts.carrier_ns[usize::from(slot)] = self.now_ns;
        self.observe();
        let host = &mut self.upper.machines[usize::from(slot)].host;
        host.outages = if is_up { host.outages.saturating_sub(1) } else { host.outages + 1 };
        let ifindex = host.ifindex;
        if self.upper.story.has_one_cable {
            self.tell_main(slot, ringbeat_core::node::supervisor::Input::OwnLink { link: 0, up: is_up });
        }
        self.tell_addresses(slot, Input::CheckInterfaces);
        self.tell_addresses(slot, Input::Report(Report::LinkChanged(ifindex)));
    }

    /// The service interface is deleted and created again.
    pub(crate) fn recreate_interface(&mut self, slot: u8) {
        let host = &mut self.upper.machines[usize::from(slot)].host;
        host.ifindex += 1;
        host.addresses.clear();
        host.routes.clear();
        self.tell_addresses(slot, Input::CheckInterfaces);
        self.tell_addresses(slot, Input::Report(Report::AddressesChanged));
    }
}
