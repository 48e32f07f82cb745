//! Whether a service that runs is well: its check is asked again and again, for a process may live and serve nobody.
//!
//! One look that fails is no illness: the service may be busy, and this process may have been held up itself. So it takes two
//! at least, and all that there were in a time that somebody has set. One look that succeeds, and it is well again. Deliberately not
//! here: what follows.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::Service;
use super::keeper::CGROUP;
use super::look::{FROZEN, look, look_at_ports};
use crate::freeze::FREEZE_POLL;
use crate::home::Home;
use crate::order::Code;
use crate::port_watch::next_round;

/// The check of a restarted service is repeated at least this often until its first success.
const RECOVERY_INTERVAL: Duration = Duration::from_millis(100);

/// What is known of one life of a service.
#[derive(Debug)]
pub(super) struct Health {
    /// Until when it may take to answer for the first time; none: it has answered.
    ready_by: Option<Instant>,
    /// When the first look began of those that failed in a row, and how many there were.
    failing: Option<(Instant, u32)>,
    /// That it is ill was said.
    is_told: bool,
    /// The first success of its check is to be reported.
    is_recovering: bool,
    next: Instant,
    /// The ids of the cgroups of this run, once a check of its ports has needed them.
    cgroups: Vec<u64>,
}

impl Health {
    /// Of a life that begins now, and has so long to answer for the first time.
    pub(super) fn begin(ready_within: Duration) -> Self {
        Self { ready_by: Some(Instant::now() + ready_within), ..Self::go_on() }
    }

    /// Of one that somebody else has seen well.
    pub(super) fn go_on() -> Self {
        Self {
            ready_by: None,
            failing: None,
            is_told: false,
            is_recovering: false,
            next: Instant::now(),
            cgroups: Vec::new(),
        }
    }

    /// Makes [`Self::turn`] return at the first success of the check.
    pub(super) const fn await_recovery(&mut self) {
        self.is_recovering = true;
    }

    /// The check or its interval has changed: the next one runs now.
    pub(super) fn check_now(&mut self) {
        (self.failing, self.next) = (None, Instant::now());
    }

    /// Whether it was seen well in this life.
    pub(super) const fn has_answered(&self) -> bool {
        self.ready_by.is_none()
    }

    /// What was seen so far is of no interest to whoever cares for it from now on.
    pub(super) fn forget(&mut self) {
        (self.failing, self.is_told) = (None, false);
    }

    /// Comes back when it is ill, with what the last look said, and then when it is well again; never for a service that is not
    /// to be watched so. Who drops this and calls it again loses a look at the most. `has_answered` tells whether somebody else,
    /// who waited for its start, has seen it well in this life.
    pub(super) async fn turn(
        &mut self,
        service: &Service,
        home: &Rc<Home>,
        is_gated: bool,
        has_answered: impl Fn() -> bool,
    ) -> Result<(), String> {
        if service.check_interval.is_zero() {
            return std::future::pending().await;
        }
        loop {
            sleep_until(self.next).await;
            let began = Instant::now();
            let seen = match &service.check {
                Some(check) => look(check, service, home, is_gated, service.check_patience / 2).await,
                None => look_at_ports(home, self.cgroups(home), is_gated, service.check_patience / 2).await,
            };
            let ended = Instant::now();
            if seen.code == FROZEN {
                // The time without a lease counts neither as failing nor towards a start.
                let pause = if service.check.is_some() { FREEZE_POLL } else { service.check_interval };
                (self.failing, self.next) = (None, ended + pause);
                self.ready_by = self.ready_by.map(|by| by + (self.next - began));
                continue;
            }
            self.next = match service.check {
                Some(_) => ended + service.check_interval,
                None => next_round(service.check_interval),
            };
            if has_answered() {
                self.ready_by = None;
            }
            let is_ill = self.is_ill(seen.code == Code::Success, began, ended, service.check_patience);
            if self.is_recovering && seen.code == Code::Success {
                (self.is_recovering, self.is_told) = (false, false);
                return Ok(());
            } else if self.is_recovering {
                self.next = self.next.min(ended + RECOVERY_INTERVAL);
            }
            if std::mem::replace(&mut self.is_told, is_ill) != is_ill {
                return if is_ill { Err(seen.reason) } else { Ok(()) };
            }
        }
    }

    fn cgroups(&mut self, home: &Home) -> &[u64] {
        if self.cgroups.is_empty() {
            self.cgroups = home.find(CGROUP).iter().filter_map(|(cgroup, _)| cgroup.id()).collect();
        }
        &self.cgroups
    }

    fn is_ill(&mut self, is_well: bool, began: Instant, ended: Instant, patience: Duration) -> bool {
        if is_well {
            (self.ready_by, self.failing) = (None, None);
            return false;
        }
        let (since, looks) = self.failing.get_or_insert((began, 0));
        *looks += 1;
        *looks > 1 && ended >= *since + patience && self.ready_by.is_none_or(|by| ended >= by)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::Check;

    const PATIENCE: Duration = Duration::from_secs(10);

    /// One that is well as long as there is such a file.
    fn with(pid_file: &Path) -> Service {
        let mut service = Service::new(vec!["/bin/true".to_owned()]);
        service.check = Some(Check::Process { pid_file: pid_file.to_owned() });
        (service.check_interval, service.check_patience) =
            (Duration::from_millis(1), Duration::from_millis(5));
        service
    }

    async fn turn(health: &mut Health, service: &Service, has_answered: bool) -> Result<(), String> {
        let home = Rc::new(Home::new("web", false, None));
        health.turn(service, &home, false, || has_answered).await
    }

    #[test]
    fn it_is_ill_once_nothing_was_well_for_all_its_patience() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut health = Health::go_on();
        let mut look = |is_well, began, ended| health.is_ill(is_well, at(began), at(ended), PATIENCE);
        assert!(!look(false, 0, 5) && !look(false, 6, 9));
        assert!(!look(true, 10, 11), "and it begins anew");
        assert!(!look(false, 12, 17) && !look(false, 18, 21));
        assert!(look(false, 21, 22));
    }

    #[test]
    fn one_look_says_nothing_however_long_it_took() {
        let start = Instant::now();
        let mut health = Health::go_on();
        // This process stood still meanwhile.
        assert!(!health.is_ill(false, start, start + PATIENCE * 9, PATIENCE));
        assert!(!health.is_ill(true, start + PATIENCE * 9, start + PATIENCE * 9, PATIENCE));
    }

    #[test]
    fn who_starts_has_the_time_of_a_start() {
        let mut health = Health::begin(PATIENCE * 5);
        let start = Instant::now();
        let mut look = |after: u32| health.is_ill(false, start, start + PATIENCE * after, PATIENCE);
        assert!(!look(1) && !look(2) && !look(4));
        assert!(look(6));
    }

    #[tokio::test]
    async fn who_hangs_right_after_its_start_has_no_more_time_than_others() {
        let service = with(Path::new("/nonexistent"));
        let hour = Duration::from_secs(3600);
        let ill = async |has_answered| {
            let mut health = Health::begin(hour);
            let ill = turn(&mut health, &service, has_answered);
            tokio::time::timeout(if has_answered { hour } else { Duration::from_millis(50) }, ill)
                .await
                .is_ok()
        };
        assert!(ill(true).await);
        assert!(!ill(false).await, "it may still be starting");
    }

    #[tokio::test]
    async fn that_it_is_ill_is_said_once_and_that_it_is_well_again_too() {
        let folder = tempfile::tempdir().expect("a folder");
        let pid_file = folder.path().join("pid");
        let (service, mut health) = (with(&pid_file), Health::go_on());
        assert!(turn(&mut health, &service, true).await.is_err());
        let again = tokio::time::timeout(Duration::from_millis(50), turn(&mut health, &service, true));
        assert!(again.await.is_err(), "nothing is new");
        std::fs::write(&pid_file, std::process::id().to_string()).expect("a file");
        assert_eq!(turn(&mut health, &service, true).await, Ok(()));
        std::fs::remove_file(&pid_file).expect("it is there");
        assert!(turn(&mut health, &service, true).await.is_err());
    }
}
