//! A process that starts in its cgroup, at once, and without a copy of the daemon.
//!
//! `fork` copies the page tables of a daemon whose memory is locked, and leaves its real-time threads with a page fault for
//! each page that they write next. So the child borrows the memory (clone3(2) with CLONE_VM and CLONE_VFORK), on a stack of
//! its own, until it executes its program. CLONE_INTO_CGROUP puts it into its cgroup before its first instruction:
//! moving it there afterwards would wait for a grace period of the kernel, some milliseconds, and there would be a
//! moment outside the gate. Neither the standard library nor posix_spawn(3) can do that.
//!
//! Deliberately not here: a search in PATH, a shell, a way to run code of ours in the child.

use std::ffi::{CString, c_char, c_int, c_long, c_void};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::sync::{Mutex, PoisonError};

/// The child runs on it until it executes its program: calls of the system, one deep.
const STACK_BYTES: usize = 32 << 10;
/// The libc crate has these two as a c_int, which they do not fit into.
const CLONE_CLEAR_SIGHAND: u64 = 1 << 32;
const CLONE_INTO_CGROUP: u64 = 1 << 33;

/// Who the process will be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) user: u32,
    pub(crate) group: u32,
    /// The groups beside.
    pub(crate) groups: Vec<u32>,
}

/// What to run.
#[derive(Debug)]
pub(crate) struct Program {
    /// The path of the program.
    pub(crate) path: CString,
    /// Its arguments, the first of which is its name.
    pub(crate) arguments: Vec<CString>,
    /// `NAME=value`, and nothing from the daemon's own.
    pub(crate) environment: Vec<CString>,
    pub(crate) directory: CString,
    /// None: the daemon's own.
    pub(crate) identity: Option<Identity>,
    /// RLIMIT_* and the value, for both the soft and the hard limit.
    pub(crate) limits: Vec<(u32, u64)>,
    /// Standard input, output and error. All other descriptors are closed.
    pub(crate) streams: [OwnedFd; 3],
    /// The folder of its cgroup.
    pub(crate) cgroup: Option<OwnedFd>,
}

/// A process that runs its program.
#[derive(Debug)]
pub(crate) struct Spawned {
    /// Also the number of its session and of its process group.
    pub(crate) pid: i32,
    /// Readable when it has ended.
    pub(crate) pidfd: OwnedFd,
}

/// What the child was at; a failure names it.
#[derive(Clone, Copy, Debug)]
enum Step {
    Session,
    Streams,
    Limits,
    Directory,
    Groups,
    Group,
    User,
    Execute,
}

impl Step {
    const fn name(self) -> &'static str {
        match self {
            Self::Session => "setsid",
            Self::Streams => "cannot set up its standard streams",
            Self::Limits => "cannot set its resource limits",
            Self::Directory => "cannot enter its working directory",
            Self::Groups => "cannot set its supplementary groups",
            Self::Group => "cannot set its group",
            Self::User => "cannot set its user",
            Self::Execute => "exec",
        }
    }
}

/// What the child finds in the memory that it borrows, and where it says what went wrong.
struct Plan {
    path: *const c_char,
    arguments: *const *const c_char,
    environment: *const *const c_char,
    directory: *const c_char,
    /// User, group, groups and their count.
    identity: Option<(u32, u32, *const u32, usize)>,
    start_limits: [(u32, libc::rlimit); 3],
    limits: *const (u32, u64),
    limits_len: usize,
    streams: [c_int; 3],
    failed: Option<(Step, c_int)>,
}

/// Starts the program in a session of its own, and comes back once it runs, or could not. That is as long as the kernel takes
/// to read it: from a file server that does not answer, it may be for ever.
pub(crate) fn spawn(program: &Program) -> io::Result<Spawned> {
    // The child puts the streams in places 0 to 2, in this order: none of them may be there already.
    let [input, output, errors] = program.streams.each_ref();
    let copy = |stream| rustix::io::fcntl_dupfd_cloexec(stream, 3);
    let streams = [copy(input)?, copy(output)?, copy(errors)?];
    let arguments = pointers(&program.arguments);
    let environment = pointers(&program.environment);
    let mut plan = Plan {
        path: program.path.as_ptr(),
        arguments: arguments.as_ptr(),
        environment: environment.as_ptr(),
        directory: program.directory.as_ptr(),
        identity: program
            .identity
            .as_ref()
            .map(|own| (own.user, own.group, own.groups.as_ptr(), own.groups.len())),
        start_limits: start_limits(),
        limits: program.limits.as_ptr(),
        limits_len: program.limits.len(),
        streams: [streams[0].as_raw_fd(), streams[1].as_raw_fd(), streams[2].as_raw_fd()],
        failed: None,
    };
    let mut stack = Vec::<u128>::with_capacity(STACK_BYTES / size_of::<u128>());
    let mut pidfd: c_int = -1;
    // SAFETY: all zeros is a valid value.
    let mut clone: libc::clone_args = unsafe { std::mem::zeroed() };
    clone.flags = (libc::CLONE_VM | libc::CLONE_VFORK | libc::CLONE_PIDFD) as u64 | CLONE_CLEAR_SIGHAND;
    clone.pidfd = (&raw mut pidfd) as u64;
    clone.exit_signal = libc::SIGCHLD as u64;
    clone.stack = stack.as_mut_ptr() as u64;
    clone.stack_size = (stack.capacity() * size_of::<u128>()) as u64;
    if let Some(cgroup) = &program.cgroup {
        clone.flags |= CLONE_INTO_CGROUP;
        clone.cgroup = cgroup.as_raw_fd() as u64;
    }

    let shared = program.identity.as_ref().map(|_| Shared::begin());
    // A handler of the daemon must not run in the child, on its small stack: signals wait.
    let signals = Signals::blocked();
    // SAFETY: `clone` tells the kernel a stack that is aligned and nobody else's, and lives on; the plan and all that it
    // points to live until this returns, which is after the child has executed its program or ended.
    let result = unsafe { enter(&clone, &raw mut plan) };
    drop(signals);
    drop(shared);
    drop(streams);
    if result < 0 {
        return Err(io::Error::from_raw_os_error(i32::try_from(-result).unwrap_or(libc::EIO)));
    }
    let pid = i32::try_from(result).map_err(|_| io::ErrorKind::InvalidData)?;
    // SAFETY: the kernel has put a descriptor there that nobody else owns.
    let pidfd = unsafe { OwnedFd::from_raw_fd(pidfd) };
    // SAFETY: the child wrote it, or nobody; it does not run here any more.
    let failed = unsafe { (&raw const plan.failed).read_volatile() };
    let Some((step, number)) = failed else { return Ok(Spawned { pid, pidfd }) };
    // It has ended, and nobody else will ask how.
    let _ = rustix::process::waitid(
        rustix::process::WaitId::PidFd(std::os::fd::AsFd::as_fd(&pidfd)),
        rustix::process::WaitIdOptions::EXITED,
    );
    let error = io::Error::from_raw_os_error(number);
    // The caller may try a shell, and no `ErrorKind` stands for this error.
    if number == libc::ENOEXEC {
        return Err(error);
    }
    Err(io::Error::new(error.kind(), format!("{}: {error}", step.name())))
}

/// To be called before the daemon changes its own limits for real time, so that programs do not inherit them.
pub fn remember_limits() {
    start_limits();
}

/// RLIMIT_RTTIME and RLIMIT_MEMLOCK as they were at the first call, and no real-time priority.
fn start_limits() -> [(u32, libc::rlimit); 3] {
    static LIMITS: std::sync::OnceLock<[(u32, libc::rlimit); 3]> = std::sync::OnceLock::new();
    let now = |resource| {
        let limit = rustix::process::getrlimit(resource);
        let number = |value: Option<u64>| value.unwrap_or(libc::RLIM_INFINITY);
        libc::rlimit { rlim_cur: number(limit.current), rlim_max: number(limit.maximum) }
    };
    *LIMITS.get_or_init(|| {
        [
            (libc::RLIMIT_RTTIME, now(rustix::process::Resource::Rttime)),
            (libc::RLIMIT_MEMLOCK, now(rustix::process::Resource::Memlock)),
            (libc::RLIMIT_RTPRIO, libc::rlimit { rlim_cur: 0, rlim_max: 0 }),
        ]
    })
}

fn pointers(strings: &[CString]) -> Vec<*const c_char> {
    strings.iter().map(|string| string.as_ptr()).chain([std::ptr::null()]).collect()
}

/// A process that becomes somebody else shares this memory as long as this lives.
///
/// The kernel takes the mark "dumpable" from the memory then, so that nobody of that other user can look into it through the
/// child. The daemon needs the mark itself, for a core dump and for its own /proc, and has it back once no such child is left.
struct Shared;

/// How many there are, and the mark from before the first.
static SHARED: Mutex<(usize, c_int)> = Mutex::new((0, 0));

impl Shared {
    fn begin() -> Self {
        let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
        if shared.0 == 0 {
            // SAFETY: no memory is passed.
            shared.1 = unsafe { libc::prctl(libc::PR_GET_DUMPABLE) };
        }
        shared.0 += 1;
        Self
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
        shared.0 -= 1;
        if *shared == (0, 1) {
            // SAFETY: no memory is passed.
            unsafe { libc::prctl(libc::PR_SET_DUMPABLE, 1) };
        }
    }
}

/// All signals of this thread wait as long as this lives.
struct Signals(libc::sigset_t);

impl Signals {
    fn blocked() -> Self {
        // SAFETY: both sets are valid, filled before they are read.
        unsafe {
            let mut all = std::mem::zeroed();
            let mut before = std::mem::zeroed();
            libc::sigfillset(&raw mut all);
            libc::pthread_sigmask(libc::SIG_SETMASK, &raw const all, &raw mut before);
            Self(before)
        }
    }
}

impl Drop for Signals {
    fn drop(&mut self) {
        // SAFETY: the set that was in force before.
        unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, &raw const self.0, std::ptr::null_mut()) };
    }
}

/// clone3(2), and in the child [`child`]. In assembler, because the child comes back from the call on another stack, where
/// nothing is that a compiler would look for.
///
/// # Safety
/// `clone` must name a stack, aligned to 16 bytes; it, `plan` and what that points to must live until this returns.
#[cfg(target_arch = "x86_64")]
unsafe fn enter(clone: &libc::clone_args, plan: *mut Plan) -> c_long {
    let result: c_long;
    // SAFETY: the parent's registers are as the kernel leaves them (rcx and r11 are lost); the child never comes out.
    unsafe {
        std::arch::asm!(
            "syscall",
            "test rax, rax",
            "jnz 2f",
            "xor ebp, ebp",
            "mov rdi, r12",
            "call r13",
            "ud2",
            "2:",
            inlateout("rax") libc::SYS_clone3 => result,
            in("rdi") clone,
            in("rsi") size_of::<libc::clone_args>(),
            in("r12") plan,
            in("r13") child as extern "C" fn(*mut Plan) -> !,
            lateout("rcx") _,
            lateout("r11") _,
        );
    }
    result
}

/// As above.
///
/// # Safety
/// As above.
#[cfg(target_arch = "aarch64")]
unsafe fn enter(clone: &libc::clone_args, plan: *mut Plan) -> c_long {
    let result: c_long;
    // SAFETY: the kernel keeps all registers but x0 for the parent; the child never comes out.
    unsafe {
        std::arch::asm!(
            "svc 0",
            "cbnz x0, 2f",
            "mov x29, xzr",
            "mov x0, x20",
            "blr x21",
            "brk 1",
            "2:",
            inlateout("x0") clone => result,
            in("x1") size_of::<libc::clone_args>(),
            in("x8") libc::SYS_clone3,
            in("x20") plan,
            in("x21") child as extern "C" fn(*mut Plan) -> !,
        );
    }
    result
}

/// The child's whole life before its program. It borrows the daemon's memory, so it takes no lock, allocates nothing and
/// cannot panic: system calls alone.
extern "C" fn child(plan: *mut Plan) -> ! {
    // SAFETY: the parent stands still until this process executes its program or ends, and keeps all of it alive.
    unsafe {
        let failed = prepare(&*plan);
        (*plan).failed = Some(failed);
        libc::syscall(libc::SYS_exit_group, 127);
    }
    loop {
        std::hint::spin_loop();
    }
}

/// Comes back only with what went wrong.
///
/// # Safety
/// In the child alone, with a plan whose pointers are valid.
unsafe fn prepare(plan: &Plan) -> (Step, c_int) {
    // SAFETY: strings and lists are the parent's, ended by null or with their length. The calls that change who one is
    // are the kernel's own, for those of libc would change it for all threads that it knows in this memory.
    unsafe {
        let failed = |step| (step, *libc::__errno_location());
        // What the daemon ignores the program would ignore too. By the kernel's own call: libc keeps two signals to itself.
        // All zeros is its sigaction with SIG_DFL; the two that cannot be changed are refused.
        let default = [0u64; 4];
        for signal in 1..=64 {
            libc::syscall(libc::SYS_rt_sigaction, signal, default.as_ptr(), std::ptr::null_mut::<u64>(), 8);
        }
        if libc::setsid() < 0 {
            return failed(Step::Session);
        }
        for (place, stream) in [0, 1, 2].into_iter().zip(plan.streams) {
            if libc::dup2(stream, place) < 0 {
                return failed(Step::Streams);
            }
        }
        // Descriptors that somebody forgot to mark: a program has no business with the daemon's. Kernels before 5.11
        // refuse, and all of ours are marked.
        libc::syscall(libc::SYS_close_range, 3, u32::MAX, libc::CLOSE_RANGE_CLOEXEC);
        // The unit protects the daemon from the OOM killer, and not its services. With CLONE_VFORK this changes the child alone.
        let score = libc::syscall(
            libc::SYS_openat,
            libc::AT_FDCWD,
            c"/proc/self/oom_score_adj".as_ptr(),
            libc::O_WRONLY | libc::O_CLOEXEC,
        );
        libc::syscall(libc::SYS_write, score, c"0".as_ptr(), 1);
        for (resource, limit) in &plan.start_limits {
            // A failure leaves the daemon's own, which is no reason not to start.
            libc::setrlimit(*resource, limit);
        }
        for index in 0..plan.limits_len {
            let (resource, value) = *plan.limits.add(index);
            let limit = libc::rlimit { rlim_cur: value, rlim_max: value };
            if libc::setrlimit(resource, &raw const limit) < 0 {
                return failed(Step::Limits);
            }
        }
        if let Some((user, group, groups, groups_len)) = plan.identity {
            if libc::syscall(libc::SYS_setgroups, groups_len, groups) < 0 {
                return failed(Step::Groups);
            }
            if libc::syscall(libc::SYS_setresgid, group, group, group) < 0 {
                return failed(Step::Group);
            }
            if libc::syscall(libc::SYS_setresuid, user, user, user) < 0 {
                return failed(Step::User);
            }
        }
        if libc::chdir(plan.directory) < 0 {
            return failed(Step::Directory);
        }
        let none: libc::sigset_t = std::mem::zeroed();
        libc::sigprocmask(libc::SIG_SETMASK, &raw const none, std::ptr::null_mut());
        libc::execve(plan.path, plan.arguments, plan.environment);
        failed(Step::Execute)
    }
}

const _: () = assert!(size_of::<*mut c_void>() == 8, "addresses are handed to the kernel as 64 bits");

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::os::fd::AsFd as _;
    use std::time::Instant;

    use rustix::pipe::{PipeFlags, pipe_with};
    use rustix::process::{WaitId, WaitIdOptions, WaitIdStatus, waitid};

    use super::*;

    fn text(text: &str) -> CString {
        CString::new(text).expect("no zero in it")
    }

    fn run(arguments: &[&str], change: impl FnOnce(&mut Program)) -> io::Result<(WaitIdStatus, String)> {
        let (read, write) = pipe_with(PipeFlags::CLOEXEC)?;
        let null = std::fs::File::open("/dev/null")?;
        let mut program = Program {
            path: text(arguments[0]),
            arguments: arguments.iter().map(|argument| text(argument)).collect(),
            environment: vec![text("GREETING=good day")],
            directory: text("/"),
            identity: None,
            limits: Vec::new(),
            streams: [null.into(), write.try_clone()?, write],
            cgroup: None,
        };
        change(&mut program);
        let spawned = spawn(&program)?;
        drop(program);
        let mut said = String::new();
        std::fs::File::from(read).read_to_string(&mut said)?;
        let status = waitid(WaitId::PidFd(spawned.pidfd.as_fd()), WaitIdOptions::EXITED)?;
        Ok((status.expect("it has ended"), said))
    }

    #[test]
    fn a_program_gets_its_arguments_environment_and_nothing_else() {
        let script = "echo $GREETING $HOME $1; ls /proc/self/fd | wc -l; exit 3";
        let (status, said) = run(&["/bin/sh", "-c", script, "sh", "a b"], |_| {}).expect("a shell");
        assert_eq!(said, "good day a b\n4\n", "descriptors: three, and that of `ls`");
        assert_eq!(status.exit_status(), Some(3));
    }

    #[test]
    fn what_the_daemon_ignores_or_blocks_ends_a_program() {
        // The standard library has SIGPIPE ignored here.
        let script = "grep -E '^Sig(Ign|Blk)' /proc/self/status";
        let (_, said) = run(&["/bin/sh", "-c", script], |_| {}).expect("a shell");
        assert_eq!(said, "SigBlk:\t0000000000000000\nSigIgn:\t0000000000000000\n");
    }

    #[test]
    fn a_failure_names_its_step() {
        let error = run(&["/nowhere/at/all"], |_| {}).expect_err("no such program");
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
        assert!(error.to_string().starts_with("exec: "), "{error}");
        let error =
            run(&["/bin/true"], |program| program.directory = text("/nowhere")).expect_err("no folder");
        assert!(error.to_string().starts_with("cannot enter its working directory: "), "{error}");
    }

    #[test]
    fn user_group_and_limits_are_the_programs_alone() {
        if !rustix::process::geteuid().is_root() {
            return ringbeat_test_support::skipped("needs root, to become another user");
        }
        let identity = Identity { user: 65534, group: 65533, groups: vec![65532] };
        let limits = vec![(libc::RLIMIT_NOFILE, 77)];
        let script = "id -u; id -g; id -G; ulimit -n";
        let changed = |program: &mut Program| {
            program.identity = Some(identity.clone());
            program.limits = limits.clone();
        };
        std::thread::scope(|scope| {
            let several = || {
                for _ in 0..10 {
                    let (_, said) = run(&["/bin/sh", "-c", script], changed).expect("a shell");
                    assert_eq!(said, "65534\n65533\n65533 65532\n77\n");
                }
            };
            (0..4).for_each(|_| drop(scope.spawn(several)));
        });
        assert!(rustix::process::geteuid().is_root(), "the other threads are who they were");
        // SAFETY: no memory is passed.
        assert_eq!(unsafe { libc::prctl(libc::PR_GET_DUMPABLE) }, 1, "and may leave a core");
    }

    #[test]
    fn a_start_does_not_wait_for_a_copy_of_the_memory() {
        // Page tables for 512 MiB take a fork some milliseconds.
        let ballast = vec![1u8; 512 << 20];
        let fastest = (0..20).map(|_| {
            let start = Instant::now();
            run(&["/bin/true"], |_| {}).expect("a program");
            start.elapsed()
        });
        let fastest = fastest.min().expect("twenty of them");
        assert!(fastest.as_millis() < 5, "{fastest:?} from start to end");
        drop(ballast);
    }
}
