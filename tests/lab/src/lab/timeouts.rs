//! The timeouts with which a test has started its daemons. The runner compares a stall of the machine with the shortest.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use ringbeat_config::Config;

use super::{COROSYNC_CONF, Engine, Node, logs};

/// In the directory of a test's logs: a line of microseconds for each start.
const RECORD: &str = "timeouts";
const DEFAULT_TOKEN_MS: u64 = 3000;

/// Notes the timeout of a daemon that is about to start, if this process belongs to a test.
pub(super) fn record(node: &Node<'_>) -> Result<()> {
    let Some(directory) = std::env::var_os(logs::VARIABLE) else { return Ok(()) };
    // Tests also start daemons with a missing or invalid file. Those have no timeout.
    let timeout: Option<Duration> = match node.engine()? {
        Some(Engine::Corosync | Engine::Ringbeat) => {
            let path = node.root()?.join(COROSYNC_CONF.trim_start_matches('/'));
            fs::read_to_string(path).ok().map(|text| token_timeout(&text))
        }
        Some(Engine::RingbeatToml) | None => {
            let text: String = fs::read_to_string(node.etc().join("ringbeat.toml")).unwrap_or_default();
            node_timeout(&text, node.name())
        }
    };
    if let Some(timeout) = timeout {
        fs::create_dir_all(&directory)?;
        let mut file = File::options().create(true).append(true).open(Path::new(&directory).join(RECORD))?;
        file.write_all(format!("{}\n", timeout.as_micros()).as_bytes())?;
    }
    Ok(())
}

/// The shortest timeout that was recorded in this directory of logs.
pub fn shortest(directory: &Path) -> Option<Duration> {
    let text: String = fs::read_to_string(directory.join(RECORD)).ok()?;
    text.lines().filter_map(|line| line.parse().ok()).min().map(Duration::from_micros)
}

/// That of the fastest link, or `daemon_stall_ms` if that is shorter.
fn node_timeout(text: &str, node: &str) -> Option<Duration> {
    let config = Config::parse(text, "ringbeat.toml", Some(node)).ok()?;
    let links = config.links().iter().map(|link| Duration::from_nanos(link.deadline_ns()));
    links.chain([Duration::from_millis(config.cluster().daemon_stall_ms().into())]).min()
}

fn token_timeout(corosync_conf: &str) -> Duration {
    let token =
        corosync_conf.lines().find_map(|line| line.trim().strip_prefix("token:")?.trim().parse().ok());
    Duration::from_millis(token.unwrap_or(DEFAULT_TOKEN_MS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_corosync_conf_has_its_token_or_the_default() {
        assert_eq!(token_timeout("totem {\n  token_coefficient: 0\n  token: 200\n}").as_millis(), 200);
        assert_eq!(token_timeout("totem {\n}").as_millis(), 3000);
    }
}
