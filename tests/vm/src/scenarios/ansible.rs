//! The Ansible role, with n3 as the control machine.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use super::service;
use crate::cluster::TestCluster;
use crate::home_archive::UPGRADE_SUFFIX;
use crate::host;
use crate::network::FLOATING_IP;

const CONTROL_NODE: usize = 3;
const VARIABLES: &str = r#"mkdir -p ansible/group_vars; cat > ansible/group_vars/ringbeat.yml <<EOF
ansible_python_interpreter: /usr/bin/python3
ansible_pipelining: true
ansible_become: false
ringbeat_cluster: demo
ringbeat_package: $(ls /root/ringbeat_*.deb)
ringbeat_setup_options: [--link, 10.77.0.0/24, --timeout, 2s]
ringbeat_configuration: "{{ lookup('file', '/root/cluster.toml') }}"
EOF
printf '[ringbeat]\nn1\nn2\n' > hosts; : > cluster.toml"#;
const PLAY: &str = "LC_ALL=C.UTF-8 ansible-playbook --timeout 120 --inventory hosts ansible/site.yml";

/// Adds the playbook and the role to the guests' home directory.
pub(super) fn add_files(home_archive: &Path) -> Result<()> {
    let packaging = concat!(env!("CARGO_MANIFEST_DIR"), "/../../packaging");
    host::run(Command::new("tar").arg("-rf").arg(home_archive).args(["-C", packaging, "ansible"])).map(drop)
}

pub(super) fn form(cluster: &mut TestCluster) -> Result<()> {
    cluster.run_all("systemctl stop nginx; hostname > /var/www/html/index.html")?;
    cluster.run(CONTROL_NODE, VARIABLES)?;
    cluster.run(CONTROL_NODE, PLAY)?;
    cluster.run(2, "ringbeat status | grep -F '{n1,n2}'").map(drop)
}

/// Adds a node and applies a configuration. The new node is listed first, and must not run the commands.
pub(super) fn extend(cluster: &mut TestCluster) -> Result<()> {
    let files = format!(
        r#"printf '[ringbeat]\nn3\nn1\nn2\n' > hosts; cat > cluster.toml <<EOF
group = [{{ name = "web", members = ["ip", "nginx"] }}]
resource = [
    {{ name = "ip", kind = "address", parameters.address = "{FLOATING_IP}/24" }},
    {{ name = "nginx", kind = "service", parameters.command = ["/usr/sbin/nginx", "-g", "daemon off;"] }},
]
EOF"#
    );
    cluster.run(CONTROL_NODE, &files)?;
    cluster.run(
        CONTROL_NODE,
        &format!("{PLAY} --limit n3 | grep 'without --limit'; test ! -e /usr/bin/ringbeat"),
    )?;
    cluster.run(CONTROL_NODE, PLAY)?;
    cluster.wait_until_idle().map(drop)
}

pub(super) fn again(cluster: &mut TestCluster) -> Result<()> {
    const STORED: &str = "sha256sum /etc/ringbeat/*; ringbeat config history | wc -l";
    let state = |cluster: &mut TestCluster| anyhow::Ok((cluster.daemon_pids()?, cluster.run_all(STORED)?));
    ensure_extended(cluster)?;
    let before = state(cluster)?;
    let output = cluster.run(CONTROL_NODE, PLAY)?;
    ensure!(output.matches(" changed=0 ").count() == 3, "the second run reports changes:\n{output}");
    let after = state(cluster)?;
    ensure!(before == after, "daemons and files were\n{before:?}\nand are now\n{after:?}");
    cluster.run(1, "ringbeat property set maintenance_mode=true")?;
    let kept = cluster
        .run(CONTROL_NODE, PLAY)
        .and_then(|_| cluster.run(1, "ringbeat config show | grep 'maintenance_mode = true'"));
    cluster.run(1, "ringbeat property unset maintenance_mode").and(kept).map(drop)
}

pub(super) fn upgrade(cluster: &mut TestCluster) -> Result<()> {
    ensure_extended(cluster)?;
    service::keeps_resources(cluster, |cluster, _| {
        cluster.run(CONTROL_NODE, &format!("{PLAY} --extra-vars ringbeat_package=/root/upgrade.deb"))?;
        cluster.run_all(&format!("dpkg-query --show ringbeat | grep -F {UPGRADE_SUFFIX}")).map(drop)
    })
}

/// For a scenario that was chosen alone.
fn ensure_extended(cluster: &mut TestCluster) -> Result<()> {
    cluster.run(CONTROL_NODE, "test -s cluster.toml").map(drop).or_else(|_| extend(cluster))
}
