//! Chooses the BPF object for this kernel, by loading two tiny programs.

use ringbeat_ebpf_object::{KERNEL, KERNEL_NO_ATOMICS, KERNEL_NO_FRAGS};

use super::features::{Feature, is_pretended_missing};
use crate::sys::bpf::load_xdp;
use crate::sys::old_kernel::allow_bpf_memory;

/// `r0 = 0` and `exit`.
const CLEAR: u64 = 0xb7;
pub(super) const EXIT: u64 = 0x95;
/// `*(u64 *)(r10 - 8) = r0`, and a compare-and-swap on that word.
const STORE: u64 = 0xfff8_0a7b;
const SWAP: u64 = 0xf1_fff8_0adb;
/// `BPF_F_XDP_HAS_FRAGS`.
pub(super) const HAS_FRAGS: u32 = 1 << 5;

/// Any other error than that for an unknown instruction or flag is left to the real programs, which report it.
fn accepts(feature: Feature, program: &[u64], flags: u32, lacks: &str) -> Result<(), String> {
    let is_unknown =
        || load_xdp(program, flags).is_err_and(|error| error.raw_os_error() == Some(libc::EINVAL));
    if is_pretended_missing(feature) || is_unknown() {
        Err(format!("this kernel has no {lacks}"))
    } else {
        Ok(())
    }
}

pub(super) fn has_atomics() -> Result<(), String> {
    accepts(
        Feature::BpfAtomics,
        &[CLEAR, STORE, SWAP, CLEAR, EXIT],
        0,
        "compare-and-swap for BPF (Linux 5.12)",
    )
}

pub(super) fn has_frags() -> Result<(), String> {
    accepts(Feature::XdpFrags, &[CLEAR, EXIT], HAS_FRAGS, "multi-buffer XDP (Linux 5.18)")
}

/// The objects for older kernels have no barriers. On arm64, barriers came with the same release as multi-buffer XDP.
pub(super) fn object() -> Option<&'static [u8]> {
    // The tiny programs need it too.
    allow_bpf_memory();
    if !cfg!(target_arch = "x86_64") {
        KERNEL
    } else if has_atomics().is_err() {
        KERNEL_NO_ATOMICS
    } else if has_frags().is_err() {
        KERNEL_NO_FRAGS
    } else {
        KERNEL
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The operations of all atomic instructions, and whether a program needs fragments.
    fn needs(object: &[u8]) -> (Vec<i32>, bool) {
        let object = aya_obj::Object::parse(object).unwrap();
        let instructions = object.functions.values().flat_map(|function| &function.instructions);
        let has_frags =
            |it: &aya_obj::Program| matches!(it.section, aya_obj::ProgramSection::Xdp { frags: true, .. });
        (
            instructions.filter(|it| it.code & !0x18 == 0xc3).map(|it| it.imm).collect(),
            object.programs.values().any(has_frags),
        )
    }

    #[test]
    fn older_objects_call_only_helpers_of_linux_5_10() {
        const CALL: u8 = 0x85;
        // bpf_redirect_peer.
        const NEWEST: i32 = 155;
        for object in [KERNEL_NO_ATOMICS, KERNEL_NO_FRAGS].into_iter().flatten() {
            let object = aya_obj::Object::parse(object).unwrap();
            // A thread replaces the timer.
            for (name, program) in object.programs.iter().filter(|(name, _)| *name != "arm") {
                let instructions = object.functions[&program.function_key()].instructions.iter();
                let helpers = instructions.filter(|it| it.code == CALL && it.src_reg() == 0);
                assert!(helpers.map(|it| it.imm).max() <= Some(NEWEST), "{name}");
            }
        }
    }

    #[test]
    fn each_object_has_only_what_its_kernel_knows_and_its_cpu_needs() {
        const EXCHANGE: i32 = 0xe1;
        let objects = [KERNEL_NO_ATOMICS, KERNEL_NO_FRAGS, ringbeat_ebpf_object::KERNEL_ORDERED];
        let [Some(oldest), Some(older), Some(ordered)] = objects.map(|it| it.map(needs)) else { return };
        assert!(oldest.0.iter().all(|operation| *operation == 0) && !oldest.1);
        assert!(!older.0.contains(&EXCHANGE) && !older.1);
        assert!(
            ordered.0.iter().filter(|it| **it == EXCHANGE).count() > 200,
            "the compiler has dropped barriers"
        );
    }
}
