//! The share of runs that took at most a given time, for several series side by side.

use super::series::Series;

const TEXT_ROWS: usize = 8;
const TEXT_COLUMNS: usize = 64;
/// Times that differ by more than this factor get a logarithmic axis.
const LINEAR_RATIO_MAX: f64 = 8.0;
/// A logarithmic axis shows shorter times here, in ms.
const LEAST_MS: f64 = 0.01;

#[derive(Debug)]
pub(super) struct Curve {
    /// The series' number or letter in the table.
    pub(super) mark: char,
    pub(super) label: String,
    /// At least one.
    pub(super) sorted_ms: Vec<f64>,
}

#[derive(Debug)]
pub(in crate::bench) struct CumulativePlot {
    pub(super) title: &'static str,
    pub(super) curves: Vec<Curve>,
}

/// The mark of the series at a position.
pub(super) fn mark(position: usize) -> char {
    char::from_digit(position as u32 + 1, 36).unwrap_or('*')
}

impl CumulativePlot {
    /// None if no series has such samples.
    pub(super) fn new(title: &'static str, all: &[Series], samples: fn(&Series) -> &[f64]) -> Option<Self> {
        let curve = |(position, series): (usize, &Series)| {
            let mut sorted_ms: Vec<f64> = samples(series).to_vec();
            sorted_ms.sort_by(f64::total_cmp);
            (!sorted_ms.is_empty()).then(|| Curve {
                mark: mark(position),
                label: series.description(),
                sorted_ms,
            })
        };
        let curves: Vec<Curve> = all.iter().enumerate().filter_map(curve).collect();
        (!curves.is_empty()).then_some(Self { title, curves })
    }

    fn extremes_ms(&self) -> (f64, f64) {
        let all = || {
            self.curves
                .iter()
                .flat_map(|curve| [curve.sorted_ms[0], curve.sorted_ms[curve.sorted_ms.len() - 1]])
        };
        (all().fold(f64::MAX, f64::min).max(LEAST_MS), all().fold(LEAST_MS, f64::max))
    }

    pub(super) fn is_logarithmic(&self) -> bool {
        let (least_ms, most_ms) = self.extremes_ms();
        most_ms > least_ms * LINEAR_RATIO_MAX
    }

    /// A time on the axis.
    pub(super) fn position(&self, ms: f64) -> f64 {
        if self.is_logarithmic() { ms.max(LEAST_MS).log10() } else { ms.max(LEAST_MS) }
    }

    /// The ends of the axis, with some room.
    pub(super) fn range(&self) -> (f64, f64) {
        let (least_ms, most_ms) = self.extremes_ms();
        let (least, most) = (self.position(least_ms), self.position(most_ms));
        let room: f64 = ((most - least) / 20.0).max(LEAST_MS);
        (least - room, most + room)
    }

    /// In ASCII, with each curve drawn by its mark.
    pub(super) fn text(&self) -> String {
        let (least_ms, most_ms) = self.extremes_ms();
        let (least, most) = (self.position(least_ms), self.position(most_ms));
        let column = |ms: f64| {
            ((self.position(ms) - least) / (most - least).max(f64::EPSILON) * (TEXT_COLUMNS - 1) as f64)
                as usize
        };
        let mut text: String = format!("{}: runs up to this time\n", self.title);
        for row in (0..=TEXT_ROWS).rev() {
            let mut line: Vec<char> = vec![' '; TEXT_COLUMNS];
            for curve in &self.curves {
                let rank: usize = (curve.sorted_ms.len() * row).div_ceil(TEXT_ROWS).max(1) - 1;
                let place: &mut char = &mut line[column(curve.sorted_ms[rank]).min(TEXT_COLUMNS - 1)];
                *place = if *place == ' ' { curve.mark } else { '*' };
            }
            let label: String =
                if row % 2 == 0 { format!("{} %", row * 100 / TEXT_ROWS) } else { String::new() };
            text += format!("{label:>6} |{}", String::from_iter(line)).trim_end();
            text.push('\n');
        }
        let (left, scale) =
            (format!("{least_ms:.1} ms"), if self.is_logarithmic() { "logarithmic" } else { "" });
        let right: String = format!("{most_ms:.1} ms");
        let between: usize = TEXT_COLUMNS.saturating_sub(left.len() + right.len());
        text + &format!("       +{}\n        {left}{scale:^between$}{right}\n", "-".repeat(TEXT_COLUMNS))
    }
}
