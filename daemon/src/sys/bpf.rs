//! bpf(2) on plain descriptors.
//!
//! aya loads the programs. Its handles attach by interface name, belong to one thread, and cannot detach a pinned link at
//! once; the threads that follow the network need all three.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd, FromRawFd as _, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use aya_obj::generated::{bpf_attach_type, bpf_attr, bpf_cmd, bpf_link_info, bpf_map_type, bpf_prog_type};

/// XDP_FLAGS_SKB_MODE and XDP_FLAGS_DRV_MODE of linux/if_link.h.
const XDP_GENERIC: u32 = 1 << 1;
const XDP_NATIVE: u32 = 1 << 2;
/// BPF_F_BEFORE without a reference: in front of all other programs.
const TCX_FIRST: u32 = 1 << 3;

/// Where on an interface a program runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hook {
    /// XDP in the driver.
    XdpNative,
    /// XDP in the network stack.
    XdpGeneric,
    /// tc, for received packets.
    Ingress,
    /// tc, for sent packets.
    Egress,
}

/// Loads instructions as an XDP program.
pub fn load_xdp(instructions: &[u64], flags: u32) -> io::Result<OwnedFd> {
    let mut attr = zeroed();
    attr.__bindgen_anon_3.prog_type = bpf_prog_type::BPF_PROG_TYPE_XDP as u32;
    attr.__bindgen_anon_3.insn_cnt = instructions.len() as u32;
    attr.__bindgen_anon_3.insns = instructions.as_ptr() as u64;
    attr.__bindgen_anon_3.license = c"Dual MIT/GPL".as_ptr() as u64;
    // As aya does. Programs that share a program array have to agree in it.
    attr.__bindgen_anon_3.expected_attach_type = bpf_attach_type::BPF_XDP as u32;
    attr.__bindgen_anon_3.prog_name =
        b"ringbeat\0\0\0\0\0\0\0\0".map(|byte| libc::c_char::from_ne_bytes([byte]));
    attr.__bindgen_anon_3.prog_flags = flags;
    // SAFETY: the instructions outlive the call, which returns a new descriptor.
    unsafe { call(bpf_cmd::BPF_PROG_LOAD, &mut attr).map(|fd| OwnedFd::from_raw_fd(fd)) }
}

/// Creates a program array with one slot. The kernel empties it once it is neither open nor pinned.
pub fn create_slot() -> io::Result<OwnedFd> {
    let mut attr = zeroed();
    attr.__bindgen_anon_1.map_type = bpf_map_type::BPF_MAP_TYPE_PROG_ARRAY as u32;
    (attr.__bindgen_anon_1.key_size, attr.__bindgen_anon_1.value_size) = (4, 4);
    attr.__bindgen_anon_1.max_entries = 1;
    // SAFETY: no memory is passed, and the command returns a new descriptor.
    unsafe { call(bpf_cmd::BPF_MAP_CREATE, &mut attr).map(|fd| OwnedFd::from_raw_fd(fd)) }
}

/// Replaces the program in that slot atomically, or empties the slot.
pub fn set_slot(slot: BorrowedFd<'_>, program: Option<BorrowedFd<'_>>) -> io::Result<()> {
    let (key, value, mut attr) = (0u32, program.map(number), zeroed());
    (attr.__bindgen_anon_2.map_fd, attr.__bindgen_anon_2.key) = (number(slot), &raw const key as u64);
    attr.__bindgen_anon_2.__bindgen_anon_1.value =
        value.as_ref().map_or(0, |it| std::ptr::from_ref(it) as u64);
    let command = if value.is_some() { bpf_cmd::BPF_MAP_UPDATE_ELEM } else { bpf_cmd::BPF_MAP_DELETE_ELEM };
    // SAFETY: key and value outlive the call, which only reads them.
    unsafe { call(command, &mut attr) }.map(drop)
}

/// The id of an XDP link's program; none once the link is detached.
pub fn attached_program(link: BorrowedFd<'_>) -> Option<u32> {
    // SAFETY: plain numbers.
    let (mut info, mut attr): (bpf_link_info, _) = (unsafe { std::mem::zeroed() }, zeroed());
    (attr.info.bpf_fd, attr.info.info_len) = (number(link), size_of::<bpf_link_info>() as u32);
    attr.info.info = &raw mut info as u64;
    // SAFETY: the kernel fills at most `info`.
    unsafe {
        call(bpf_cmd::BPF_OBJ_GET_INFO_BY_FD, &mut attr).ok()?;
        (info.__bindgen_anon_1.xdp.ifindex != 0).then_some(info.prog_id)
    }
}

/// Attaches a program for as long as the returned link is open or pinned.
pub fn attach(program: BorrowedFd<'_>, ifindex: u32, hook: Hook) -> io::Result<OwnedFd> {
    let (attach_type, flags) = match hook {
        Hook::XdpNative => (bpf_attach_type::BPF_XDP, XDP_NATIVE),
        Hook::XdpGeneric => (bpf_attach_type::BPF_XDP, XDP_GENERIC),
        Hook::Ingress => (bpf_attach_type::BPF_TCX_INGRESS, TCX_FIRST),
        Hook::Egress => (bpf_attach_type::BPF_TCX_EGRESS, TCX_FIRST),
    };
    let mut attr = zeroed();
    attr.link_create.__bindgen_anon_1.prog_fd = number(program);
    attr.link_create.__bindgen_anon_2.target_ifindex = ifindex;
    attr.link_create.attach_type = attach_type as u32;
    attr.link_create.flags = flags;
    // SAFETY: no memory is passed, and the command returns a new descriptor.
    unsafe { call(bpf_cmd::BPF_LINK_CREATE, &mut attr).map(|fd| OwnedFd::from_raw_fd(fd)) }
}

/// Where on a cgroup a program runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CgroupHook {
    /// Packets that its IP sockets receive.
    Ingress,
    /// Packets that they send.
    Egress,
    /// setsockopt(2) on any of its sockets.
    SetOption,
}

/// Attaches a program to a cgroup, for as long as the returned link is open or pinned.
pub fn attach_to_cgroup(
    program: BorrowedFd<'_>,
    cgroup: BorrowedFd<'_>,
    hook: CgroupHook,
) -> io::Result<OwnedFd> {
    let attach_type: bpf_attach_type = match hook {
        CgroupHook::Ingress => bpf_attach_type::BPF_CGROUP_INET_INGRESS,
        CgroupHook::Egress => bpf_attach_type::BPF_CGROUP_INET_EGRESS,
        CgroupHook::SetOption => bpf_attach_type::BPF_CGROUP_SETSOCKOPT,
    };
    let mut attr = zeroed();
    attr.link_create.__bindgen_anon_1.prog_fd = number(program);
    attr.link_create.__bindgen_anon_2.target_fd = number(cgroup);
    attr.link_create.attach_type = attach_type as u32;
    // SAFETY: no memory is passed, and the command returns a new descriptor.
    unsafe { call(bpf_cmd::BPF_LINK_CREATE, &mut attr).map(|fd| OwnedFd::from_raw_fd(fd)) }
}

/// Replaces a link's program atomically. Fails with ENOLINK once its interface is gone.
pub fn replace(link: BorrowedFd<'_>, program: BorrowedFd<'_>) -> io::Result<()> {
    let mut attr = zeroed();
    attr.link_update.link_fd = number(link);
    attr.link_update.__bindgen_anon_1.new_prog_fd = number(program);
    // SAFETY: no memory is passed.
    unsafe { call(bpf_cmd::BPF_LINK_UPDATE, &mut attr) }.map(drop)
}

/// Detaches a link before it returns; removing its pin would do so some time later.
pub fn detach(link: BorrowedFd<'_>) -> io::Result<()> {
    let mut attr = zeroed();
    attr.link_detach.link_fd = number(link);
    // SAFETY: no memory is passed.
    unsafe { call(bpf_cmd::BPF_LINK_DETACH, &mut attr) }.map(drop)
}

/// Pins a link or a program.
pub fn pin(object: BorrowedFd<'_>, path: &Path) -> io::Result<()> {
    let (path, mut attr) = (CString::new(path.as_os_str().as_bytes())?, zeroed());
    attr.__bindgen_anon_4.pathname = path.as_ptr() as u64;
    attr.__bindgen_anon_4.bpf_fd = number(object);
    // SAFETY: the path is terminated, and outlives the call.
    unsafe { call(bpf_cmd::BPF_OBJ_PIN, &mut attr) }.map(drop)
}

/// Opens what is pinned at `path`.
pub fn open_pin(path: &Path) -> io::Result<OwnedFd> {
    let (path, mut attr) = (CString::new(path.as_os_str().as_bytes())?, zeroed());
    attr.__bindgen_anon_4.pathname = path.as_ptr() as u64;
    // SAFETY: the path is terminated and outlives the call, which returns a new descriptor.
    unsafe { call(bpf_cmd::BPF_OBJ_GET, &mut attr).map(|fd| OwnedFd::from_raw_fd(fd)) }
}

/// Runs an XDP or tc program over a packet, in place. Returns the verdict.
pub fn run(program: BorrowedFd<'_>, packet: &mut [u8]) -> io::Result<u32> {
    let length = u32::try_from(packet.len()).map_err(|_| io::ErrorKind::InvalidInput)?;
    let (address, mut attr) = (packet.as_mut_ptr() as u64, zeroed());
    attr.test.prog_fd = number(program);
    (attr.test.data_in, attr.test.data_size_in) = (address, length);
    (attr.test.data_out, attr.test.data_size_out) = (address, length);
    // SAFETY: the kernel reads and writes `length` bytes of the packet at the most, and fills in the verdict.
    unsafe { call(bpf_cmd::BPF_PROG_TEST_RUN, &mut attr).map(|_| attr.test.retval) }
}

const fn zeroed() -> bpf_attr {
    // SAFETY: a union of plain numbers.
    unsafe { std::mem::zeroed() }
}

fn number(fd: BorrowedFd<'_>) -> u32 {
    fd.as_raw_fd().cast_unsigned()
}

/// # Safety
/// The addresses in `attr` are valid for what `command` does with them.
unsafe fn call(command: bpf_cmd, attr: &mut bpf_attr) -> io::Result<i32> {
    // SAFETY: the caller's; the size is that of the union.
    let result =
        unsafe { libc::syscall(libc::SYS_bpf, command as u32, &raw mut *attr, size_of::<bpf_attr>()) };
    i32::try_from(result).ok().filter(|result| *result >= 0).ok_or_else(io::Error::last_os_error)
}
