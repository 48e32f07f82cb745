//! Commands and temporary files on the host.

use std::fs;
use std::io::{BufRead as _, BufReader, Read};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver};

use anyhow::{Context as _, Result, ensure};

/// How many lines of a failed command's output an error shows.
const TAIL_LINES: usize = 20;

/// Runs a command that has to succeed, and returns its standard output.
pub(crate) fn run(command: &mut Command) -> Result<String> {
    let output =
        command.stdin(Stdio::null()).output().with_context(|| format!("cannot start {command:?}"))?;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "{command:?}: {}\n{}",
        output.status,
        tail(&format!("{stdout}{stderr}"))
    );
    Ok(stdout)
}

/// The last lines of a text.
pub(crate) fn tail(text: &str) -> String {
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
}

/// Reads lines in a thread, so that the caller can wait with a timeout.
pub(crate) fn lines_of(from: impl Read + Send + 'static) -> Receiver<String> {
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        let mut lines = BufReader::new(from).split(b'\n').map_while(Result::ok);
        lines.try_for_each(|line| sender.send(String::from_utf8_lossy(&line).into_owned()))
    });
    receiver
}

/// Writes a file and creates the directories above it.
pub(crate) fn write(path: &Path, contents: impl AsRef<[u8]>, mode: u32) -> Result<()> {
    let written = path
        .parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| fs::write(path, contents))
        .and_then(|()| fs::set_permissions(path, fs::Permissions::from_mode(mode)));
    written.with_context(|| format!("cannot write {}", path.display()))
}

/// Copies a file as an executable, following symbolic links.
pub(crate) fn copy(from: &Path, to: &Path) -> Result<()> {
    write(to, fs::read(from).with_context(|| format!("cannot read {}", from.display()))?, 0o755)
}

/// Finds a program in `PATH`.
pub(crate) fn find_program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|dir| dir.join(name)).find(|file| file.is_file())
}

/// Makes an empty directory, removing an earlier one.
pub(crate) fn empty_directory(path: &Path) -> Result<()> {
    if path.exists() {
        fs::remove_dir_all(path).with_context(|| format!("cannot remove {}", path.display()))?;
    }
    fs::create_dir_all(path).with_context(|| format!("cannot create {}", path.display()))
}

/// A child that ends when it is dropped, and also when this process is killed.
#[derive(Debug)]
pub(crate) struct BoundChild(pub(crate) Child);

impl BoundChild {
    /// The command line up to the program. Spawn it from the main thread: the kernel sends the signal when the
    /// parent *thread* ends.
    pub(crate) fn command() -> Command {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "--"]);
        command
    }

    pub(crate) fn spawn(command: &mut Command) -> Result<Self> {
        command.spawn().map(Self).with_context(|| format!("cannot start {command:?}"))
    }
}

impl Drop for BoundChild {
    fn drop(&mut self) {
        // Both fail only if the child has ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A temporary directory that is removed even if this process is killed.
#[derive(Debug)]
pub(crate) struct ScratchDirectory {
    path: PathBuf,
    /// Removes the directory once its standard input is closed, which the kernel does at our exit.
    cleaner: Child,
}

impl ScratchDirectory {
    pub(crate) fn new(parent: &Path, name: &str) -> Result<Self> {
        let path = parent.join(format!("scratch-{name}-{}", std::process::id()));
        empty_directory(&path)?;
        let cleaner = Command::new("sh")
            .args(["-c", r#"read -r _; rm -rf --one-file-system "$0""#])
            .arg(&path)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            // Out of the reach of Ctrl-C.
            .process_group(0)
            .spawn()
            .context("cannot start sh")?;
        Ok(Self { path, cleaner })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for ScratchDirectory {
    fn drop(&mut self) {
        // `wait` closes the pipe first.
        let _ = self.cleaner.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scratch_directory_is_removed_with_its_files() {
        let scratch = ScratchDirectory::new(&std::env::temp_dir(), "ringbeat-vm-test").unwrap();
        let path = scratch.path().to_owned();
        write(&path.join("a/b"), "x", 0o644).unwrap();
        drop(scratch);
        assert!(!path.exists());
    }

    #[test]
    fn a_failed_command_shows_its_output() {
        let error = run(Command::new("sh").args(["-c", "echo $((6 * 7)) >&2; exit 3"])).unwrap_err();
        assert!(error.to_string().ends_with("42"), "{error}");
    }
}
