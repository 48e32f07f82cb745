//! `ringbeat man DIR`: the man pages for packages, made from the same definitions as `--help`.

use std::fs;
use std::path::Path;

use clap::CommandFactory;

use crate::arguments::Arguments;
use crate::failure::Failure;

/// Writes `ringbeat.1` and one page for each subcommand, such as `ringbeat-resource-add.1`.
pub(crate) fn write_pages(directory: &Path) -> Result<(), Failure> {
    fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(Arguments::command(), directory))
        .map_err(|error| Failure::Wish {
            what: format!("cannot write man pages to {}: {error}", directory.display()),
            help: "name a writable directory".to_owned(),
        })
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
            assert!(text.contains(".SH SYNOPSIS"), "{page}: {text}");
        }
        for page in ["ringbeat-man.1", "ringbeat-help.1"] {
            assert!(!directory.join(page).exists(), "{page}");
        }
    }
}
