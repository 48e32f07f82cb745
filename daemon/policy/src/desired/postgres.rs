//! What `kind = "postgres"` stands for: an agent in a promotable clone, a floating IP, and their constraints. The planner and the
//! daemon see only those.

use super::{
    ADDRESS_PARAMETERS, Action, Clone, Colocation, Desired, Fence, Kind, Meta, Operation, Order, OrderKind,
    Resource, Role,
};

/// The OCF agent of such a resource.
pub const POSTGRES_AGENT: &str = "ringbeat:postgres";
/// Those of its agent. The others are its floating IP's.
pub(super) const POSTGRES_PARAMETERS: [&str; 8] =
    ["address", "data", "bindir", "config", "port", "user", "replication_network", "max_lag_bytes"];
/// A needless failover costs only a rewind, so this just rides out a blip.
const TAKEOVER_DELAY_MS: u64 = 200;
/// The cluster repairs a server by itself, so its failures need no cleanup.
const FAILURE_TIMEOUT_MS: u64 = 600_000;
/// Two monitors of one resource need different intervals.
const MONITORS_MS: [(Role, u64); 2] = [(Role::Promoted, 1000), (Role::Unpromoted, 1100)];
const MONITOR_TIMEOUT_MS: u64 = 10_000;

/// The names of the clone and of the floating IP that a resource of this kind implies.
pub fn implied_names(resource: &str) -> [String; 2] {
    [format!("{resource}-clone"), format!("{resource}-ip")]
}

impl Resource {
    /// Whether it was written with `kind = "postgres"`; of an expanded configuration.
    pub fn is_postgres(&self) -> bool {
        self.kind == Some(Kind::Ocf) && self.agent.as_deref() == Some(POSTGRES_AGENT)
    }
}

impl Desired {
    /// Writes out what the resources of the kind `postgres` stand for. Every reader of a text has to call this.
    #[must_use]
    pub fn expand(mut self) -> Self {
        if self.resources.iter().chain(&self.templates).all(|it| it.kind != Some(Kind::Postgres)) {
            return self;
        }
        for index in (0..self.resources.len()).rev() {
            let mut server: Resource = self.whole(&self.resources[index]).into_owned();
            // With an agent it is left for the check to refuse.
            if server.kind != Some(Kind::Postgres) || server.agent.is_some() {
                continue;
            }
            let [clone, address] = implied_names(&server.name);
            let clone: String = self.promotable_clone(&server.name, clone);
            self.add_constraints(&clone, &address);
            let address: Resource = server.take_address(address);
            server.become_agent();
            self.resources.splice(index..=index, [server, address]);
        }
        self
    }

    /// Returns its name. A clone that the user has written keeps its name and its other settings.
    fn promotable_clone(&mut self, resource: &str, name: String) -> String {
        let index: usize = self.clones.iter().position(|clone| clone.of == resource).unwrap_or_else(|| {
            self.clones.push(Clone { name, of: resource.to_owned(), ..Clone::default() });
            self.clones.len() - 1
        });
        let clone: &mut Clone = &mut self.clones[index];
        (clone.promotable, clone.notify) = (true, true);

        // The user knows the database by the resource's name, and a constraint has to name the clone.
        let pairs = self.colocations.iter_mut().map(|it| ([&mut it.resource, &mut it.with], &mut it.sets));
        let pairs =
            pairs.chain(self.orders.iter_mut().map(|it| ([&mut it.first, &mut it.then], &mut it.sets)));
        let names = pairs.flat_map(|(ends, sets)| {
            ends.into_iter().flatten().chain(sets.iter_mut().flat_map(|set| &mut set.resources))
        });
        for name in names.chain(self.locations.iter_mut().map(|it| &mut it.resource)) {
            if name == resource {
                name.clone_from(&clone.name);
            }
        }
        clone.name.clone()
    }

    /// In a switchover the floating IP stays on the former primary until the promotion is done. A client is then refused, and tries
    /// again at once. Without any holder it would wait a second for its SYN to be repeated.
    fn add_constraints(&mut self, clone: &str, address: &str) {
        self.colocations.push(Colocation {
            name: format!("{address}-with-primary"),
            resource: Some(address.to_owned()),
            with: Some(clone.to_owned()),
            with_role: Some(Role::Promoted),
            ..Colocation::default()
        });
        for (first, then, kind) in [
            (Action::Promote, Action::Start, OrderKind::Mandatory),
            (Action::Promote, Action::Stop, OrderKind::Optional),
            (Action::Demote, Action::Stop, OrderKind::Optional),
        ] {
            self.orders.push(Order {
                name: format!("{address}-{}-after-{}", then.word(), first.word()),
                first: Some(clone.to_owned()),
                first_action: Some(first),
                then: Some(address.to_owned()),
                then_action: Some(then),
                kind,
                symmetrical: Some(false),
                sets: Vec::new(),
            });
        }
    }
}

impl Resource {
    /// Moves the floating IP's parameters into a resource of its own. The agent needs the address too, to find its network.
    fn take_address(&mut self, name: String) -> Self {
        let parameters =
            self.parameters.extract_if(.., |key, _| ADDRESS_PARAMETERS.contains(&key.as_str())).collect();
        let meta =
            Meta { is_managed: self.meta.is_managed, maintenance: self.meta.maintenance, ..Meta::default() };
        let address = Self { name, kind: Some(Kind::Address), parameters, meta, ..Self::default() };
        self.parameters.extend(
            address.parameters.get_key_value("address").map(|(key, value)| (key.clone(), value.clone())),
        );
        address
    }

    fn become_agent(&mut self) {
        (self.kind, self.agent) = (Some(Kind::Ocf), Some(POSTGRES_AGENT.to_owned()));
        self.meta = self.meta.or(&Meta {
            fence: Some(Fence::Lease),
            takeover_delay_ms: Some(TAKEOVER_DELAY_MS),
            // An instance has no other node to move to.
            migration_threshold: Some(0),
            failure_timeout_ms: Some(FAILURE_TIMEOUT_MS),
            ..Meta::default()
        });
        for (role, interval_ms) in MONITORS_MS {
            if self.operations.iter().any(|operation| operation.watches(role)) {
                continue;
            }
            let is_taken: bool = self.operations.iter().any(|operation| operation.interval_ms == interval_ms);
            self.operations.push(Operation {
                action: Action::Monitor,
                interval_ms: interval_ms + u64::from(is_taken),
                timeout_ms: Some(MONITOR_TIMEOUT_MS),
                role: Some(role),
                on_fail: None,
                depth: 0,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DB: &str = "[[resource]]\nname = 'db'\nkind = 'postgres'\n";

    fn expanded(text: &str) -> Desired {
        toml::from_str::<Desired>(&format!("{DB}{text}")).expect("a configuration").expand()
    }

    #[test]
    fn one_resource_is_a_whole_configuration_and_constraints_may_name_it() {
        let desired = expanded(
            "parameters = { address = '192.0.2.50/24', interface = 'eth1', port = 5433 }
             [[location]]\nname = 'home'\nresource = 'db'\nnode = 'n1'\nscore = 50\nrole = 'promoted'",
        );
        assert_eq!(desired.check(&["n1"]), []);
        let keys = desired
            .resources
            .iter()
            .map(|it| (it.name.as_str(), Vec::from_iter(it.parameters.keys().map(String::as_str))));
        assert_eq!(
            Vec::from_iter(keys),
            [("db", vec!["address", "port"]), ("db-ip", vec!["address", "interface"])]
        );
        assert_eq!(Vec::from_iter(desired.leased_primaries()), ["db"]);
        assert_eq!(desired.locations[0].resource, "db-clone");
        assert_eq!(desired.clone().expand(), desired);
    }

    #[test]
    fn a_mistake_is_named() {
        for (text, fault) in [
            ("", "resource db: the required parameter `address` is missing"),
            (
                "parameters = { address = '192.0.2.50/24', pgdata = '/x' }",
                "the kind postgres has no parameter `pgdata`",
            ),
            ("agent = 'heartbeat:pgsql'", "a built-in kind has no agent"),
        ] {
            let faults = expanded(text).check(&["n1"]);
            assert!(faults.iter().any(|found| found.to_string().contains(fault)), "{faults:?}");
        }
    }
}
