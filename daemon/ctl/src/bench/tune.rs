//! `ringbeat tune`: runs the usual timeouts beside the real heartbeats, counts its false alarms, and recommends one.

use std::fmt::Write as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::Args;
use ringbeat_admin::span::Span;
use ringbeat_config::{Profile, Timing};
use ringbeat_control::{TestTarget, TestTargetReport};
use serde::Serialize;

use super::session::{self, Selection, Skipped, TestPlan};
use super::{LiveFigures, refusal, to_ms};
use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::operation::catch_interrupts;
use crate::table::Column::{Left, Right};
use crate::table::{Cell, Screen, Table, Tone, one_line};
use crate::timeout_advice::{self, TimeoutAdvice};

/// The part of its probes that must have been sent on time; with fewer, false alarms go unseen.
const SENT_SHARE_MIN: f64 = 0.9;
/// The least time for each peer: two probes of the slowest timing.
const WATCH_MIN: Duration = Duration::from_secs(1);

const NOT_TESTED: &str = "not tested";
pub(crate) const NO_ANSWER: &str = "no answer";
pub(crate) const STOPPED_EARLY: &str = "stopped early";

/// The arguments of `ringbeat tune`.
#[derive(Debug, Args)]
pub(crate) struct TuneOptions {
    /// How long to watch, as in 30s, 10m or 12h; longer if a peer would get less than a second
    #[arg(long, value_name = "TIME", default_value = "60s")]
    duration: Span,
    /// Also test 1 ms and 5 ms on a slower link (5,400 probes/s per peer and link)
    #[arg(long)]
    all_profiles: bool,
    #[command(flatten)]
    selection: Selection,
}

/// The result, as `-o json` prints it.
#[derive(Debug, Serialize)]
struct TuneReport {
    node: String,
    /// For how long each peer was watched.
    seconds_per_peer: f64,
    /// The longest stall of this node.
    stall_max_ms: f64,
    /// The fastest profile that fits all links; none if none does.
    recommended: Option<Profile>,
    /// The same among all timeouts.
    recommended_timeout_ms: Option<f64>,
    /// The timeout to set, which is longer in a virtual machine.
    advised_timeout: Option<TimeoutAdvice>,
    has_guests: bool,
    /// All links together, the fastest profile first.
    profiles: Vec<ProfileResult>,
    /// The same with the timeouts between the profiles.
    timeouts: Vec<ProfileResult>,
    /// Ctrl-C has ended it early.
    interrupted: bool,
    links: Vec<LinkAdvice>,
    skipped: Vec<Skipped>,
}

#[derive(Debug, Serialize)]
struct LinkAdvice {
    link: u8,
    interface: String,
    configured: String,
    configured_timeout_ms: f64,
    recommended: Option<Profile>,
    recommended_timeout_ms: Option<f64>,
    profiles: Vec<ProfileResult>,
    timeouts: Vec<ProfileResult>,
}

/// One timing with one peer, and for how long it ran.
type Watched = (TestTarget, TestTargetReport, Duration);

/// How one timing did.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
struct ProfileResult {
    #[serde(skip)]
    timing: Timing,
    /// None between the profiles.
    profile: Option<Profile>,
    timeout_ms: f64,
    /// Timeouts of a peer on one link.
    link_alarms: u64,
    /// Timeouts of a peer on all its links at once. Each would have caused a failover.
    node_alarms: u64,
    /// Stalls of this node that lasted a whole timeout. Its peers may have lost it then.
    stalls: u64,
    silence_max_ms: f64,
    probes_due: u64,
    probes_sent: u64,
    probes_answered: u64,
    /// Why the profile does not fit; none if it does.
    objection: Option<&'static str>,
}

pub(crate) fn run(cluster: &Cluster<'_>, options: &TuneOptions) -> Result<Exit, Failure> {
    if options.duration.0 < WATCH_MIN {
        return Err(refusal(
            "the duration is too short to watch a peer for a second",
            "give --duration 1s or more",
        ));
    }
    let mut plan = TestPlan::new(cluster, &options.selection)?;
    plan.begin_after_own_id();
    let is_interrupted = catch_interrupts()?;
    let timings: Vec<Timing> = Timing::steps().collect();
    let mut watched: Vec<Watched> = watch(cluster, options, &mut plan, &timings, &is_interrupted)?;
    plan.skipped.dedup();
    watched.retain(|(target, ..)| !plan.skipped.iter().any(|it| it.peer == target.peer && it.link.is_none()));
    if watched.is_empty() {
        return Err(plan.nothing_tested());
    }
    let report = TuneReport::new(plan, &timings, &watched, is_interrupted.load(Ordering::Relaxed));
    cluster.output.value(&report, text)?;
    Ok(if report.skipped.is_empty() && report.recommended.is_some() { Exit::Fine } else { Exit::NotAsWanted })
}

fn watch(
    cluster: &Cluster<'_>,
    options: &TuneOptions,
    plan: &mut TestPlan,
    timings: &[Timing],
    is_interrupted: &AtomicBool,
) -> Result<Vec<Watched>, Failure> {
    let wanted: Vec<Option<Timing>> = timings.iter().copied().map(Some).collect();
    let batches =
        plan.batches(&wanted, |link, timing| options.all_profiles || is_near(link.interval_us, timing));
    let turns = batches.len().max(1) as u32;
    let each = WATCH_MIN.max(options.duration.0 / turns);
    let (live, begin) = (LiveFigures::new(), Instant::now());
    let mut watched: Vec<Watched> = Vec::new();
    for batch in batches {
        if is_interrupted.load(Ordering::Relaxed) {
            plan.skip_interrupted(&batch);
            continue;
        }
        let (mut since, mut length): (Option<Instant>, Duration) = (None, Duration::ZERO);
        let results = session::run(cluster, &batch, 0, |results| {
            length = since.get_or_insert_with(Instant::now).elapsed().min(each);
            let so_far = watched.iter().map(|(_, result, _)| result).chain(results);
            live.show(begin.elapsed().as_secs_f64() / (each * turns).as_secs_f64(), figures(so_far));
            length >= each || is_interrupted.load(Ordering::Relaxed) && length >= WATCH_MIN
        })?;
        for (target, result) in batch.into_iter().zip(results) {
            match result.skipped.clone().filter(|_| !result.is_backed_off) {
                Some(reason) => plan.skipped.push(Skipped { peer: target.peer, link: None, reason }),
                None => watched.push((target, result, length)),
            }
        }
    }
    Ok(watched)
}

/// The live line.
fn figures<'a>(results: impl Iterator<Item = &'a TestTargetReport> + Clone) -> String {
    let links = results.flat_map(|result| &result.links);
    let stall_ms: f64 = to_ms(links.clone().map(|link| link.stall_max_ns).max().unwrap_or(0));
    let alarms: String = match links.filter(|link| link.false_alarms != 0).map(|link| link.deadline_us).max()
    {
        Some(timeout_us) => format!("false alarms up to a timeout of {} ms", to_ms(timeout_us * 1000)),
        None => "no false alarm".to_owned(),
    };
    format!("{alarms}, longest stall {stall_ms:.1} ms")
}

/// Whether a timing is `lan` or slower, or at most one profile faster than a link's interval. A slow link may have no room for
/// more probes.
fn is_near(interval_us: u64, timing: Timing) -> bool {
    let is_between = |profile: &Profile| {
        timing.interval_us < profile.interval_us() && u64::from(profile.interval_us()) < interval_us
    };
    timing.interval_us >= Profile::Lan.interval_us() || !Profile::ALL.iter().any(is_between)
}

fn only_profiles(results: &[ProfileResult]) -> Vec<ProfileResult> {
    results.iter().filter(|result| result.profile.is_some()).copied().collect()
}

impl TuneReport {
    fn new(plan: TestPlan, timings: &[Timing], watched: &[Watched], interrupted: bool) -> Self {
        let results = |link: Option<u8>| -> Vec<ProfileResult> {
            timings.iter().map(|timing| ProfileResult::new(*timing, link, watched)).collect()
        };
        let is_watched = |id| watched.iter().any(|(target, ..)| target.links.contains(&id));
        let links = plan.links.iter().filter(|link| is_watched(link.id)).map(|link| {
            let timeouts: Vec<ProfileResult> = results(Some(link.id));
            let profiles: Vec<ProfileResult> = only_profiles(&timeouts);
            LinkAdvice {
                link: link.id,
                interface: link.interface.clone(),
                configured: link.profile.clone(),
                configured_timeout_ms: to_ms(link.deadline_us * 1000),
                recommended: recommend(&profiles).and_then(Timing::profile),
                recommended_timeout_ms: recommend(&timeouts).map(Timing::timeout_ms),
                profiles,
                timeouts,
            }
        });
        let stalls = watched.iter().flat_map(|(_, result, _)| &result.links).map(|link| link.stall_max_ns);
        let (links, mut timeouts) = (links.collect::<Vec<_>>(), results(None));
        for (index, all) in timeouts.iter_mut().enumerate() {
            let is_partial = links.iter().any(|link| link.timeouts[index].probes_due == 0);
            all.objection = all.objection.or(is_partial.then_some(NOT_TESTED));
        }
        let profiles: Vec<ProfileResult> = only_profiles(&timeouts);
        let has_guests: bool = timeout_advice::has_guests(&plan.links);
        Self {
            advised_timeout: recommend(&timeouts).map(|it| TimeoutAdvice::new(it, has_guests, &plan.links)),
            has_guests,
            node: plan.node,
            seconds_per_peer: watched
                .iter()
                .map(|(.., length)| *length)
                .min()
                .unwrap_or_default()
                .as_secs_f64(),
            stall_max_ms: to_ms(stalls.max().unwrap_or(0)),
            recommended: recommend(&profiles).and_then(Timing::profile),
            recommended_timeout_ms: recommend(&timeouts).map(Timing::timeout_ms),
            profiles,
            timeouts,
            interrupted,
            links,
            skipped: plan.skipped,
        }
    }
}

impl ProfileResult {
    /// Sums up one link, or all of them.
    fn new(timing: Timing, only: Option<u8>, watched: &[Watched]) -> Self {
        let (mut sum, name) = (Self::empty(timing), Some(timing.to_string()));
        for (target, result, each) in watched.iter().filter(|(target, ..)| target.profile == name) {
            let links =
                target.links.iter().zip(&result.links).filter(|(id, _)| only.is_none_or(|only| only == **id));
            let mut stalls = None;
            for (_, link) in links {
                sum.link_alarms += link.false_alarms;
                sum.silence_max_ms = sum.silence_max_ms.max(to_ms(link.silence_max_ns));
                sum.probes_due += (each.as_micros() as u64 / link.interval_us.max(1)).saturating_sub(1);
                sum.probes_sent += link.sent;
                sum.probes_answered += link.answered;
                // A link that never answered has raised no alarm either.
                sum.objection = sum.objection.or((link.answered == 0).then_some(NO_ANSWER));
                sum.objection = sum.objection.or(result.is_backed_off.then_some(STOPPED_EARLY));
                stalls = stalls.max(Some(link.stalls));
            }
            // Peers that are watched at the same time see the same stalls.
            sum.stalls = sum.stalls.max(stalls.unwrap_or(0));
            sum.node_alarms += stalls.map_or(0, |_| result.false_alarms);
        }
        Self { objection: sum.objection.or_else(|| sum.judge()), ..sum }
    }

    fn empty(timing: Timing) -> Self {
        Self {
            timing,
            profile: timing.profile(),
            timeout_ms: timing.timeout_ms(),
            link_alarms: 0,
            node_alarms: 0,
            stalls: 0,
            silence_max_ms: 0.0,
            probes_due: 0,
            probes_sent: 0,
            probes_answered: 0,
            objection: None,
        }
    }

    fn judge(&self) -> Option<&'static str> {
        if self.probes_due == 0 {
            Some(NOT_TESTED)
        } else if self.link_alarms != 0 {
            Some("false alarms")
        } else if self.stalls != 0 {
            Some("machine stalls")
        } else if (self.probes_sent as f64) < self.probes_due as f64 * SENT_SHARE_MIN {
            Some("CPU too busy")
        } else {
            (!timeout_advice::leaves_margin(self.silence_max_ms, self.timeout_ms)).then_some("no margin")
        }
    }
}

/// The fastest timing that fits, and after which all slower ones do: a fast one may have been lucky.
fn recommend(profiles: &[ProfileResult]) -> Option<Timing> {
    profiles.iter().rev().take_while(|it| it.objection.is_none()).last().map(|it| it.timing)
}

fn text(report: &TuneReport, screen: Screen) -> String {
    let counts = ["LINK ALARMS", "NODE ALARMS", "STALLS", "MAX SILENCE"].map(Right);
    let mut table =
        Table::new([Right("TIMEOUT"), Left("PROFILE")].into_iter().chain(counts).chain([Left("RESULT")]));
    for it in report.timeouts.iter().filter(|it| it.probes_due != 0) {
        let counts = [it.link_alarms, it.node_alarms, it.stalls].map(|count| Cell::from(count.to_string()));
        let result = it.objection.map_or(Cell::toned("fits", Tone::Good), |why| Cell::toned(why, Tone::Bad));
        let head = [format!("{} ms", it.timeout_ms).into(), Cell::maybe(it.profile.map(Profile::name))];
        table.push(
            head.into_iter().chain(counts).chain([format!("{:.2} ms", it.silence_max_ms).into(), result]),
        );
    }
    let mut links = Table::new([Left("LINK"), Left("INTERFACE"), Right("CONFIGURED"), Right("RECOMMENDED")]);
    for link in &report.links {
        let recommended = link.recommended_timeout_ms.map_or("none".to_owned(), |ms| format!("{ms} ms"));
        let configured: String = format!("{} ms", link.configured_timeout_ms);
        links.push([&link.link.to_string(), &link.interface, &configured, &recommended].map(Cell::from));
    }
    let mut text = format!(
        "{} watched each peer for {:.0} s. Its longest stall was {:.2} ms.\n\n{}\n{}\n",
        one_line(&report.node),
        report.seconds_per_peer,
        report.stall_max_ms,
        table.render(screen),
        links.render(screen)
    );
    if report.profiles.iter().any(|it| it.objection == Some(NOT_TESTED)) {
        text.push_str("Shorter timeouts were not tested on every link; --all-profiles tests them.\n");
    }
    for skipped in &report.skipped {
        let _ = writeln!(text, "{}", skipped.line());
    }
    if report.interrupted {
        text.push_str("Interrupted: these are the results so far.\n");
    }
    text + &match report.advised_timeout {
        Some(advice) => {
            advice.text() + "First run this on every node under peak load, and take the longest timeout.\n"
        }
        None => "No timeout fits. Check the links for loss with `ringbeat link`.\n".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_next_faster_profile_is_near() {
        let near = |interval_us| Profile::ALL.map(|profile| is_near(interval_us, profile.into()));
        assert_eq!(near(400_000), [false, false, true, true, true]);
        assert_eq!(near(100_000), [false, false, true, true, true]);
        assert_eq!(near(5000), [false, true, true, true, true]);
        assert_eq!(near(1000), [true; 5]);
    }

    #[test]
    fn a_profile_needs_no_alarm_no_stall_all_probes_and_a_margin() {
        let calm = ProfileResult {
            silence_max_ms: 6.0,
            probes_due: 100,
            probes_sent: 99,
            ..ProfileResult::empty(Profile::Lan.into())
        };
        assert_eq!(calm.judge(), None);
        assert_eq!(ProfileResult { link_alarms: 1, ..calm }.judge(), Some("false alarms"));
        assert_eq!(ProfileResult { stalls: 1, ..calm }.judge(), Some("machine stalls"));
        assert_eq!(ProfileResult { probes_sent: 50, ..calm }.judge(), Some("CPU too busy"));
        assert_eq!(ProfileResult { silence_max_ms: 16.0, ..calm }.judge(), Some("no margin"));
    }

    #[test]
    fn a_lucky_fast_profile_is_not_recommended() {
        let failing = |failing: &[Profile]| {
            let result = |it: Profile| ProfileResult {
                objection: failing.contains(&it).then_some(""),
                ..ProfileResult::empty(it.into())
            };
            let tested = [Profile::Metal, Profile::Fast, Profile::Lan, Profile::Wan];
            recommend(&tested.map(result)).and_then(Timing::profile)
        };
        assert_eq!(failing(&[]), Some(Profile::Metal));
        assert_eq!(failing(&[Profile::Fast]), Some(Profile::Lan));
        assert_eq!(failing(&[Profile::Wan]), None);
    }
}
