//! The scripts and the configuration of `docs/how-to/hosters.md`, against a mock provider that is slow, fails and reorders calls.

use std::fs;
use std::path::PathBuf;

use anyhow::{Result, ensure};

use super::{apply, cluster, prefers_n1, shows, stays};
use crate::e2e::Ctx;
use crate::e2e::changes::hand_over;
use crate::e2e::expect::wait;
use crate::e2e::floating::output;
use crate::e2e::page::Page;
use crate::e2e::state::shell;
use crate::{Cut, Lab};

const SECRET: &str = "h8Kq2vXw";

struct MockProvider(PathBuf);

impl MockProvider {
    /// Follows the page with the script of one section. The mock begins with the file `fault`.
    fn install(lab: &Lab, section: &str, fault: &str) -> Result<Self> {
        let mock = Self(lab.dir().join("provider"));
        fs::create_dir(&mock.0)?;
        ["target", "claims", fault].iter().try_for_each(|name| mock.set(name))?;
        // By their paths, so that no real tool can be run.
        let page = Page::read("hosters.md")?
            .replace("hcloud floating-ip", "/etc/ringbeat/mock floating-ip")
            .replace("aws ec2", "/etc/ringbeat/mock ec2");
        let page = page.replace("/usr/local/sbin", "/etc/ringbeat").replace("eth0", "svc0");
        for node in lab.nodes() {
            let (name, path) = (node.name(), mock.0.display());
            fs::write(
                node.etc().join("provider"),
                format!("MOCK={path} HCLOUD_TOKEN={SECRET} SERVER_ID={name} ENI={name}"),
            )?;
            fs::write(node.etc().join("mock"), include_str!("provider.sh"))?;
            fs::write(node.etc().join("floating-ip"), page.blocks(section, "shell")?)?;
            shell(&node, "cd /etc/ringbeat; chmod +x mock floating-ip")?;
        }
        let resource = page.blocks("Add the address", "toml")?;
        apply(
            &lab.node("n1")?,
            &format!("{resource}claim_attempts = 2\nclaim_interval_ms = 300\n{}", prefers_n1("public")),
        )?;
        Ok(mock)
    }

    fn set(&self, name: &str) -> Result<()> {
        Ok(fs::write(self.0.join(name), "")?)
    }

    fn clear(&self, name: &str) -> Result<()> {
        Ok(fs::remove_file(self.0.join(name))?)
    }

    /// Whether these nodes have claimed, in this order, and the address points at the last.
    fn has_seen(&self, claims: &[&str]) -> Result<bool> {
        let read = |name: &str| fs::read_to_string(self.0.join(name));
        Ok(read("claims")?.lines().eq(claims.iter().copied())
            && claims.last() == Some(&read("target")?.trim()))
    }
}

pub(super) fn hetzner(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 3)?;
    let (n1, n2, n3) = (lab.node("n1")?, lab.node("n2")?, lab.node("n3")?);
    let mock = MockProvider::install(&lab, "Hetzner Cloud", "slow-n1")?;
    shows(&n3, 2, "not claimed")?;
    shell(&n3, "ringbeat resources | grep 'cluster: working'")?;
    shell(&n1, "ringbeat events | grep 'not serving'")?;
    shell(&n3, "ringbeat metrics | grep 'public.*gated.* 1$'")?;

    ctx.step("the former holder's claim lands after the new one's");
    lab.cut(&Cut::node("n1"))?;
    wait("n2 claims", || mock.has_seen(&["n1", "n2"]))?;
    mock.clear("slow-n1")?;
    wait("n2 corrects it", || mock.has_seen(&["n1", "n2", "n2"]))?;
    lab.heal(None)?;
    shows(&n3, 0, "public")?;

    ctx.step("the join, restarts and an outage of the API change nothing");
    hand_over(&n2)?;
    stays(1, "no claim", || mock.has_seen(&["n1", "n2", "n2"]))?;
    mock.set("down")?;
    shell(&n2, "ringbeat resource set public label=svc0:web --wait")?;
    stays(2, "n2 serves", || {
        Ok(shell(&n3, "ringbeat resources | grep public | grep n2 | grep started").is_ok())
    })?;

    ctx.step("readiness shows that the standbys do not reach the provider");
    shows(&n3, 1, "`claim_check` fails: exit status 2")?;
    mock.clear("down")?;
    shows(&n3, 0, "public")?;
    lab.down()
}

pub(super) fn aws(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 2)?;
    let n1 = lab.node("n1")?;
    let mock = MockProvider::install(&lab, "AWS", "deny-n1")?;
    wait("n2 tries after two failures", || mock.has_seen(&["n1", "n1", "n2"]))?;
    stays(1, "no further claim", || mock.has_seen(&["n1", "n1", "n2"]))?;
    shows(&n1, 1, "could not be claimed")?;
    let logs = fs::read_to_string(n1.log_path())? + &output(&n1, "ringbeat events; ringbeat mon -1")?;
    ensure!(logs.contains("exit status 1") && !logs.contains(SECRET), "{logs}");

    ctx.step("the node that has failed tries again when no other is left");
    mock.clear("deny-n1")?;
    lab.node("n2")?.kill()?;
    wait("n1 claims", || mock.has_seen(&["n1", "n1", "n2", "n1"]))?;
    lab.down()
}
