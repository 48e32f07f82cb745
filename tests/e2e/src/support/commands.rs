//! Runs `ringbeat` and shell scripts in a node, and checks how they end.

use std::process::{Child, Stdio};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::Node;
use serde_json::Value;

use super::expect::wait;

/// What the command says and its exit code.
pub(crate) fn command(node: &Node<'_>, args: &[&str]) -> Result<(i32, String)> {
    let output = node.output("ringbeat", args)?;
    let code = output.status.code().context("ended by a signal")?;
    Ok((code, String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()))
}

/// A shell's line in the node, which has to succeed.
pub(crate) fn shell(node: &Node<'_>, line: &str) -> Result<()> {
    let output = node.output("sh", &["-c", line])?;
    ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Starts `ringbeat` with these words in a node.
pub(crate) fn spawn(node: &Node<'_>, words: &str) -> Result<Child> {
    let mut command = node.command("ringbeat")?;
    command.args(words.split(' ')).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    node.spawn(&mut command)
}

/// Waits for a command, checks its exit code, and returns all that it printed.
pub(crate) fn finish(command: Child, code: i32) -> Result<String> {
    let output = command.wait_with_output()?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.code() == Some(code), "{}, and not {code}: {text}", output.status);
    Ok(text)
}

/// Runs a command with `-o json`.
pub(crate) fn json_of(node: &Node<'_>, words: &str, code: i32) -> Result<Value> {
    Ok(serde_json::from_str(&finish(spawn(node, &format!("-o json {words}"))?, code)?)?)
}

/// Waits until a command prints all of `parts`, and returns its exit code.
pub(crate) fn prints(node: &Node<'_>, words: &str, parts: &[&str]) -> Result<i32> {
    let (words, last) = (words.split(' ').collect::<Vec<_>>(), std::cell::RefCell::new((0, String::new())));
    wait(&format!("{words:?} prints {parts:?}"), || {
        last.replace(command(node, &words)?);
        Ok(parts.iter().all(|part| last.borrow().1.contains(part)))
    })
    .with_context(|| last.borrow().1.clone())?;
    Ok(last.into_inner().0)
}

pub(crate) fn output(node: &Node<'_>, line: &str) -> Result<String> {
    Ok(String::from_utf8_lossy(&node.output("sh", &["-c", line])?.stdout).into_owned())
}

/// Runs `ringbeat`, which must exit with `code`, and returns all that it prints.
pub(crate) fn ringbeat(node: &Node<'_>, line: &str, code: i32) -> Result<String> {
    let output = node.output("ringbeat", &line.split(' ').collect::<Vec<_>>())?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.code() == Some(code), "{}: `{line}`: {}: {text}", node.name(), output.status);
    Ok(text)
}
