//! Faults of `fence = "lease"` on a resource that has an agent.

use super::Check;
use crate::desired::{Action, Desired, Kind, OnFail, Resource};

impl Check<'_> {
    /// A resource or template that asks for the lease itself, with what its template says.
    pub(super) fn lease(&mut self, place: &str, resource: &Resource, is_template: bool) {
        match resource.kind {
            None | Some(Kind::Address | Kind::Service | Kind::Postgres) => {}
            Some(Kind::Ocf | Kind::Systemd) if is_template => self.fault(
                place,
                "an OCF resource or a systemd unit does not inherit fence = \"lease\"",
                "set it on each resource instead",
            ),
            Some(Kind::Ocf) => self.leased_primary(place, resource),
            Some(Kind::Systemd) => self.leased_unit(place, resource),
            Some(Kind::Lsb) => self.fault(
                place,
                "fence = \"lease\" cannot protect this kind of resource",
                "a lease protects only addresses, services, systemd units and promotable OCF resources: set fence = \"required\" or \"none\"",
            ),
        }
    }

    /// The name by which a clone would refer to the resource.
    fn cloned_as<'a>(desired: &'a Desired, resource: &'a Resource) -> &'a str {
        let group = desired.groups.iter().find(|group| group.members.contains(&resource.name));
        group.map_or(&resource.name, |group| &group.name)
    }

    fn leased_unit(&mut self, place: &str, resource: &Resource) {
        let cloned: &str = Self::cloned_as(self.desired, resource);
        if self.desired.clones.iter().any(|clone| clone.of == cloned) {
            self.fault(
                place,
                "fence = \"lease\" protects only a systemd unit that runs on one node",
                "take it out of the clone, or set fence = \"required\" or \"none\"",
            );
        }
        self.leased_agent(place);
    }

    /// A probe finds an instance that runs outside the gate.
    fn leased_agent(&mut self, place: &str) {
        if !self.desired.cluster.enable_startup_probes {
            self.fault(
                place,
                "with fence = \"lease\", a new daemon has to probe it",
                "remove enable_startup_probes = false from [cluster]",
            );
        }
        if self.desired.migration.is_some() {
            self.fault(
                place,
                "fence = \"lease\" would silence it under the other engine",
                "set fence = \"required\" until the takeover is complete",
            );
        }
    }

    fn leased_primary(&mut self, place: &str, resource: &Resource) {
        let cloned: &str = Self::cloned_as(self.desired, resource);
        let clone = self.desired.clones.iter().find(|clone| clone.of == cloned && clone.promotable);
        if clone.is_none_or(|clone| clone.globally_unique || clone.promoted_max.unwrap_or(1) != 1) {
            self.fault(
                place,
                "fence = \"lease\" protects only the one promoted instance of an OCF resource",
                "put it in a clone with promotable = true, and without globally_unique or promoted_max; or set fence = \"required\"",
            );
        }
        self.leased_agent(place);
        // A superseded primary is recovered as after a failed probe. If that were ignored, its gate would stay shut.
        let ignores_probes: bool = resource.operations.iter().any(|operation| {
            (operation.action, operation.interval_ms, operation.on_fail)
                == (Action::Monitor, 0, Some(OnFail::Ignore))
        });
        if ignores_probes {
            self.fault(
                place,
                "with fence = \"lease\", a monitor without an interval cannot have on_fail = \"ignore\"",
                "remove on_fail from that operation",
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::desired::{Desired, Fence};

    const DB: &str = "[[resource]]\nname = 'db'\nkind = 'ocf'\nagent = 'heartbeat:pgsql'\n";
    const UNIT: &str = "[[resource]]\nname = 'db'\nkind = 'systemd'\nagent = 'redis'\n";
    const CLONE: &str = "[[clone]]\nname = 'dbs'\nof = 'db'\npromotable = true\n";
    const LEASE: &str = "meta.fence = 'lease'\n";

    /// How `db` is protected, or the first fault.
    fn protection(text: &str) -> Result<Fence, String> {
        let desired: Desired = toml::from_str(text).expect("a configuration");
        if let Some(fault) = desired.check(&["n1"]).first() {
            return Err(fault.to_string());
        }
        let db = &desired.resources[0];
        Ok(desired.fence_of(&desired.whole(db), desired.effective_meta(db).fence, false))
    }

    #[test]
    fn only_the_resource_itself_can_ask_for_the_lease() {
        assert_eq!(protection(&format!("{DB}{LEASE}{CLONE}")), Ok(Fence::Lease));
        assert_eq!(protection(&format!("{UNIT}{LEASE}")), Ok(Fence::Lease));
        let template = "[[template]]\nname = 'all'\n";
        for inherited in [
            format!("[defaults]\nfence = 'lease'\n{UNIT}"),
            format!("{UNIT}[[group]]\nname = 'all'\nmembers = ['db']\n{LEASE}"),
            format!("{template}{LEASE}{UNIT}template = 'all'\n"),
            format!("[defaults]\nfence = 'lease'\n{DB}{CLONE}"),
            format!("{DB}{CLONE}{LEASE}"),
            format!("[defaults]\nfence = 'none'\n{template}{LEASE}{DB}template = 'all'\n{CLONE}"),
        ] {
            assert_eq!(protection(&inherited), Ok(Fence::Required), "{inherited}");
        }
    }

    #[test]
    fn what_the_lease_cannot_protect_is_refused() {
        let ignore = "operations = [{ action = 'monitor', on_fail = 'ignore' }]\n";
        for (text, fault) in [
            (format!("{UNIT}{LEASE}[[clone]]\nname = 'dbs'\nof = 'db'"), "runs on one node"),
            (format!("cluster.enable_startup_probes = false\n{UNIT}{LEASE}"), "has to probe it"),
            (format!("{DB}{LEASE}"), "only the one promoted instance"),
            (format!("{DB}{LEASE}{CLONE}promoted_max = 2"), "only the one promoted instance"),
            (format!("{DB}{LEASE}{CLONE}globally_unique = true"), "only the one promoted instance"),
            (format!("cluster.enable_startup_probes = false\n{DB}{LEASE}{CLONE}"), "has to probe it"),
            (format!("{DB}{LEASE}{ignore}{CLONE}"), "cannot have on_fail"),
            (format!("{DB}{LEASE}{CLONE}").replace("ocf", "lsb"), "this kind of resource"),
            (format!("{DB}{CLONE}[[template]]\nname = 'all'\nkind = 'ocf'\n{LEASE}"), "does not inherit"),
        ] {
            assert!(protection(&text).is_err_and(|found| found.contains(fault)), "{text}");
        }
    }
}
