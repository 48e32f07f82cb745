//! `cargo xtask bpf`: compiles the BPF programs into `ebpf/object/compiled`, where every build takes them from.

#[path = "../../ebpf/object/checksums.rs"]
mod checksums;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use self::checksums::{OBJECTS, RECORD};
use crate::process::{self, Workspace};
use crate::setup;

const TARGET: &str = "bpfel-unknown-none";
const PROGRAMS: [&str; 3] = ["ringbeat-kernel", "ringbeat-lab-softirqs", "ringbeat-lab-switch"];
/// The features of which each makes another object of the first program.
const VARIANTS: [&str; 3] = ["no-frags", "no-atomics", "ordered"];
const FLAGS: [&str; 4] =
    ["-Cdebuginfo=2", "-Clink-arg=--btf", "-Ctarget-cpu=v3", "--cfg=bpf_target_arch=\"x86_64\""];

/// Compiles the programs, and writes them and their record into the tree.
pub(crate) fn write(workspace: &Workspace) -> Result<()> {
    let (built, objects) = (compile(workspace)?, workspace.root().join(OBJECTS));
    fs::create_dir_all(&objects)?;
    for (name, bytes) in built {
        fs::write(objects.join(name).with_extension("o"), bytes)?;
    }
    fs::write(workspace.root().join(RECORD), checksums::current(workspace.root())?)?;
    eprintln!("wrote {OBJECTS} and {RECORD}; commit them with their sources");
    Ok(())
}

/// Compiles the programs if their sources have changed. In CI that is an error, because the commit lacks them.
pub(crate) fn refresh(workspace: &Workspace) -> Result<()> {
    let changed = checksums::first_change(workspace.root()).unwrap_or_else(|_| Some(RECORD.to_owned()));
    let Some(name) = changed else { return Ok(()) };
    let problem = format!("{name} has changed since the BPF programs were compiled");
    ensure!(!process::is_ci(), "{problem}. Run `cargo xtask bpf`, and commit what it changes in ebpf/object");
    eprintln!("{problem}");
    write(workspace)
}

/// Fails unless the sources compile to the very bytes that are in the tree.
pub(crate) fn reproduce(workspace: &Workspace) -> Result<()> {
    let (built, objects) = (compile(workspace)?, workspace.root().join(OBJECTS));
    for (name, bytes) in built {
        ensure!(
            bytes == fs::read(objects.join(&name).with_extension("o"))?,
            "{OBJECTS}/{name}.o is not what its sources compile to. Run `cargo xtask bpf`"
        );
    }
    Ok(())
}

/// `cargo build` or `cargo clippy` for the BPF target.
pub(crate) fn cargo(workspace: &Workspace, verb: &str) -> Command {
    let mut command = workspace.cargo();
    command
        .args([verb, "--locked", "--release", "--package", "ringbeat-ebpf", "--bins"])
        .args(["-Zbuild-std=core", "--target", TARGET, "--target-dir"])
        .arg(workspace.target().join("bpf"))
        // The programs use no unstable feature but build-std and the atomics; see ebpf/src/atomic.rs.
        .env("RUSTC_BOOTSTRAP", "1")
        .env("CARGO_ENCODED_RUSTFLAGS", FLAGS.join("\x1f"));
    command
}

/// Returns each object with its name.
fn compile(workspace: &Workspace) -> Result<Vec<(String, Vec<u8>)>> {
    setup::ensure_bpf(workspace)?;
    let (built, mut objects) = (compile_variant(workspace, "")?, Vec::new());
    for name in PROGRAMS {
        objects.push((name.to_owned(), stripped(workspace, &built.join(name))?));
    }
    for variant in VARIANTS {
        let bytes = stripped(workspace, &compile_variant(workspace, variant)?.join(PROGRAMS[0]))?;
        objects.push((format!("{}-{variant}", PROGRAMS[0]), bytes));
    }
    Ok(objects)
}

/// The object without DWARF, which only served to make its BTF.
fn stripped(workspace: &Workspace, object: &Path) -> Result<Vec<u8>> {
    let libraries: String = process::output_of(workspace.program("rustc").args(["--print", "target-libdir"]))
        .context("rustc does not print its libraries")?;
    let (objcopy, copy) =
        (Path::new(libraries.trim()).with_file_name("bin/rust-objcopy"), object.with_extension("o"));
    ensure!(
        process::shown(Command::new(objcopy).arg("--strip-debug").arg(object).arg(&copy))?,
        "cannot strip {}",
        object.display()
    );
    Ok(fs::read(copy)?)
}

/// Returns the directory of the programs.
fn compile_variant(workspace: &Workspace, feature: &str) -> Result<PathBuf> {
    let mut command = cargo(workspace, "build");
    command.args(["--features", feature]);
    // The objects must be the same on every machine, so they name none of its directories.
    let remaps = local_directories(workspace)?
        .map(|(from, to)| format!("--remap-path-prefix={}={to}", from.display()));
    command.env("CARGO_ENCODED_RUSTFLAGS", format!("{}\x1f{}", FLAGS.join("\x1f"), remaps.join("\x1f")));
    process::with_progress("BPF programs", &mut command).context("the BPF programs do not compile")?;
    Ok(workspace.target().join("bpf").join(TARGET).join("release"))
}

/// Where sources and generated files are on this machine, and the name for each in the objects. The last match counts.
fn local_directories(workspace: &Workspace) -> Result<[(PathBuf, &'static str); 4]> {
    let args = "metadata --locked --format-version 1 --filter-platform host-tuple".split(' ');
    let metadata = process::output_of(workspace.cargo().args(args)).context("cargo metadata failed")?;
    let metadata: Value = serde_json::from_str(&metadata)?;
    let aya = metadata["packages"].as_array().into_iter().flatten().find(|it| it["name"] == "aya-ebpf");
    let crates = aya.and_then(|aya| Path::new(aya["manifest_path"].as_str()?).ancestors().nth(2));
    Ok([
        (workspace.root().to_owned(), "."),
        (workspace.target().to_owned(), "target"),
        (crates.context("cargo does not know the crate aya-ebpf")?.to_owned(), "crates"),
        (setup::toolchain(workspace).context("rustc does not print its sysroot")?, "rust"),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_source_crate_or_object_is_named() {
        let tree = tempfile::tempdir().unwrap();
        let put = |path: &str, text: &str| {
            let path = tree.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        let lock =
            |name: &str, version: &str| format!("[[package]]\nname = {name:?}\nversion = {version:?}\n");
        let object = format!("{OBJECTS}/a.o");
        for path in ["common/Cargo.toml", "common/src/a/b.rs", "ebpf/Cargo.toml", "ebpf/src/main.rs", &object]
        {
            put(path, "");
        }
        put("rust-toolchain.toml", "");
        put("Cargo.lock", &lock("aya-ebpf", "0.2.1"));
        let change_by = |path: &str, text: &str| {
            put(RECORD, &checksums::current(tree.path()).unwrap());
            put(path, text);
            checksums::first_change(tree.path()).unwrap()
        };
        for path in ["common/src/a/b.rs", "ebpf/src/new.rs", &object] {
            assert_eq!(change_by(path, "changed").as_deref(), Some(path));
        }
        assert_eq!(change_by("ebpf/src/.main.rs.swp", "changed"), None);
        assert_eq!(change_by("Cargo.lock", &(lock("aya-ebpf", "0.2.1") + &lock("serde", "1.0.0"))), None);
        assert_eq!(change_by("Cargo.lock", &lock("aya-ebpf", "0.3.0")).as_deref(), Some("aya-ebpf 0.3.0"));
    }
}
