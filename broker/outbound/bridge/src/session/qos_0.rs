//! QoS 0 messages that are not stored: whether the local broker queues them for a remote system, and the log of those that
//! are dropped.

use std::sync::Arc;
use std::time::Duration;

use dunlin_time::Monotonic;

use crate::system::kind::{LogEvent, SystemId};
use crate::system::local_broker::LocalBroker;
use crate::system::status::TrafficCounters;

/// Interval at which the local broker is asked how many QoS 0 messages it has refused, while it must refuse them.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);

/// Stops the local broker from queueing QoS 0 messages while they can't be delivered, because they would use the queue
/// space of QoS 1 and 2 messages.
pub(crate) struct Qos0Admission {
    broker: Arc<dyn LocalBroker>,
    accepts: bool,
}

impl Qos0Admission {
    pub fn new(broker: Arc<dyn LocalBroker>) -> Self {
        Qos0Admission {
            broker,
            accepts: true,
        }
    }

    /// Returns the time after which [`Qos0Admission::set_accepting_and_count_refused`] must be called again at the
    /// latest.
    pub fn max_wait(&self) -> Duration {
        if self.accepts {
            Duration::from_secs(3600)
        } else {
            COUNT_INTERVAL
        }
    }

    /// Sets whether the local broker queues QoS 0 messages for the session. Returns the number of QoS 0 messages that
    /// the broker has refused since the last call, and adds that number to `traffic`. Call this repeatedly, because the
    /// broker may create a new queue when the session reconnects.
    pub fn set_accepting_and_count_refused(
        &mut self,
        accepts: bool,
        traffic: &TrafficCounters,
    ) -> u32 {
        if accepts && self.accepts {
            return 0;
        }
        self.accepts = accepts;
        let refused = self.broker.set_accepts_qos_0_and_count_refused(accepts);
        traffic.count_refused(refused);
        refused
    }
}

/// Minimum interval between log lines about dropped QoS 0 messages.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Rate-limited log of dropped QoS 0 messages. Drops within [`LOG_INTERVAL`] after a log line are added up and reported
/// in the next line.
#[derive(Default)]
pub(super) struct Qos0DropLog {
    unlogged: u64,
    next_line_at: Monotonic,
}

impl Qos0DropLog {
    pub fn count_and_log_dropped_messages(&mut self, id: &SystemId, now: Monotonic, messages: u32) {
        self.unlogged += u64::from(messages);
        if self.unlogged > 0 && self.next_line_at <= now {
            let messages = std::mem::take(&mut self.unlogged);
            id.log(&LogEvent::Qos0Dropped { messages });
            self.next_line_at = now + LOG_INTERVAL;
        }
    }
}

#[cfg(test)]
mod tests {
    use dunlin_os::socket::LocalStream;
    use std::io;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    /// Local broker that counts the calls of [`LocalBroker::set_accepts_qos_0_and_count_refused`].
    #[derive(Default)]
    struct CountingBroker(AtomicUsize);

    impl LocalBroker for CountingBroker {
        fn connect(&self) -> io::Result<LocalStream> {
            Err(io::ErrorKind::Unsupported.into())
        }

        fn set_accepts_qos_0_and_count_refused(&self, _: bool) -> u32 {
            self.0.fetch_add(1, Ordering::Relaxed);
            3
        }
    }

    #[test]
    fn refused_messages_are_counted_repeatedly() {
        let broker = Arc::new(CountingBroker::default());
        let traffic = TrafficCounters::default();
        let mut admission = Qos0Admission::new(broker.clone());
        for accepts in [true, false, false, true, true] {
            admission.set_accepting_and_count_refused(accepts, &traffic);
        }
        assert_eq!(broker.0.load(Ordering::Relaxed), 3);
        assert_eq!(traffic.snapshot().dropped, 9);
    }
}
