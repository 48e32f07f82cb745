//! The CPU time of an unrelated TCP stream into a node's only NIC, against the same stream into a machine without Ringbeat.
//!
//! One thread plays both ends, and the kernel's network code runs in it, so its CPU time is the whole cost.

use std::{
    collections::BTreeMap,
    io::{Read as _, Write as _},
    net::TcpListener,
    time::Duration,
};

use anyhow::Result;
use ringbeatd::sys::realtime::thread_cpu_ns;
use socket2::{Domain, Socket, Type};

use super::{BenchArgs, Quantiles};
use crate::{Lab, LabSpec, Node, StartOptions};

const TIMEOUT: Duration = Duration::from_secs(30);
const TURNS: usize = 301;
const BLOCKS: usize = 32;

/// The median ratio for each datapath, while the daemon runs and after its clean shutdown.
pub(super) fn run(args: &BenchArgs) -> Result<BTreeMap<String, f64>> {
    let mut ratios = BTreeMap::new();
    for datapath in ["auto", "generic", "native"] {
        let config = format!(
            "[cluster]\nname = 'lab'\ndatapath = '{datapath}'\n[[link]]\nid = 0\n[[node]]\nid = 1\nname = 'n1'\naddresses = ['10.78.0.1']\n\
             [[address]]\naddress = '10.78.0.100/24'\n"
        );
        let lab = Lab::up(LabSpec {
            name: args.name.clone(),
            nodes: 2,
            config: Some(config),
            ..LabSpec::default()
        })?;
        let node: Node<'_> = lab.node("n1")?;
        node.start(&StartOptions::default())?;
        node.wait_ready(TIMEOUT)?;
        ratios.insert(datapath.to_owned(), ratio(&lab)?);
        node.stop(TIMEOUT)?;
        ratios.insert(format!("{datapath}_stopped"), ratio(&lab)?);
        lab.down()?;
    }
    Ok(ratios)
}

fn ratio(lab: &Lab) -> Result<f64> {
    let (mut ours, mut plain) = (stream(lab, "n1")?, stream(lab, "n2")?);
    Ok(Quantiles::of((0..TURNS).map(|_| Ok(ours()? / plain()?)).collect::<Result<_>>()?).p50)
}

/// Each call takes one turn, and returns its CPU time.
fn stream(lab: &Lab, name: &str) -> Result<impl FnMut() -> Result<f64> + use<>> {
    let node: Node<'_> = lab.node(name)?;
    let address: String = node.service_address()?;
    let listener = node.in_network(|| TcpListener::bind((address, 0)))??;
    let mut sender = lab.client().in_network(|| Socket::new(Domain::IPV4, Type::STREAM, None))??;
    sender.set_tcp_nodelay(true)?;
    // Reno sends nothing from a timer. After connecting, BBR's pacing would stay on.
    sender.set_tcp_congestion(b"reno")?;
    sender.set_send_buffer_size(1 << 20)?;
    sender.connect(&listener.local_addr()?.into())?;
    let (mut receiver, mut block) = (listener.accept()?.0, vec![0; 60 << 10]);
    receiver.set_read_timeout(Some(TIMEOUT))?;
    Ok(move || {
        let before_ns: u64 = thread_cpu_ns();
        for _ in 0..BLOCKS {
            sender.write_all(&block)?;
            receiver.read_exact(&mut block)?;
        }
        Ok((thread_cpu_ns() - before_ns) as f64)
    })
}
