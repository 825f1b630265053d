//! Records the messages of the declared queue and stream, and checks their guarantees. Both take all messages, called jobs.

mod queue;
mod reader;
mod stream;

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use dunlin_codec::Qos;
use dunlin_router::{Partition, is_feed_client_id};

use crate::session_stores::{ClientIds, Loss, Rollback};
use crate::time::SimTime;
use crate::violation::{Violation, ViolationKind};
use reader::ReaderLog;

/// Filter for the topics of all jobs. It starts with `$`, so the filter `#` of other clients doesn't match them.
pub const JOBS_FILTER: &str = "$jobs/#";

/// Value of the queue's `max_deliveries`.
pub const MAX_DELIVERIES: NonZeroU32 = NonZeroU32::new(8).unwrap();

/// State of the queue, as an operator sees it.
pub struct QueueReport {
    pub messages: u64,
    /// Numbers of the jobs that are dead letters.
    pub dead_letters: Vec<u64>,
}

#[derive(Default)]
pub struct FeedLog {
    /// All published jobs, by their number.
    jobs: Vec<Job>,
    /// Logical clock that orders the events of the queue's consumers: the number of deliveries and acknowledgements so
    /// far.
    event_count: u64,
    /// Map from each partition and offset that a reader has received to the number of the job (test message) at that offset.
    offsets: BTreeMap<(u16, u64), u64>,
    /// Progress of each reader, by client ID and partition.
    readers: BTreeMap<(&'static str, u16), ReaderLog>,
    /// Whether a store has continued from a replica that may be outdated, so that the offsets may have gaps.
    may_have_gaps: bool,
    /// For each partition of the stream that has dropped messages, the number of jobs at its latest drop.
    stream_dropped_below: BTreeMap<u16, u64>,
    /// Number of jobs when a dead letter was last dropped. The queue itself refuses jobs, and never drops one.
    letters_dropped_below: u64,
}

struct Job {
    publisher: &'static str,
    /// Each key has only one publisher, so its jobs are ordered by their numbers.
    key: u64,
    /// Whether all workers reject the job.
    is_poison: bool,
    is_acknowledged: bool,
    /// Whether the cluster may have stored this job (test message) twice, for example because it was published with QoS
    /// 1 and sent again.
    may_be_repeated: bool,
    /// Whether the promotion of an outdated replica may have lost the job, or the record of its delivery.
    is_rolled_back: bool,
    /// Whether a disk or the disk budget was full while the job was not acknowledged.
    may_be_refused: bool,
    /// Jobs that were published after this one, but have a number below this value, may be delivered before it. The
    /// broker may have refused this job just as the connection broke, so that the publisher sent it again after those
    /// jobs.
    overtaken_below: u64,
    /// When the job was last acknowledged or delivered.
    active_at: SimTime,
    /// Value of the logical clock `FeedLog::event_count` when a consumer first received the job. `finished_in` is the
    /// value when a consumer first finished the job.
    delivered_in: Option<u64>,
    finished_in: Option<u64>,
    /// Partition and offset at which a reader has first got the job.
    offset: Option<(u16, u64)>,
}

impl FeedLog {
    /// Records a job that is about to be published, and returns its number.
    pub fn record_publish(
        &mut self,
        publisher: &'static str,
        key: u64,
        qos: Qos,
        is_poison: bool,
    ) -> u64 {
        self.jobs.push(Job {
            publisher,
            key,
            is_poison,
            is_acknowledged: false,
            may_be_repeated: qos != Qos::ExactlyOnce,
            is_rolled_back: false,
            may_be_refused: false,
            overtaken_below: 0,
            active_at: SimTime::ZERO,
            delivered_in: None,
            finished_in: None,
            offset: None,
        });
        self.jobs.len() as u64 - 1
    }

    /// Records that the publisher of a job has received PUBACK or PUBREC.
    pub fn acknowledged(&mut self, number: u64, now: SimTime) {
        let job = &mut self.jobs[number as usize];
        (job.is_acknowledged, job.active_at) = (true, now);
    }

    /// Records that the nodes of these clients refuse messages.
    pub fn disk_full(&mut self, clients: &ClientIds) {
        for job in self.jobs.iter_mut().filter(|job| !job.is_acknowledged) {
            job.may_be_refused |= clients.contains(job.publisher);
        }
    }

    /// Records that a node has dropped a message for the session with this client ID.
    pub fn record_drop(&mut self, recipient: &str) {
        let published = self.jobs.len() as u64;
        match Partition::strip_from(recipient) {
            "$stream.jobs" => {
                let partition = Partition::from_client_id(recipient);
                let index = partition.map_or(0, |partition| partition.index());
                self.stream_dropped_below.insert(index, published);
            }
            "$dead.jobs" => self.letters_dropped_below = published,
            _ => {}
        }
    }

    /// Records that a publisher has lost its connection. After it reconnects, the publisher resends its unacknowledged
    /// jobs (test messages), which may change their order.
    pub fn record_connection_lost(&mut self, client_id: &str) {
        let published = self.jobs.len() as u64;
        for job in &mut self.jobs {
            if job.publisher == client_id && job.may_be_refused && !job.is_acknowledged {
                job.overtaken_below = published;
            }
        }
    }

    /// Exempts recent jobs (test messages) from the checks after a session store has fallen back to an outdated
    /// replica. A job is affected if that store holds the declared queue, the stream, or the session of the job's
    /// publisher.
    pub fn roll_back(&mut self, rollback: &Rollback) {
        let has_feed = rollback
            .clients
            .iter()
            .any(|client_id| is_feed_client_id(client_id));
        self.may_have_gaps |= has_feed;
        for job in &mut self.jobs {
            let is_recent = !job.is_acknowledged || job.active_at >= rollback.since;
            if is_recent && (has_feed || rollback.clients.contains(job.publisher)) {
                job.is_rolled_back |= rollback.loss == Loss::Changes;
                job.may_be_repeated |= has_feed || !job.is_acknowledged;
            }
        }
    }

    /// Returns the jobs that the cluster has promised to keep, with their numbers.
    fn jobs_that_must_be_delivered(&self) -> impl Iterator<Item = (u64, &Job)> {
        let numbered = (0..).zip(&self.jobs);
        numbered.filter(|(_, job)| job.is_acknowledged && !job.is_rolled_back)
    }

    fn job_mut(&mut self, number: u64) -> Result<&mut Job, Violation> {
        let unknown = || format!("job {number} was delivered, but never published");
        (self.jobs.get_mut(number as usize))
            .ok_or_else(|| ViolationKind::ProtocolError.because(unknown()))
    }
}
