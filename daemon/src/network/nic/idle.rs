//! The CPUs' idle states (Documentation/admin-guide/pm/cpuidle.rst). Leaving a deep one delays a heartbeat by up to 0.3 ms.

use std::fs::{self, File};
use std::io::{ErrorKind, Read as _, Write as _};
use std::path::{Path, PathBuf};

use ringbeat_admin::ports::{FAST_INTERVAL_US, IDLE_EXIT_MAX_US, IdleState};
use ringbeat_config::Config;

const CPUS: &str = "/sys/devices/system/cpu";
/// A request holds while this file is open. Reading it gives the lowest of all requests.
const LATENCY_REQUEST: &str = "/dev/cpu_dma_latency";

/// This daemon's request, which ends with its process.
#[derive(Default)]
pub(in crate::network) struct IdleLimit {
    is_wanted: bool,
    _request: Option<File>,
}

impl IdleLimit {
    pub(in crate::network) fn update(&mut self, config: &Config) {
        let mut own = config.links().iter().enumerate().filter(|(index, _)| config.own().is_on(*index));
        let is_wanted: bool =
            config.cluster().realtime() && own.any(|(_, link)| link.interval_us() <= FAST_INTERVAL_US);
        if is_wanted == self.is_wanted {
            return;
        }
        *self = Self { is_wanted, _request: None };
        if !is_wanted {
            return;
        }
        let opened = File::options().write(true).open(LATENCY_REQUEST);
        match opened.and_then(|mut file| file.write_all(&IDLE_EXIT_MAX_US.to_ne_bytes()).map(|()| file)) {
            Ok(file) => self._request = Some(file),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => {
                tracing::warn!(%error, "cannot write to {LATENCY_REQUEST}; deep idle states may delay heartbeats")
            }
        }
    }
}

/// The deepest state that any CPU may enter now.
pub(super) fn deepest_state() -> Option<IdleState> {
    let mut limit: [u8; 4] = [0; 4];
    let is_read: bool = File::open(LATENCY_REQUEST).and_then(|mut file| file.read_exact(&mut limit)).is_ok();
    deepest_below(Path::new(CPUS), if is_read { u32::from_ne_bytes(limit) } else { u32::MAX })
}

fn deepest_below(cpus: &Path, limit_us: u32) -> Option<IdleState> {
    let entries = |directory: PathBuf| {
        fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
    };
    let read = |state: PathBuf| {
        let text = |file: &str| Some(fs::read_to_string(state.join(file)).ok()?.trim().to_owned());
        let found = IdleState { name: text("name")?, exit_us: text("latency")?.parse().ok()? };
        (text("disable")? == "0" && found.exit_us <= limit_us).then_some(found)
    };
    let states = entries(cpus.to_owned()).flat_map(|cpu| entries(cpu.join("cpuidle")));
    states.filter_map(read).max_by_key(|state| state.exit_us)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Guests have no idle driver, so the files follow the kernel's documentation.
    #[test]
    fn disabled_states_and_those_beyond_the_limit_do_not_count() {
        let cpus = tempfile::tempdir().unwrap();
        assert_eq!(deepest_below(cpus.path(), u32::MAX), None);
        for (place, name, latency, disable) in [
            ("cpu0/cpuidle/state1", "C1", 2, 0),
            ("cpu0/cpuidle/state3", "C8", 290, 1),
            ("cpu1/cpuidle/state2", "C6", 133, 0),
        ] {
            let state = cpus.path().join(place);
            fs::create_dir_all(&state).unwrap();
            for (file, text) in [
                ("name", name.to_owned()),
                ("latency", latency.to_string()),
                ("disable", disable.to_string()),
            ] {
                fs::write(state.join(file), text + "\n").unwrap();
            }
        }
        let name = |limit_us| deepest_below(cpus.path(), limit_us).unwrap().name;
        assert_eq!([u32::MAX, IDLE_EXIT_MAX_US].map(name), ["C6", "C1"]);
    }
}
