//! The text of `bench commands`: a table for each shape, with a column for each size.

use std::fmt::Write as _;

use super::ClusterReport;
use super::stopwatch::Measurement;

/// Less CPU time than this is mostly noise, and gets no ratio. In ms.
const CPU_MIN_MS: f64 = 2.0;

fn figure(ms: Option<f64>) -> String {
    match ms {
        None => "-".to_owned(),
        Some(ms) if ms < 9.95 => format!("{ms:.1}"),
        Some(ms) => format!("{ms:.0}"),
    }
}

pub(super) fn cell(step: &Measurement) -> String {
    [step.wall_ms, step.command_cpu_ms, step.daemons_cpu_ms].map(figure).join(" / ")
}

/// How many times as much CPU time the larger cluster needs; or wall time, for a step that has only that.
fn growth(small: &Measurement, large: &Measurement) -> Option<f64> {
    let cost = |step: &Measurement| match step.daemons_cpu_ms {
        Some(ms) => Some(ms + step.command_cpu_ms.unwrap_or(0.0)).filter(|ms| *ms >= CPU_MIN_MS),
        None => step.wall_ms.filter(|ms| *ms > 0.0),
    };
    Some(cost(large)? / cost(small)?)
}

pub(super) fn text(clusters: &[ClusterReport]) -> String {
    let mut text: String = "Times in ms: wall / CPU of the command / CPU of all daemons. Growth is from the first size to the last.\n".to_owned();
    for sizes in clusters.chunk_by(|one, other| one.shape == other.shape) {
        let (first, last) = (&sizes[0], &sizes[sizes.len() - 1]);
        let heads: String =
            sizes.iter().map(|size| format!("{:>24}", format!("{} instances", size.resources))).collect();
        _ = writeln!(text, "\n{:44}{heads}{:>8}", first.shape.to_string(), "growth");
        for (row, step) in first.steps.iter().enumerate() {
            let cells: String = sizes.iter().map(|size| format!("{:>24}", cell(&size.steps[row]))).collect();
            let ratio: Option<f64> = growth(step, &last.steps[row]).filter(|_| sizes.len() > 1);
            _ = writeln!(text, "{:44}{cells}{:>8}", step.step, figure(ratio));
        }
    }
    text + "\n"
}

#[cfg(test)]
mod tests {
    use super::super::Shape;
    use super::*;

    #[test]
    fn growth_is_that_of_the_cpu_time_or_else_of_the_wall_time() {
        let cluster = |resources: u16, cpu_ms: f64, wall_ms: f64| ClusterReport {
            shape: Shape::Pairs,
            resources,
            steps: vec![
                Measurement {
                    step: "apply".to_owned(),
                    wall_ms: Some(50.0),
                    command_cpu_ms: Some(4.0),
                    daemons_cpu_ms: Some(cpu_ms),
                },
                Measurement { step: "failover".to_owned(), wall_ms: Some(wall_ms), ..Measurement::default() },
            ],
        };
        let table: String = text(&[cluster(10, 6.0, 2.0), cluster(100, 196.0, 5.0)]);
        let rows: Vec<String> =
            table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        assert_eq!(
            rows[2..5],
            [
                "pairs 10 instances 100 instances growth",
                "apply 50 / 4.0 / 6.0 50 / 4.0 / 196 20",
                "failover 2.0 / - / - 5.0 / - / - 2.5",
            ]
        );
    }
}
