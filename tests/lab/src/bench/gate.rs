//! Traffic through a floating IP, against the same traffic to the holder's own address.
//!
//! One thread on each core plays both ends of a connection, so no wake-up hides the cost of the gate.

use std::{
    io::{self, Read as _, Write as _},
    net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow};
use serde::Serialize;

use super::{
    BenchArgs, Quantiles,
    prober::{
        ordinary::{BELOW_DAEMONS, PingClient},
        probed,
    },
};
use crate::{
    Lab, LabSpec, Node,
    sys::sched::{cores, pin_to},
};

/// Short, so that both measurements of a pair see the same machine.
const PERIOD: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(30);
/// Fits into the initial socket buffers.
const TCP_BYTES: usize = 32 << 10;

/// Moves some data, and returns how much.
type Exchange = Box<dyn FnMut() -> io::Result<f64> + Send>;
type Connector = fn(&Node<'_>, &Node<'_>, Ipv4Addr) -> Result<Exchange>;

/// The result.
#[derive(Debug, Serialize)]
pub(super) struct GateThroughput {
    udp_packets_per_s: MedianRates,
    tcp_megabytes_per_s: MedianRates,
}

#[derive(Debug, Serialize)]
struct MedianRates {
    plain: f64,
    floating: f64,
    /// The median of the pairs' ratios.
    percent: f64,
}

pub(super) fn run(args: &BenchArgs, runs: u16) -> Result<GateThroughput> {
    // A lease that lapses would drop packets.
    let lab = Lab::up(LabSpec { name: args.name.clone(), profile: "wan".to_owned(), ..LabSpec::default() })?;
    lab.start_all()?;
    let holder = find_holder(&lab)?;
    let result = GateThroughput {
        udp_packets_per_s: compare(&lab, &holder, udp_echo, runs)?,
        tcp_megabytes_per_s: compare(&lab, &holder, tcp_download, runs)?,
    };
    lab.down()?;
    Ok(result)
}

fn find_holder(lab: &Lab) -> Result<Node<'_>> {
    let (ping, start) = (PingClient::start(lab, probed(lab)?, BELOW_DAEMONS)?, Instant::now());
    while ping.holder().is_none() && start.elapsed() < TIMEOUT {
        thread::sleep(PERIOD);
    }
    lab.node(&format!("n{}", ping.holder().ok_or_else(|| anyhow!("the floating IP does not answer"))?))
}

fn compare(lab: &Lab, holder: &Node<'_>, connect: Connector, runs: u16) -> Result<MedianRates> {
    let (plain, floating): (Ipv4Addr, Ipv4Addr) = (holder.service_address()?.parse()?, probed(lab)?);
    let rate = |address| {
        total_rate((0..cores()).map(|_| connect(&lab.client(), holder, address)).collect::<Result<_>>()?)
    };
    let pairs: Vec<(f64, f64)> =
        (0..runs).map(|_| Ok((rate(plain)?, rate(floating)?))).collect::<Result<_>>()?;
    let median = |value: fn(&(f64, f64)) -> f64| Quantiles::of(pairs.iter().map(value).collect()).p50;
    Ok(MedianRates {
        plain: median(|it| it.0),
        floating: median(|it| it.1),
        percent: median(|it| 100.0 * it.1 / it.0),
    })
}

fn total_rate(exchanges: Vec<Exchange>) -> Result<f64> {
    let start = |(core, mut exchange): (usize, Exchange)| {
        thread::spawn(move || -> Result<f64> {
            pin_to(core)?;
            let (start, mut amount) = (Instant::now(), 0.0);
            while start.elapsed() < PERIOD {
                amount += exchange()?;
            }
            Ok(amount / start.elapsed().as_secs_f64())
        })
    };
    let threads: Vec<_> = exchanges.into_iter().enumerate().map(start).collect();
    threads.into_iter().map(|it| it.join().map_err(|_| anyhow!("a sender panicked"))?).sum()
}

fn udp_echo(client: &Node<'_>, holder: &Node<'_>, address: Ipv4Addr) -> Result<Exchange> {
    let server = holder.in_network(|| UdpSocket::bind((address, 0)))??;
    let client = client.in_network(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)))??;
    for (socket, peer) in [(&client, &server), (&server, &client)] {
        socket.connect(peer.local_addr()?)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
    }
    Ok(Box::new(move || {
        for (from, to) in [(&client, &server), (&server, &client)] {
            from.send(&[0; 64])?;
            to.recv(&mut [0; 64])?;
        }
        Ok(2.0)
    }))
}

fn tcp_download(client: &Node<'_>, holder: &Node<'_>, address: Ipv4Addr) -> Result<Exchange> {
    let listener = holder.in_network(|| TcpListener::bind((address, 0)))??;
    let mut client = client.in_network(|| TcpStream::connect(listener.local_addr()?))??;
    let (mut server, mut buffer) = (listener.accept()?.0, vec![0; TCP_BYTES]);
    server.set_nodelay(true)?;
    server.set_write_timeout(Some(TIMEOUT))?;
    client.set_read_timeout(Some(TIMEOUT))?;
    Ok(Box::new(move || {
        server.write_all(&buffer)?;
        client.read_exact(&mut buffer)?;
        Ok(TCP_BYTES as f64 / 1e6)
    }))
}
