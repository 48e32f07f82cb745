//! Reads and writes files on a node. Contents travel as hexadecimal or octal digits, so no shell can interpret them.

use ringbeat_config::CONFIG_BYTES_MAX;

use super::error::SetupError;
use super::shell::NodeShell;

pub(super) const DEFAULTS_PATH: &str = "/etc/default/ringbeat";
pub(super) const STATE_PATH: &str = "/var/lib/ringbeat";
const START_LINE: &[u8] = b"START=yes\n";

/// A path as a shell word. Tests set the variable on their stand-in nodes; on real nodes it is unset.
pub(super) fn shell_path(path: &str) -> String {
    format!("\"$RINGBEAT_SETUP_ROOT\"{}", ringbeat_admin::shell::quoted(path))
}

/// The contents of a file, or `None` if it does not exist.
pub(super) fn read(shell: &mut NodeShell, path: &str) -> Result<Option<Vec<u8>>, SetupError> {
    let (task, file) = (format!("read {path}"), shell_path(path));
    let script =
        format!("if [ -e {file} ]; then echo found; od -An -v -tx1 -N {CONFIG_BYTES_MAX} {file}; fi");
    let output = shell.check(&task, &script)?;
    let Some(digits) = output.strip_prefix("found") else { return Ok(None) };
    let bytes: Result<_, _> = digits.split_whitespace().map(|byte| u8::from_str_radix(byte, 16)).collect();
    bytes.map(Some).map_err(|_| shell.error(&task))
}

/// How [`write()`] treats a file that exists.
#[derive(Clone, Copy, Debug)]
pub(super) enum WriteMode {
    /// Fail, because another setup may have created the file since it was checked.
    Create { permissions: u32 },
    /// Replace the contents, and keep the owner and permissions.
    Replace,
}

/// A command that prints these bytes. printf is a shell builtin, so they reach no argument list.
pub(super) fn print_command(contents: &[u8]) -> String {
    let octal: String = contents.iter().map(|byte| format!("\\{byte:03o}")).collect();
    format!("printf '{octal}'")
}

/// Writes a file atomically and durably.
pub(super) fn write(
    shell: &mut NodeShell,
    path: &str,
    contents: &[u8],
    mode: WriteMode,
) -> Result<(), SetupError> {
    let (prepare, install) = match mode {
        WriteMode::Create { permissions } => {
            (String::new(), format!("chmod {permissions:o} \"$new\"; sync \"$new\"; ln \"$new\" \"$file\""))
        }
        WriteMode::Replace => {
            ("cp -p \"$file\" \"$new\"".to_owned(), "sync \"$new\"; mv -f \"$new\" \"$file\"".to_owned())
        }
    };
    let script = format!(
        r#"file=$(readlink -m {file})
umask 022
mkdir -p "${{file%/*}}"
new=$(mktemp "$file.XXXXXX")
trap 'rm -f "$new"' EXIT
{prepare}
{print} >"$new"
{install}
sync "${{file%/*}}""#,
        file = shell_path(path),
        print = print_command(contents)
    );
    shell.check(&format!("write {path}"), &script).map(drop)
}

/// The defaults file with `START=yes`, or `None` if it needs no change.
pub(super) fn with_start_enabled(defaults: &[u8]) -> Option<Vec<u8>> {
    fn start_value(line: &[u8]) -> Option<&[u8]> {
        line.trim_ascii().strip_prefix(b"START=")
    }
    let lines = || defaults.split_inclusive(|byte| *byte == b'\n');
    match lines().filter_map(start_value).next_back() {
        Some(b"yes" | b"\"yes\"" | b"'yes'") => None,
        Some(_) => {
            let edited = lines().flat_map(|line| if start_value(line).is_some() { START_LINE } else { line });
            Some(edited.copied().collect())
        }
        None if defaults.is_empty() || defaults.ends_with(b"\n") => Some([defaults, START_LINE].concat()),
        None => Some([defaults, b"\n", START_LINE].concat()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_start_line_changes() {
        for (before, after) in [
            ("", Some("START=yes\n")),
            ("# START=no\nA=1", Some("# START=no\nA=1\nSTART=yes\n")),
            ("A=1\nSTART=no\nRESTART=no\n", Some("A=1\nSTART=yes\nRESTART=no\n")),
            ("START=yes\n START=no", Some("START=yes\nSTART=yes\n")),
            ("START=\"yes\"\n", None),
        ] {
            assert_eq!(
                with_start_enabled(before.as_bytes()).as_deref(),
                after.map(str::as_bytes),
                "{before}"
            );
        }
    }
}
