//! `ringbeatd-lab`: the daemon with a clock that a lab has set wrong, or as another build, and never to be installed.
//!
//! `RINGBEAT_LAB_CLOCK=OFFSET_NS:RATE_PPM` makes its clock, and that of its kernel programs, the boot-time clock plus so
//! many parts in a million of it plus the offset. The lease's proof allows for 11 % of drift; here it is tried.
//!
//! `RINGBEAT_LAB_PROTOCOL=OLDEST:NEWEST` makes it speak these versions of messages. Those above its own are written like
//! that one, but for the version in them. `RINGBEAT_LAB_UNKNOWN=WORD` makes it unable to read a desired state with this word in it.
//! `RINGBEAT_LAB_WITHOUT=tcx,bpf_timer` makes it act as if the kernel lacked these features. A plain file may stand in for its watchdog.

use std::process::ExitCode;

use ringbeat_cluster::protocol::Versions;
use ringbeat_common::clock::rate_of_ppm;
use ringbeatd::ring::protocol::{know_not, play};
use ringbeatd::sys::clock::skew;

fn main() -> ExitCode {
    if let Ok(text) = std::env::var("RINGBEAT_LAB_CLOCK") {
        let parts = text
            .split_once(':')
            .and_then(|(offset, rate)| Some((offset.parse::<i64>().ok()?, rate.parse::<i32>().ok()?)));
        let Some((offset_ns, rate_ppm)) = parts else {
            eprintln!("RINGBEAT_LAB_CLOCK={text:?} is not OFFSET_NS:RATE_PPM");
            return ExitCode::FAILURE;
        };
        skew(rate_of_ppm(rate_ppm), offset_ns.cast_unsigned());
    }
    if let Ok(text) = std::env::var("RINGBEAT_LAB_PROTOCOL") {
        let parts = text.split_once(':').and_then(|(oldest, newest)| {
            Some(Versions { oldest: oldest.parse().ok()?, newest: newest.parse().ok()? })
        });
        let Some(versions) = parts else {
            eprintln!("RINGBEAT_LAB_PROTOCOL={text:?} is not OLDEST:NEWEST");
            return ExitCode::FAILURE;
        };
        play(versions);
    }
    if let Ok(word) = std::env::var("RINGBEAT_LAB_UNKNOWN") {
        know_not(word);
    }
    if let Ok(names) = std::env::var("RINGBEAT_LAB_WITHOUT") {
        ringbeatd::plane::features::pretend_missing(&names);
    }
    ringbeatd::sys::watchdog::take_stand_ins();
    ringbeatd::process::command::run()
}
