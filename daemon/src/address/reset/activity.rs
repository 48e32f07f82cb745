//! Tells from the kernel's TCP counters that no connection has opened or closed, which costs far less than listing them.

use std::fs;
use std::time::{Duration, Instant};

/// The counters can miss a change, such as an outgoing connection that completes while another closes.
const TRUSTED: Duration = Duration::from_secs(60);

/// The counters from just before the last scan.
#[derive(Default)]
pub(super) struct TcpActivity(Option<([u64; 3], Instant)>);

impl TcpActivity {
    /// Whether a scan would find nothing new. If not, the caller has to scan.
    pub(super) fn is_unchanged(&mut self, now: Instant) -> bool {
        let counters = fs::read_to_string("/proc/self/net/snmp").ok().and_then(|text| counters(&text));
        let is_unchanged = self.0.is_some_and(|(before, at)| counters == Some(before) && now < at + TRUSTED);
        if !is_unchanged {
            self.0 = counters.map(|it| (it, now));
        }
        is_unchanged
    }
}

/// They count IPv6 connections too.
fn counters(snmp: &str) -> Option<[u64; 3]> {
    let mut lines = snmp.lines().filter(|line| line.starts_with("Tcp:")).map(str::split_whitespace);
    let fields = lines.next()?.zip(lines.next()?);
    let value = |name: &str| fields.clone().find(|(it, _)| *it == name)?.1.parse::<u64>().ok();
    Some([value("ActiveOpens")?, value("PassiveOpens")?, value("CurrEstab")?])
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_new_connection_of_either_family_is_a_change() {
        for address in ["127.0.0.1:0", "[::1]:0"] {
            let (mut activity, now) = (TcpActivity::default(), Instant::now());
            let listener = TcpListener::bind(address).expect("a port");
            assert!(!activity.is_unchanged(now));
            // Other tests open connections too.
            assert!((0..1000).any(|_| activity.is_unchanged(now)));
            let _client = TcpStream::connect(listener.local_addr().expect("an address")).expect("connected");
            assert!(!activity.is_unchanged(now));
            assert!(!activity.is_unchanged(now + TRUSTED));
        }
    }
}
