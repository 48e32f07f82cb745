//! Heartbeat's ha.cf and haresources, separated by a form feed: converted, or refused with a line.

use ringbeat_import::{Format, decode, heartbeat};

use super::keepalived_conf::{check, facts, file};

pub(super) fn run(input: &[u8]) {
    let Ok(text) = decode(input, "fuzz.conf") else { return };
    let (ha_cf, resources) = text.split_once('\x0c').unwrap_or((&text, "ash 192.0.2.1/24"));
    let _ = (Format::of(ha_cf), Format::of(resources));
    let files = [file(ha_cf, Format::HaCf), file(resources, Format::Haresources)];
    check(heartbeat::import(&files, &facts(["ash", "birch"])), &format!("{text}\n"), "ash");
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let ha_cf = include_str!("../../../../daemon/import/tests/samples/heartbeat/ha.cf");
    let resources = include_str!("../../../../daemon/import/tests/samples/heartbeat/haresources");
    vec![format!("{ha_cf}\x0c{resources}").into_bytes()]
}
