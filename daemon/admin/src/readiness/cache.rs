//! Keeps forecasts from one snapshot to the next. All of them may cost seconds in a large cluster.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ringbeat_control::LossForecast;
use ringbeat_policy::Status;
use ringbeat_policy::desired::{Desired, Moment};

use super::{Forecaster, MembershipFacts, StandbyFacts};

/// One snapshot begins no further forecast after this time. The next one goes on with the oldest.
const BUDGET: Duration = Duration::from_millis(300);
/// Forecasts that have taken longer than this are worth deferring.
const SLOW: Duration = Duration::from_millis(25);
/// A cluster that keeps changing gets new forecasts after this time all the same.
const DEFERRAL_MAX: Duration = Duration::from_secs(1);
/// Rules and failures depend on the time.
const AGE_MAX: Duration = Duration::from_secs(60);

/// The last forecast for each member.
#[derive(Debug, Default)]
pub struct ReadinessCache {
    inputs: (Desired, Status, StandbyFacts, MembershipFacts),
    changed: Option<Instant>,
    is_unlimited: bool,
    /// The next update may leave the forecasts as they are, because its readers only want to see a change soon.
    pub may_defer: bool,
    /// How long the last forecasts took.
    cost: Duration,
    deferred_since: Option<Instant>,
    forecasts: BTreeMap<String, (Instant, LossForecast)>,
}

impl ReadinessCache {
    /// One without a time budget, whose answers do not depend on the speed of the machine.
    pub fn unlimited() -> Self {
        Self { is_unlimited: true, ..Self::default() }
    }

    /// Whether the last update has left all forecasts as they were, although some were due.
    pub const fn has_deferred(&self) -> bool {
        self.deferred_since.is_some()
    }

    /// Whether the budget has left a forecast missing or out of date.
    pub fn is_behind(&self) -> bool {
        let made = |node: &str| self.forecasts.get(node).map(|(at, _)| *at);
        self.inputs.3.losses.iter().any(|loss| made(&loss.node) < self.changed)
    }

    /// The forecasts in the order of the members. One that the budget has never allowed for is missing.
    pub fn update(
        &mut self,
        desired: &Desired,
        status: &Status,
        facts: &StandbyFacts,
        membership: &MembershipFacts,
    ) -> Vec<LossForecast> {
        let began = Instant::now();
        let inputs =
            (desired.clone(), Status { now: Moment(0), ..status.clone() }, facts.clone(), membership.clone());
        if inputs != self.inputs {
            (self.inputs, self.changed) = (inputs, Some(began));
            self.forecasts.retain(|node, _| membership.losses.iter().any(|it| it.node == *node));
        }
        let made = |node: &str| self.forecasts.get(node).map(|(at, _)| *at);
        let mut due: Vec<_> = membership.losses.iter().map(|loss| (made(&loss.node), loss)).collect();
        due.retain(|(at, _)| *at < self.changed || at.is_none_or(|at| at.elapsed() > AGE_MAX));
        due.sort_by_key(|(at, _)| *at);
        let is_deferred: bool = self.may_defer
            && self.cost > SLOW
            && !due.is_empty()
            && self.deferred_since.get_or_insert(began).elapsed() < DEFERRAL_MAX;
        if is_deferred {
            due.clear();
        } else {
            self.deferred_since = None;
        }
        let forecaster = LazyCell::new(|| Forecaster::new(desired, status, facts, membership));
        for (_, loss) in due {
            self.forecasts.insert(loss.node.clone(), (Instant::now(), forecaster.forecast(loss)));
            self.cost = began.elapsed();
            if began.elapsed() > BUDGET && !self.is_unlimited {
                break;
            }
        }
        membership.losses.iter().filter_map(|loss| Some(self.forecasts.get(&loss.node)?.1.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use ringbeat_policy::scene::beginning;

    use super::*;
    use crate::readiness::QuorumAfterLoss;

    /// Updates for a status that differs by `quorate`, and returns whether the forecast is out of date then.
    fn is_behind_after(cache: &mut ReadinessCache, quorate: bool) -> bool {
        let loss = QuorumAfterLoss {
            node: "n1".to_owned(),
            quorate: true,
            majority: true,
            partner: None,
            breaks_tie: false,
        };
        let membership = MembershipFacts { losses: vec![loss], ..MembershipFacts::default() };
        let status = Status { quorate, ..beginning(["n1", "n2", "n3"]) };
        assert_eq!(
            cache.update(&Desired::default(), &status, &StandbyFacts::default(), &membership).len(),
            1
        );
        assert_eq!(cache.has_deferred(), cache.is_behind());
        cache.is_behind()
    }

    #[test]
    fn only_slow_forecasts_are_deferred_and_not_for_long() {
        let mut cache = ReadinessCache { may_defer: true, ..ReadinessCache::default() };
        assert!(!is_behind_after(&mut cache, true));
        cache.cost = 2 * SLOW;
        assert!(is_behind_after(&mut cache, false));
        cache.deferred_since = Some(Instant::now() - DEFERRAL_MAX);
        assert!(!is_behind_after(&mut cache, true));
        (cache.cost, cache.may_defer) = (2 * SLOW, false);
        assert!(!is_behind_after(&mut cache, false));
    }
}
