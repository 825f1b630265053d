//! Life cycle of a running remote system: it works until it is told to stop, then waits a short time for answers, and
//! then closes its connections.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use dunlin_time::{Clock, Monotonic, Now};
use tokio::time::{sleep, timeout};

use super::blocking::{BlockingMessage, SkipOutcome};
use super::kind::SystemId;
use super::local_broker::LocalBroker;
use super::mapper::Mapper;
use super::status::SystemStatus;
use crate::session::acknowledgements::Acknowledgements;

/// Maximum time that a stopping remote system waits for answers to the messages in flight.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Minimum time between two lookups of the message that keeps failing and holds up all later ones, which the status
/// shows to operators. Looking it up after every event would be too slow.
const STUCK_MESSAGE_LOOKUP_INTERVAL: Duration = Duration::from_millis(250);

/// Reason why a remote system has stopped without being told to. It is not restarted before its configuration is loaded
/// again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct GaveUp(pub String);

/// Everything that a running remote system gets from outside, except its settings.
#[derive(Clone)]
pub(crate) struct Context {
    pub id: SystemId,
    pub status: Arc<SystemStatus>,
    pub broker: Arc<dyn LocalBroker>,
    pub map: Arc<dyn Mapper>,
    pub clock: Clock,
    /// Topic on the local broker for messages that are skipped.
    pub dead_letter_topic: Option<String>,
}

#[cfg(test)]
impl Context {
    /// Creates the context of a remote system whose local broker accepts no connections.
    pub fn for_tests(dead_letter_topic: Option<&str>) -> Self {
        struct Unreachable;
        impl LocalBroker for Unreachable {
            fn connect(&self) -> std::io::Result<dunlin_os::socket::LocalStream> {
                Err(std::io::ErrorKind::Unsupported.into())
            }
        }
        Context {
            id: SystemId::new(crate::kind!(bridge), "test"),
            status: Arc::default(),
            broker: Arc::new(Unreachable),
            map: Arc::new(super::mapper::IdentityMapper),
            clock: Clock::start(),
            dead_letter_topic: dead_letter_topic.map(str::to_owned),
        }
    }
}

/// A running remote system, driven by [`run`].
pub(crate) trait Task {
    type Event;

    /// Performs all actions that are due. Returns the maximum time until the next call.
    fn run_due_work_and_get_max_wait(&mut self, now: Now) -> Duration;

    /// Waits for the next event. Cancel safe.
    async fn next_event(&mut self) -> Self::Event;

    /// Handles an event.
    ///
    /// # Errors
    /// The remote system gives up.
    fn on_event(&mut self, now: Now, event: Self::Event) -> Result<(), GaveUp>;

    /// Returns the unacknowledged QoS 1 and 2 messages from the local broker.
    fn taken_messages(&self) -> &Acknowledgements;

    /// Returns the message whose delivery has failed and is retried.
    fn message_blocking_delivery(&self, now: Monotonic) -> Option<BlockingMessage>;

    /// Handles an operator's request to skip the blocking message. Returns `None` if the task has to find the message
    /// first, and calls [`SystemStatus::reply_to_skip_requests`] later.
    fn skip_message_blocking_delivery(&mut self, now: Now) -> Option<SkipOutcome>;

    /// Stops sending messages and opening connections.
    fn start_draining(&mut self);

    /// Whether all messages in flight are answered, or their answers can no longer arrive.
    fn is_drained(&self) -> bool;

    /// Closes all connections. QoS 1 and 2 messages that are not confirmed remain in the session on their source.
    async fn disconnect(self);
}

/// Runs a remote system until `stop` completes, and then waits up to [`DRAIN_TIMEOUT`] for answers to the messages in
/// flight.
///
/// # Errors
/// The remote system gave up.
pub(crate) async fn run(
    mut task: impl Task,
    clock: Clock,
    status: &SystemStatus,
    stop: impl Future<Output = ()>,
) -> Result<(), GaveUp> {
    let ended = run_until(&mut task, clock, status, stop, false).await;
    task.start_draining();
    let drained = run_until(&mut task, clock, status, std::future::pending(), true);
    // After a timeout or another failure, unconfirmed QoS 1 and 2 messages remain in the session on their source.
    let _ = timeout(DRAIN_TIMEOUT, drained).await;
    task.disconnect().await;
    status.set_unacknowledged_from_local_broker(0, 0);
    status.set_oldest_taken_ms(None);
    status.reply_to_skip_requests(&SkipOutcome::Unreachable("it has stopped".into()));
    ended
}

async fn run_until(
    task: &mut impl Task,
    clock: Clock,
    status: &SystemStatus,
    stop: impl Future<Output = ()>,
    is_draining: bool,
) -> Result<(), GaveUp> {
    let mut stop = pin!(stop);
    let mut search_at = Monotonic(0);
    loop {
        let now = clock.now();
        let mut wait = task.run_due_work_and_get_max_wait(now);
        status.record_last_delivery_time(now.wall);
        let (messages, bytes) = task.taken_messages().count_and_bytes();
        status.set_unacknowledged_from_local_broker(messages, bytes);
        if search_at <= now.monotonic {
            status.set_message_blocking_delivery(task.message_blocking_delivery(now.monotonic));
            status.set_oldest_taken_ms(task.taken_messages().oldest_ms(clock));
            search_at = now.monotonic + STUCK_MESSAGE_LOOKUP_INTERVAL;
        } else {
            wait = wait.min(search_at - now.monotonic);
        }
        if is_draining && task.is_drained() {
            return Ok(());
        }
        let event = tokio::select! {
            () = &mut stop => return Ok(()),
            event = task.next_event() => event,
            () = status.skip_requests.next() => {
                if let Some(outcome) = task.skip_message_blocking_delivery(clock.now()) {
                    status.reply_to_skip_requests(&outcome);
                }
                continue;
            }
            () = sleep(wait) => continue,
        };
        task.on_event(clock.now(), event)?;
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::time::Instant;

    use super::*;

    /// Remote system that never gets an answer. It gives up if `gives_up` is set.
    #[derive(Default)]
    struct Silent {
        gives_up: bool,
        taken: Acknowledgements,
    }

    impl Task for Silent {
        type Event = ();

        fn run_due_work_and_get_max_wait(&mut self, _: Now) -> Duration {
            Duration::MAX
        }

        async fn next_event(&mut self) {
            if !self.gives_up {
                pending().await
            }
        }

        fn on_event(&mut self, _: Now, (): ()) -> Result<(), GaveUp> {
            Err(GaveUp("no answer".into()))
        }

        fn taken_messages(&self) -> &Acknowledgements {
            &self.taken
        }

        fn message_blocking_delivery(&self, _: Monotonic) -> Option<BlockingMessage> {
            None
        }

        fn skip_message_blocking_delivery(&mut self, _: Now) -> Option<SkipOutcome> {
            Some(SkipOutcome::NotBlocked)
        }

        fn start_draining(&mut self) {
            self.gives_up = false;
        }

        fn is_drained(&self) -> bool {
            false
        }

        async fn disconnect(self) {}
    }

    #[tokio::test(start_paused = true)]
    async fn a_system_without_answers_stops_in_time() {
        let start = Instant::now();
        let silent = Silent::default();
        assert_eq!(
            run(silent, Clock::start(), &SystemStatus::default(), ready(())).await,
            Ok(())
        );
        assert_eq!(start.elapsed().as_secs(), DRAIN_TIMEOUT.as_secs());
        let silent = Silent {
            gives_up: true,
            ..Silent::default()
        };
        let ended = run(silent, Clock::start(), &SystemStatus::default(), pending()).await;
        assert_eq!(ended, Err(GaveUp("no answer".into())));
    }
}
