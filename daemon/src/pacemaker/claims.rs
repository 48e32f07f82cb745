//! Decides whether two resources, one of Ringbeat and one of Pacemaker, manage the same thing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ringbeat_agents::metadata::Parameter;
use ringbeat_policy::desired::{Desired, Kind};

/// Stands for the resource's name in the defaults of an agent's parameters.
pub(super) const INSTANCE: &str = "RESOURCE_ID";

/// The resources of one manager, without those that are unmanaged or in maintenance.
#[derive(Clone, Debug, Default)]
pub(super) struct Inventory {
    pub(super) resources: Vec<ManagedResource>,
    /// Fencing is enabled, with a device or the watchdog.
    pub(super) fences: bool,
}

#[derive(Clone, Debug)]
pub(super) struct ManagedResource {
    pub(super) name: String,
    pub(super) subject: Subject,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    Address(IpAddr),
    /// A systemd unit or an LSB script. systemd treats `x` and `x.service` as one, whichever way it is started.
    Service(String),
    Ocf {
        provider: String,
        agent: String,
        parameters: Vec<(String, String)>,
    },
}

/// Something that at most one manager may control.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Claim {
    /// For messages.
    label: String,
    /// Values of parameters. They are never shown, because they may be secrets.
    values: Vec<String>,
}

/// Two resources that manage the same thing.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Overlap {
    pub(super) ours: String,
    pub(super) theirs: String,
    pub(super) label: String,
}

impl Inventory {
    /// Ringbeat's own. Built-in services are left out, because Pacemaker has nothing to compare a command with.
    pub(super) fn of(desired: &Desired) -> Self {
        let index = ringbeat_admin::resource_index::ResourceIndex::new(desired);
        let resources = desired.resources.iter().filter_map(|resource| {
            let meta = index.meta(&resource.name);
            if meta.is_managed == Some(false) || meta.maintenance == Some(true) {
                return None;
            }
            let whole = desired.whole(resource);
            let subject = match whole.kind? {
                Kind::Address => Subject::Address(whole.address()?),
                Kind::Systemd | Kind::Lsb => Subject::Service(whole.agent.clone()?),
                Kind::Ocf => {
                    let named = whole.agent.as_deref()?;
                    let (provider, agent) = named.split_once(':').unwrap_or(("heartbeat", named));
                    let parameters = whole.parameters.iter().map(|(name, it)| (name.clone(), it.to_string()));
                    let (provider, agent) = (provider.to_owned(), agent.to_owned());
                    Subject::Ocf { provider, agent, parameters: parameters.collect() }
                }
                Kind::Service | Kind::Postgres => return None,
            };
            Some(ManagedResource { name: resource.name.clone(), subject })
        });
        let can_fence = !desired.fence_devices.is_empty() || desired.cluster.stonith_watchdog_timeout_ms != 0;
        Self { resources: resources.collect(), fences: desired.cluster.stonith_enabled && can_fence }
    }

    /// The OCF agents in use, as provider and name.
    pub(super) fn agents(&self) -> BTreeSet<(&str, &str)> {
        self.resources.iter().filter_map(ManagedResource::agent).collect()
    }
}

/// Compares two inventories. `describe` returns the parameters of an agent, and is called only for agents that both use.
pub(super) fn overlaps(
    ours: &Inventory,
    theirs: &Inventory,
    mut describe: impl FnMut(&str, &str) -> Vec<Parameter>,
) -> BTreeSet<Overlap> {
    let shared = &ours.agents() & &theirs.agents();
    let described: BTreeMap<_, _> = shared.into_iter().map(|it| (it, describe(it.0, it.1))).collect();
    let claims = |resource: &ManagedResource| {
        let mut known = described.iter();
        resource.claims(known.find(|(agent, _)| Some(**agent) == resource.agent()).map(|(_, it)| &it[..]))
    };
    let mut taken: BTreeMap<Claim, Vec<&str>> = BTreeMap::new();
    for resource in &theirs.resources {
        claims(resource).into_iter().for_each(|claim| taken.entry(claim).or_default().push(&resource.name));
    }
    // One entry for each pair of resources, with the first thing that they share.
    let mut pairs = BTreeMap::new();
    for resource in &ours.resources {
        for claim in claims(resource) {
            for other in taken.get(&claim).into_iter().flatten() {
                pairs.entry((&resource.name, *other)).or_insert_with(|| claim.label.clone());
            }
        }
    }
    let overlap = |((ours, theirs), label): ((&String, &str), String)| Overlap {
        ours: ours.clone(),
        theirs: theirs.to_owned(),
        label,
    };
    pairs.into_iter().map(overlap).collect()
}

impl ManagedResource {
    pub(super) fn agent(&self) -> Option<(&str, &str)> {
        let Subject::Ocf { provider, agent, .. } = &self.subject else { return None };
        Some((provider, agent))
    }

    /// `described` is none if the other manager does not use this resource's agent.
    fn claims(&self, described: Option<&[Parameter]>) -> Vec<Claim> {
        let plain = |label: String| Claim { label, values: Vec::new() };
        let address = |address: IpAddr| plain(format!("the address {address}"));
        let (agent, parameters) = match &self.subject {
            Subject::Address(ip) => return vec![address(*ip)],
            Subject::Service(name) => {
                return vec![plain(format!("the service {}", name.strip_suffix(".service").unwrap_or(name)))];
            }
            Subject::Ocf { agent, parameters, .. } => (agent.as_str(), parameters),
        };
        let values = |wanted: &str| -> Vec<&str> {
            parameters.iter().filter(|(name, _)| name == wanted).map(|(_, value)| value.as_str()).collect()
        };
        match agent {
            "IPaddr" | "IPaddr2" | "IPv6addr" => {
                let texts = values("ip").into_iter().chain(values("ipv6addr"));
                texts.filter_map(|text| text.split('/').next()?.parse().ok()).map(address).collect()
            }
            // Its metadata marks no parameter as unique.
            "Filesystem" => {
                let mount = |path: &str| plain(format!("the mount point {}", path.trim_end_matches('/')));
                let devices =
                    values("device").into_iter().filter(|it| it.starts_with("/dev/") || it.starts_with('-'));
                let devices = devices.map(|device| plain(format!("the device {device}")));
                values("directory").into_iter().map(mount).chain(devices).collect()
            }
            _ => {
                described.map(|described| self.claims_by_metadata(parameters, described)).unwrap_or_default()
            }
        }
    }

    /// Each unique parameter or group that is set, and all unique and required parameters together, with their defaults.
    fn claims_by_metadata(&self, parameters: &[(String, String)], described: &[Parameter]) -> Vec<Claim> {
        let (provider, agent) = self.agent().unwrap_or_default();
        let claim =
            |what: &str, values| Claim { label: format!("{provider}:{agent} with the same {what}"), values };
        let set =
            |it: &Parameter| parameters.iter().find(|(name, _)| *name == it.name).map(|(_, value)| value);
        let value = |it: &Parameter| {
            let default = || it.default.as_deref().unwrap_or_default().replace(INSTANCE, &self.name);
            set(it).cloned().unwrap_or_else(default)
        };
        let mut groups: BTreeMap<&str, Vec<&Parameter>> = BTreeMap::new();
        for parameter in described {
            parameter.unique_group.iter().for_each(|group| groups.entry(group).or_default().push(parameter));
        }
        groups.retain(|_, members| members.iter().any(|it| set(it).is_some()));
        let of_group = |(group, members): (&str, Vec<&Parameter>)| {
            claim(group, members.into_iter().map(value).collect())
        };
        let mut claims: Vec<Claim> = groups.into_iter().map(of_group).collect();
        let identifying = described.iter().filter(|it| it.is_required || it.unique_group.is_some());
        let mut values: Vec<String> = identifying.map(value).collect();
        if values.is_empty() {
            values = parameters.iter().map(|(name, value)| format!("{name}={value}")).collect();
            values.sort();
        }
        claims.push(claim("parameters", values));
        claims
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether Ringbeat's resource `a`, given in TOML, overlaps with Pacemaker's `b`, and in what.
    fn shared(ours: &str, class: &str, agent: &str, parameters: &[(&str, &str)]) -> Option<String> {
        let ours = Inventory::of(&toml::from_str(&format!("resource = [{{ name = 'a', {ours} }}]")).unwrap());
        let pair = |(name, value): &(&str, &str)| format!("<nvpair name='{name}' value='{value}'/>");
        let pairs: String = parameters.iter().map(pair).collect();
        let cib = format!(
            "<cib><configuration><resources><primitive id='b' class='{class}' provider='heartbeat' type='{agent}'>\
             <instance_attributes>{pairs}</instance_attributes></primitive></resources></configuration></cib>"
        );
        let unique = |name: &str, default: &str| Parameter {
            name: name.to_owned(),
            unique_group: Some(name.to_owned()),
            default: Some(default.to_owned()),
            ..Parameter::default()
        };
        let describe = |_: &str, agent: &str| match agent {
            "web" => vec![unique("config", "/etc/web"), unique("port", "80")],
            "Dummy" => vec![unique("state", "/run/RESOURCE_ID")],
            _ => Vec::new(),
        };
        overlaps(&ours, &super::super::cib::parse(&cib).unwrap(), describe).pop_first().map(|it| it.label)
    }

    #[test]
    fn addresses_services_and_mounts_are_compared_across_agents() {
        let address = "kind = 'address', parameters = { address = '2001:db8::1/64' }";
        let found = shared(address, "ocf", "IPv6addr", &[("ipv6addr", "2001:DB8:0::1")]);
        assert_eq!(found.unwrap(), "the address 2001:db8::1");
        assert_eq!(shared(address, "ocf", "IPaddr2", &[("ip", "2001:db8::2")]), None);
        let unit = "kind = 'systemd', agent = 'nginx.service'";
        assert_eq!(shared(unit, "lsb", "nginx", &[]).unwrap(), "the service nginx");
        assert_eq!(shared(&format!("{unit}, meta = {{ is_managed = false }}"), "lsb", "nginx", &[]), None);
        let mount =
            "kind = 'ocf', agent = 'Filesystem', parameters = { device = 'tmpfs', directory = '/srv/' }";
        assert_eq!(
            shared(mount, "ocf", "Filesystem", &[("directory", "/srv")]).unwrap(),
            "the mount point /srv"
        );
        assert_eq!(shared(mount, "ocf", "Filesystem", &[("device", "tmpfs"), ("directory", "/x")]), None);
    }

    #[test]
    fn other_agents_are_compared_by_their_unique_parameters() {
        let web = "kind = 'ocf', agent = 'web', parameters = { config = '/etc/web' }";
        let found = shared(web, "ocf", "web", &[("config", "/etc/web"), ("port", "81")]);
        assert_eq!(found.unwrap(), "heartbeat:web with the same config");
        assert_eq!(shared(web, "ocf", "web", &[]).unwrap(), "heartbeat:web with the same parameters");
        assert_eq!(shared(web, "ocf", "web", &[("config", "/etc/other")]), None);
        assert_eq!(shared("kind = 'ocf', agent = 'Dummy'", "ocf", "Dummy", &[]), None);
        let plain = "kind = 'ocf', agent = 'plain', parameters = { x = 1 }";
        assert!(shared(plain, "ocf", "plain", &[("x", "1")]).is_some());
        assert_eq!(shared(plain, "ocf", "plain", &[("x", "2")]), None);
    }
}
