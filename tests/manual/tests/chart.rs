//! Draws the README's chart from the summary of the benchmarks page, so that the two cannot differ. `BLESS=1` rewrites it.
//!
//! The background is transparent, and all colours are mid-tones that read on both white and black.

use std::{env, fmt::Write as _, fs, path::Path};

const TEXT: &str = "#737d89";
const RINGBEAT: &str = "#2479e8";
const WIDTH: f64 = 760.0;
/// The bars begin here, right of their names.
const LEFT: f64 = 300.0;
const LONGEST_BAR: f64 = 390.0;
const ROW_HEIGHT: f64 = 21.0;

struct Bar<'a> {
    name: String,
    /// With its unit, as on the page.
    outage: &'a str,
}

impl Bar<'_> {
    fn seconds(&self) -> f64 {
        let (number, unit) = self.outage.split_once(' ').expect("an outage has a unit");
        let number: f64 = number.parse().expect("an outage is a number");
        match unit {
            "s" => number,
            "ms" => number / 1000.0,
            _ => panic!("unknown unit in {:?}", self.outage),
        }
    }
}

/// The rows of the page's first table, by failure. An empty first cell continues the failure above.
fn panels(page: &str) -> Vec<(&str, Vec<Bar<'_>>)> {
    let table = page.lines().skip_while(|line| !line.starts_with('|')).take_while(|line| !line.is_empty());
    let mut panels: Vec<(&str, Vec<Bar<'_>>)> = Vec::new();
    for row in table.skip(2) {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        let ["", failure, engine, setting, outage, ""] = cells[..] else { panic!("not four cells: {row}") };
        if !failure.is_empty() {
            panels.push((failure, Vec::new()));
        }
        let (_, bars) = panels.last_mut().expect("the first row names a failure");
        bars.push(Bar { name: format!("{engine}, {setting}"), outage });
    }
    panels
}

fn render(page: &str) -> String {
    let (mut body, mut y) = (String::new(), 0.0);
    for (failure, bars) in panels(page) {
        y += ROW_HEIGHT;
        _ = writeln!(body, r#"<text x="2" y="{y}" font-size="15" font-weight="bold">{failure}</text>"#);
        y += 4.0;
        let longest: f64 = bars.iter().map(Bar::seconds).fold(0.0, f64::max);
        for bar in &bars {
            y += ROW_HEIGHT;
            // The shortest outages would not be visible.
            let length: f64 = (bar.seconds() / longest * LONGEST_BAR).max(1.0);
            let colour: &str = if bar.name.starts_with("Ringbeat") { RINGBEAT } else { TEXT };
            _ = writeln!(
                body,
                r#"<g fill="{colour}"><text x="{}" y="{y}" text-anchor="end">{}</text><rect x="{LEFT}" y="{}" width="{length:.1}" height="14"/><text x="{:.1}" y="{y}">{}</text></g>"#,
                LEFT - 8.0,
                bar.name,
                y - 12.0,
                LEFT + length + 6.0,
                bar.outage
            );
        }
        y += 14.0;
    }
    format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" role="img" viewBox="0 0 {WIDTH} {y}" width="{WIDTH}" height="{y}" font-family="Helvetica, Arial, sans-serif" font-size="13" fill="{TEXT}">
<title>The outage after each kind of failure, by engine; shorter is better</title>
{body}</svg>
"#
    )
}

#[test]
fn the_chart_shows_the_figures_of_the_page() {
    let reference = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference");
    let chart = render(&fs::read_to_string(reference.join("benchmarks.md")).unwrap());
    let path = reference.join("outages.svg");
    if env::var_os("BLESS").is_some() {
        fs::write(&path, &chart).unwrap();
    }
    assert!(fs::read_to_string(&path).unwrap() == chart, "run `BLESS=1 cargo test -p ringbeat-manual`");
}
