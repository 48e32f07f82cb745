//! The scripts and the configuration of `docs/how-to/hosters.md`, against a mock provider that is slow, fails and reorders calls.

use std::{fs, path::PathBuf};

use anyhow::{Result, ensure};
use ringbeat_lab::{Cut, Lab, Links};

use super::{apply, cluster, prefers_n1, shows, stays, whole};
use crate::{
    Ctx,
    support::{
        commands::{output, shell},
        expect::wait,
        node_config::hand_over,
        page::Page,
        pinger::Pinger,
    },
};

const SECRET: &str = "h8Kq2vXw";
const PUBLIC: [&str; 2] = ["203.0.113.10", "203.0.113.11"];
/// The provider's network: it routes the address `$1` to the node that the file `$2` names.
const NETWORK: &str =
    r#"while sleep 0.05; do read node <"$2" && ip route replace "$1" via "10.78.0.${node#n}"; done"#;

struct MockProvider(PathBuf);

impl MockProvider {
    /// Follows the page with the script of one section. The mock begins with the file `fault`.
    fn install(lab: &Lab, section: &str, fault: &str) -> Result<Self> {
        let mock = Self::new(lab.dir().join("provider"))?;
        mock.set(fault)?;
        let resource = mock.write_scripts(lab, section)?;
        apply(
            &lab.node("n1")?,
            &format!("{resource}claim_attempts = 2\nclaim_interval_ms = 300\n{}", prefers_n1("public")),
        )?;
        Ok(mock)
    }

    fn new(directory: PathBuf) -> Result<Self> {
        fs::create_dir(&directory)?;
        let mock = Self(directory);
        ["target", "claims"].iter().try_for_each(|name| mock.set(name))?;
        Ok(mock)
    }

    /// Returns the page's resource, which calls them.
    fn write_scripts(&self, lab: &Lab, section: &str) -> Result<String> {
        // By their paths, so that no real tool can be run.
        let page = Page::read("hosters.md")?
            .replace("hcloud floating-ip", "/etc/ringbeat/mock floating-ip")
            .replace("aws ec2", "/etc/ringbeat/mock ec2");
        let page = page.replace("/usr/local/sbin", "/etc/ringbeat").replace("eth0", "svc0");
        for node in lab.nodes() {
            let (name, path) = (node.name(), self.0.display());
            fs::write(
                node.etc().join("provider"),
                format!("MOCK={path} HCLOUD_TOKEN={SECRET} SERVER_ID={name} ENI={name}"),
            )?;
            fs::write(node.etc().join("mock"), include_str!("provider.sh"))?;
            fs::write(node.etc().join("floating-ip"), page.blocks(section, "shell")?)?;
            shell(&node, "cd /etc/ringbeat; chmod +x mock floating-ip")?;
        }
        page.blocks("Add the address", "toml")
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

/// Two addresses with the page's own timeouts, and a client that reaches them only where the provider points.
pub(super) fn hetzner_failovers(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 3)?;
    let (client, n3) = (lab.client(), lab.node("n3")?);
    let directory = lab.dir().join("provider");
    let mocks = [MockProvider::new(directory.clone())?, MockProvider::new(directory.join("second"))?];
    let first = mocks[0].write_scripts(&lab, "Hetzner Cloud")? + &prefers_n1("public");
    let second = first.replace("public", "second").replace(PUBLIC[0], PUBLIC[1]);
    apply(&n3, &format!("{first}{second}[[node]]\nname = 'n3'\nstandby = true\n"))?;
    let mut pingers = Vec::new();
    for (mock, address) in mocks.iter().zip(PUBLIC) {
        let target = mock.0.join("target").display().to_string();
        client.start_program(address, &["sh", "-c", NETWORK, "-", address, &target])?;
        pingers.push(Pinger::start(&client, address.parse()?)?);
    }
    let have_seen = |claims: &[&str]| Ok(mocks[0].has_seen(claims)? && mocks[1].has_seen(claims)?);
    let mut claims = vec!["n1"];
    for (holder, next) in [("n1", "n2"), ("n2", "n1"), ("n1", "n2")] {
        lab.cut(&Cut::node(holder).links(Links::All))?;
        claims.push(next);
        wait("the next node claims each address once", || have_seen(&claims))?;
        for pinger in &mut pingers {
            ctx.step(&format!("{next} serves after {:.1?}", pinger.outage()?));
        }
        lab.heal(None)?;
        whole(&lab)?;
        stays(3, "the join claims nothing", || have_seen(&claims))?;
        pingers.iter_mut().try_for_each(Pinger::is_undisturbed)?;
    }

    ctx.step("nothing changes for twice `claim_timeout_ms` and one `claim_interval_ms`");
    stays(95, "no further claim", || have_seen(&claims))?;
    pingers.iter_mut().try_for_each(Pinger::is_undisturbed)?;
    shell(&n3, "[ $(ringbeat resources | grep n2 | grep -c started) = 2 ]")?;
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
