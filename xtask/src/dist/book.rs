//! The manual as a searchable book, which mdBook builds from the packaged pages.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;

use super::files::{copy_directory, empty_directory, output, write};
use super::stage::VERSION;
use crate::process::Workspace;
use crate::setup;

const INDEX: &str = "docs/README.md";
/// The default preprocessor renames each README.md, and leaves the links to it as they are.
const SETTINGS: &str = "[build]\nuse-default-preprocessors = false\n\
    [output.html]\nno-section-label = true\nsmart-punctuation = false\nprint.enable = false\n";

/// Builds `html` in the directory of the pages.
pub(super) fn build(workspace: &Workspace, doc: &Path) -> Result<()> {
    let book: PathBuf = workspace.target().join("staged/book");
    empty_directory(&book)?;
    let source: PathBuf = book.join("src");
    copy_directory(doc, &source)?;
    let mut pages: Vec<String> = Vec::new();
    list_pages(&source, "", &mut pages)?;
    let title = |page: &str| -> Result<String> {
        let text: String = fs::read_to_string(source.join(page))?;
        Ok(text.lines().find_map(|line| line.strip_prefix("# ")).unwrap_or(page).to_owned())
    };
    let contents: String = summary(&fs::read_to_string(source.join(INDEX))?, pages, title)?;
    write(&source.join("SUMMARY.md"), contents.as_bytes(), 0o644)?;
    write(
        &book.join("book.toml"),
        format!("[book]\ntitle = \"Ringbeat {VERSION}\"\n{SETTINGS}").as_bytes(),
        0o644,
    )?;
    // The reader's fonts, in place of those that mdBook would bundle.
    write(&book.join("theme/fonts/fonts.css"), b"", 0o644)?;
    output(setup::packaging::mdbook(workspace)?.arg("build").arg(&book))?;
    copy_directory(&book.join("book"), &doc.join("html"))
}

/// The paths of all pages below `directory`, in order.
fn list_pages(root: &Path, directory: &str, pages: &mut Vec<String>) -> Result<()> {
    let mut names: Vec<String> = Vec::new();
    for entry in fs::read_dir(root.join(directory))? {
        names.push(format!("{directory}{}", entry?.file_name().display()));
    }
    names.sort();
    for path in names {
        if root.join(&path).is_dir() {
            list_pages(root, &format!("{path}/"), pages)?;
        } else if Path::new(&path).extension().is_some_and(|extension| extension == "md") {
            pages.push(path);
        }
    }
    Ok(())
}

/// mdBook's table of contents: each page under the heading of the index that links to it first, and then all other pages.
fn summary(index: &str, mut pages: Vec<String>, title: impl Fn(&str) -> Result<String>) -> Result<String> {
    let mut text: String = "# Summary\n\n".to_owned();
    let mut add = |text: &mut String, page: &str| -> Result<()> {
        if let Some(position) = pages.iter().position(|known| known == page) {
            *text += &format!("- [{}]({})\n", title(page)?, pages.remove(position));
        }
        Ok(())
    };
    for page in ["README.md", INDEX] {
        add(&mut text, page)?;
    }
    for line in index.lines() {
        if let Some(heading) = line.strip_prefix("## ") {
            text += &format!("\n# {heading}\n\n");
        }
        for target in line.split("](").skip(1).filter_map(|rest| rest.split([')', '#']).next()) {
            add(
                &mut text,
                &target.strip_prefix("../").map_or_else(|| format!("docs/{target}"), str::to_owned),
            )?;
        }
    }
    text += "\n# Further pages\n\n";
    for page in pages {
        text += &format!("- [{}]({page})\n", title(&page)?);
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_page_stands_once_in_the_order_of_the_index() {
        let pages =
            ["NOTES.md", "README.md", "TOP.md", "docs/README.md", "docs/a.md", "docs/b.md"].map(String::from);
        let index = "# Manual\n[b](b.md#part)\n## Tasks\n* [a](a.md), [b](b.md), [top](../TOP.md)\n";
        let text = summary(index, pages.into(), |page| Ok(page.to_uppercase())).unwrap();
        let lines: Vec<&str> = text.lines().filter(|line| !line.is_empty()).skip(3).collect();
        let wanted = [
            "- [DOCS/B.MD](docs/b.md)",
            "# Tasks",
            "- [DOCS/A.MD](docs/a.md)",
            "- [TOP.MD](TOP.md)",
            "# Further pages",
            "- [NOTES.MD](NOTES.md)",
        ];
        assert_eq!(lines, wanted);
    }
}
