//! The longest silence of the holder that an engine rides out, wherever it falls between two heartbeats.

use std::{thread, time::Duration};

use anyhow::{Result, anyhow, bail};

use super::{engine::EngineName, faults::PHASE_STEP, wait_until};
use crate::{
    Cut, Lab, Links,
    bench::prober::ordinary::{ABOVE_HOGS, PingClient},
    sys::sched::enter_fifo,
    web,
};

/// Silences in a row without an alarm, and the factor by which an alarm shortens the next one.
const SEARCH: (usize, f64) = (24, 0.95);
const SLOW_SEARCH: (usize, f64) = (4, 0.8);
const SILENCES_MAX: u32 = 600;
/// For reports to be written.
const REST: Duration = Duration::from_millis(30);

/// In ms: the shortest silence of the first series without an alarm. A sample can miss the worst phase.
pub(super) fn measure(lab: &Lab, name: EngineName) -> Result<f64> {
    let (engine, (series, step)) = (name.engine(), if name.is_slow() { SLOW_SEARCH } else { SEARCH });
    let (mut length, mut count) = (engine.timeout().saturating_sub(engine.heartbeat() / 2), 0);
    'series: while count < SILENCES_MAX {
        let cut = Cut::node(&holder(lab, name)?).links(Links::All);
        let mut watches = lab.nodes().map(|node| engine.watch(lab, &node)).collect::<Result<Vec<_>>>()?;
        let mut shortest = Duration::MAX;
        for _ in 0..series {
            count += 1;
            let lasted: Duration = silence(lab, &cut, length)?;
            thread::sleep(
                REST + engine.timeout() + engine.heartbeat().mul_f64((f64::from(count) * PHASE_STEP).fract()),
            );
            if watches.iter_mut().map(|it| Ok(it.reports()?.len())).sum::<Result<usize>>()? > 0 {
                // A stall of the machine may have made it longer.
                if lasted < length.mul_f64(1.1) + Duration::from_micros(100) {
                    length = length.mul_f64(step);
                }
                engine.settle(lab)?;
                continue 'series;
            }
            shortest = shortest.min(lasted);
        }
        return Ok(shortest.as_secs_f64() * 1e3);
    }
    bail!("no {series} of {SILENCES_MAX} silences passed in a row")
}

fn holder(lab: &Lab, name: EngineName) -> Result<String> {
    let ping =
        name.has_address().then(|| PingClient::start(lab, web::ADDRESS.parse()?, ABOVE_HOGS)).transpose()?;
    wait_until("the address answers", || Ok(ping.as_ref().is_none_or(|it| it.holder().is_some())))?;
    Ok(format!("n{}", ping.and_then(|it| it.holder()).unwrap_or(1)))
}

pub(super) fn silence(lab: &Lab, cut: &Cut, length: Duration) -> Result<Duration> {
    let timed = || -> Result<Duration> {
        enter_fifo(ABOVE_HOGS)?;
        let began_ns: u64 = lab.cut(cut)?;
        thread::sleep(length);
        Ok(Duration::from_nanos(lab.heal(None)? - began_ns))
    };
    thread::scope(|scope| scope.spawn(timed).join()).map_err(|_| anyhow!("a thread has panicked"))?
}
