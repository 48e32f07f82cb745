//! One set-up goes through all events. Each is judged by the floating IP, a bystander's TCP stream, the NIC and the kernel's log.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    thread::sleep,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{
    Lab, LabSpec, Node, StartOptions,
    sys::{clock::is_guest, net::features},
};
use socket2::{Domain, Socket, Type};

use super::{
    setups::{Layout, Nic, Setup, ip, lend},
    undisturbed,
};
use crate::{
    Ctx,
    support::{
        commands::command,
        drivers::{driver_program, stdout},
        expect::{PATIENCE, all_up, client, edge, link, status, wait},
        floating_ip::{ADDRESS, AWAY_MS, answers, holder, patient, whole},
        node_config::configure,
    },
};

/// `TAINT_WARN` and `TAINT_DIE`.
const TAINTS: u64 = 1 << 9 | 1 << 7;

struct TestBed<'a> {
    lab: &'a Lab,
    n1: Node<'a>,
    setup: Setup,
}

pub(super) fn run(ctx: &Ctx, setup: Setup) -> Result<()> {
    let mut spec = LabSpec { links: 1, failback: true, ..ctx.spec() };
    patient(&mut spec);
    let lab = Lab::up(spec)?;
    setup.build(&lab)?;
    for node in lab.nodes().filter(|_| setup.1 != Layout::Dedicated) {
        configure(&node, |text| text.replace("hb0", setup.interface()).replace("10.77.0", setup.names()[3]))?;
    }
    let bed = TestBed { lab: &lab, n1: lab.node("n1")?, setup };
    bed.n1.in_network(|| fs::write("/proc/sys/net/ipv4/conf/all/rp_filter", "1"))??;
    let untouched: String = bed.settings()?;
    let events: [(&str, &dyn Fn() -> Result<()>); 6] = [
        ("start", &|| bed.start()),
        ("upgrade", &|| bed.upgrade()),
        ("restart of the network", &|| bed.restart_network()),
        ("stop", &|| bed.stop(&untouched)),
        ("cable pull", &|| bed.pull_cable()),
        ("MTU change", &|| bed.change_mtu()),
    ];
    for (name, event) in events {
        ctx.step(name);
        event().and_then(|()| bed.check()).context(name)?;
    }
    bed.n1.stop(PATIENCE)?;
    bed.check_host()?;
    lab.down()
}

impl TestBed<'_> {
    fn start(&self) -> Result<()> {
        self.lab.start_all()?;
        self.check()?;
        let link = link(&self.n1, 0)?;
        ensure!(link.datapath.hook.name() == self.setup.hook(), "{}", link.choice());
        ensure!(command(&self.n1, &["status"])?.1.contains(&link.choice()), "`status` lacks the choice");
        if self.setup.1 == Layout::Bond {
            self.follow_doctor()?;
        }
        Ok(())
    }

    fn follow_doctor(&self) -> Result<()> {
        let (_, said) = command(&self.n1, &["-o", "json", "doctor"])?;
        ensure!(said.contains("miimon 100") && said.contains("cluster timeout 200ms"), "{said}");
        for node in self.lab.nodes() {
            node.stop(PATIENCE)?;
            configure(&node, |text| text.replace("profile = \"lan\"", "interval_us = 40000\ncount = 5"))?;
        }
        self.lab.start_all()
    }

    /// Without the pins of its programs, the daemon loads them anew, as another build does.
    fn upgrade(&self) -> Result<()> {
        let before = self.driver_state()?;
        undisturbed(self.lab, || {
            client(&self.n1)?.handover(AWAY_MS - 1000)?;
            self.n1.stop(PATIENCE)?;
            self.n1.forget_kept()?;
            self.start_n1()?;
            ensure!(status(&self.n1)?.adopted.is_some(), "the restart was not graceful");
            Ok(())
        })?;
        ensure!(self.driver_state()? == before, "the driver has noticed");
        Ok(())
    }

    /// As `netplan apply` does, this removes all addresses, and adds the configured one again.
    fn restart_network(&self) -> Result<()> {
        let name: &str = self.setup.interface();
        undisturbed(self.lab, || {
            ip(&self.n1, &format!("address flush dev {name}"))?;
            sleep(Duration::from_millis(1500));
            ip(&self.n1, &format!("address add {}/24 dev {name}", self.setup.address(1)))
        })
    }

    fn stop(&self, untouched: &str) -> Result<()> {
        let before = self.driver_state()?;
        self.n1.stop(PATIENCE)?;
        self.is_served_by(|node| node != "n1")?;
        self.check_host()?;
        let is_parked = self.setup.hook() == "native" && self.setup.0 != Nic::Virtio;
        if !is_parked {
            ensure!(self.settings()? == untouched, "the NIC had\n{untouched}\nand has\n{}", self.settings()?);
        }
        self.start_n1()?;
        ensure!(!is_parked || self.driver_state()? == before, "the driver has noticed");
        Ok(())
    }

    fn pull_cable(&self) -> Result<()> {
        let switch = self.lab.node("switch")?;
        if self.setup.1 == Layout::Bond {
            undisturbed(self.lab, || ip(&switch, "link set spare down"))?;
            lend(Nic::Intel, 0, self.n1.init()?.pid, "third")?;
            ip(&self.n1, "link set third master svc0; link set third nomaster")?;
        }
        ip(&switch, "link set cable down")?;
        self.is_served_by(|node| node != "n1")?;
        ip(&switch, "link set cable up")
    }

    fn change_mtu(&self) -> Result<()> {
        let mtu: u32 = match self.setup {
            Setup(_, Layout::Jumbo) => 1500,
            // The switch's XDP program limits it.
            Setup(Nic::Veth, _) => 3000,
            _ => 9000,
        };
        self.setup
            .devices()
            .iter()
            .try_for_each(|name| ip(&self.n1, &format!("link set {name} mtu {mtu}")))?;
        sleep(Duration::from_millis(300));
        Ok(())
    }

    fn start_n1(&self) -> Result<()> {
        self.n1.start(&StartOptions::default())?;
        self.n1.wait_ready(PATIENCE)
    }

    /// n1 serves, and its kernel answers the heartbeats.
    fn check(&self) -> Result<()> {
        all_up(self.lab)?;
        whole(self.lab)?;
        self.is_served_by(|node| node == "n1")?;
        let n2 = self.lab.node("n2")?;
        self.n1.pause()?;
        let before: u64 = edge(&n2, 0, "n1")?.answered;
        wait("n1's kernel answers", || Ok(edge(&n2, 0, "n1")?.answered > before + 3))?;
        self.n1.resume()?;
        self.check_host()
    }

    fn is_served_by(&self, is_wanted: fn(&str) -> bool) -> Result<()> {
        wait("the address answers from the right node", || {
            Ok(is_wanted(&holder(self.lab)?) && answers(&self.lab.client(), ADDRESS)?)
        })
    }

    /// The stream has segments as long as n1's MTU allows.
    fn check_host(&self) -> Result<()> {
        let listener = self.n1.in_network(|| Socket::new(Domain::IPV4, Type::STREAM, None))??;
        listener.bind_device((self.setup.1 == Layout::Vrf).then_some(b"blue"))?;
        listener.bind(&SocketAddr::new(self.setup.address(1).parse()?, 0).into())?;
        listener.listen(1)?;
        let server: SocketAddr = listener.local_addr()?.as_socket().context("no address")?;
        let mut sender = self.lab.client().in_network(|| TcpStream::connect_timeout(&server, PATIENCE))??;
        let (mut receiver, mut block) = (listener.accept()?.0, vec![0; 32 << 10]);
        receiver.set_read_timeout(Some(Duration::from_secs(2)))?;
        for _ in 0..8 {
            sender.write_all(&block)?;
            receiver.read_exact(&mut block).context("the bystander's stream has stalled")?;
        }
        let taints: u64 = fs::read_to_string("/proc/sys/kernel/tainted")?.trim().parse()?;
        ensure!(
            !is_guest() || taints & TAINTS == 0,
            "the kernel has warned:\n{}",
            stdout(&self.n1, "dmesg")?
        );
        Ok(())
    }

    fn driver_state(&self) -> Result<(Option<u64>, String)> {
        let nic: &str = self.setup.devices()[0];
        Ok((
            driver_program(&self.n1, nic)?,
            stdout(&self.n1, &format!("cat /sys/class/net/{nic}/carrier_changes"))?,
        ))
    }

    /// All that the daemon could have changed.
    fn settings(&self) -> Result<String> {
        let describe = |name: &str| -> Result<String> {
            let sysctls =
                stdout(&self.n1, &format!("grep -rh . /proc/sys/net/ipv4/conf/{name}"))?.replace('\n', " ");
            let qdiscs = stdout(&self.n1, &format!("tc qdisc show dev {name}"))?;
            let (offloads, program) =
                (self.n1.in_network(|| features(name))??, driver_program(&self.n1, name)?);
            let routes = stdout(&self.n1, "ip route show table all proto 114")?;
            Ok(format!("{name}: {offloads:x?} {program:?} {sysctls} {qdiscs} {routes}"))
        };
        self.setup.devices().into_iter().map(describe).collect()
    }
}
