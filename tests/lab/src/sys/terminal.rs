//! A pseudoterminal, for a program that draws a full screen.

use std::fs::File;
use std::io;
use std::os::fd::FromRawFd as _;
use std::ptr;

use rustix::io::{FdFlags, fcntl_setfd};

/// Opens one. Returns the end that reads what is drawn, and the program's end.
pub(crate) fn open(columns: u16, rows: u16) -> io::Result<(File, File)> {
    let size = libc::winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
    let (mut reader, mut program) = (0, 0);
    // SAFETY: the pointers are those of locals, and openpty(3) accepts null for the name and the settings.
    if unsafe {
        libc::openpty(&raw mut reader, &raw mut program, ptr::null_mut(), ptr::null(), &raw const size)
    } != 0
    {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: both descriptors have just been opened, and have no other owner.
    let (reader, program) = unsafe { (File::from_raw_fd(reader), File::from_raw_fd(program)) };
    fcntl_setfd(&reader, FdFlags::CLOEXEC)?;
    fcntl_setfd(&program, FdFlags::CLOEXEC)?;
    Ok((reader, program))
}
