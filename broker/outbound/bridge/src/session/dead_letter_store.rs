//! Passes dead letters to the store of the local broker, and waits until they are durable. If the store refuses one, it waits as
//! long as it takes, and the unacknowledged messages hold up their source.

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use dunlin_time::Monotonic;

use super::skipped::Original;
use crate::system::local_broker::{LocalBroker, PendingCommit};
use crate::system::mapper::MessageOrigin;

/// Limits of the pause between two attempts, which grows with the time without progress.
const MIN_PAUSE: Duration = Duration::from_millis(2);
const MAX_PAUSE: Duration = Duration::from_millis(500);
/// Time without progress after which a refusal is reported. The store refuses the first dead letter for a moment.
const REPORT_DELAY: Duration = Duration::from_secs(2);

/// A dead letter for the store.
pub(super) struct Unstored {
    pub origin: MessageOrigin,
    pub original: Rc<Original>,
    pub reason: String,
}

/// Dead letters of one direction that are not durable yet. The source's limit of unacknowledged messages bounds them.
pub(super) struct DeadLetterStore {
    broker: Arc<dyn LocalBroker>,
    is_incoming: bool,
    waiting: VecDeque<Unstored>,
    /// Memory use of the messages in `waiting`.
    bytes: usize,
    /// Messages whose dead letters are recorded, and the commit that makes these durable.
    recorded: Option<(Vec<MessageOrigin>, PendingCommit)>,
    last_progress: Monotonic,
    next_attempt: Monotonic,
    has_reported: bool,
}

impl DeadLetterStore {
    pub fn new(broker: Arc<dyn LocalBroker>, is_incoming: bool) -> Self {
        DeadLetterStore {
            broker,
            is_incoming,
            waiting: VecDeque::new(),
            bytes: 0,
            recorded: None,
            last_progress: Monotonic(0),
            next_attempt: Monotonic(0),
            has_reported: false,
        }
    }

    pub fn push(&mut self, now: Monotonic, letter: Unstored) {
        if self.is_empty() {
            self.last_progress = now;
            self.next_attempt = now;
        }
        self.bytes += letter.original.message.memory_bytes();
        self.waiting.push_back(letter);
    }

    /// Stores the waiting dead letters, and adds the messages whose dead letters are durable to `finished`. Returns why
    /// the store refuses them, once for each long refusal.
    pub fn advance(&mut self, now: Monotonic, finished: &mut Vec<MessageOrigin>) -> Option<String> {
        if self.deadline().is_none_or(|at| now < at) {
            return None;
        }
        let mut refusal = None;
        if self.recorded.is_none() {
            refusal = self.record_waiting(now);
        }
        // The task has no waker for this future, and polls it at its deadline instead.
        let mut context = Context::from_waker(Waker::noop());
        let durable = self
            .recorded
            .take_if(|(_, commit)| commit.as_mut().poll(&mut context).is_ready());
        if let Some((origins, _)) = durable {
            finished.extend(origins);
        }
        let waited = now - self.last_progress;
        self.next_attempt = now + (waited / 4).clamp(MIN_PAUSE, MAX_PAUSE);
        let report = refusal.filter(|_| waited >= REPORT_DELAY && !self.has_reported);
        self.has_reported |= report.is_some();
        report
    }

    /// Records dead letters until the store refuses one. Returns the reason for that.
    fn record_waiting(&mut self, now: Monotonic) -> Option<String> {
        let mut origins = Vec::new();
        let mut refusal = None;
        while let Some(letter) = self.waiting.front() {
            let Original { message, is_stored } = &*letter.original;
            if !is_stored.get()
                && let Err(error) =
                    self.broker
                        .store_dead_letter(message, &letter.reason, self.is_incoming)
            {
                refusal = Some(error.to_string());
                break;
            }
            is_stored.set(true);
            self.bytes -= message.memory_bytes();
            origins.push(letter.origin);
            self.waiting.pop_front();
        }
        if !origins.is_empty() {
            self.recorded = Some((origins, self.broker.commit()));
            self.last_progress = now;
            self.has_reported = false;
        }
        refusal
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.recorded.is_none()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns when [`DeadLetterStore::advance`] must be called.
    pub fn deadline(&self) -> Option<Monotonic> {
        (!self.is_empty()).then_some(self.next_attempt)
    }
}

#[cfg(test)]
mod tests {
    use std::error::Error;
    use std::future::poll_fn;
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
    use std::task::Poll;

    use dunlin_session::Message;

    use super::*;
    use crate::session::skipped::Skipped;
    use crate::system::mapper::TransitMessage;

    #[derive(Default)]
    struct SlowBroker {
        has_room: AtomicBool,
        stored: AtomicUsize,
        is_committed: Arc<AtomicBool>,
    }

    impl LocalBroker for SlowBroker {
        fn connect(&self) -> std::io::Result<dunlin_os::socket::LocalStream> {
            Err(std::io::ErrorKind::Unsupported.into())
        }

        fn store_dead_letter(&self, _: &Message, _: &str, _: bool) -> Result<(), Box<dyn Error>> {
            if !self.has_room.load(Ordering::Relaxed) {
                return Err("full".into());
            }
            self.stored.fetch_add(1, Ordering::Relaxed);
            Ok(())
        }

        fn commit(&self) -> PendingCommit {
            let is_committed = self.is_committed.clone();
            Box::pin(poll_fn(move |_| {
                if is_committed.load(Ordering::Relaxed) {
                    Poll::Ready(())
                } else {
                    Poll::Pending
                }
            }))
        }
    }

    #[test]
    fn messages_are_finished_only_when_their_original_is_durable() {
        let broker = Arc::new(SlowBroker::default());
        let mut store = DeadLetterStore::new(broker.clone(), false);
        let message = TransitMessage::new("t".into(), Vec::new());
        let original = Skipped::from(&message).to_original();
        // A plugin has split the message.
        for _ in 0..2 {
            let letter = Unstored {
                origin: message.origin,
                original: original.clone(),
                reason: "bad".into(),
            };
            store.push(Monotonic(0), letter);
        }
        let mut finished = Vec::new();
        let reports = [0, 60_000, 120_000].map(|ms| store.advance(Monotonic(ms), &mut finished));
        assert_eq!(reports, [None, Some("full".to_owned()), None]);

        broker.has_room.store(true, Ordering::Relaxed);
        store.advance(Monotonic(121_000), &mut finished);
        assert_eq!(broker.stored.load(Ordering::Relaxed), 1);
        assert!(finished.is_empty());

        broker.is_committed.store(true, Ordering::Relaxed);
        store.advance(Monotonic(122_000), &mut finished);
        assert_eq!(finished.len(), 2);
        assert_eq!((store.deadline(), store.bytes()), (None, 0));
    }
}
