//! The timer that finds the late ones: one scan over all cells, at each point of a grid and at the earliest deadline.
//!
//! The grid notices stalls of this node's own CPU; the extra run at the very deadline makes the verdict exact to the
//! timer's own lateness. Each wait is computed from a point of the grid, so nothing drifts; the kernel takes absolute
//! times only from Linux 6.4 on.
//!
//! Most runs only survey the cells. When one of them is late, a second look tells it, by what the survey says of this node's
//! own receiving side.

use core::ffi::c_void;
use core::ptr::{addr_of, addr_of_mut};

use aya_ebpf::bindings::xdp_action;
use aya_ebpf::btf_maps::Array;
use aya_ebpf::helpers::generated::{bpf_loop, bpf_timer_init, bpf_timer_set_callback, bpf_timer_start};
use aya_ebpf::macros::btf_map;
use ringbeat_common::event::Event;
use ringbeat_common::limits::{LINKS_MAX, NODES_MAX, SLOTS_MAX, TICK_LATE_NS, TICK_MAX_NS, TICK_MIN_NS};
use ringbeat_common::test_session::running;
use ringbeat_common::watch::{Credit, Survey, Watch, state};
use ringbeat_common::{lease, tick};

use crate::test_session::{self, TestMap};
use crate::{atomic, clock, maps};

const CLOCK_BOOTTIME: u64 = 7;
/// A timer that is there already: the program before this one made it.
const EBUSY: i64 = -16;
/// Cells that one step of a scan looks at.
const STEP_CELLS: usize = 4;
/// Steps of a scan.
const STEPS: usize = SLOTS_MAX / STEP_CELLS;
const _: () = assert!(STEPS.is_power_of_two());

/// The kernel's timer, known to the verifier by its name.
#[derive(Clone, Copy)]
#[repr(C)]
#[allow(non_camel_case_types, reason = "the verifier looks for the C name")]
pub(crate) struct bpf_timer {
    opaque: [u64; 2],
}

/// A value of its own: a write from user space would kill the timer.
#[derive(Clone, Copy)]
#[repr(C)]
pub(crate) struct Alarm {
    timer: bpf_timer,
}

#[btf_map]
static ALARM: Array<Alarm, 1, 0> = Array::new();

/// Starts the timer. Gives XDP_PASS, or XDP_ABORTED when the kernel has no timer for us.
#[inline(always)]
pub(crate) fn arm() -> u32 {
    let (Some(alarm), Some(tick)) = (ALARM.get_ptr_mut(0), maps::TICK.get_ptr_mut(0)) else {
        return xdp_action::XDP_ABORTED;
    };
    // SAFETY: valid map values; the timer lies where the verifier knows it to be.
    unsafe {
        let timer = addr_of_mut!((*alarm).timer).cast();
        let made = bpf_timer_init(timer, addr_of!(ALARM).cast_mut().cast(), CLOCK_BOOTTIME);
        if made != 0 && made as i64 != EBUSY {
            return xdp_action::XDP_ABORTED;
        }
        if bpf_timer_set_callback(timer, expire as *mut c_void) != 0 {
            return xdp_action::XDP_ABORTED;
        }
        let now_ns = clock::now_ns();
        let next_ns = now_ns + TICK_MIN_NS;
        atomic::store(addr_of_mut!((*tick).next_ns), next_ns);
        atomic::store(addr_of_mut!((*tick).grid_ns), next_ns);
        if bpf_timer_start(timer, clock::wait_ns(next_ns, now_ns), 0) != 0 {
            return xdp_action::XDP_ABORTED;
        }
    }
    xdp_action::XDP_PASS
}

/// One run of the timer.
extern "C" fn expire(_map: *mut c_void, _key: *mut u32, alarm: *mut Alarm) -> i32 {
    let (Some(tick), Some(watches), Some(node)) =
        (maps::TICK.get_ptr_mut(0), maps::WATCHES.get_ptr_mut(0), maps::NODE.get_ptr(0))
    else {
        return 0;
    };
    // SAFETY: valid map values; `tick` has no other writer while the timer runs.
    unsafe {
        let now_ns = clock::now_ns();
        let planned_ns = atomic::load(addr_of!((*tick).next_ns));
        // A run for test cells alone leaves the real cells, their credit and their schedule as they are.
        if now_ns < planned_ns && running(&TestMap, now_ns).is_some() {
            return rearm(alarm, now_ns, planned_ns);
        }
        let deadline_max_ns = atomic::load(addr_of!((*node).deadline_max_ns));
        let late_ns = now_ns.saturating_sub(planned_ns);
        let cells = addr_of_mut!((*watches).cells).cast();
        let mut credit = Credit {
            ns: atomic::load(addr_of!((*tick).credit.ns)),
            since_ns: atomic::load(addr_of!((*tick).credit.since_ns)),
        };
        if credit.ns != 0 {
            let mut oldest = Look { cells, than_ns: 0, found: u64::MAX, at: 0 };
            bpf_loop(SLOTS_MAX as u32, oldest_step as *mut c_void, addr_of_mut!(oldest).cast(), 0);
            credit = credit.since_heard(oldest.found);
        }
        let credit = credit.after_tick(planned_ns, now_ns, TICK_LATE_NS, deadline_max_ns);
        let survey = survey(cells, now_ns, credit.ns);
        let credit = credit.after_silence(&survey, now_ns);
        atomic::store(addr_of_mut!((*tick).credit.ns), credit.ns);
        atomic::store(addr_of_mut!((*tick).credit.since_ns), credit.since_ns);
        (*tick).runs += 1;
        if late_ns > TICK_LATE_NS {
            (*tick).stalls += 1;
            (*tick).stalled_ns += late_ns;
        }
        if late_ns > (*tick).late_max_ns {
            (*tick).late_max_ns = late_ns;
        }
        let lease_ns = check_lease(now_ns);
        let is_late = survey.earliest_ns <= now_ns;
        let earliest_ns = if is_late { scan(cells, now_ns, credit.ns) } else { survey.earliest_ns };
        let earliest_ns = earliest_ns.min(lease_ns);
        let interval_ns = atomic::load(addr_of!((*node).grid_ns)).clamp(TICK_MIN_NS, TICK_MAX_NS);
        let mut grid_ns = atomic::load(addr_of!((*tick).grid_ns));
        if grid_ns <= now_ns {
            // Missed points are skipped, not caught up.
            // A division that could panic would be no program for the verifier.
            let missed = (now_ns - grid_ns).checked_div(interval_ns).unwrap_or(0);
            grid_ns += (missed + 1) * interval_ns;
        }
        let mut next_ns = if earliest_ns < grid_ns { earliest_ns } else { grid_ns };
        if next_ns < now_ns + TICK_MIN_NS {
            next_ns = now_ns + TICK_MIN_NS;
        }
        atomic::store(addr_of_mut!((*tick).grid_ns), grid_ns);
        atomic::store(addr_of_mut!((*tick).next_ns), next_ns);
        let done_ns = clock::now_ns();
        atomic::store(addr_of_mut!((*tick).scan_ns), done_ns - now_ns);
        rearm(alarm, done_ns, next_ns)
    }
}

/// Reports a lease that has run out. Returns when to check it next.
#[inline(always)]
fn check_lease(now_ns: u64) -> u64 {
    let Some(lease) = maps::lease() else { return now_ns + TICK_MAX_NS };
    if let Some(until_us) = lease::lapsed(&lease, now_ns) {
        maps::tell_lease(0, now_ns, until_us * 1000, lease::serving(&lease).generation);
    }
    tick::lease_check_ns(&lease, now_ns)
}

/// Checks one thing without a loop: a cell, the lease as step `SLOTS_MAX`, or after it a test cell. Returns when to check it next.
#[inline(always)]
pub(crate) fn single_step(step: usize, now_ns: u64, credit_ns: u64) -> u64 {
    let latest_ns = now_ns + TICK_MAX_NS;
    if step > SLOTS_MAX {
        return test_session::expire_one(step - SLOTS_MAX - 1, now_ns, latest_ns);
    }
    if step == SLOTS_MAX {
        return check_lease(now_ns);
    }
    if let Some(at) = maps::watch(step) {
        // SAFETY: a valid cell.
        unsafe {
            let watch = read(at, atomic::load(addr_of!((*at).state)));
            if watch.state & state::HEARD != 0
                && watch.unanswered_ns != 0
                && watch.expires_ns(credit_ns) <= now_ns
            {
                tell(at, step, &watch, now_ns, credit_ns);
            }
        }
    }
    latest_ns
}

/// Checks the test cells, if a test session runs, and starts the timer for their next check or for `next_ns`.
///
/// # Safety
/// `alarm` is the timer's map value.
#[inline(always)]
unsafe fn rearm(alarm: *mut Alarm, now_ns: u64, next_ns: u64) -> i32 {
    let next_ns = test_session::expire(now_ns, next_ns);
    // SAFETY: the caller's.
    unsafe {
        bpf_timer_start(addr_of_mut!((*alarm).timer).cast(), clock::wait_ns(next_ns, clock::now_ns()), 0)
    };
    0
}

/// One look over the cells on its way.
#[repr(C)]
struct Look {
    cells: *mut Watch,
    /// The credit, or the time after which somebody was heard.
    than_ns: u64,
    /// What is looked for.
    found: u64,
    /// The cell that it was found in; `SLOTS_MAX` for none.
    at: u64,
}

/// What the looks of [`Survey::of`] find. Nothing is changed.
///
/// The kernel's own loop over a few cells at a time: the verifier reads one such step, where it would read a plain loop over
/// all cells once for each.
///
/// # Safety
/// `cells` points to all the cells.
#[inline(always)]
unsafe fn survey(cells: *mut Watch, now_ns: u64, credit_ns: u64) -> Survey {
    let mut look = Look { cells, than_ns: credit_ns, found: now_ns + TICK_MAX_NS, at: SLOTS_MAX as u64 };
    // SAFETY: the callbacks take what they are given here; the cell is inside the array.
    unsafe {
        bpf_loop(used_steps(), earliest_step as *mut c_void, addr_of_mut!(look).cast(), 0);
        let mut survey =
            Survey { earliest_ns: look.found, deadline_ns: 0, interval_ns: 0, newest_ns: 0, peers: 0 };
        if look.at >= SLOTS_MAX as u64 {
            return survey;
        }
        let due = cells.add(look.at as usize & (SLOTS_MAX - 1));
        (survey.deadline_ns, survey.interval_ns) = ((*due).deadline_ns as u64, (*due).interval_ns as u64);
        if survey.is_due(now_ns) {
            let mut newest = Look { cells, than_ns: 0, found: 0, at: 0 };
            bpf_loop(SLOTS_MAX as u32, newest_step as *mut c_void, addr_of_mut!(newest).cast(), 0);
            survey.newest_ns = newest.found;
            let mut peers = Look { cells, than_ns: survey.before_ns(), found: 0, at: 0 };
            bpf_loop(SLOTS_MAX as u32, peers_step as *mut c_void, addr_of_mut!(peers).cast(), 0);
            survey.peers = peers.found;
        }
        survey
    }
}

/// The steps up to the end of the last link. Reading the unused cells would be most of an idle run.
#[inline(always)]
fn used_steps() -> u32 {
    let last = (1..LINKS_MAX as u32).rfind(|id| maps::LINKS.get(*id).is_some_and(|link| link.port != 0));
    (last.unwrap_or(0) + 1) * (NODES_MAX / STEP_CELLS) as u32
}

/// Looks for the earliest deadline, in some cells one after the other: a loop in here would have an end that the verifier
/// cannot see. 0 goes on.
extern "C" fn earliest_step(number: u64, look: *mut Look) -> i64 {
    let first = (number as usize & (STEPS - 1)) * STEP_CELLS;
    // SAFETY: `look` is on the stack of the function above, and the cells are inside the array.
    unsafe {
        earliest(look, first);
        earliest(look, first + 1);
        earliest(look, first + 2);
        earliest(look, first + 3);
    }
    0
}

/// A cell whose peer was heard, and has yet to answer a probe. Only such a cell expires.
///
/// # Safety
/// `at` points to the cell.
#[inline(always)]
unsafe fn unanswered(at: *mut Watch) -> Option<Watch> {
    // SAFETY: the caller's.
    unsafe {
        let from = atomic::load(addr_of!((*at).state));
        if from & state::HEARD == 0 {
            return None;
        }
        Some(read(at, from)).filter(|watch| watch.unanswered_ns != 0)
    }
}

/// Looks at one cell's deadline.
///
/// # Safety
/// `look` is a valid one, and the cell is inside the array.
#[inline(always)]
unsafe fn earliest(look: *mut Look, index: usize) {
    // SAFETY: the caller's.
    unsafe {
        let at = (*look).cells.add(index);
        let Some(watch) = unanswered(at) else { return };
        let expires_ns = watch.expires_ns((*look).than_ns);
        if expires_ns < (*look).found {
            (*look).found = expires_ns;
            (*look).at = index as u64;
        }
    }
}

/// Looks for the last time at which anybody was heard.
extern "C" fn newest_step(number: u64, look: *mut Look) -> i64 {
    // SAFETY: as in `earliest_step`.
    unsafe {
        let at = (*look).cells.add(number as usize & (SLOTS_MAX - 1));
        let watch = read(at, atomic::load(addr_of!((*at).state)));
        if watch.is_heard_after((*look).found) {
            (*look).found = watch.heard_ns;
        }
    }
    0
}

/// Looks for the earliest last proof of the cells that wait for an answer.
extern "C" fn oldest_step(number: u64, look: *mut Look) -> i64 {
    // SAFETY: as in `earliest_step`.
    unsafe {
        let at = (*look).cells.add(number as usize & (SLOTS_MAX - 1));
        let watch = read(at, atomic::load(addr_of!((*at).state)));
        if watch.is_asked() && watch.heard_ns < (*look).found {
            (*look).found = watch.heard_ns;
        }
    }
    0
}

/// Looks for the slots that were heard after a time.
extern "C" fn peers_step(number: u64, look: *mut Look) -> i64 {
    // SAFETY: as in `earliest_step`.
    unsafe {
        let at = (*look).cells.add(number as usize & (SLOTS_MAX - 1));
        let watch = read(at, atomic::load(addr_of!((*at).state)));
        if watch.is_heard_after((*look).than_ns) {
            (*look).found |= 1 << (number & (NODES_MAX as u64 - 1));
        }
    }
    0
}

/// A cell as it stands, its state read before.
///
/// # Safety
/// `at` points to the cell.
#[inline(always)]
unsafe fn read(at: *const Watch, state: u64) -> Watch {
    // SAFETY: the caller's.
    unsafe {
        Watch {
            heard_ns: atomic::load(addr_of!((*at).heard_ns)),
            unanswered_ns: atomic::load(addr_of!((*at).unanswered_ns)),
            deadline_ns: (*at).deadline_ns,
            interval_ns: (*at).interval_ns,
            state,
        }
    }
}

/// One scan on its way.
#[repr(C)]
struct Scan {
    cells: *mut Watch,
    now_ns: u64,
    credit_ns: u64,
    earliest_ns: u64,
}

/// Tells the cells that are late; gives the earliest deadline of the others. Steps are as those of [`survey`].
///
/// # Safety
/// `cells` points to all the cells.
#[inline(always)]
unsafe fn scan(cells: *mut Watch, now_ns: u64, credit_ns: u64) -> u64 {
    let mut scan = Scan { cells, now_ns, credit_ns, earliest_ns: now_ns + TICK_MAX_NS };
    // SAFETY: the callback takes what it is given here.
    unsafe { bpf_loop(STEPS as u32, step as *mut c_void, addr_of_mut!(scan).cast(), 0) };
    scan.earliest_ns
}

/// Looks at the cells of one step. 0 goes on.
extern "C" fn step(number: u64, scan: *mut Scan) -> i64 {
    let first = (number as usize & (STEPS - 1)) * STEP_CELLS;
    // SAFETY: `scan` is on the stack of the function above, and the cells are inside the array.
    unsafe {
        look(scan, first);
        look(scan, first + 1);
        look(scan, first + 2);
        look(scan, first + 3);
    }
    0
}

/// Looks at one cell.
///
/// # Safety
/// `scan` is a valid one, and the cell is inside the array.
#[inline(always)]
unsafe fn look(scan: *mut Scan, index: usize) {
    // SAFETY: the caller's.
    unsafe {
        let at = (*scan).cells.add(index);
        let Some(watch) = unanswered(at) else { return };
        let expires_ns = watch.expires_ns((*scan).credit_ns);
        if expires_ns <= (*scan).now_ns {
            tell(at, index, &watch, (*scan).now_ns, (*scan).credit_ns);
        } else if expires_ns < (*scan).earliest_ns {
            (*scan).earliest_ns = expires_ns;
        }
    }
}

/// Tells one late cell, unless a frame came in this very moment.
///
/// # Safety
/// `at` points to the cell.
#[inline(always)]
unsafe fn tell(at: *mut Watch, index: usize, watch: &Watch, now_ns: u64, credit_ns: u64) {
    let to = watch.state & !state::HEARD;
    // SAFETY: the caller's.
    let told = unsafe {
        atomic::load(addr_of!((*at).heard_ns)) == watch.heard_ns
            && atomic::swap(addr_of_mut!((*at).state), watch.state, to)
    };
    if told {
        let event = Event {
            stamp_ns: now_ns,
            cell: index as u32,
            by_timer: 1,
            from: watch.state,
            to,
            heard_ns: watch.heard_ns,
            unanswered_ns: watch.unanswered_ns,
            credit_ns,
            incarnation: 0,
            daemon_age_us: 0,
            flags: 0,
        };
        let _ = maps::EVENTS.output(&event, 0);
    }
}
