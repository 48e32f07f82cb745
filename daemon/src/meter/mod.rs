//! The meter: a thread of normal priority that records the heartbeats of the last day, and answers `top` and `bench`.
//!
//! It reads the cells as memory, and formats the answers itself. The real-time threads only pass them on.

mod benchmark;
mod edges;
pub mod histograms;
mod host;

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use ringbeat_config::Config;
use ringbeat_control::{FindingReport, InspectionReport, MeasureRequest};
use ringbeat_core::failover::inspection::Finding;
use ringbeat_failover_node::members::measure;
use serde::Serialize;
use tokio::sync::{Mutex, oneshot};

use self::benchmark::BenchmarkPart;
use self::edges::EdgeTable;
use crate::faults::FaultObserver;
use crate::messages::FailoverDoor;
use crate::plane::cell_reader::CellReader;
use crate::sys::clock::boot_ns;

const SECOND_NS: u64 = 1_000_000_000;
/// Every node of a large cluster may ask at once.
const QUEUE_MAX: usize = 128;
/// The daemon's memory is locked.
const STACK_BYTES: usize = 192 << 10;
/// All screens on a node share one answer of the members for so long.
const MATRIX_AGE: Duration = Duration::from_millis(1500);

type Job = (MeasureRequest, Box<dyn FnOnce(Vec<Finding>) + Send>);

/// The way to the meter.
#[derive(Clone)]
pub struct Meter {
    jobs: SyncSender<Job>,
    running: Arc<ArcSwap<Config>>,
    cells: CellReader,
    matrix: Arc<Mutex<Option<(Instant, InspectionReport)>>>,
}

impl Meter {
    /// Starts the thread.
    ///
    /// # Errors
    /// There is no thread.
    pub fn start(running: Arc<ArcSwap<Config>>, cells: CellReader) -> io::Result<Self> {
        let (jobs, queue) = sync_channel(QUEUE_MAX);
        let worker = MeterThread {
            running: Arc::clone(&running),
            edges: EdgeTable::new(cells.clone()),
            benchmark: BenchmarkPart::default(),
        };
        let thread = std::thread::Builder::new().name("ringbeat-meter".to_owned()).stack_size(STACK_BYTES);
        thread.spawn(move || worker.run(&queue))?;
        Ok(Self { jobs, running, cells, matrix: Arc::default() })
    }

    /// Never waits. With a full queue there is no answer.
    pub fn ask(&self, request: MeasureRequest, reply: impl FnOnce(Vec<Finding>) + Send + 'static) {
        _ = self.jobs.try_send((request, Box::new(reply)));
    }

    /// Answers a client of the control socket.
    pub(crate) async fn serve(
        &self,
        request: MeasureRequest,
        members: &FailoverDoor,
    ) -> Result<InspectionReport, ringbeat_control::ErrorReply> {
        match request {
            _ if request.is_local() => Ok(self.ask_locally(request).await),
            MeasureRequest::Links { .. } => {
                let mut cached = self.matrix.lock().await;
                if let Some((_, report)) = cached.as_ref().filter(|(since, _)| since.elapsed() < MATRIX_AGE) {
                    return Ok(report.clone());
                }
                let report: InspectionReport = members.inspect(measure(&request)).await?;
                *cached = Some((Instant::now(), report.clone()));
                Ok(report)
            }
            _ => members.inspect(measure(&request)).await,
        }
    }

    async fn ask_locally(&self, request: MeasureRequest) -> InspectionReport {
        let (reply, answer) = oneshot::channel();
        self.ask(request, move |findings| drop(reply.send(findings)));
        let node: String = self.running.load().own().name().to_owned();
        let report = |Finding { is_error, of, what, hint }| FindingReport {
            node: node.clone(),
            of,
            what,
            hint,
            is_error,
        };
        let findings: Vec<FindingReport> = answer.await.unwrap_or_default().into_iter().map(report).collect();
        InspectionReport { findings, ..InspectionReport::default() }
    }

    /// The cells, for the histograms of a snapshot.
    pub const fn cells(&self) -> &CellReader {
        &self.cells
    }
}

struct MeterThread {
    running: Arc<ArcSwap<Config>>,
    edges: EdgeTable,
    benchmark: BenchmarkPart,
}

impl MeterThread {
    fn run(mut self, queue: &Receiver<Job>) {
        let next_second = || (boot_ns() / SECOND_NS + 1) * SECOND_NS;
        // A whole second from now, the cells of a former daemon have been cleared or taken over.
        let mut sample_ns: u64 = next_second() + SECOND_NS;
        let observer = FaultObserver::default();
        loop {
            if boot_ns() >= sample_ns {
                let config: Arc<Config> = self.running.load_full();
                self.edges.sample(&config, (boot_ns() / SECOND_NS) as u32);
                observer.report(self.edges.faults(&config));
                sample_ns = next_second();
            }
            match queue.recv_timeout(Duration::from_nanos(sample_ns.saturating_sub(boot_ns()))) {
                Ok((request, reply)) => {
                    let answer: Option<String> = self.answer(request);
                    reply(answer.map(|what| Finding { what, ..Finding::default() }).into_iter().collect());
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    /// None if the request is for another node.
    fn answer(&mut self, request: MeasureRequest) -> Option<String> {
        let config: Arc<Config> = self.running.load_full();
        match request {
            MeasureRequest::Links { .. } => json(&self.edges.hearing(&config)),
            MeasureRequest::History { node, span, columns } => {
                let is_own: bool = node.is_none_or(|node| node == config.own().name());
                json(&is_own.then(|| self.edges.history(&config, span, columns))?)
            }
            MeasureRequest::Host => json(&host::facts(&config)?),
            MeasureRequest::Arm { address, probe } => {
                let own_probe = probe.filter(|order| order.node == config.own().name());
                json(&self.benchmark.arm(address, own_probe, config.cluster().realtime())?)
            }
            MeasureRequest::Stamps { silenced } => json(&self.benchmark.stamps(
                &config,
                &silenced,
                self.edges.clock_offset_ns(&config, &silenced),
            )?),
        }
    }
}

fn json(answer: &impl Serialize) -> Option<String> {
    serde_json::to_string(answer).ok()
}
