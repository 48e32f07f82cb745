//! What the desired state runs stays where it is and goes on, whatever is done to the processors or on the wire.
//!
//! An address, a service behind it and an agent's resource run on one node, and a device could turn off each of them.
//! Deliberately not here: what links, peers and the lease make of it; those have tests of their own.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use ringbeat_common::frame::{FRAME_BYTES, Kind};
use ringbeat_control::EdgeState;
use ringbeat_lab::{
    Cut, Lab, LabSpec, Node, PacketSocket, ProcessState, StartOptions,
    bench::{failover::services::apply, prober::checksum},
    web::{PROCESS, ask, shop},
};
use ringbeat_policy::desired::Role;

use crate::{
    Broken, Ctx, PACKAGES, PACKAGES_ALONE, Test,
    support::{
        commands::shell,
        disturbances::{Hogs, flood_n1, set_links},
        expect::{all_up, client, edge, quiet, status, wait},
        fence_device::Fence,
        forge::{drops, frame_in, record_all},
        node_config::restart,
        resources::{Agent, LONG, answers, is_at_rest, stays},
        sheet::{Sheet, settled},
        store::FOLDER,
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "services/unmoved_by_hogs", needs: PACKAGES_ALONE, timeout: LONG, run: hogs },
    Test { name: "services/unmoved_by_frames", needs: PACKAGES, timeout: LONG, run: frames },
    Test { name: "services/unmoved_by_a_flood", needs: PACKAGES_ALONE, timeout: LONG, run: flood },
    Test { name: "services/unmoved_by_another_key", needs: PACKAGES, timeout: LONG, run: another_key },
    Test { name: "services/unmoved_by_a_cut_link", needs: PACKAGES, timeout: LONG, run: cut_link },
    Test { name: "services/unmoved_by_an_own_link", needs: PACKAGES, timeout: LONG, run: own_link },
    Test { name: "services/unmoved_by_a_restored_disk", needs: PACKAGES, timeout: LONG, run: restored_disk },
];

/// Where the payload of a UDP packet over IPv4 begins.
const PAYLOAD: usize = 14 + 20 + 8;
/// The least version that somebody has to know who reads a heartbeat.
const LEAST_AT: usize = PAYLOAD + 5;
/// In the tag of a heartbeat.
const TAG_AT: usize = PAYLOAD + FRAME_BYTES - 1;
/// The version of a ring's frame.
const VERSION_AT: usize = PAYLOAD + 4;
/// The highest byte of the number of a ring's frame: with that changed it is newer than all that have come, and is opened.
const NUMBER_AT: usize = PAYLOAD + 31;
/// No socket sends a longer packet. The kernel joins some on their way.
const PACKET_MAX: usize = 1514;

struct Scene {
    lab: Lab,
    fence: Fence,
    sheet: Sheet,
    agent: Agent,
}

impl Scene {
    /// All of it runs on n1.
    fn up(ctx: &Ctx) -> Result<Self> {
        Self::of(ctx, ctx.spec())
    }

    /// The same in a lab of this kind.
    fn of(ctx: &Ctx, spec: LabSpec) -> Result<Self> {
        let lab = ctx.running(LabSpec { addresses: Vec::new(), ..spec })?;
        all_up(&lab)?;
        let (fence, sheet) = (Fence::new(&lab)?, Sheet::new(&lab, "disk")?);
        let agent = sheet.agent(ctx, "heartbeat/Dummy")?;
        let scene = Self { lab, fence, sheet, agent };
        scene.send("n1")?;
        Ok(scene)
    }

    /// Has all of it run there.
    fn send(&self, node: &str) -> Result<()> {
        let n1 = self.lab.node("n1")?;
        apply(&n1, &self.desired(node)?)?;
        wait(&format!("all of it runs on {node}"), || {
            let is_served = answers(&self.lab)?.as_deref() == Some(node);
            Ok(is_served && settled(&n1, "disk", Role::Started)? == [node])
        })
    }

    /// All of it is to run there.
    fn desired(&self, node: &str) -> Result<String> {
        let (agent, device) = (self.agent.name(), self.fence.agent());
        let disk = format!(
            "[[resource]]\nname = \"disk\"\nkind = \"ocf\"\nagent = \"{agent}\"\n\
             operations = [{{ action = \"monitor\", interval_ms = 200 }}]\n\
             [[fence_device]]\nname = \"power\"\nagent = {device:?}\n"
        );
        let there = ["shop", "disk"].map(|name| {
            format!(
                "[[location]]\nname = \"{name}-there\"\nresource = \"{name}\"\n\
                 node = \"{node}\"\nscore = 100\n"
            )
        });
        let shop = shop()?.replace("stonith_enabled = false", "");
        Ok(format!("{shop}\n{disk}{}", there.concat()))
    }

    /// Does this, and nothing is moved, started anew or fenced for it.
    fn is_unmoved_by(&self, deed: impl FnOnce() -> Result<()>) -> Result<()> {
        let (lab, n3) = (&self.lab, self.lab.node("n3")?);
        // What was done before may still be on its way to n3.
        quiet();
        let process = ask(lab, PROCESS)?.context("the service answers")?;
        let (lines, since) = (self.sheet.lines()?, client(&n3)?.stats()?.events_told);
        let stayed = deed().and_then(|()| all_up(lab)).and_then(|()| stays(lab, &Some("n1".to_owned())));
        for node in lab.nodes() {
            ensure!(!self.fence.wants(node.name()), Broken(format!("{} is to be fenced", node.name())));
        }
        self.sheet.one_started()?;
        stayed?;
        wait("the same process serves", || Ok(ask(lab, PROCESS)?.as_ref() == Some(&process)))?;
        ensure!(self.sheet.lines()? == lines, "the disk was not left alone: {:#?}", self.sheet.lines()?);
        let events = client(&n3)?.events(Some(since), None)?;
        let done = events.iter().find(|event| event.kind == "ordered" || event.resource.is_some());
        ensure!(done.is_none(), "something was done: {done:?}");
        Ok(())
    }
}

/// Real-time loops on all processors: what the daemons run gets next to nothing, and neither do its monitors.
fn hogs(ctx: &mut Ctx) -> Result<()> {
    let scene = Scene::up(ctx)?;
    scene.is_unmoved_by(|| Hogs::start()?.end())?;
    scene.lab.down()
}

/// Frames that have come to a node are sent to it again as they were, forged, of a version to come, and cut off. Orders of the
/// present view to stop and to start all that runs are among them.
fn frames(ctx: &mut Ctx) -> Result<()> {
    let scene = Scene::up(ctx)?;
    for node in scene.lab.nodes() {
        let port = scene.lab.node("switch")?.packets(&format!("{}l0", node.name()))?;
        let away_and_back = || ["n2", "n1"].into_iter().try_for_each(|there| scene.send(there));
        let ((), packets) = record_all(&port, away_and_back)?;
        let mac = node.mac(0)?;
        let taken = |is: fn(&[u8]) -> bool| {
            let to_it = packets.iter().filter(|packet| packet.starts_with(&mac) && is(packet));
            let mut taken: Vec<Vec<u8>> = to_it.cloned().collect();
            // Without a UDP checksum they get as far as the daemon.
            taken.iter_mut().for_each(|packet| packet[PAYLOAD - 2..PAYLOAD].fill(0));
            taken
        };
        let (beats, ring) = (taken(is_beat), taken(is_of_ring));
        ctx.step(&format!("{}: {} heartbeats, {} frames of the ring", node.name(), beats.len(), ring.len()));
        let refused = || Ok(status(&node)?.ring.frames_refused);
        scene.is_unmoved_by(|| {
            are_refused(&port, &beats, || dropped(&node, "replayed"))?;
            are_refused(&port, &bent(&beats, TAG_AT), || dropped(&node, "forged"))?;
            are_refused(&port, &bent(&beats, LEAST_AT), || dropped(&node, "version"))?;
            // These are no heartbeats any more, and nobody counts them.
            cut_off(&beats).iter().for_each(|packet| drop(port.send(packet)));
            are_refused(&port, &ring, || Ok(status(&node)?.ring.frames_replayed))?;
            are_refused(&port, &bent(&ring, NUMBER_AT), refused)?;
            are_refused(&port, &bent(&ring, VERSION_AT), refused)?;
            are_refused(&port, &cut_off(&bent(&ring, NUMBER_AT)), refused)
        })?;
    }
    scene.lab.down()
}

/// Well-formed heartbeats with a bad tag come to n1 as fast as this machine can make them.
fn flood(ctx: &mut Ctx) -> Result<()> {
    let scene = Scene::up(ctx)?;
    scene.is_unmoved_by(|| {
        let (sent, checked) = flood_n1(&scene.lab)?;
        ctx.step(&format!("{sent} frames a second sent, {checked} a second checked and dropped"));
        ensure!(checked > 0, "nothing arrived: this shows nothing");
        Ok(())
    })?;
    scene.lab.down()
}

/// n2 dies and comes back with another key, tries to take part, and comes back once more with the right one.
fn another_key(ctx: &mut Ctx) -> Result<()> {
    let scene = Scene::up(ctx)?;
    let (n1, n2) = (scene.lab.node("n1")?, scene.lab.node("n2")?);
    let path = n2.etc().join("authkey");
    let key = fs::read(&path)?;
    let mut other = key.clone();
    other[0] ^= 1;
    scene.is_unmoved_by(|| {
        fs::write(&path, other)?;
        restart(&n2)?;
        let before = dropped(&n1, "foreign")?;
        wait("n1 refuses what it says", || Ok(dropped(&n1, "foreign")? > before + 2))?;
        stays(&scene.lab, &Some("n1".to_owned()))?;
        fs::write(&path, key)?;
        restart(&n2)
    })?;
    scene.lab.down()
}

/// n1 loses one of its two links, and then the other one.
fn cut_link(ctx: &mut Ctx) -> Result<()> {
    let scene = Scene::up(ctx)?;
    let lab = &scene.lab;
    for id in 0..lab.spec().links {
        scene.is_unmoved_by(|| {
            lab.cut(&Cut::node("n1").link(id))?;
            for (node, peer) in [("n1", "n2"), ("n1", "n3"), ("n2", "n1"), ("n3", "n1")] {
                wait(&format!("{node} has lost {peer} on link {id}"), || {
                    Ok(edge(&lab.node(node)?, id, peer)?.state == EdgeState::Down)
                })?;
            }
            stays(lab, &Some("n1".to_owned()))?;
            lab.heal(None).map(drop)
        })?;
    }
    scene.lab.down()
}

/// The links are of IPv6, and n1 takes down the interface of one after the other.
fn own_link(ctx: &mut Ctx) -> Result<()> {
    let scene = Scene::of(ctx, LabSpec { ipv6: true, ..ctx.spec() })?;
    let (n1, n2) = (scene.lab.node("n1")?, scene.lab.node("n2")?);
    for id in 0..scene.lab.spec().links {
        scene.is_unmoved_by(|| {
            set_links(&n1, &[id], "down")?;
            wait("n2 has lost n1 there", || Ok(edge(&n2, id, "n1")?.state == EdgeState::Down))?;
            stays(&scene.lab, &Some("n1".to_owned()))?;
            set_links(&n1, &[id], "up")
        })?;
    }
    scene.lab.down()
}

/// n2 comes back with the disk that it had before the last changes, and in an earlier life: there all was to run on n2.
fn restored_disk(ctx: &mut Ctx) -> Result<()> {
    let scene = Scene::up(ctx)?;
    let (n1, n2) = (scene.lab.node("n1")?, scene.lab.node("n2")?);
    let while_it_is_down = |script: String| {
        n2.kill()?;
        wait("its daemon is dead", || Ok(n2.daemon_state()? == ProcessState::Dead))?;
        shell(&n2, &script)?;
        n2.start(&StartOptions::default())?;
        all_up(&scene.lab)?;
        wait("it takes part", || is_at_rest(&n2))
    };
    let on_n2 = scene.desired("n2")?;
    apply(&n1, &on_n2.replacen("[cluster]", "[cluster]\nmaintenance_mode = true", 1))?;
    wait("n2 has it", || Ok(client(&n2)?.state(None)?.version == client(&n1)?.state(None)?.version))?;
    while_it_is_down(format!("cp -a {FOLDER} /run/backup"))?;
    scene.send("n1")?;
    scene.is_unmoved_by(|| while_it_is_down(format!("cp -a /run/backup/. {FOLDER}")))?;
    ensure!(
        client(&n2)?.state(None)?.value == Some(scene.desired("n1")?),
        Broken("n2 has another desired state".to_owned())
    );
    scene.lab.down()
}

/// Heartbeats that a node has dropped on link 0 for this reason.
fn dropped(node: &Node<'_>, reason: &str) -> Result<u64> {
    Ok(drops(node, 0)?.get(reason).copied().unwrap_or(0))
}

fn is_beat(packet: &[u8]) -> bool {
    frame_in(packet).is_some_and(|frame| [Kind::Probe as u8, Kind::Answer as u8].contains(&frame.kind()))
}

fn is_of_ring(packet: &[u8]) -> bool {
    packet.get(PAYLOAD..PAYLOAD + 4) == Some(b"RBR1") && packet.len() <= PACKET_MAX
}

/// The same packets, each with this byte higher by one.
fn bent(packets: &[Vec<u8>], at: usize) -> Vec<Vec<u8>> {
    let mut bent = packets.to_vec();
    bent.iter_mut().for_each(|packet| packet[at] = packet[at].wrapping_add(1));
    bent
}

/// The same packets with half of what they carry, and headers that fit.
fn cut_off(packets: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let mut cut = packets.to_vec();
    for packet in &mut cut {
        packet.truncate(PAYLOAD + (packet.len() - PAYLOAD) / 2);
        let length = packet.len() as u16;
        packet[16..18].copy_from_slice(&(length - 14).to_be_bytes());
        packet[38..40].copy_from_slice(&(length - 34).to_be_bytes());
        packet[24..26].fill(0);
        let sum = checksum(&packet[14..34]);
        packet[24..26].copy_from_slice(&sum.to_be_bytes());
    }
    cut
}

/// Sends these again and again, until the node has refused as many as there are.
fn are_refused(port: &PacketSocket, packets: &[Vec<u8>], count: impl Fn() -> Result<u64>) -> Result<()> {
    ensure!(!packets.is_empty(), "nothing was recorded: this shows nothing");
    let before = count()?;
    wait("all that was sent is refused", || {
        // What the wire has no room for is sent with the next ones.
        packets.iter().for_each(|packet| drop(port.send(packet)));
        Ok(count()? >= before + packets.len() as u64)
    })
}
