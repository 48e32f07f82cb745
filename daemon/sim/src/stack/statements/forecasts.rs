//! A forecast is true: if readiness says that a node's failure is survived, then it is, in about the time given.

use std::collections::BTreeMap;

use ringbeat_cluster::membership::choice::bits;
use ringbeat_control::{LossForecast, LossOutcome};
use ringbeat_policy::FENCE_TURN_MS;
use ringbeat_policy::desired::{OperationPhase, Resource};

use super::IncidentHistory;
use super::causes::TrueCause;
use super::incidents::{Incident, IncidentKind};
use crate::stack::readiness::last_takeover_ms;
use crate::world::plan::MS;

/// A forecast leaves out the run time of agents, and of the calls of a fence device.
const AGENTS_MS: u64 = 600;
const DEVICE_MS: u64 = 900;
const STEP_MS: u64 = 100;
const WATCH_MS: u64 = 6000;
/// With a crash loop on the way.
const DELAYED_MS: u64 = 18_000;

impl IncidentHistory {
    /// Asks every node, and then has one crash.
    pub(super) fn judge_forecast(&mut self) {
        let desired = self.desired();
        let served: Vec<&Resource> =
            desired.resources.iter().filter(|resource| self.world.serving(resource) != 0).collect();
        // Holders are drawn more often.
        let candidates: Vec<u8> = served
            .iter()
            .flat_map(|resource| bits(self.world.serving(resource)))
            .chain(0..self.world.plan.nodes)
            .collect();
        let lost: u8 = candidates[self.dice.index(candidates.len())];
        let mut forecasts: Vec<LossForecast> = Vec::new();
        for slot in bits(self.quorate()) {
            forecasts.extend(
                self.world
                    .mon(slot)
                    .readiness
                    .into_iter()
                    .filter(|forecast| forecast.ready && forecast.node == format!("n{lost}")),
            );
        }
        if forecasts.is_empty() {
            return;
        }
        self.begin(Incident { kind: IncidentKind::Crash, slot: lost });
        let usual_ms: u64 =
            if forecasts.iter().any(|forecast| forecast.delay.is_some()) { DELAYED_MS } else { WATCH_MS };
        let takes_turn = forecasts.iter().any(|forecast| last_takeover_ms(forecast) >= FENCE_TURN_MS);
        let watch_ms = usual_ms + if takes_turn { FENCE_TURN_MS } else { 0 };
        let mut down_until_ms: BTreeMap<&String, u64> = BTreeMap::new();
        for passed_ms in (STEP_MS..=watch_ms).step_by(STEP_MS as usize) {
            self.world.run_for_statements(STEP_MS * MS);
            down_until_ms.extend(
                served
                    .iter()
                    .filter(|resource| self.world.serving(resource) == 0)
                    .map(|resource| (&resource.name, passed_ms)),
            );
        }
        for (name, down_ms) in down_until_ms {
            for forecast in &forecasts {
                let outcome: Option<&LossOutcome> = forecast
                    .effects
                    .iter()
                    .find(|effect| effect.resources.contains(name))
                    .map(|effect| &effect.outcome);
                let limit_ms: u64 = match outcome {
                    _ if forecast.delay.is_some() => watch_ms,
                    Some(LossOutcome::Takeover { after_ms, fenced, .. }) => {
                        after_ms + AGENTS_MS + u64::from(*fenced) * DEVICE_MS
                    }
                    _ => AGENTS_MS,
                };
                if down_ms > limit_ms || down_ms == watch_ms {
                    return self.refute(
                        "forecast_is_true",
                        format!("without n{lost}, {name} is down after {down_ms} ms; foretold: {outcome:?}"),
                    );
                }
            }
        }
    }

    /// A drill that passes is a forecast, too.
    pub(super) fn judge_drill(&mut self) {
        let Some(TrueCause::Incident(Incident { kind: IncidentKind::Drill, slot })) =
            self.causes.last().copied()
        else {
            return;
        };
        let is_first: bool = self.causes.iter().filter(|cause| matches!(cause, TrueCause::Incident(incident) if incident.kind == IncidentKind::Drill)).count() == 1;
        let has_passed: bool = self.world.facts.operations.iter().any(|operation| {
            operation.is_drill()
                && operation.phase == OperationPhase::Done
                && operation.running.contains("app")
        });
        let is_unfit: bool = [IncidentKind::TakenPort, IncidentKind::FamilyOff]
            .into_iter()
            .any(|kind| self.standing.contains(&Incident { kind, slot }));
        if is_first && has_passed && is_unfit {
            self.refute("forecast_is_true", format!("the drill has passed on n{slot}, which cannot serve"));
        }
    }
}
