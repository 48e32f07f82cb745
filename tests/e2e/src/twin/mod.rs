//! The twin test: the same story is played with Pacemaker and with Ringbeat, and each step must have the same outcome.
//!
//! Pacemaker plays first, and its outcomes are stored with the story. So a replay needs only Ringbeat.

mod cib;
mod cluster;
mod commands;
mod daemons;
mod floating_ip;
mod generator;
mod history;
mod intended;
mod layout;
mod play;
mod story;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};

use self::story::Story;
use crate::{Ctx, Skip, Test, frame::in_parallel};

/// Stories that run at once. They mostly wait.
const JOBS: u8 = 12;
const FIRST_SEED: u64 = 5000;
const NEW_STORIES: u64 = 24;

/// The replay needs no Pacemaker. It is in the tier of the packages because of its time.
pub(super) const TESTS: &[Test] = &[
    Test {
        name: "twin/recorded_stories",
        needs: crate::PACKAGES_ALONE,
        timeout: Duration::from_secs(400),
        run: recorded_stories,
    },
    Test {
        name: "twin/new_stories",
        needs: crate::SWEEP,
        timeout: Duration::from_secs(1800),
        run: new_stories,
    },
];

fn recorded_stories(ctx: &mut Ctx) -> Result<()> {
    let files = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../twin"))?;
    Runner::new(ctx.name("twin"), JOBS)?.replay(files.flatten().map(|it| it.path()).collect())
}

/// `RINGBEAT_SEED` is the first seed.
fn new_stories(ctx: &mut Ctx) -> Result<()> {
    ensure!(
        ringbeat_lab::pacemaker::is_installed(),
        Skip("Pacemaker is missing: `cargo xtask setup`".into())
    );
    let seed =
        std::env::var("RINGBEAT_SEED").map_or(Ok(FIRST_SEED), |it| it.parse()).context("RINGBEAT_SEED")?;
    let runner = Runner::new(ctx.name("twin"), JOBS)?;
    runner.replay(runner.generate(&ringbeat_lab::lab::root().with_file_name("twin"), seed, NEW_STORIES)?)
}

/// Arguments of `twin`.
#[derive(Debug, clap::Args)]
pub(crate) struct TwinArgs {
    #[command(subcommand)]
    command: TwinCommand,
    /// Number of stories that run at once
    #[arg(long, global = true, default_value_t = JOBS, value_parser = clap::value_parser!(u8).range(1..))]
    jobs: u8,
}

#[derive(Debug, clap::Subcommand)]
enum TwinCommand {
    /// Play COUNT random stories with Pacemaker, and store each as DIRECTORY/SEED.toml
    Generate { directory: PathBuf, first_seed: u64, count: u64 },
    /// Play stored stories with Pacemaker, and replace their outcomes
    Record { files: Vec<PathBuf> },
    /// Play stored stories with Ringbeat, and show the differences
    Replay { files: Vec<PathBuf> },
    /// Remove steps and resources from a story while its first difference remains
    Shrink { file: PathBuf, result: PathBuf },
}

/// Runs `ringbeat-lab twin`.
pub(crate) fn run_twin(args: TwinArgs) -> Result<()> {
    let runner = Runner::new(format!("twin.{}", std::process::id()), args.jobs)?;
    match args.command {
        TwinCommand::Generate { directory, first_seed, count } => {
            runner.generate(&directory, first_seed, count).map(drop)
        }
        TwinCommand::Record { files } => runner.record(files),
        TwinCommand::Replay { files } => runner.replay(files),
        TwinCommand::Shrink { file, result } => runner.shrink(&file)?.write(&result),
    }
}

/// Plays several stories at once.
struct Runner {
    /// Begins the name of each lab.
    prefix: String,
    jobs: usize,
}

impl Runner {
    fn new(prefix: String, jobs: u8) -> Result<Self> {
        cluster::install_agent()?;
        Ok(Self { prefix, jobs: jobs.into() })
    }

    fn lab(&self, file: &Path) -> String {
        format!("{}.{}", self.prefix, file.file_stem().unwrap_or_default().display())
    }

    fn generate(&self, directory: &Path, first_seed: u64, count: u64) -> Result<Vec<PathBuf>> {
        fs::create_dir_all(directory)?;
        in_parallel(self.jobs, (first_seed..first_seed + count).collect(), |seed| {
            let file = directory.join(format!("{seed}.toml"));
            play::generate(&self.lab(&file), seed).with_context(|| format!("seed {seed}"))?.write(&file)?;
            Ok(file)
        })
    }

    fn record(&self, files: Vec<PathBuf>) -> Result<()> {
        let record = |file: PathBuf| play::record(&self.lab(&file), &Story::read(&file)?)?.write(&file);
        in_parallel(self.jobs, files, record).map(drop)
    }

    fn replay(&self, files: Vec<PathBuf>) -> Result<()> {
        ensure!(!files.is_empty(), "there is no story to replay");
        let results = in_parallel(self.jobs, files, |file| {
            let story = Story::read(&file)?;
            let result =
                play::replay(&self.lab(&file), &story).with_context(|| file.display().to_string())?;
            if !result.differences.is_empty() {
                println!("{} differs:\n{}", file.display(), result.describe(&story));
            }
            Ok(result)
        })?;
        let mut intended = BTreeMap::<intended::Intended, usize>::new();
        results.iter().flat_map(|it| &it.intended).for_each(|it| *intended.entry(*it).or_default() += 1);
        let steps: usize = results.iter().map(|it| it.steps).sum();
        println!("{steps} steps of {} stories compared; intended differences: {intended:?}", results.len());
        let differences: usize = results.iter().map(|it| it.differences.len()).sum();
        ensure!(differences == 0, "{differences} steps differ from Pacemaker");
        Ok(())
    }

    fn shrink(&self, file: &Path) -> Result<Story> {
        let first = play::cut_at_difference(&self.lab(file), &Story::read(file)?)?;
        let mut story = first.context("the story has no difference")?;
        'shorter: loop {
            println!("{} steps, {} setup lines", story.steps.len(), story.setup.len());
            for batch in play::reductions(&story).chunks(self.jobs) {
                // A story that cannot be played any more is no reduction.
                let tried = in_parallel(self.jobs, batch.iter().enumerate().collect(), |(number, story)| {
                    let cut = play::cut_at_difference(&format!("{}.{number}", self.prefix), story);
                    Ok(cut.ok().flatten().filter(|it| it.steps.len() == story.steps.len()))
                })?;
                if let Some(best) =
                    tried.into_iter().flatten().min_by_key(|it| (it.steps.len(), it.setup.len()))
                {
                    story = best;
                    continue 'shorter;
                }
            }
            return Ok(story);
        }
    }
}
