//! The scripts for keepalived. It is killed, because a clean stop removes the addresses and runs `notify_stop`.

use std::collections::BTreeSet;

use ringbeat_policy::desired::{Desired, Kind, Resource, Route, RoutingRule, Value};
use ringbeat_policy::scene::is_cloned;

use crate::shell::quoted;

/// The protocols of keepalived's routes and rules: from 2.1.4 on, and before.
const ITS_PROTOCOLS: [u8; 2] = [18, 112];
const OWN_PROTOCOL: u8 = 114;
/// A keepalived that has started needs three advertisements to preempt. Until then a new takeover would find the wrong holders.
const ELECTION_S: u8 = 6;

/// Sets `$pid`. The checker that Ringbeat runs for IPVS does not count.
pub(super) const RUNS: &str = r#"pid=$(cat /run/keepalived.pid 2>/dev/null || systemctl show --value --property MainPID keepalived) &&
    grep -qsx keepalived "/proc/$pid/comm" && [ -e "/proc/$pid/exe" ] && ! grep -qszxE -e '--check|-C' "/proc/$pid/cmdline""#;
const DROP_IN: &str = "dropin=/run/systemd/system/keepalived.service.d/ringbeat.conf";
const REMOVE_DROP_IN: &str = "if [ -e $dropin ]; then rm $dropin; systemctl daemon-reload; fi";
/// The parent would restart its children, and they would stop cleanly after it.
const FREEZE: &str = r#"processes=
    if runs; then
        kill -STOP $pid; processes="$(grep -lsx "PPid:.$pid" /proc/[0-9]*/status | cut -d/ -f3) $pid"
        kill -STOP $processes || :
    fi"#;
const KILL: &str = r#"if [ -n "$processes" ]; then
        kill -KILL $processes || :; rm -f /run/keepalived.pid /run/vrrp.pid /run/checkers.pid
    fi"#;
/// Starts it, or wakes it after a stop that was cut short.
pub const START: &str = r#"if runs; then kill -CONT $pid $(grep -lsx "PPid:.$pid" /proc/[0-9]*/status | cut -d/ -f3) || :
    else systemctl start keepalived; fi"#;
/// Prints `runs` where it runs, and then the instances from its dump. The dump is deleted, because it has the VRRP password.
/// The lock keeps two readers from deleting each other's dump.
pub const DUMP: &str = r#"sleep 0.2; runs || exit 0; echo runs
    directory=$(tr '\0' '\n' </proc/$pid/environ | sed -n 's/^TMPDIR=//p')
    dump=/proc/$pid/root${directory:-/tmp}/keepalived.data
    if [ -d "${dump%/*}" ]; then exec 9<"${dump%/*}"; flock -w 5 9 || :; fi
    rm -f "$dump"; kill -USR1 $pid
    for _ in 1 2 3 4 5 6 7 8 9 10; do [ -s "$dump" ] || sleep 0.2; done; sleep 0.1
    grep -sE 'VRRP Instance = |^ *State = | dev ' "$dump" || :; rm -f "$dump"; exec 9<&-"#;

/// systemd would restart it, or end the daemons that its notify scripts have started.
pub fn prepare() -> String {
    format!(
        r#"{DROP_IN}; if [ -d /run/systemd/system ] && [ ! -e $dropin ]; then
            mkdir -p ${{dropin%/*}}; printf '[Service]\nKillMode=process\nRestart=no\n' >$dropin; systemctl daemon-reload
        fi"#
    )
}

/// Kills a backup. It fails if keepalived has become master meanwhile.
pub fn stop_standby(desired: &Desired) -> String {
    let checks: String =
        addresses(desired).map(|resource| format!("{} || ", has_address(&resource))).collect();
    format!(
        "{FREEZE}\nif {checks}false; then kill -CONT $processes || :; echo 'keepalived has moved an address to this node' >&2; exit 1; fi\n{}",
        stop(desired, &BTreeSet::new())
    )
}

/// Kills it, and removes all that it has left but the addresses of `kept`.
pub fn stop(desired: &Desired, kept: &BTreeSet<String>) -> String {
    let leftovers: String = addresses(desired)
        .map(|resource| remove_leftovers(&resource, kept.contains(&resource.name)))
        .collect();
    // Where it does not run, Ringbeat may be adding an address just now.
    format!("if runs; then\n{}\n{FREEZE}\n{KILL}\n{leftovers}fi\n{}", prepare(), clean_up())
}

fn clean_up() -> String {
    format!(
        "for family in ip ip6; do nft delete table $family keepalived 2>/dev/null || :; done
        {DROP_IN}; if [ -e $dropin ]; then systemctl stop keepalived || :; systemctl reset-failed keepalived || :; fi
        {REMOVE_DROP_IN}"
    )
}

/// Gives keepalived the IPv6 routes of the addresses of `kept`. Those of IPv4 can exist with both protocols.
pub fn pass_routes(desired: &Desired, kept: &BTreeSet<String>) -> String {
    let mut script = format!(
        "protocol={}; if keepalived --version 2>&1 | grep -qE '^Keepalived v(1\\.|2\\.0\\.|2\\.1\\.[0-3] )'; then protocol={}; fi\n",
        ITS_PROTOCOLS[0], ITS_PROTOCOLS[1]
    );
    for resource in addresses(desired).filter(|resource| kept.contains(&resource.name)) {
        for route in listed(&resource, "routes").iter().filter(|route| is_ipv6(route)) {
            script += &format!("ip -6 route replace {} proto $protocol || :\n", words(route));
        }
    }
    script
}

/// Lets it fail over again.
pub fn resume(desired: &Desired) -> String {
    let mut script = String::new();
    for resource in addresses(desired) {
        let (has, remove) = (has_address(&resource), remove_address(&resource));
        let address: String = resource.address().map(|address| address.to_string()).unwrap_or_default();
        // Ringbeat has left its addresses without a gate. keepalived removes one only when it stops being master.
        if resource.mac().is_some() {
            script += &remove;
        } else {
            script += &format!("if {has} && ! is_master {address}; then {remove}fi\n");
        }
    }
    // Without a dump, it is taken for master.
    format!(
        r#"if runs; then {START}; fi; state=
        is_master() {{
            runs || return 1; [ -n "$state" ] || state=$({DUMP})
            [ "$state" = runs ] || echo "$state" | awk -v ip="$1" '/VRRP Instance = / {{ getline; master = /MASTER/ }}
                {{ sub("/.*", "", $1) }} master && $1 == ip {{ found = 1 }} END {{ exit !found }}'
        }}
        {script}{START}; {DROP_IN}; {REMOVE_DROP_IN}"#
    )
}

/// The same for a daemon, which waits for the election.
pub(super) fn recover(desired: &Desired) -> String {
    format!(
        "pause=0; runs || pause={ELECTION_S}\n{}\nsleep $pause; runs || {{ echo 'keepalived has exited' >&2; exit 1; }}",
        resume(desired)
    )
}

/// The floating IPs that one node has at a time.
pub fn addresses(desired: &Desired) -> impl Iterator<Item = Resource> {
    let all = desired.resources.iter().map(|resource| desired.whole(resource).into_owned());
    all.filter(|resource| resource.kind == Some(Kind::Address) && !is_cloned(desired, &resource.name))
}

fn has_address(resource: &Resource) -> String {
    let address: String = resource.address().map(|address| address.to_string()).unwrap_or_default();
    let place: String = match resource.interface() {
        _ if resource.mac().is_some() => "type macvlan".to_owned(),
        "" => String::new(),
        name => format!("dev {}", quoted(name)),
    };
    format!("{{ ip -oneline address show to {} {place} | grep -qv ' lo '; }}", quoted(&address))
}

fn remove_address(resource: &Resource) -> String {
    let address: String = resource.parameters.get("address").map(Value::to_string).unwrap_or_default();
    format!("ip address del {} dev {} 2>/dev/null || :\n", quoted(&address), quoted(resource.interface()))
}

fn listed<'a>(resource: &'a Resource, parameter: &str) -> &'a [String] {
    resource.parameters.get(parameter).map_or(&[], Value::list)
}

fn is_ipv6(route: &str) -> bool {
    route.parse::<Route>().is_ok_and(|parsed| parsed.destination.is_ipv6())
}

fn words(text: &str) -> String {
    text.split_whitespace().map(|word| quoted(word) + " ").collect()
}

fn remove_leftovers(resource: &Resource, is_kept: bool) -> String {
    let mut script: String = if is_kept { String::new() } else { remove_address(resource) };
    let delete = |is_ipv6: bool, object: &str, text: &str| {
        let family: u8 = if is_ipv6 { 6 } else { 4 };
        ITS_PROTOCOLS
            .map(|protocol| {
                format!("ip -{family} {object} del {} protocol {protocol} 2>/dev/null || :\n", words(text))
            })
            .concat()
    };
    for route in listed(resource, "routes") {
        // An IPv6 route cannot exist with both protocols, and must not be missing for a moment.
        if is_kept && is_ipv6(route) {
            script += &format!("ip -6 route replace {} proto {OWN_PROTOCOL} || :\n", words(route));
        } else {
            script += &delete(is_ipv6(route), "route", route);
        }
    }
    for rule in listed(resource, "rules") {
        let family: Option<bool> = rule.parse::<RoutingRule>().ok().and_then(|parsed| parsed.is_ipv6);
        script += &delete(
            family.or(resource.address().map(|address| address.is_ipv6())) == Some(true),
            "rule",
            rule,
        );
    }
    if let Some(mac) = resource.mac() {
        let mac: String = mac.map(|byte| format!("{byte:02x}")).join(":");
        let parent: String = quoted(&format!("@{} ", resource.interface()));
        script += &format!(
            "for link in $(ip -brief link show type macvlan | grep -F {parent} | grep -F {mac} | cut -d@ -f1); do ip link del dev $link; done\n"
        );
    }
    script
}
