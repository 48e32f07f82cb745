//! `ringbeat bench crash` refuses a silence that could stall the commits of a database.

use anyhow::{Result, ensure};
use ringbeat_lab::{Lab, LabSpec, bench::failover::services::apply};

use crate::{
    ALL, Ctx, Test,
    support::{
        commands::prints,
        expect::{all_up, link, wait},
        fence_device::Fence,
        resources::{Agent, LONG, is_at_rest, promoted, runs_on},
    },
};

pub(super) const TESTS: &[Test] =
    &[Test { name: "bench_crash/databases", needs: ALL, timeout: LONG, run: databases }];

/// A promotable resource whose primary is not on n2. It leaves a process, as the lease demands.
const DATABASE: &str = r#"case "$1" in
start) setsid sleep 999 > /dev/null 2>&1 & echo $! > /run/db.pid; [ "$(uname -n)" = n2 ] || "$HA_SBIN_DIR/crm_master" -l reboot -v 10 ;;
stop) kill "$(cat /run/db.pid)"; rm -f /run/db.pid /run/db.promoted; sleep 0.1 ;;
promote) touch /run/db.promoted ;;
demote) rm -f /run/db.promoted ;;
monitor) [ -e /run/db.pid ] || exit 7; [ ! -e /run/db.promoted ] || exit 8 ;;
esac
exit 0"#;

fn databases(ctx: &mut Ctx) -> Result<()> {
    let lab: Lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    let (fence, agent, n1) = (Fence::new(&lab)?, Agent::new(ctx, DATABASE)?, lab.node("n1")?);
    all_up(&lab)?;
    // The floating IP `ip` is on n2, beside a replica.
    let answers = |database: &str, more: &str, parts: &[&str]| {
        let text: String = format!(
            "resource = [
                {{ name = 'ip', kind = 'address', parameters.address = '10.78.0.100/24' }},
                {{ name = 'db', kind = 'ocf', agent = '{}'{database} }},
                {more}
            ]
            clone = [{{ name = 'dbs', of = 'db', promotable = true }}]
            location = [{{ name = 'home', resource_pattern = '^(ip|other)$', node = 'n2', score = 100 }}]
            fence_device = [{{ name = 'pdu', agent = {:?}, plugs = {{ n1 = 'n1', n2 = 'n2', n3 = 'n3' }} }}]",
            agent.name(),
            fence.agent()
        );
        apply(&n1, &text)?;
        promoted(&lab, "n1", 3)?;
        wait("ip is on n2", || Ok(is_at_rest(&n1)? && runs_on(&n1, "ip")? == ["n2"]))?;
        prints(&n1, "bench crash ip --check", parts)
    };
    let is_refused = |database: &str, more: &str, reason: &str| {
        ensure!(answers(database, more, &[reason, "name a floating IP on another node"])? == 1);
        Ok(())
    };
    ensure!(
        answers("", "", &["cut off where they use a floating IP: db"])? == 0,
        "a fenced replica is not cut off"
    );
    let delayed: &str = "meta.takeover_delay_ms = 9000";
    let address: String =
        format!("{{ name = 'other', kind = 'address', parameters.address = '10.78.0.101/24', {delayed} }}");
    is_refused("", &address, "other would be cut off, and db may replicate through it")?;
    let service: String = format!(
        "{{ name = 'other', kind = 'service', parameters.command = ['/bin/sleep', '999'], {delayed} }}"
    );
    is_refused("", &service, "other runs on n2 under the lease")?;
    is_refused(
        ", parameters.conninfo = 'host=10.78.0.100 port=5432'",
        "",
        "ip would be cut off, and db may replicate",
    )?;
    is_refused(", meta.fence = 'lease'", "", "db runs on n2 under the lease")?;
    ensure!(link(&lab.node("n2")?, 0)?.drops["silenced"] == 0);
    drop((n1, fence));
    lab.down()
}
