//! Records a story with Pacemaker, replays it with Ringbeat, and shrinks a difference.

use std::fmt::Write as _;

use anyhow::{Context as _, Result};

use super::{
    cluster::Cluster,
    daemons::Manager,
    generator::Generator,
    history::History,
    intended::{self, Intended},
    story::{Outcome, Step, Story, words},
};

/// The story of a seed. It ends before a step that Pacemaker does not finish.
pub(super) fn generate(lab: &str, seed: u64) -> Result<Story> {
    let (mut generator, mut story) = Generator::new(seed);
    story.steps = Cluster::with(Manager::Pacemaker, lab, &story, |cluster| {
        let (mut steps, mut last) = (Vec::new(), Outcome::default());
        while let Some(action) = generator.next(&last, &cluster.online()) {
            match cluster.play(&action) {
                Ok(outcome) => last = outcome,
                Err(error) => {
                    println!("seed {seed} ends early: Pacemaker, `{action}`: {error:#}");
                    break;
                }
            }
            steps.push(Step { action, outcome: last.clone() });
        }
        Ok(steps)
    })?;
    Ok(story)
}

/// The same steps with Pacemaker's present outcomes.
pub(super) fn record(lab: &str, story: &Story) -> Result<Story> {
    Cluster::with(Manager::Pacemaker, lab, story, |cluster| {
        let mut story = story.clone();
        for step in &mut story.steps {
            step.outcome = cluster.play(&step.action).with_context(|| format!("`{}`", step.action))?;
        }
        Ok(story)
    })
}

#[derive(Debug, Default)]
pub(super) struct Comparison {
    /// The steps that were compared. A story ends where the two clusters come to differ.
    pub(super) steps: usize,
    pub(super) intended: Vec<Intended>,
    /// The index of each step with another difference, and Ringbeat's outcome.
    pub(super) differences: Vec<(usize, String)>,
}

impl Comparison {
    /// The story up to its last difference, with both outcomes.
    pub(super) fn describe(&self, story: &Story) -> String {
        let mut text = format!("  {} nodes; {}\n", story.nodes, story.setup.join("; "));
        let length = self.differences.last().map_or(0, |it| it.0 + 1);
        for (index, step) in story.steps[..length].iter().enumerate() {
            _ = writeln!(text, "  {index:2} {}: {}", step.action, step.outcome);
            if let Some((_, ours)) = self.differences.iter().find(|it| it.0 == index) {
                _ = writeln!(text, "     but Ringbeat: {ours}");
            }
        }
        text
    }
}

pub(super) fn replay(lab: &str, story: &Story) -> Result<Comparison> {
    Cluster::with(Manager::Ringbeat, lab, story, |cluster| {
        let mut result = Comparison::default();
        for (index, step) in story.steps.iter().enumerate() {
            result.steps += 1;
            let history = History::new(story, index);
            let ours = play_aligned(cluster, &history, step, &mut result.intended);
            match &ours {
                Ok(ours) if *ours == step.outcome => {}
                Ok(ours) => match intended::explain(&history, &step.outcome, ours) {
                    Some(found) => result.intended.extend(found),
                    None => result.differences.push((index, ours.to_string())),
                },
                Err(error) => result.differences.push((index, format!("{error:#}"))),
            }
            let is_refused = result.intended.contains(&Intended::UnfencedPeer);
            if is_refused || !ours.is_ok_and(|it| it.has_same_state(&step.outcome)) {
                break;
            }
        }
        Ok(result)
    })
}

/// Plays a step, and makes up by commands for the intended differences that would otherwise end the story.
fn play_aligned(
    cluster: &Cluster,
    history: &History<'_>,
    step: &Step,
    used: &mut Vec<Intended>,
) -> Result<Outcome> {
    if let Some((difference, command)) = intended::preparation(history) {
        used.push(difference);
        cluster.act(&words(&command))?;
    }
    let mut ours = cluster.play(&step.action)?;
    if let Some(node) = intended::idle_node(history, &step.outcome, &ours) {
        used.push(Intended::IdleNode);
        ours.fenced.extend(cluster.play(&format!("fence {node}"))?.fenced);
    }
    if let Some(running) = intended::address_without_daemon(history, &step.outcome, &ours) {
        used.push(Intended::AddressNeedsDaemon);
        ours.running = running;
    }
    Ok(ours)
}

/// The story up to its first difference, if it has one.
pub(super) fn cut_at_difference(lab: &str, story: &Story) -> Result<Option<Story>> {
    let mut story = record(lab, story)?;
    let Some((index, _)) = replay(lab, &story)?.differences.into_iter().next() else { return Ok(None) };
    story.steps.truncate(index + 1);
    Ok(Some(story))
}

/// Shorter stories with the same last step, the shortest first. Location scores stay, because ties would be differences too.
pub(super) fn reductions(story: &Story) -> Vec<Story> {
    let (mut all, inner) = (Vec::new(), story.steps.len().saturating_sub(2));
    for length in std::iter::successors(Some(inner), |it| Some(it / 2)).take_while(|it| *it > 0) {
        for first in (1..=inner + 1 - length).step_by(length) {
            let mut shorter = story.clone();
            shorter.steps.drain(first..first + length);
            all.push(shorter);
        }
    }
    let is_unused = |name: &str| !story.steps.iter().any(|step| words(&step.action).contains(&name));
    let mut members = Vec::new();
    for line in &story.setup {
        let names = match words(line)[..] {
            ["resource", name, ..] => {
                members.push(name);
                continue;
            }
            ["scores", name, ..] => [std::mem::take(&mut members), vec![name]].concat(),
            ["colocation" | "order", name, ..] => vec![name],
            _ => continue,
        };
        if names.iter().all(|it| is_unused(it)) {
            let mut shorter = story.clone();
            shorter.setup.retain(|line| !words(line).iter().any(|word| names.contains(word)));
            all.push(shorter);
        }
    }
    all
}
