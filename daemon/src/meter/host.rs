//! What a benchmark's report says of this machine.

use ringbeat_admin::measure::{HostFacts, LinkFacts};
use ringbeat_config::Config;
use ringbeat_control::{Client, LinkReport, Stats};

use crate::sys::socket::interface_driver;

pub(super) fn facts(config: &Config) -> Option<HostFacts> {
    let mut client: Client = Client::connect(config.cluster().control()).ok()?;
    let (links, stats): (Vec<LinkReport>, Stats) = (client.link().ok()?, client.stats().ok()?);
    let load: String = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let late_us: f64 =
        links.iter().map(|link| link.probe_lateness_us.max).fold(stats.tick_late_max_us, f64::max);
    let link_facts = |link: &LinkReport| LinkFacts {
        link: link.id,
        interface: link.interface.clone(),
        driver: interface_driver(&link.interface).unwrap_or_default(),
        hook: link.datapath.hook.name().to_owned(),
        interval_ms: link.interval_us as f64 / 1000.0,
        timeout_ms: link.deadline_us as f64 / 1000.0,
    };
    Some(HostFacts {
        release: ringbeat_version::VERSION.to_owned(),
        kernel: rustix::system::uname().release().to_string_lossy().into_owned(),
        cpus: std::thread::available_parallelism().map_or(1, std::num::NonZero::get),
        load: load.split(' ').next().and_then(|load| load.parse().ok()).unwrap_or_default(),
        stall_max_ms: late_us / 1000.0,
        stalls: stats.tick_stalls,
        links: links.iter().map(link_facts).collect(),
    })
}
