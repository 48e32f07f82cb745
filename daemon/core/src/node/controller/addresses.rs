//! Translates between actions on address resources and the supervisor's orders.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ipnet::IpNet;
use ringbeat_common::view::View;
use ringbeat_policy::desired::{Desired, Fence, Kind, Resource};
use ringbeat_policy::plan::Task;

use crate::failover::{Act, Ended, Failover, Key, PreparedStart, known_as};
use crate::node::floating::scope;
use crate::node::messages::{AddressAction, AddressError, AddressOrder, AddressState};

/// The ids of orders that belong to no action. Actions are numbered from 1.
pub(super) const OPEN: u64 = 0;
pub(super) const UNAWAITED: u64 = AddressOrder::UNAWAITED;

/// An address that the previous daemon held through a graceful restart. It is on its interface, behind its gate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InheritedAddress {
    /// The address.
    pub address: IpNet,
    /// Its interface.
    pub interface: String,
    /// The lease protects it, and not fencing.
    pub is_leased: bool,
}

impl InheritedAddress {
    /// Its resource in the configurations on disk, newest first. The newest need not be committed, so an address to which they
    /// give different names has none: the resource with the new name may run elsewhere.
    pub(super) fn resource(&self, history: &[Desired]) -> Option<Resource> {
        let is_it = |resource: &Resource| {
            resource.kind == Some(Kind::Address)
                && place_of(resource).is_ok_and(|(address, interface)| {
                    (address == self.address || scope::plain_net(address) == self.address)
                        && (interface.is_empty() || interface == self.interface)
                })
        };
        known_as(
            history.iter().map(|it| it.resources.iter().map(|one| it.whole(one).into_owned()).find(is_it)),
        )
    }
}

/// The resource of each address that this node has acted on.
#[derive(Debug, Default)]
pub(super) struct Addresses(pub(super) BTreeMap<IpNet, Key>);

impl Addresses {
    pub(super) fn order(&mut self, act: &Act) -> Result<AddressOrder, String> {
        let (address, interface) = place_of(&act.resource)?;
        let action = match act.task {
            Task::Start => AddressAction::Hold { address, interface, is_leased: act.fence == Fence::Lease },
            Task::Stop => AddressAction::Release { address },
            Task::Probe | Task::Monitor(_) => AddressAction::Look { address, interface },
            task => return Err(format!("a floating IP does not support {task}")),
        };
        self.0.insert(address, act.key.clone());
        Ok(AddressOrder { id: act.id, view: act.view, action })
    }
}

/// The addresses with `hot_standby` of which this node is the successor.
#[derive(Debug, Default)]
pub(super) struct HotStandby(Vec<Arc<Resource>>);

impl HotStandby {
    /// Follows a standby plan. Between two plans the addresses stay where they are.
    pub(super) fn prepare(&mut self, starts: &[PreparedStart], view: View) -> Option<AddressOrder> {
        let hot = starts.iter().map(|start| &start.act.resource).filter(|it| it.flag("hot_standby"));
        let before = std::mem::replace(&mut self.0, hot.cloned().collect());
        (!before.is_empty() || !self.0.is_empty()).then(|| self.order(view))
    }

    /// Drops those whose resource has changed.
    pub(super) fn configure(&mut self, machine: &Failover, view: View) -> Option<AddressOrder> {
        let count = self.0.len();
        self.0.retain(|it| machine.member().definition(&it.name) == Some((Arc::clone(it), Fence::Lease)));
        (self.0.len() != count).then(|| self.order(view))
    }

    fn order(&self, view: View) -> AddressOrder {
        let addresses = self.0.iter().filter_map(|resource| place_of(resource).ok()).collect();
        AddressOrder { id: UNAWAITED, view, action: AddressAction::Standby { addresses } }
    }
}

/// Names the configured addresses, and has their interfaces gated, so that a takeover waits for no gate.
pub(super) fn prepare(desired: &Desired, view: View) -> Vec<AddressOrder> {
    let (mut seen, mut addresses, mut actions) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    let resources = desired.resources.iter().map(|resource| desired.whole(resource));
    let places = resources.filter(|it| it.kind == Some(Kind::Address)).filter_map(|it| place_of(&it).ok());
    for (address, interface) in places {
        addresses.insert(address.addr());
        // Without a name, the addresses of one network have one interface.
        if seen.insert((interface.clone(), interface.is_empty().then(|| address.trunc()))) {
            actions.push(AddressAction::Look { address, interface });
        }
    }
    actions.push(AddressAction::Know { addresses });
    actions.into_iter().map(|action| AddressOrder { id: UNAWAITED, view, action }).collect()
}

/// Calls off a start.
pub(super) fn withdraw(act: &Act) -> Option<AddressOrder> {
    let (address, _) = place_of(&act.resource).ok().filter(|_| act.resource.kind == Some(Kind::Address))?;
    Some(AddressOrder { id: UNAWAITED, view: act.view, action: AddressAction::Release { address } })
}

/// How an action has ended, and why. A start that was refused before it began needs no stop.
pub(super) fn ended_by(result: Result<AddressState, AddressError>) -> (Ended, String) {
    match result {
        Ok(AddressState::Here | AddressState::Open(_)) => (Ended::Well, String::new()),
        Ok(AddressState::Gone) => (Ended::Stopped, String::new()),
        Ok(AddressState::Stale) => (Ended::Cancelled, "the membership changed".to_owned()),
        Err(
            error @ (AddressError::Elsewhere { .. } | AddressError::Failed(_) | AddressError::Superseded),
        ) => (Ended::Failed, error.to_string()),
        Err(error) => (Ended::Unable, error.to_string()),
    }
}

/// The [scoped](scope) address of a resource and the name of its interface, which is empty if it names none.
pub fn place_of(resource: &Resource) -> Result<(IpNet, String), String> {
    let parameter =
        |name: &str| resource.parameters.get(name).and_then(|value| value.text()).unwrap_or_default();
    let address = parameter("address");
    let parsed: IpNet = address
        .parse()
        .map_err(|_| format!("{address:?} is not an IP address with a prefix length, such as 10.0.0.7/24"))?;
    let interface = resource.interface();
    Ok((
        IpNet::new_assert(scope::scoped(parsed.addr(), interface), parsed.prefix_len()),
        interface.to_owned(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_templates_are_prepared_and_inherited() {
        let text = "[[template]]\nname = 'floating'\nkind = 'address'\nparameters = { interface = 'svc0' }\n\
                    [[resource]]\nname = 'web'\ntemplate = 'floating'\nparameters = { address = '10.78.0.7/24' }\n\
                    [[resource]]\nname = 'db'\nkind = 'ocf'\nagent = 'heartbeat:Dummy'";
        let history: [Desired; 1] = [toml::from_str(text).expect("a configuration")];
        let address = "10.78.0.7/24".parse().expect("an address");
        let orders = prepare(&history[0], View::NONE);
        assert_eq!(
            (orders.len(), &orders[0].action),
            (2, &AddressAction::Look { address, interface: "svc0".into() })
        );
        let name = |address: &str, interface: &str| {
            let address = address.parse().expect("an address");
            let inherited = InheritedAddress { address, interface: interface.to_owned(), is_leased: true };
            inherited.resource(&history).map(|resource| resource.name)
        };
        assert_eq!(name("10.78.0.7/24", "svc0").as_deref(), Some("web"));
        assert_eq!([name("10.78.0.7/25", "svc0"), name("10.78.0.7/24", "svc1")], [None, None]);
    }
}
