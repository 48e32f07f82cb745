//! What announcements do to a client's neighbour cache.

use anyhow::Result;
use ringbeat_lab::LabSpec;

use super::output;
use crate::{
    Ctx,
    support::{
        commands::shell,
        expect::{cluster, wait},
        floating_ip::holder,
    },
};

/// The client sends nothing, so only announcements change its entry. Linux drops the routes through a router whose flag is cleared.
pub(super) fn router_flag(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, LabSpec { addresses: vec!["fd78::100/64".to_owned()], ..ctx.spec() })?;
    let holder = lab.node(&holder(&lab)?)?;
    shell(&lab.client(), "ip neighbour replace fd78::100 dev svc0 lladdr 02:00:00:00:00:99 nud stale")?;
    for forwarding in [1, 0] {
        // A change of the interface starts a series of announcements.
        shell(
            &holder,
            &format!(
                "sysctl net.ipv6.conf.svc0.forwarding={forwarding} && ip link set svc0 mtu 140{forwarding}"
            ),
        )?;
        wait(&format!("the Router flag is {forwarding}"), || {
            let entry = output(&lab.client(), "ip neighbour show fd78::100")?;
            Ok(entry.contains("lladdr 02:72") && entry.contains("router") == (forwarding == 1))
        })?;
    }
    lab.down()
}
