//! The kernel's side of test sessions: their table as a map, and the timer's pass over it.

use core::ffi::c_void;
use core::ptr::addr_of_mut;

use aya_ebpf::btf_maps::Array;
use aya_ebpf::helpers::generated::bpf_loop;
use aya_ebpf::macros::btf_map;
use ringbeat_common::test_session::{self, TEST_CELLS_MAX, TEST_ROWS, TestRow, TestRows, cell_row};

use crate::maps::{self, LeaseWords, MAPPED};

/// Test sessions. Written by the daemon, the XDP program and the timer, word by word.
#[btf_map]
static TESTS: Array<TestRow, TEST_ROWS, MAPPED> = Array::new();

/// The table, as the functions of `ringbeat_common::test_session` take it.
pub(crate) struct TestMap;

impl TestRows for TestMap {
    type Row = LeaseWords;

    #[inline(always)]
    fn row(&self, index: usize) -> Option<LeaseWords> {
        TESTS.get_ptr_mut(index as u32).map(|row| LeaseWords(row.cast()))
    }
}

/// One pass over the test cells.
#[repr(C)]
struct Pass {
    session: u64,
    now_ns: u64,
    next_ns: u64,
}

/// Reports the test cells that are late. Returns the time of the next check, or `latest_ns` if that is earlier.
#[inline(always)]
pub(crate) fn expire(now_ns: u64, latest_ns: u64) -> u64 {
    let Some((session, cells)) = test_session::running(&TestMap, now_ns) else { return latest_ns };
    let mut pass = Pass { session, now_ns, next_ns: latest_ns };
    // SAFETY: the callback takes what it is given here.
    unsafe { bpf_loop(cells as u32, check as *mut c_void, addr_of_mut!(pass).cast(), 0) };
    pass.next_ns
}

/// The same for one cell.
#[inline(always)]
pub(crate) fn expire_one(index: usize, now_ns: u64, latest_ns: u64) -> u64 {
    let Some((session, _)) = test_session::running(&TestMap, now_ns) else { return latest_ns };
    let mut pass = Pass { session, now_ns, next_ns: latest_ns };
    check(index as u64, &raw mut pass);
    pass.next_ns
}

/// Checks one test cell. 0 goes on.
#[inline(always)]
extern "C" fn check(number: u64, pass: *mut Pass) -> i64 {
    let index = number as usize % TEST_CELLS_MAX;
    let Some(row) = TestMap.row(cell_row(index)) else { return 0 };
    // SAFETY: `pass` is on the stack of the function above.
    unsafe {
        let next_ns = test_session::expire(&row, (*pass).session, index, (*pass).now_ns, |event| {
            let _ = maps::EVENTS.output(&event, 0);
        });
        if next_ns < (*pass).next_ns {
            (*pass).next_ns = next_ns;
        }
    }
    0
}
