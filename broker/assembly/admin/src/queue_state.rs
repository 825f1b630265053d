//! State of a client's queue, as the overview, the client's details and `explain` report it.

use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_journal::Amount;
use dunlin_metrics::IncidentRecord;
use dunlin_router::admission::Verdict;
use dunlin_router::{QueueLimits, QueueUsage, Router, Session};

/// Percentage of a limit from which a queue is nearly full.
const NEARLY_FULL_PERCENT: usize = 80;
/// Time after a dropped message for which a queue counts as dropping. The queue of a slow client has room for a moment
/// whenever the client reads, so its length alone doesn't show that most messages are lost.
const RECENT_DROP_WINDOW: Duration = Duration::from_secs(10);

/// Text for operators that describes the effect of a full queue whose verdict is [`Verdict::Wait`].
pub const BACK_PRESSURE_TEXT: &str =
    "Publishers of QoS 1 and 2 wait while the client makes progress; other messages are dropped.";

/// Content and limits of a client's queue, and the messages that it has dropped.
pub struct ClientQueueState {
    pub messages: usize,
    pub bytes: usize,
    /// Part of the queue that is only on disk.
    pub backlog: Amount,
    pub limits: QueueLimits,
    pub drops: Option<IncidentRecord>,
    /// What happens to a new message with QoS 1; `None` unless the queue is full.
    pub verdict: Option<Verdict>,
}

impl ClientQueueState {
    pub fn read(router: &Router, session: &Session) -> Self {
        let QueueUsage { total, backlog } = session.usage();
        ClientQueueState {
            messages: total.messages,
            bytes: total.bytes,
            backlog,
            limits: router.queue_limits(session),
            drops: router.queue_drops(&session.client_id),
            verdict: router
                .outcome_if_queue_is_full(session, Qos::AtLeastOnce)
                .map(|(verdict, _)| verdict),
        }
    }

    /// Returns whether the queue has no room at this moment.
    pub fn is_full(&self) -> bool {
        let (messages, bytes, backlog) = (self.messages, self.bytes, self.backlog);
        let total = Amount { messages, bytes };
        self.limits.are_reached(QueueUsage { total, backlog })
    }

    /// Returns whether the queue has dropped a message within the last [`RECENT_DROP_WINDOW`], and is not empty.
    pub fn is_dropping(&self) -> bool {
        self.messages > 0 && self.drops.as_ref().is_some_and(is_recent)
    }

    /// Returns whether the queue is full, or was full a moment ago.
    pub fn is_overloaded(&self) -> bool {
        self.is_full() || self.is_dropping()
    }

    /// Returns whether the queue is full, was full a moment ago, or is close to one of its limits.
    pub fn is_nearly_full(&self) -> bool {
        self.nearest_limit().0 >= NEARLY_FULL_PERCENT || self.is_overloaded()
    }

    /// Returns how much of the nearest limit is used, in percent, and the name of its setting.
    pub fn nearest_limit(&self) -> (usize, &'static str) {
        let percent =
            |used: usize, limit: usize| (used as f64 * 100.0 / limit.max(1) as f64).min(100.0);
        let by_messages = percent(self.messages, self.limits.messages);
        let by_bytes = match self.backlog.messages {
            0 => percent(self.bytes, self.limits.bytes),
            _ => percent(self.bytes, self.limits.total_bytes()),
        };
        if self.limits.is_backlog_full(self.backlog)
            || self.drops.as_ref().is_some_and(is_for_disk_budget)
        {
            (100, "limits.disk")
        } else if by_bytes > by_messages {
            (by_bytes.round() as usize, "limits.queued_bytes")
        } else {
            (by_messages.round() as usize, "limits.queued_messages")
        }
    }

    /// Returns the number of dropped messages.
    pub fn dropped(&self) -> u64 {
        self.drops.as_ref().map_or(0, |drops| drops.count)
    }
}

/// Converts a limit for the API: `usize::MAX`, which means unlimited, becomes `None`.
pub fn finite_limit(limit: usize) -> Option<u64> {
    (limit < usize::MAX).then_some(limit as u64)
}

/// Returns whether a queue has dropped a message within the last seconds.
pub fn is_recent(drops: &IncidentRecord) -> bool {
    drops.at.elapsed().unwrap_or_default() < RECENT_DROP_WINDOW
}

/// Returns whether a queue has dropped a message within the last seconds because the disk budget was used up.
pub fn is_for_disk_budget(drops: &IncidentRecord) -> bool {
    is_recent(drops) && drops.incident.is_for_disk_budget
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::SystemTime;

    use super::*;

    fn queue(messages: usize, bytes: usize, dropped_seconds_ago: Option<u64>) -> ClientQueueState {
        ClientQueueState {
            messages,
            bytes,
            backlog: Amount::default(),
            verdict: None,
            limits: QueueLimits {
                messages: 10_000,
                bytes: 8 << 20,
                keep_qos_0: false,
                ..QueueLimits::default()
            },
            drops: dropped_seconds_ago.map(|seconds| IncidentRecord {
                number: 1,
                at: SystemTime::now() - Duration::from_secs(seconds),
                incident: Arc::default(),
                count: 7,
                streak: 7,
            }),
        }
    }

    #[test]
    fn a_queue_is_full_just_below_its_byte_limit() {
        let full = queue(4042, 8_387_150, None);
        assert!(full.is_full());
        assert_eq!(full.nearest_limit(), (100, "limits.queued_bytes"));
        assert!(!queue(4041, 8_385_075, None).is_full());
        assert!(!queue(1, 5 << 20, None).is_nearly_full());
        assert!(queue(10_000, 1, None).is_full());
    }

    #[test]
    fn a_queue_with_room_is_dropping_if_it_has_just_dropped_some() {
        assert!(queue(100, 1000, Some(0)).is_dropping());
        assert!(!queue(100, 1000, Some(60)).is_dropping());
        assert!(!queue(0, 0, Some(0)).is_dropping());
    }
}
