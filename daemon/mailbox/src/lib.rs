//! The bounded queue between the daemon's threads, and the descriptor that wakes a thread.
//!
//! Neither end waits for the other. The channels of the standard library do not qualify: their receiver spins while a
//! sender is preempted in the middle of a send, which a real-time receiver would make last for ever.
#![forbid(unsafe_code)]

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::pin::pin;
use std::sync::Arc;
pub use std::sync::mpsc::RecvTimeoutError;
use std::task::{self, Context, Poll, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};
use tokio::sync::mpsc;
pub use tokio::sync::mpsc::error::TrySendError;
use tokio::task::unconstrained;

/// The bound for messages that must not be lost. It is far above any burst, so only a receiver that hangs reaches it.
/// Memory is taken as messages arrive.
pub const LOSSLESS: usize = 1 << 20;

/// An eventfd that ends a thread's `poll`. Several mailboxes can share one.
#[derive(Clone, Debug)]
pub struct Wake(Arc<OwnedFd>);

impl Wake {
    /// Fails if there are no descriptors left.
    pub fn new() -> io::Result<Self> {
        Ok(Self(Arc::new(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?)))
    }

    /// Makes it readable.
    pub fn signal(&self) {
        let _ = rustix::io::write(self, &1u64.to_ne_bytes());
    }

    /// Resets it. The thread must look for its work afterwards.
    pub fn clear(&self) {
        let _ = rustix::io::read(self, &mut [0; 8]);
    }

    /// Sleeps until a signal or the timeout, and resets it.
    pub fn wait(&self, timeout: Duration) {
        let _ = poll(&mut [PollFd::new(self, PollFlags::IN)], Timespec::try_from(timeout).ok().as_ref());
        self.clear();
    }
}

impl AsFd for Wake {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Creates both ends. A receiver that sleeps in `poll` passes its `wake`; an asynchronous one needs none.
pub fn mailbox<T>(capacity: usize, wake: Option<&Wake>) -> (Sender<T>, Mailbox<T>) {
    let (sender, receiver) = mpsc::channel(capacity);
    (Sender { queue: sender, wake: wake.cloned() }, Mailbox { queue: receiver, wake: wake.cloned() })
}

/// The sending end.
#[derive(Debug)]
pub struct Sender<T> {
    queue: mpsc::Sender<T>,
    wake: Option<Wake>,
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self { queue: self.queue.clone(), wake: self.wake.clone() }
    }
}

impl<T> Sender<T> {
    /// Sends a message that must not be lost. It is dropped if the receiver has ended.
    ///
    /// # Panics
    /// The mailbox is full. That ends the daemon, which is safe, whereas a lost message is not.
    pub fn send(&self, message: T) {
        let is_full = matches!(self.try_send(message), Err(TrySendError::Full(_)));
        assert!(!is_full, "a thread has stopped reading its {} messages", std::any::type_name::<T>());
    }

    /// Sends a message that may be refused.
    pub fn try_send(&self, message: T) -> Result<(), TrySendError<T>> {
        self.queue.try_send(message)?;
        self.wake.iter().for_each(Wake::signal);
        Ok(())
    }

    /// Whether the receiver has ended.
    pub fn is_closed(&self) -> bool {
        self.queue.is_closed()
    }
}

/// The receiving end.
#[derive(Debug)]
pub struct Mailbox<T> {
    queue: mpsc::Receiver<T>,
    wake: Option<Wake>,
}

impl<T> Mailbox<T> {
    /// The next message. One that is being sent right now is left for the wake-up that follows it.
    pub fn take(&mut self) -> Option<T> {
        match self.poll(Waker::noop()) {
            Poll::Ready(message) => message,
            Poll::Pending => None,
        }
    }

    fn poll(&mut self, waker: &Waker) -> Poll<Option<T>> {
        // Inside a runtime, tokio would report an empty queue once the task has used its budget.
        pin!(unconstrained(self.queue.recv())).poll(&mut Context::from_waker(waker))
    }

    /// Sleeps until there is a message, for `timeout` at most. Needs neither a [`Wake`] nor a runtime.
    pub fn recv_timeout(&mut self, timeout: Duration) -> Result<T, RecvTimeoutError> {
        let (began, waker) = (Instant::now(), Waker::from(Arc::new(Unpark(thread::current()))));
        loop {
            if let Poll::Ready(message) = self.poll(&waker) {
                return message.ok_or(RecvTimeoutError::Disconnected);
            }
            thread::park_timeout(timeout.checked_sub(began.elapsed()).ok_or(RecvTimeoutError::Timeout)?);
        }
    }

    /// Waits for a message until `end`. Needs a [`Wake`], and resets it.
    pub fn take_before(&mut self, end: Instant) -> Option<T> {
        loop {
            if let Some(message) = self.take() {
                return Some(message);
            }
            let left = end.checked_duration_since(Instant::now()).filter(|_| !self.queue.is_closed())?;
            self.wake.as_ref()?.wait(left);
        }
    }

    /// Waits for a message; none once all senders have ended.
    pub async fn recv(&mut self) -> Option<T> {
        self.queue.recv().await
    }

    /// The same for a thread without a runtime.
    pub fn blocking_recv(&mut self) -> Option<T> {
        self.queue.blocking_recv()
    }

    /// How many messages wait.
    pub fn waiting(&self) -> usize {
        self.queue.len()
    }
}

struct Unpark(Thread);

impl task::Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_takes_all_that_waits() {
        let (sender, mut mailbox) = mailbox(1000, None);
        (0..1000).for_each(|number| sender.send(number));
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        assert_eq!(runtime.block_on(async { std::iter::from_fn(|| mailbox.take()).count() }), 1000);
    }

    #[test]
    fn a_message_wakes_its_receiver() {
        let (sender, mut mailbox) = mailbox(2, Some(&Wake::new().expect("an eventfd")));
        assert_eq!(mailbox.take_before(Instant::now() + Duration::from_millis(5)), None);
        let other = sender.clone();
        std::thread::spawn(move || other.send(7));
        assert_eq!(mailbox.take_before(Instant::now() + Duration::from_secs(60)), Some(7));
    }

    #[test]
    fn a_wait_ends_with_a_message_its_timeout_or_the_last_sender() {
        let (sender, mut mailbox) = mailbox(1, None);
        assert_eq!(mailbox.recv_timeout(Duration::from_millis(5)), Err(RecvTimeoutError::Timeout));
        thread::spawn(move || {
            thread::sleep(Duration::from_millis(5));
            sender.send(7);
            thread::sleep(Duration::from_millis(5));
        });
        assert_eq!(mailbox.recv_timeout(Duration::MAX), Ok(7));
        assert_eq!(mailbox.recv_timeout(Duration::MAX), Err(RecvTimeoutError::Disconnected));
    }

    #[test]
    #[should_panic(expected = "stopped reading")]
    fn a_full_mailbox_never_loses_a_message_silently() {
        let (sender, _mailbox) = mailbox(1, None);
        sender.send(1);
        assert_eq!(sender.try_send(2), Err(TrySendError::Full(2)));
        sender.send(3);
    }
}
