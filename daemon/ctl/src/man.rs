//! `ringbeat man DIR`: the man pages for packages, made from the same definitions as `--help`.

use std::path::Path;
use std::{fs, io};

use clap::{Command, CommandFactory};
use clap_mangen::Man;

use crate::arguments::Arguments;
use crate::failure::Failure;
use crate::help::{self, MANUAL};

/// Writes `ringbeat.1` and one page for each subcommand, such as `ringbeat-resource-add.1`.
pub(crate) fn write_pages(directory: &Path) -> Result<(), Failure> {
    let mut command = help::with_examples(Arguments::command()).disable_help_subcommand(true);
    command.build();
    fs::create_dir_all(directory).and_then(|()| write_tree(&command, directory)).map_err(|error| {
        Failure::Wish {
            what: format!("cannot write man pages to {}: {error}", directory.display()),
            help: "name a writable directory".to_owned(),
        }
    })
}

fn write_tree(command: &Command, directory: &Path) -> io::Result<()> {
    // No date, so that builds are reproducible. Without the quotes the later fields of the title would shift.
    let page = Man::new(command.clone()).date("\"\"").source(concat!("Ringbeat ", env!("CARGO_PKG_VERSION")));
    let page = page.manual("Ringbeat Manual");
    let mut text: Vec<u8> = Vec::new();
    page.render(&mut text)?;
    // clap_mangen puts the examples and exit codes under the title EXTRA, and would fill their lines.
    let text: String = String::from_utf8_lossy(&text)
        .replace(".SH EXTRA\n", ".SH USAGE\n.nf\n")
        .replace(".SH VERSION\n", ".fi\n.SH VERSION\n");
    let others: &str = if command.get_bin_name() == Some("ringbeat") {
        ".BR ringbeatd (8),\n.BR ringbeat.toml (5),"
    } else {
        ".BR ringbeat (1),"
    };
    let see_also: String = format!(
        ".fi\n.SH SEE ALSO\n{others}\n.BR ringbeat\\-cluster.toml (5)\n.PP\nThe manual:\n.I {MANUAL}\n"
    );
    fs::write(directory.join(page.get_filename()), text + &see_also)?;
    command.get_subcommands().filter(|it| !it.is_hide_set()).try_for_each(|it| write_tree(it, directory))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_visible_subcommand_has_a_page() {
        let folder = tempfile::tempdir().unwrap();
        let directory = folder.path().join("man1");
        write_pages(&directory).unwrap();
        for page in ["ringbeat.1", "ringbeat-status.1", "ringbeat-resource-add.1"] {
            let text = fs::read_to_string(directory.join(page)).unwrap();
            assert!(text.contains(".SH SYNOPSIS") && text.contains(" 1 \"\" \"Ringbeat "), "{page}: {text}");
            assert!(text.contains(".SH SEE ALSO") && text.contains(MANUAL), "{page}: {text}");
        }
        let text = fs::read_to_string(directory.join("ringbeat-cluster-remove-node.1")).unwrap();
        assert!(text.contains("Example: ringbeat cluster remove\\-node n3"), "{text}");
        for page in ["ringbeat-man.1", "ringbeat-help.1"] {
            assert!(!directory.join(page).exists(), "{page}");
        }
    }
}
