//! A report as a reader sees it, and its forms as text, Markdown and CSV.

use std::fmt::Write as _;

use super::cumulative::CumulativePlot;
use crate::table::{Cell, Column, Screen, Table, one_line};

/// Prose is wrapped at this width.
const TEXT_WIDTH: usize = 79;

/// One figure of the conclusion.
#[derive(Debug)]
pub(in crate::bench) struct Headline {
    pub(super) label: &'static str,
    pub(super) value: String,
    pub(super) remark: String,
}

/// A table.
#[derive(Debug, Default)]
pub(in crate::bench) struct Grid {
    pub(super) title: String,
    pub(super) columns: Vec<Column>,
    pub(in crate::bench) rows: Vec<Vec<String>>,
    /// See [`Table::spare`].
    pub(in crate::bench) spare: &'static [&'static str],
}

impl Grid {
    pub(in crate::bench) fn new(title: &str, columns: impl IntoIterator<Item = Column>) -> Self {
        Self { title: title.to_owned(), columns: columns.into_iter().collect(), ..Self::default() }
    }
}

#[derive(Debug, Default)]
pub(in crate::bench) struct Document {
    pub(super) title: String,
    pub(super) subtitle: String,
    pub(super) headlines: Vec<Headline>,
    /// What was real, and what was simulated.
    pub(super) method: String,
    pub(in crate::bench) notes: Vec<String>,
    pub(in crate::bench) grids: Vec<Grid>,
    pub(super) plots: Vec<CumulativePlot>,
    /// Only for a terminal, after the first table.
    pub(in crate::bench) histogram: String,
    /// Only for the page: headings with SVG.
    pub(in crate::bench) figures: Vec<(String, String)>,
    /// Only for CSV: a row for each run.
    pub(in crate::bench) runs: Grid,
}

/// Breaks a paragraph into lines, of which those after the first begin with `indent` blanks.
fn wrapped(first: &str, paragraph: &str, indent: usize) -> String {
    let indent = " ".repeat(indent);
    let options = textwrap::Options::new(TEXT_WIDTH)
        .initial_indent(first)
        .subsequent_indent(&indent)
        .break_words(false)
        .word_separator(textwrap::WordSeparator::AsciiSpace)
        .word_splitter(textwrap::WordSplitter::NoHyphenation)
        .wrap_algorithm(textwrap::WrapAlgorithm::FirstFit);
    textwrap::fill(&one_line(paragraph), options) + "\n"
}

/// Backquotes stay, because they mark commands and can do no harm.
fn markdown_text(text: &str) -> String {
    let escape = |character: char| match character {
        '\\' | '*' | '_' | '[' | ']' | '<' | '>' | '|' | '&' | '~' => format!("\\{character}"),
        other => other.to_string(),
    };
    one_line(text).chars().map(escape).collect()
}

/// RFC 4180. A spreadsheet would take a text that begins like a formula for one.
fn csv_field(text: &str) -> String {
    let is_formula: bool = text.starts_with(['=', '+', '-', '@']) && text.parse::<f64>().is_err();
    let text: String = if text.is_empty() { String::new() } else { one_line(text) };
    if is_formula || text.contains([',', '"']) {
        format!("\"{}{}\"", if is_formula { "'" } else { "" }, text.replace('"', "\"\""))
    } else {
        text
    }
}

impl Document {
    pub(in crate::bench) fn text(&self, screen: Screen) -> String {
        let mut text: String = format!("{}\n{}\n\n", one_line(&self.title), one_line(&self.subtitle));
        let width: usize = self.headlines.iter().map(|headline| headline.value.len()).max().unwrap_or(0);
        for Headline { label, value, remark } in &self.headlines {
            let first: String = format!("{label:<18} {value:>width$}  ");
            text += &wrapped(&first, remark, first.len());
        }
        text += &wrapped("\n", &self.method, 0);
        for (position, grid) in self.grids.iter().enumerate() {
            let mut table: Table = Table::new(grid.columns.iter().copied()).spare(grid.spare);
            for row in &grid.rows {
                table.push(row.iter().map(Cell::from));
            }
            _ = write!(text, "\n{}\n{}", grid.title, table.render(screen));
            if position == 0 && !self.histogram.is_empty() {
                _ = write!(text, "\n{}", self.histogram);
            }
        }
        for plot in self.plots.iter().filter(|plot| plot.curves.len() > 1) {
            _ = write!(text, "\n{}", plot.text());
        }
        for (position, note) in self.notes.iter().enumerate() {
            _ = writeln!(text, "{}{}", if position == 0 { "\n" } else { "" }, one_line(note));
        }
        text
    }

    pub(in crate::bench) fn markdown(&self) -> String {
        let mut text: String =
            format!("# {}\n\n{}\n\n", markdown_text(&self.title), markdown_text(&self.subtitle));
        for Headline { label, value, remark } in &self.headlines {
            _ = writeln!(text, "* **{label}: {value}**, {}", markdown_text(remark));
        }
        for paragraph in [&self.method].into_iter().chain(&self.notes) {
            _ = writeln!(text, "\n{}", markdown_text(paragraph));
        }
        for grid in &self.grids {
            let headers: Vec<&str> = grid.columns.iter().map(|column| column.header()).collect();
            let rule = |column: &Column| if matches!(column, Column::Left(_)) { "---|" } else { "--:|" };
            let rules: String = grid.columns.iter().map(rule).collect();
            _ = writeln!(
                text,
                "\n## {}\n\n| {} |\n|{rules}",
                markdown_text(&grid.title),
                headers.join(" | ")
            );
            for row in &grid.rows {
                _ = writeln!(
                    text,
                    "| {} |",
                    row.iter().map(|cell| markdown_text(cell)).collect::<Vec<_>>().join(" | ")
                );
            }
        }
        for plot in &self.plots {
            _ = writeln!(text, "\n```text\n{}```", plot.text());
        }
        text
    }

    pub(in crate::bench) fn csv(&self) -> String {
        let head: Vec<&str> = self.runs.columns.iter().map(|column| column.header()).collect();
        let line =
            |row: &Vec<String>| row.iter().map(|field| csv_field(field)).collect::<Vec<_>>().join(",") + "\n";
        head.join(",") + "\n" + &self.runs.rows.iter().map(line).collect::<String>()
    }
}
