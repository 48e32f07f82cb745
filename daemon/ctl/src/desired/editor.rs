//! `ringbeat config edit`: the cluster configuration in the user's editor.
//!
//! The file is deleted only when it holds nothing new or its text is committed. After any other end, a signal too, it stays.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use ringbeat_admin::difference::differences;
use ringbeat_admin::error::InvalidConfig;
use ringbeat_control::text::printable;

use super::change::{Applied, Change, Manner};
use super::{current, invalid, prepare, read};
use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::{output, render};

/// Without a terminal no user can end the retries, so the editor runs this often at most.
const UNATTENDED_RUNS_MAX: usize = 3;

/// What the editor shows on a new cluster.
const TEMPLATE: &str = r#"# The cluster configuration. Uncomment and adapt what you need.

# [defaults]
# resource_stickiness = 100

# [[resource]]
# name = "vip"
# kind = "address"
# parameters = { address = "192.0.2.100/24" }

# [[resource]]
# name = "nginx"
# kind = "service"
# parameters = { command = ["/usr/sbin/nginx", "-g", "daemon off;"] }

# [[group]]
# name = "web"
# members = ["vip", "nginx"]
"#;

fn or_template(text: &str) -> &str {
    if text.is_empty() { TEMPLATE } else { text }
}

/// Opens the configuration in the editor until it is valid, and applies it.
pub(crate) fn edit(cluster: Cluster<'_>, manner: &Manner) -> Result<Exit, Failure> {
    let (text, _) = current(cluster.socket)?;
    if let Some(stale) = cluster.stale()? {
        cluster.output.warn(&stale.reason());
    }
    let path = private_file(or_template(&text)).map_err(|error| Failure::Wish {
        what: format!("cannot write a temporary file: {error}"),
        help: "set TMPDIR to a writable directory".to_owned(),
    })?;
    let change = Change { cluster, manner, words: "config edit".to_owned(), about: Vec::new() };
    let applied = edit_until_valid(&change, &path, &text);
    let is_applied = applied.is_ok() && !manner.check;
    if is_applied || fs::read(&path).is_ok_and(|edited| edited == or_template(&text).as_bytes()) {
        let _ = fs::remove_file(&path);
    } else if path.exists() {
        cluster.output.warn(&format!("your edits are saved in {}", path.display()));
    }
    change.finish(applied?)
}

fn edit_until_valid(change: &Change<'_>, path: &Path, before: &str) -> Result<Applied, Failure> {
    let (output, mut runs, mut refused) = (change.cluster.output, 0, None);
    loop {
        run_editor(path)?;
        runs += 1;
        let failure = match apply(change, path, before) {
            Err(failure @ (Failure::Desired { .. } | Failure::Unfit { .. })) => failure,
            other => return other,
        };
        // Leaving the editor without a change gives up.
        let saved = fs::read(path).ok();
        if saved.is_none() || saved == refused {
            return Err(failure);
        }
        refused = saved;
        output::report(&failure, crate::arguments::Format::Text);
        match output.ask("Edit again? [Y/n] ")? {
            Some(answer) if !answer.to_ascii_lowercase().starts_with('n') => {}
            None if runs < UNATTENDED_RUNS_MAX => {}
            _ => return Err(invalid(&path.to_string_lossy())(InvalidConfig::new("not applied"))),
        }
    }
}

fn apply(change: &Change<'_>, path: &Path, before: &str) -> Result<Applied, Failure> {
    let edited = read(path)?;
    if edited == or_template(before) {
        return Ok(Applied::unchanged());
    }
    let text = prepare(&change.cluster, &edited, &path.to_string_lossy(), change.manner)?;
    // The daemon refuses an outdated version too, but cannot show the other change.
    let (latest, version) = current(change.cluster.socket)?;
    if latest != before {
        return Err(conflict(change, path, before, &latest));
    }
    change.replace_version((before, version.as_deref()), &text)
}

fn conflict(change: &Change<'_>, path: &Path, before: &str, latest: &str) -> Failure {
    let last = change.cluster.client().ok().and_then(|mut client| client.state(None).ok()?.changes.pop());
    let by = last.map(|last| format!(" (version {} by {}: {})", last.version, last.author, last.reason));
    let changes = render::differences(&differences(before, latest));
    Failure::Wish {
        what: format!(
            "the cluster configuration changed while you were editing{}; your edits were not applied{}",
            printable(&by.unwrap_or_default()),
            changes.lines().map(|line| format!("\n  {line}")).collect::<String>()
        ),
        help: format!(
            "add that change to your file, then run `ringbeat config apply {}`; or run `ringbeat config edit` again",
            path.display()
        ),
    }
}

/// Mode 0600, because the configuration can hold the passwords of fence devices.
fn private_file(text: &str) -> io::Result<PathBuf> {
    let mut file = tempfile::Builder::new().prefix("ringbeat-").suffix(".toml").tempfile()?;
    file.write_all(text.as_bytes())?;
    Ok(file.keep()?.1)
}

fn run_editor(path: &Path) -> Result<(), Failure> {
    let named = |variable| std::env::var(variable).ok().filter(|editor| !editor.trim().is_empty());
    let editor = named("VISUAL").or_else(|| named("EDITOR")).unwrap_or_else(|| "vi".to_owned());
    // Through the shell, as git does, so that the variable can hold arguments.
    let cause =
        match Command::new("/bin/sh").args(["-c", &format!("{editor} \"$@\""), "sh"]).arg(path).status() {
            Ok(status) if status.success() => return Ok(()),
            Ok(status) => status.to_string(),
            Err(error) => error.to_string(),
        };
    Err(Failure::Wish {
        what: format!("the editor `{editor}` failed ({cause}); nothing was changed"),
        help: "set VISUAL or EDITOR to the editor's command".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use ringbeat_admin::validate;

    #[test]
    fn the_template_is_valid_without_its_comment_marks() {
        let desired = validate::parse(&super::TEMPLATE.replace("\n# ", "\n")).unwrap();
        validate::check(&desired, &["n1".to_owned()]).unwrap();
        assert_eq!(desired.resources.len(), 2);
    }
}
