//! The frame of a plot as inline SVG.

use std::fmt::Write as _;

use super::super::latency::round_step;

/// The size of a plot, and the edges of the area inside its axes.
const SIZE: (f64, f64) = (480.0, 250.0);
pub(in crate::bench) const LEFT: f64 = 52.0;
pub(in crate::bench) const RIGHT: f64 = 462.0;
pub(in crate::bench) const TOP: f64 = 26.0;
pub(in crate::bench) const BOTTOM: f64 = 210.0;

/// A range of values, and where it lies in the picture.
#[derive(Clone, Copy)]
pub(in crate::bench) struct Axis {
    pub(in crate::bench) values: (f64, f64),
    pub(in crate::bench) pixels: (f64, f64),
}

impl Axis {
    pub(in crate::bench) fn at(self, value: f64) -> f64 {
        let part = (value - self.values.0) / (self.values.1 - self.values.0).max(f64::EPSILON);
        self.pixels.0 + part * (self.pixels.1 - self.pixels.0)
    }

    /// The logarithms of 1, 3, 10, 30 and so on, each with its value.
    fn decades(self) -> impl Iterator<Item = (f64, f64)> {
        let values = (0..9).flat_map(|power| [1.0, 3.0].map(|factor| factor * 10_f64.powi(power) / 100.0));
        values
            .map(|value| (value.log10(), value))
            .filter(move |(position, _)| (self.values.0..=self.values.1).contains(position))
    }

    /// About five round values, `least_step` or more apart.
    fn ticks(self, least_step: f64) -> impl Iterator<Item = f64> {
        let thousandths = |value: f64| (value * 1000.0).round() as u64;
        let step = round_step(thousandths(((self.values.1 - self.values.0) / 6.0).max(least_step)));
        let steps = thousandths(self.values.0).div_ceil(step)..=thousandths(self.values.1) / step;
        steps.map(move |index| (index * step) as f64 / 1000.0)
    }
}

/// Where the labels of an axis stand.
#[derive(Clone, Copy)]
pub(in crate::bench) enum Ticks {
    /// At round values, at least so far apart.
    Linear(f64),
    /// The axis has the logarithms of the values.
    Logarithmic,
}

/// A whole plot around its marks. The vertical axis comes with the least distance of its ticks.
pub(in crate::bench) fn plot(
    (title, x_label): (&str, &str),
    (x, x_ticks): (Axis, Ticks),
    (y, y_step): (Axis, f64),
    marks: &str,
) -> String {
    let (width, height) = SIZE;
    let mut svg = format!(
        "<svg viewBox=\"0 0 {width} {height}\" role=\"img\" aria-label=\"{title}\"><text x=\"{LEFT}\" y=\"14\">{title}</text>\
         <text x=\"{}\" y=\"{}\" text-anchor=\"middle\">{x_label}</text>",
        LEFT.midpoint(RIGHT),
        height - 5.0
    );
    for value in y.ticks(y_step) {
        let (at, left) = (y.at(value), LEFT - 6.0);
        let _ = write!(
            svg,
            "<path class=\"grid\" d=\"M{LEFT} {at:.1}H{RIGHT}\"/>\
             <text x=\"{left}\" y=\"{at:.1}\" dy=\"4\" text-anchor=\"end\">{value}</text>"
        );
    }
    let ticks: Vec<(f64, f64)> = match x_ticks {
        Ticks::Linear(step) => x.ticks(step).map(|value| (value, value)).collect(),
        Ticks::Logarithmic => x.decades().collect(),
    };
    for (position, value) in ticks {
        let at = x.at(position);
        let _ =
            write!(svg, "<text x=\"{at:.1}\" y=\"{BOTTOM}\" dy=\"16\" text-anchor=\"middle\">{value}</text>");
    }
    svg + marks + "</svg>"
}
