//! Starts the short-lived threads that answer a member's question. On a hung disk each stays behind, so their number is bounded.

use std::sync::Arc;

use tokio::sync::Semaphore;

/// The daemon's memory is locked.
const STACK_BYTES: usize = 512 << 10;

/// The threads of one kind of question.
pub(super) struct CheckThreads {
    name: &'static str,
    places: Arc<Semaphore>,
}

impl CheckThreads {
    pub(super) fn new(name: &'static str, running_max: usize) -> Self {
        Self { name, places: Arc::new(Semaphore::new(running_max)) }
    }

    /// Returns whether the check runs. If not, this node gives no answer, and the command reports that.
    pub(super) fn start(&self, check: impl FnOnce() + Send + 'static) -> bool {
        let Ok(place) = Arc::clone(&self.places).try_acquire_owned() else {
            tracing::info!(thread = self.name, "too many checks have not ended, so this one is not made");
            return false;
        };
        let run = move || {
            check();
            drop(place);
        };
        let started =
            std::thread::Builder::new().name(self.name.to_owned()).stack_size(STACK_BYTES).spawn(run);
        started
            .inspect_err(|error| tracing::warn!(%error, thread = self.name, "cannot start a thread"))
            .is_ok()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn checks_that_hang_leave_a_bounded_number_of_threads() {
        let (threads, hung) = (CheckThreads::new("check", 2), Arc::new(Barrier::new(3)));
        let started = [(); 4].map(|()| {
            let hung = Arc::clone(&hung);
            threads.start(move || _ = hung.wait())
        });
        assert_eq!(started, [true, true, false, false]);
        hung.wait();
        while !threads.start(|| ()) {
            std::thread::yield_now();
        }
    }
}
