//! Stops the build if the compiled BPF programs do not match their sources.

mod checksums;

use std::env;
use std::path::PathBuf;

fn main() {
    let root = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it")).join("../..");
    // Not Cargo.lock: a new version of any crate would compile the daemon again. `cargo xtask` checks it on each run.
    for watched in checksums::SOURCES.into_iter().chain([checksums::OBJECTS, checksums::RECORD]) {
        println!("cargo:rerun-if-changed={}", root.join(watched).display());
    }
    println!("cargo:rerun-if-env-changed=RINGBEAT_NO_BPF");
    let arch = env::var("CARGO_CFG_TARGET_ARCH").unwrap_or_default();
    if !["x86_64", "aarch64"].contains(&arch.as_str()) {
        return println!(
            "cargo::error=ringbeatd builds for x86-64 and arm64 only, not for {arch}: the lease that prevents split brain \
             depends on the order of memory accesses (see docs/design/atomicity.md)"
        );
    }
    if env::var_os("RINGBEAT_NO_BPF").is_some_and(|set| set == "1") {
        let why = "RINGBEAT_NO_BPF=1 was set at build time";
        println!("cargo:warning=no kernel programs in this build: {why}");
        return println!("cargo:rustc-env=RINGBEAT_BPF_MISSING={why}");
    }
    let problem = match checksums::first_change(&root) {
        Ok(None) => return,
        Ok(Some(name)) => format!("{name} has changed since the BPF programs were compiled"),
        Err(error) => format!("cannot check the BPF programs against {}: {error}", checksums::RECORD),
    };
    println!("cargo::error={problem}. Run `cargo xtask bpf`, and commit what it changes in ebpf/object");
}
