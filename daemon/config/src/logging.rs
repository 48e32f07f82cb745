//! `[logging]`: where the daemon's log goes, and how much of it. The settings may differ between nodes.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use toml::Spanned;

use crate::error::ConfigError;
use crate::lenient::same_word;
use crate::validate::Check;

/// The words of syslog(3), and `trace`. The daemon has no level above error, and none between warning and info.
const LEVELS: [(&str, LogLevel); 11] = [
    ("trace", LogLevel::Trace),
    ("debug", LogLevel::Debug),
    ("info", LogLevel::Info),
    ("notice", LogLevel::Info),
    ("warning", LogLevel::Warning),
    ("warn", LogLevel::Warning),
    ("error", LogLevel::Error),
    ("err", LogLevel::Error),
    ("crit", LogLevel::Error),
    ("alert", LogLevel::Error),
    ("emerg", LogLevel::Error),
];
const FACILITIES: [(&str, u8); 11] = [
    ("daemon", 3),
    ("user", 1),
    ("syslog", 5),
    ("local0", 16),
    ("local1", 17),
    ("local2", 18),
    ("local3", 19),
    ("local4", 20),
    ("local5", 21),
    ("local6", 22),
    ("local7", 23),
];
const SUBSYSTEMS: [(&str, LogSubsystem); 6] = [
    ("heartbeat", LogSubsystem::Heartbeat),
    ("membership", LogSubsystem::Membership),
    ("ring", LogSubsystem::Ring),
    ("failover", LogSubsystem::Failover),
    ("corosync", LogSubsystem::Corosync),
    ("daemon", LogSubsystem::Daemon),
];

/// The table as it is written.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RawLogging {
    level: Option<Spanned<String>>,
    stderr: Option<bool>,
    file: Option<Spanned<String>>,
    file_priority: Option<Spanned<String>>,
    syslog: Option<bool>,
    syslog_facility: Option<Spanned<String>>,
    syslog_priority: Option<Spanned<String>>,
    timestamps: Option<bool>,
    fileline: Option<bool>,
    #[serde(default)]
    subsystems: BTreeMap<String, Spanned<String>>,
}

/// How much is logged, from the least on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
#[expect(missing_docs, reason = "the usual levels")]
pub enum LogLevel {
    Error,
    Warning,
    Info,
    Debug,
    Trace,
}

/// A part of the daemon with a log level of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum LogSubsystem {
    /// Links, probes and the datapath.
    Heartbeat,
    /// Handshakes, views and quorum.
    Membership,
    /// Ordered messages and process groups.
    Ring,
    /// Resources, floating IPs and fencing.
    Failover,
    /// The service for Corosync's client libraries.
    Corosync,
    /// All the rest.
    Daemon,
}

/// The log settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LoggingConfig {
    /// The level of subsystems without their own.
    pub level: LogLevel,
    /// Whether to log to standard error, or to the journal if that is connected to it.
    pub stderr: bool,
    /// An absolute path to append to.
    pub file: Option<PathBuf>,
    /// The file's level, for subsystems that are not being debugged.
    pub file_priority: Option<LogLevel>,
    /// Whether to log to /dev/log.
    pub syslog: bool,
    /// The number of the facility.
    pub syslog_facility: u8,
    /// As `file_priority`.
    pub syslog_priority: Option<LogLevel>,
    /// Whether lines on standard error and in the file start with the time.
    pub timestamps: bool,
    /// Whether lines name their place in the source code.
    pub fileline: bool,
    /// Levels that differ from `level`.
    pub subsystems: BTreeMap<LogSubsystem, LogLevel>,
}

impl Default for LoggingConfig {
    fn default() -> Self {
        Self {
            level: LogLevel::Info,
            stderr: true,
            file: None,
            file_priority: None,
            syslog: false,
            syslog_facility: FACILITIES[0].1,
            syslog_priority: None,
            timestamps: true,
            fileline: false,
            subsystems: BTreeMap::new(),
        }
    }
}

impl LoggingConfig {
    /// The most verbose level of a subsystem that reaches a destination with this priority. As in Corosync, debugging
    /// overrides the priority.
    pub fn threshold(&self, subsystem: LogSubsystem, priority: Option<LogLevel>) -> LogLevel {
        let level = self.subsystems.get(&subsystem).copied().unwrap_or(self.level);
        priority.filter(|_| level < LogLevel::Debug).unwrap_or(level)
    }
}

pub(crate) fn read(check: &Check<'_>, raw: Option<RawLogging>) -> Result<LoggingConfig, ConfigError> {
    let default = LoggingConfig::default();
    let Some(raw) = raw else { return Ok(default) };
    let level = |key, value: &Option<Spanned<String>>| {
        value.as_ref().map(|it| word(check, key, it, &LEVELS)).transpose()
    };
    let subsystem = |(name, value): (&String, &Spanned<String>)| {
        let name = Spanned::new(value.span(), name.clone());
        let subsystem = word(check, "a key of logging.subsystems", &name, &SUBSYSTEMS)?;
        Ok((subsystem, word(check, "a level in logging.subsystems", value, &LEVELS)?))
    };
    let facility =
        raw.syslog_facility.as_ref().map(|it| word(check, "logging.syslog_facility", it, &FACILITIES));
    Ok(LoggingConfig {
        level: level("logging.level", &raw.level)?.unwrap_or(default.level),
        stderr: raw.stderr.unwrap_or(default.stderr),
        file: raw.file.as_ref().map(|path| check.file_path("logging.file", path)).transpose()?,
        file_priority: level("logging.file_priority", &raw.file_priority)?,
        syslog: raw.syslog.unwrap_or(default.syslog),
        syslog_facility: facility.transpose()?.unwrap_or(default.syslog_facility),
        syslog_priority: level("logging.syslog_priority", &raw.syslog_priority)?,
        timestamps: raw.timestamps.unwrap_or(default.timestamps),
        fileline: raw.fileline.unwrap_or(default.fileline),
        subsystems: raw.subsystems.iter().map(subsystem).collect::<Result<_, ConfigError>>()?,
    })
}

fn word<T: Copy>(
    check: &Check<'_>,
    key: &'static str,
    value: &Spanned<String>,
    known: &[(&'static str, T)],
) -> Result<T, ConfigError> {
    let found = known.iter().find(|(word, _)| same_word(word, value.get_ref()));
    found.map(|(_, meaning)| *meaning).ok_or_else(|| ConfigError::BadWord {
        key,
        value: value.get_ref().clone(),
        known: known.iter().map(|(word, _)| *word).collect(),
        at: check.place(value.span(), "not a valid value"),
    })
}
