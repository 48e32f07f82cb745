//! Addresses of the desired state: acts as orders for the main loop, which alone has the kernel's gates.
//!
//! Deliberately not here: how an address is held, and what gates it (`crate::runtime::services`).

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;
use ringbeat_common::view::View;
use ringbeat_core::failover::{Act, Ended, Key};
use ringbeat_core::policy::desired::{Desired, Fence, Kind, Resource};
use ringbeat_core::policy::plan::Task;

use crate::address::AddressOptions;
use crate::runtime::services::{
    Found, Inherited, ServiceDone, ServiceError, ServiceFace, ServiceOrder, ServiceSaid, What,
};

/// The numbers of orders that are no act's: acts are numbered from 1.
const OPEN: u64 = 0;
const LOOK: u64 = u64::MAX;

/// This thread's end of the door, and who has which address.
pub(super) struct Addresses {
    face: ServiceFace,
    /// What this node was ordered to hold, or has found here.
    keys: BTreeMap<IpNet, Key>,
}

/// What the main loop has said.
pub(super) enum Heard {
    /// The gate of services is open, in the view that was asked about.
    Open,
    /// An act has ended; `is_down`: because its interface is.
    Ended { id: u64, ended: Ended, reason: String, is_down: bool },
    /// Something has become of an address that nobody had asked for.
    Lost { key: Key, reason: String },
    /// A stranger uses it.
    Conflict { address: IpNet, mac: String },
}

impl Addresses {
    pub(super) const fn new(face: ServiceFace) -> Self {
        Self { face, keys: BTreeMap::new() }
    }

    /// Where it is told that there is something to hear.
    pub(super) fn fd(&self) -> std::os::fd::BorrowedFd<'_> {
        std::os::fd::AsFd::as_fd(&self.face.wake)
    }

    /// What a daemon before this one has handed over; once.
    pub(super) fn take_inherited(&mut self) -> Vec<Inherited> {
        std::mem::take(&mut self.face.inherited)
    }

    /// An address is held here for this resource.
    pub(super) fn know(&mut self, address: IpNet, key: Key) {
        self.keys.insert(address, key);
    }

    /// The gate of all that runs here under a lease may open, in this view.
    pub(super) fn open(&self, view: View) {
        self.face.door.order(ServiceOrder { id: OPEN, view, what: What::Open });
    }

    /// Says which addresses there are, here as on every node, and has their interfaces looked at: whoever is to hold one
    /// waits for no gate then.
    pub(super) fn prepare(&self, desired: &Desired, view: View) {
        let (mut seen, mut addresses) = (BTreeSet::new(), BTreeSet::new());
        for (address, interface) in places(desired) {
            addresses.insert(address.addr());
            // Without a name, addresses of one network have one interface.
            if seen.insert((interface.clone(), interface.is_empty().then(|| address.trunc()))) {
                let what = What::Look { address, interface };
                self.face.door.order(ServiceOrder { id: LOOK, view, what });
            }
        }
        self.face.door.order(ServiceOrder { id: LOOK, view, what: What::Know { addresses } });
        let what = What::Configure(AddressOptions::of(desired));
        self.face.door.order(ServiceOrder { id: LOOK, view, what });
    }

    /// Hands over an act; an error says what of the resource cannot be.
    pub(super) fn order(&mut self, act: &Act) -> Result<(), String> {
        let (address, interface) = place_of(&act.resource)?;
        let what = match act.task {
            Task::Start => What::Hold { address, interface, is_leased: act.fence == Fence::Lease },
            Task::Stop => What::Release { address },
            Task::Probe | Task::Monitor(_) => What::Look { address, interface },
            task => return Err(format!("a floating IP does not support {task}")),
        };
        self.keys.insert(address, act.key.clone());
        self.face.door.order(ServiceOrder { id: act.id, view: act.view, what });
        Ok(())
    }

    /// An address that was to be held may not come any more.
    pub(super) fn withdraw(&self, act: &Act) {
        if let Ok((address, _)) = place_of(&act.resource) {
            let what = What::Release { address };
            self.face.door.order(ServiceOrder { id: LOOK, view: act.view, what });
        }
    }

    /// What has come back. Of a gate that was opened in another view than the present one nothing is heard: it may be
    /// shut again.
    pub(super) fn hear(&mut self, view: View) -> Vec<Heard> {
        let _ = rustix::io::read(&*self.face.wake, &mut [0; 8]);
        let mut heard = Vec::new();
        while let Ok(said) = self.face.said.try_recv() {
            heard.extend(self.heard(said, view));
        }
        heard
    }

    fn heard(&self, said: ServiceSaid, view: View) -> Option<Heard> {
        use crate::runtime::services::ServiceNews as News;
        match said {
            ServiceSaid::Done(ServiceDone { id: OPEN, result }) => {
                (result == Ok(Found::Open(view))).then_some(Heard::Open)
            }
            ServiceSaid::Done(ServiceDone { id: LOOK, .. }) => None,
            ServiceSaid::Done(ServiceDone { id, result }) => {
                let is_down = matches!(result, Err(ServiceError::Down { .. }));
                let (ended, reason) = match result {
                    Ok(Found::Here | Found::Open(_)) => (Ended::Well, String::new()),
                    Ok(Found::Gone) => (Ended::Stopped, String::new()),
                    Ok(Found::Stale) => (Ended::Cancelled, "the membership changed".to_owned()),
                    Err(error) => (ended_by(&error), error.to_string()),
                };
                Some(Heard::Ended { id, ended, reason, is_down })
            }
            ServiceSaid::News(News::Lost { address, why }) => {
                let key = self.keys.get(&address)?.clone();
                Some(Heard::Lost { key, reason: why })
            }
            ServiceSaid::News(News::Conflict { address, mac }) => Some(Heard::Conflict { address, mac }),
        }
    }
}

/// A start that was refused before it began needs no stop, and the address goes to another node.
const fn ended_by(error: &ServiceError) -> Ended {
    match error {
        ServiceError::Unsuited { .. }
        | ServiceError::Ungated(_)
        | ServiceError::Interface { .. }
        | ServiceError::Down { .. }
        | ServiceError::Conflict(_)
        | ServiceError::Full => Ended::Unable,
        ServiceError::Elsewhere { .. }
        | ServiceError::Failed(_)
        | ServiceError::Superseded
        | ServiceError::Busy => Ended::Failed,
    }
}

/// The resource that an address is held for, with what its template says; none: nobody wants it like this.
pub(super) fn wanted_as(desired: &Desired, inherited: &Inherited) -> Option<Resource> {
    let is_it = |resource: &Resource| {
        resource.kind == Some(Kind::Address)
            && place_of(resource).is_ok_and(|(address, interface)| {
                address == inherited.address && (interface.is_empty() || interface == inherited.interface)
            })
    };
    desired.resources.iter().map(|it| desired.whole(it).into_owned()).find(is_it)
}

/// Where the addresses of the desired state belong.
fn places(desired: &Desired) -> impl Iterator<Item = (IpNet, String)> {
    let whole = desired.resources.iter().map(|resource| desired.whole(resource));
    let addresses = whole.filter(|it| it.kind == Some(Kind::Address));
    addresses.filter_map(|resource| place_of(&resource).ok())
}

/// An address and the name of its interface, empty if it names none; or what is wrong with it.
pub(super) fn place_of(resource: &Resource) -> Result<(IpNet, String), String> {
    let parameter =
        |name: &str| resource.parameters.get(name).and_then(|value| value.text()).unwrap_or_default();
    let address = parameter("address");
    let parsed = address
        .parse()
        .map_err(|_| format!("{address:?} is not an IP address with a prefix length, such as 10.0.0.7/24"))?;
    Ok((parsed, parameter("interface").to_owned()))
}

#[cfg(test)]
mod tests {
    use std::os::fd::OwnedFd;
    use std::sync::Arc;
    use std::sync::mpsc::channel;

    use rustix::event::{EventfdFlags, eventfd};

    use super::*;
    use crate::runtime::services::ServiceDesk;

    #[test]
    fn a_gate_that_was_opened_in_another_view_is_not_heard_of() {
        let wake: OwnedFd = eventfd(1, EventfdFlags::NONBLOCK).expect("an eventfd");
        let (mut face, _desk) = ServiceDesk::open(Arc::new(wake)).expect("a door");
        let (say, said) = channel();
        face.said = said;
        let mut addresses = Addresses::new(face);
        let view = |epoch| View { epoch, ..View::NONE };
        let mut hears = |opened, present| {
            let done = ServiceDone { id: OPEN, result: Ok(Found::Open(view(opened))) };
            say.send(ServiceSaid::Done(done)).expect("heard");
            matches!(addresses.hear(view(present))[..], [Heard::Open])
        };
        assert!(hears(3, 3));
        assert!(!hears(3, 4), "it was shut with the next view, and nobody has opened it yet");
    }

    #[test]
    fn addresses_of_templates_are_known_too() {
        let text = r#"
            [[template]]
            name = "floating"
            kind = "address"
            parameters = { interface = "svc0" }
            [[resource]]
            name = "web"
            template = "floating"
            parameters = { address = "10.78.0.7/24" }
            [[resource]]
            name = "db"
            kind = "ocf"
            agent = "heartbeat:Dummy"
        "#;
        let desired: Desired = toml::from_str(text).expect("a desired state");
        let wanted = ("10.78.0.7/24".parse().expect("an address"), "svc0".to_owned());
        assert_eq!(places(&desired).collect::<Vec<_>>(), [wanted]);
        // So is what was handed over, if it is held just like this.
        let name = |address: &str, interface: &str| {
            let address = address.parse().expect("an address");
            let inherited = Inherited { address, interface: interface.to_owned(), is_leased: true };
            wanted_as(&desired, &inherited).map(|resource| resource.name)
        };
        assert_eq!(name("10.78.0.7/24", "svc0").as_deref(), Some("web"));
        assert_eq!([name("10.78.0.7/25", "svc0"), name("10.78.0.7/24", "svc1")], [None, None]);
    }
}
