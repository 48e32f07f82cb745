//! What stays behind on a former holder.

use anyhow::Result;

use super::{ADDRESS, BARE, apply, cluster, has, prefers_n1, resource, shows, start};
use crate::{
    Ctx,
    support::{commands::shell, expect::wait},
};

pub(super) fn leftovers(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 3)?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let text = |table: u8| {
        resource("ip", ADDRESS, &format!(", rules = 'from 10.9.0.0/24 table {table}'")) + &prefers_n1("ip")
    };
    let has_rule = |table: u8| shell(&n1, &format!("ip rule | grep 'lookup {table}'")).is_ok();
    apply(&n1, &text(100))?;
    wait("n1 has the rule", || Ok(has_rule(100)))?;

    ctx.step("the rule changes while the daemon is dead");
    n1.kill()?;
    wait("n2 has the address", || has(&n2))?;
    wait("the change is stored", || apply(&n2, &text(200)).map(|()| true))?;
    start(&n1)?;
    wait("the old rule is gone", || Ok(!has_rule(100)))?;

    ctx.step("a disabled address is free on its former holder");
    shell(&n2, &format!("ringbeat resource disable ip --wait && ip address add {ADDRESS} dev svc0"))?;
    wait("it answers", || {
        Ok(shell(&lab.client(), &format!("ip neigh flush all; ping -c 1 -W 0.3 {BARE}")).is_ok())
    })?;

    ctx.step("readiness names it as a leftover");
    shell(&n1, "ringbeat resource ban ip n3 && ringbeat resource enable ip --force")?;
    shows(&n1, 1, "own address on svc0")?;
    lab.down()
}
