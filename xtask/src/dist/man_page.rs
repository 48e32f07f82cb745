//! ringbeat-cluster.toml(5), which lowdown makes from the manual's page on the cluster configuration.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;

use super::files::{output, write};
use super::stage::{DOC, VERSION};
use crate::process::Workspace;

const PAGE: &str = "docs/reference/cluster-configuration.md";

pub(super) fn write_cluster_configuration(workspace: &Workspace, man5: &Path) -> Result<()> {
    let page: String = fs::read_to_string(workspace.root().join(PAGE))?;
    let text: String = format!(
        "# NAME\n\nringbeat-cluster.toml - cluster configuration of Ringbeat\n\n# DESCRIPTION\n{}\n\
         # SEE ALSO\n\n**ringbeat**(1), **ringbeat-config-apply**(1), **ringbeat.toml**(5)\n\n\
         This page has links in the manual: `/{DOC}/html/index.html`\n",
        for_terminal(&page)
    );
    let source: PathBuf = workspace.target().join("staged/cluster-configuration.md");
    write(&source, text.as_bytes(), 0o644)?;
    let metadata: [String; 5] = [
        "title=RINGBEAT-CLUSTER.TOML".to_owned(),
        "section=5".to_owned(),
        // No date, so that builds are reproducible.
        "date= ".to_owned(),
        format!("source=Ringbeat {VERSION}"),
        "volume=File Formats Manual".to_owned(),
    ];
    let mut lowdown = workspace.program("lowdown");
    lowdown
        .args(["-s", "-Tman", "--nroff-nolinks", "--out-no-smarty"])
        .args(metadata.iter().flat_map(|entry| ["-M", entry]));
    write(&man5.join("ringbeat-cluster.toml.5"), &output(lowdown.arg(source))?, 0o644)
}

/// Turns each row of a table into a term with its definition, because cells of a paragraph's length do not fit 80 columns.
fn for_terminal(page: &str) -> String {
    let (mut text, mut headers): (String, Vec<String>) = (String::new(), Vec::new());
    let mut is_code: bool = false;
    // The title is the man page's name.
    for line in page.lines().skip(1) {
        is_code ^= line.starts_with("```");
        let Some(row) = line.strip_prefix("| ").and_then(|row| row.strip_suffix('|')).filter(|_| !is_code)
        else {
            if let Some(heading) = line.strip_prefix("## ").filter(|_| !is_code) {
                text += &format!("# {}\n", heading.to_uppercase());
            } else if !line.starts_with("|-") {
                headers.clear();
                text += &format!("{line}\n");
            }
            continue;
        };
        let cells: Vec<String> = row.split(" | ").map(|cell| cell.trim().replace("\\|", "|")).collect();
        if headers.is_empty() {
            headers = cells;
        } else if let [term, others @ .., meaning] = &cells[..] {
            let details = headers[1..].iter().zip(others).filter(|(_, cell)| !cell.is_empty());
            let details: String = details.map(|(header, cell)| format!(" ({header}: {cell})")).collect();
            text += &format!("{term}{details}\n: {meaning}\n\n");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_becomes_a_definition() {
        let page = "# Title\n## Keys\n| key | default | meaning |\n|---|---|---|\n| `a` | 1 | this \\| that |\n| `b` |  | more |\n";
        assert_eq!(for_terminal(page), "# KEYS\n`a` (default: 1)\n: this | that\n\n`b`\n: more\n\n");
    }
}
