//! Which events reach a destination, by `[logging]`.

use ringbeat_config::{LogLevel, LogSubsystem, LoggingConfig};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;

/// The modules of each subsystem. The longest matching prefix counts.
const MODULES: [(LogSubsystem, &[&str]); 6] = [
    (LogSubsystem::Daemon, &["ringbeat"]),
    (
        LogSubsystem::Heartbeat,
        &["ringbeatd::plane", "ringbeatd::netstack::sockets", "ringbeatd::network", "ringbeat_ebpf"],
    ),
    (
        LogSubsystem::Membership,
        &[
            "ringbeatd::runtime",
            "ringbeatd::disk::electorate",
            "ringbeatd::discovery",
            "ringbeat_core::node::supervisor",
        ],
    ),
    (LogSubsystem::Ring, &["ringbeatd::ring", "ringbeat_core::node::replication"]),
    (
        LogSubsystem::Failover,
        &[
            "ringbeatd::failover",
            "ringbeatd::address",
            "ringbeat_failover_node",
            "ringbeat_agents",
            "ringbeat_core::failover",
            "ringbeat_core::node::controller",
        ],
    ),
    (LogSubsystem::Corosync, &["ringbeat_corosync", "ringbeatd::corosync", "ringbeatd::pacemaker"]),
];

/// The filter of a destination that stands for one or more, with these priorities.
pub(super) fn targets(config: &LoggingConfig, priorities: &[Option<LogLevel>]) -> Targets {
    let threshold = |subsystem| {
        let levels = priorities.iter().map(|priority| config.threshold(subsystem, *priority));
        levels.max().map_or(LevelFilter::OFF, level_filter)
    };
    let modules =
        MODULES.iter().flat_map(|(subsystem, modules)| modules.iter().map(|it| (*it, threshold(*subsystem))));
    // Libraries are debugged with RINGBEAT_LOG.
    Targets::new().with_targets(modules).with_default(threshold(LogSubsystem::Daemon).min(LevelFilter::INFO))
}

const fn level_filter(level: LogLevel) -> LevelFilter {
    match level {
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warning => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace => LevelFilter::TRACE,
    }
}
