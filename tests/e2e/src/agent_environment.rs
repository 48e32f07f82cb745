//! What an OCF agent finds on a node whose host name is not its node name, with the runtime directory closed to other users.

use anyhow::{Result, ensure};
use ringbeat_lab::{LabSpec, bench::failover::services::apply};
use ringbeat_policy::desired::Role;

use crate::{
    Ctx, PACKAGES, TIMEOUT, Test,
    support::{
        expect::{all_up, logs, wait},
        resources::Agent,
        sheet::settled,
    },
};

pub(super) const TESTS: &[Test] =
    &[Test { name: "kinds/agent_environment", needs: PACKAGES, timeout: TIMEOUT, run: environment }];

/// Each resource needs two processors, and each node has two.
const AGENT: &str = r#"
. "$OCF_ROOT/lib/heartbeat/ocf-shellfuncs"
state="$HA_RSCTMP/$OCF_RESOURCE_INSTANCE.state"
case $1 in
start)
    touch "$state"
    ocf_log info "started on $(ocf_local_nodename) with priority $(crm_resource -r "$OCF_RESOURCE_INSTANCE" -m -g priority)"
    ocf_log info "proxy $https_proxy"
    crm_attribute -t nodes -z -n cpu -v 2 && crm_resource -r "$OCF_RESOURCE_INSTANCE" -z -p cpu -v 2
    ;;
stop) rm -f "$state" ;;
monitor)
    setpriv --reuid=65534 --regid=65534 --clear-groups test -e "$state" || exit 7
    ocf_log info "$(crm_resource -r "$OCF_RESOURCE_INSTANCE" --locate)"
    ;;
*) exit 3 ;;
esac
"#;

fn environment(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    for node in lab.nodes() {
        let output =
            node.output("sh", &["-ec", "echo other > /proc/sys/kernel/hostname; chmod 700 /run/ringbeat"])?;
        ensure!(output.status.success(), "{output:?}");
    }
    let (agent, n1) = (Agent::new(ctx, AGENT)?, lab.node("n1")?);
    let resource = |name: &str, priority: u32| {
        format!(
            "[[resource]]\nname = \"{name}\"\nkind = \"ocf\"\nagent = \"{}\"\nmeta = {{ priority = {priority} }}\n\
             operations = [{{ action = \"monitor\", interval_ms = 300 }}]\n\
             [[location]]\nname = \"{name}-on-n1\"\nresource = \"{name}\"\nnode = \"n1\"\nscore = 100\n",
            agent.name()
        )
    };
    let cluster = "[cluster]\nstonith_enabled = false\nplacement_strategy = \"utilization\"\n\
                   [agent_environment]\nhttps_proxy = \"http://me:s3cret@proxy\"\n\
                   [[node]]\nname = \"n2\"\nutilization = { cpu = 4 }\n";
    apply(&n1, &format!("{cluster}{}{}", resource("one", 7), resource("two", 1)))?;
    wait("the utilization that the agents set leaves no room for two on n1", || {
        Ok(settled(&n1, "one", Role::Started)? == ["n1"] && settled(&n1, "two", Role::Started)? == ["n2"])
    })?;
    for line in [
        "INFO: started on n1 with priority 7",
        "INFO: proxy http://me:(hidden)@proxy",
        "INFO: resource one is running on: n1",
    ] {
        logs(&n1, line)?;
    }
    lab.down()
}
