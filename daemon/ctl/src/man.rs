//! `ringbeat man DIR`: the man pages for packages, made from the same definitions as `--help`.

use std::path::Path;
use std::{fs, io};

use clap::{Command, CommandFactory};
use clap_mangen::Man;

use crate::arguments::Arguments;
use crate::failure::Failure;

/// Writes `ringbeat.1` and one page for each subcommand, such as `ringbeat-resource-add.1`.
pub(crate) fn write_pages(directory: &Path) -> Result<(), Failure> {
    let mut command = Arguments::command().disable_help_subcommand(true);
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
    page.manual("Ringbeat Manual").generate_to(directory)?;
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
        }
        for page in ["ringbeat-man.1", "ringbeat-help.1"] {
            assert!(!directory.join(page).exists(), "{page}");
        }
    }
}
