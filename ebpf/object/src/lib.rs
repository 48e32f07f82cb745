//! The compiled kernel programs, as bytes inside the binary.
//!
//! `cargo xtask bpf` compiles `ebpf/` into `compiled/`, which is kept in the tree so that a build needs no BPF toolchain. With
//! `RINGBEAT_NO_BPF=1` the constants are `None`, and [`MISSING`] says why: the daemon then has its
//! userspace datapath only, and says so. Deliberately not there: loading; that is the daemon's.
#![forbid(unsafe_code)]

/// Aligned as an ELF file must be to be read in place.
#[repr(C, align(16))]
struct Aligned<T: ?Sized>(T);

const fn included(object: &'static Aligned<[u8]>) -> Option<&'static [u8]> {
    if MISSING.is_none() { Some(&object.0) } else { None }
}

/// The daemon's programs.
pub static KERNEL: Option<&'static [u8]> = if cfg!(target_arch = "x86_64") {
    included(&const { Aligned(*include_bytes!("../compiled/ringbeat-kernel.o")) })
} else {
    KERNEL_ORDERED
};
/// The same with a barrier after each shared access. All others rely on the ordering of x86-64.
pub static KERNEL_ORDERED: Option<&'static [u8]> =
    included(&const { Aligned(*include_bytes!("../compiled/ringbeat-kernel-ordered.o")) });
/// For kernels without multi-buffer XDP.
pub static KERNEL_NO_FRAGS: Option<&'static [u8]> =
    included(&const { Aligned(*include_bytes!("../compiled/ringbeat-kernel-no-frags.o")) });
/// For kernels without compare-and-swap: only the gates and the latch.
pub static KERNEL_NO_ATOMICS: Option<&'static [u8]> =
    included(&const { Aligned(*include_bytes!("../compiled/ringbeat-kernel-no-atomics.o")) });
/// The lab's watch over softirqs.
pub static LAB_SOFTIRQS: Option<&'static [u8]> =
    included(&const { Aligned(*include_bytes!("../compiled/ringbeat-lab-softirqs.o")) });
/// The lab's switch.
pub static LAB_SWITCH: Option<&'static [u8]> =
    included(&const { Aligned(*include_bytes!("../compiled/ringbeat-lab-switch.o")) });

/// Why the programs are not there; `None` when they are.
pub const MISSING: Option<&str> = option_env!("RINGBEAT_BPF_MISSING");
