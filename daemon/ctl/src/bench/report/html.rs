//! A report as one HTML file with inline SVG plots, no script and no external reference.

use std::fmt::Write as _;

use super::cumulative::CumulativePlot;
use super::document::{Document, Grid};
use super::svg::{Axis, BOTTOM, LEFT, RIGHT, TOP, Ticks, plot};
use crate::table::{Column, one_line};

const STYLE: &str = "body{font:15px/1.5 system-ui,sans-serif;color:#1f2933;max-width:62em;margin:2em auto;padding:0 1em}\
h1{margin-bottom:0}h2{margin-top:1.6em}.meta{color:#52606d;margin-top:0}\
.figures{display:flex;flex-wrap:wrap;gap:1em 2em;color:#52606d}.figures div{flex:1 1 12em}.figures b{display:block;font-size:1.8em;color:#1f2933}\
table{border-collapse:collapse;width:100%;font-variant-numeric:tabular-nums}\
th,td{padding:.25em .6em;text-align:right;border-bottom:1px solid #e4e7eb}th[colspan]{text-align:center}\
.name{text-align:left}.all{font-weight:600}.note{background:#fff8e1;padding:.4em .8em}\
.wide{overflow-x:auto}.curve{fill:none;stroke-width:2}.legend{list-style:none;padding:0;margin:0 0 0 3em}\
.plots{display:flex;flex-wrap:wrap;gap:1em}figure{flex:1 1 24em;max-width:42em;margin:0}svg{flex:1 1 24em;font-size:12px}text{fill:#52606d}\
.grid{stroke:#e4e7eb}.bar,.run{fill:#2f6fb2}.outliers,.stalled{fill:#d9730d}.timeout{stroke:#c62828;stroke-dasharray:5 3}";

/// They differ for the colour-blind too, and the curves are numbered.
const COLOURS: [&str; 6] = ["#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#1f2933"];
/// Of more runs, a curve has a step for each few.
const STEPS_MAX: usize = 400;

fn escape(text: &str) -> String {
    let text = one_line(text).replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    text.replace('"', "&quot;").replace('\'', "&#39;")
}

/// Text in which backquotes mark commands.
fn prose(text: &str) -> String {
    escape(&text.replace('`', ""))
}

impl Document {
    pub(in crate::bench) fn html(&self) -> String {
        let title: String = escape(&self.title);
        let mut page: String = format!(
            "<!DOCTYPE html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\
             <meta name=\"viewport\" content=\"width=device-width\">\
             <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'\">\
             <title>{title}</title><style>{STYLE}</style></head><body>\n\
             <h1>{title}</h1><p class=\"meta\">{}</p>\n<div class=\"figures\">",
            escape(&self.subtitle)
        );
        for headline in &self.headlines {
            _ = write!(
                page,
                "<div>{}<b>{}</b>{}</div>",
                headline.label,
                escape(&headline.value),
                prose(&headline.remark)
            );
        }
        _ = writeln!(page, "</div>\n<p>{}</p>", prose(&self.method));
        for note in &self.notes {
            _ = writeln!(page, "<p class=\"note\">{}</p>", prose(note));
        }
        let curves: String = self.plots.iter().map(figure).collect();
        _ = writeln!(page, "<div class=\"plots\">{curves}</div>");
        page.extend(self.grids.iter().map(table));
        for (heading, plots) in &self.figures {
            _ = writeln!(page, "<h2>{}</h2><div class=\"plots\">{plots}</div>", escape(heading));
        }
        page + "</body></html>\n"
    }
}

fn table(grid: &Grid) -> String {
    let row = |tag: &str, texts: &mut dyn Iterator<Item = &str>| {
        let cell = |(column, text): (&Column, &str)| {
            let class: &str = if matches!(column, Column::Left(_)) { " class=\"name\"" } else { "" };
            format!("<{tag}{class}>{}</{tag}>", escape(text))
        };
        format!("<tr>{}</tr>\n", grid.columns.iter().zip(texts).map(cell).collect::<String>())
    };
    let head: String = row("th", &mut grid.columns.iter().map(|column| column.header()));
    let body: String =
        grid.rows.iter().map(|texts| row("td", &mut texts.iter().map(String::as_str))).collect();
    format!("<h2>{}</h2><div class=\"wide\"><table>{head}{body}</table></div>\n", escape(&grid.title))
}

fn figure(cumulative: &CumulativePlot) -> String {
    let x = Axis { values: cumulative.range(), pixels: (LEFT, RIGHT) };
    let y = Axis { values: (0.0, 100.0), pixels: (BOTTOM, TOP) };
    let (mut marks, mut legend): (String, String) = (String::new(), String::new());
    for (curve, colour) in cumulative.curves.iter().zip(COLOURS.into_iter().cycle()) {
        let (count, at) = (curve.sorted_ms.len(), |ms: f64| x.at(cumulative.position(ms)));
        let mut path: String = format!("M{:.1} {BOTTOM}", at(curve.sorted_ms[0]));
        let mut done: usize = 0;
        for step in curve.sorted_ms.chunks(count.div_ceil(STEPS_MAX)) {
            done += step.len();
            _ = write!(
                path,
                "H{:.1}V{:.1}",
                at(step[step.len() - 1]),
                y.at(done as f64 * 100.0 / count as f64)
            );
        }
        let middle: f64 = at(curve.sorted_ms[count / 2]) + 5.0;
        _ = write!(
            marks,
            "<path class=\"curve\" stroke=\"{colour}\" d=\"{path}\"/><text x=\"{middle:.1}\" y=\"{:.1}\">{}</text>",
            y.at(42.0),
            curve.mark
        );
        _ = write!(
            legend,
            "<li><b style=\"color:{colour}\">&#9632; {}</b> {}</li>",
            curve.mark,
            escape(&curve.label)
        );
    }
    let (label, ticks) = if cumulative.is_logarithmic() {
        ("ms, logarithmic", Ticks::Logarithmic)
    } else {
        ("ms", Ticks::Linear(0.001))
    };
    let title: String = format!("{}: runs up to this time, in %", cumulative.title);
    format!(
        "<figure>{}<ul class=\"legend\">{legend}</ul></figure>",
        plot((&title, label), (x, ticks), (y, 25.0), &marks)
    )
}
