//! `ringbeat-lab bench commands` in its smallest form.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::lab::program;
use serde_json::Value;

use crate::{ALL, Ctx, TIMEOUT, Test};

pub(super) const TESTS: &[Test] =
    &[Test { name: "bench/commands", needs: ALL, timeout: TIMEOUT.saturating_mul(4), run: measures }];

fn measures(ctx: &mut Ctx) -> Result<()> {
    let line: &str =
        "bench commands --nodes 4 --resources 6 --shapes clones --runs 1 --seconds 1 --cold -o json";
    let mut command = Command::new(program("ringbeat-lab")?);
    let output = command.args(line.split(' ')).args(["--name", &ctx.name("commands")]).output()?;
    let progress = String::from_utf8_lossy(&output.stderr);
    progress.lines().for_each(|line| ctx.step(line));
    ensure!(output.status.success(), "{}: {progress}", output.status);

    let result: Value = serde_json::from_slice(&output.stdout)?;
    ensure!(result["machine"].is_object(), "the machine is not described: {result}");
    let steps: &Vec<Value> = result["clusters"][0]["steps"].as_array().context("no steps")?;
    for (name, field) in [
        ("config apply --wait, all new", "wall_ms"),
        ("config apply --wait, all new", "command_cpu_ms"),
        ("config apply --wait, all new", "daemons_cpu_ms"),
        ("top on a terminal, per second", "command_cpu_ms"),
        ("failover of two: new view to the service", "wall_ms"),
        ("node standby --wait, a full node", "wall_ms"),
    ] {
        let step: &Value = steps.iter().find(|step| step["step"] == name).context(name)?;
        ensure!(step[field].as_f64() > Some(0.0), "{field} was not measured: {step}");
    }
    Ok(())
}
