//! Consumer that reads all partitions of its topics, and keeps its offsets in a consumer group without joining it.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::ControlFlow,
    time::Duration,
};

use dunlin_sdk::{
    clock,
    connector::{Message, PollLimits},
    log,
};
use kafka_protocol::messages::FetchResponse;

mod buffer;
mod group;
mod leaders;
mod message;
mod origin;
mod positions;
mod topic;

use crate::{
    cluster::Cluster,
    config::{Config, Consume},
    protocol::{api::FETCH, code::Code, fetch, metadata::Address},
};
use buffer::Buffer;
use group::Group;
use positions::Positions;

/// Amount of buffered data above which further responses are dropped, to be fetched again later.
const MAX_BUFFERED_BYTES: usize = 8 << 20;

/// Memory that a header takes in addition to its name and value.
const HEADER_OVERHEAD: usize = 48;

/// Maximum time that a fetch waits for records if there are several leaders. An idle leader delays the records of the
/// other leaders by this time.
const MAX_FETCH_WAIT_WITH_SEVERAL_LEADERS: Duration = Duration::from_millis(100);

/// Minimum interval between warnings about problems that only affect some partitions.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Time without a fetch after which the metadata is requested again. A fetch identifies its topic only by name, so it
/// wouldn't notice that the topic has been deleted and created again.
const MAX_FETCH_PAUSE_BEFORE_METADATA_RELOAD: Duration = Duration::from_secs(1);

pub struct Consumer {
    cluster: Cluster,
    positions: Positions,
    /// Fetched records, each buffer with the index of its topic and its partition number. While any buffer exists, only
    /// reading from it changes the consumer's positions.
    buffers: VecDeque<(usize, usize, Buffer)>,
    /// Whether messages have been returned since the last call of `commit`.
    unconfirmed: bool,
    /// Whether the last fetch returned records. If so, the next fetch from several partition leaders doesn't wait for
    /// new records, so that a leader without records doesn't delay the others.
    busy: bool,
    /// Counter that rotates the order of brokers and partitions in fetches, because the first ones can use up the size
    /// limits.
    turn: usize,
    /// Monotonic time until which warnings are suppressed.
    quiet_until: Duration,
    /// Monotonic time at which the last fetch, or `open`, has ended. After a long pause, the topic metadata is
    /// reloaded.
    last_fetch_ended_at: Duration,
}

impl Consumer {
    pub fn new(config: &Config, consume: &Consume, name: &str) -> Self {
        let group = consume
            .group
            .clone()
            .unwrap_or_else(|| format!("dunlin-{name}"));
        Consumer {
            cluster: Cluster::new(config, name),
            positions: Positions::new(Group::new(group), &consume.topics, consume.start),
            buffers: VecDeque::new(),
            unconfirmed: false,
            busy: false,
            turn: 0,
            quiet_until: Duration::ZERO,
            last_fetch_ended_at: Duration::ZERO,
        }
    }

    /// Connects and stores the start offsets. Fails unless at least one topic can be read.
    pub fn open(&mut self) -> Result<(), String> {
        self.cluster.pool.start_call();
        self.cluster.invalidate();
        let problem = self.refresh_offsets_and_report_problem()?;
        self.last_fetch_ended_at = clock::monotonic();
        let none = !self.positions.any_committed();
        problem.filter(|_| none).map_or(Ok(()), Err)
    }

    pub fn poll(&mut self, consume: &Consume, limits: PollLimits) -> Result<Vec<Message>, String> {
        self.cluster.pool.start_call();
        let mut problem = None;
        let mut messages = self.drain(consume, limits, &mut problem);
        if messages.is_empty() && self.buffers.is_empty() {
            if clock::monotonic()
                > self.last_fetch_ended_at + MAX_FETCH_PAUSE_BEFORE_METADATA_RELOAD
            {
                self.cluster.invalidate();
            }
            let prepared = self
                .refresh_offsets_and_report_problem()
                .inspect_err(|_| self.cluster.invalidate())?;
            problem = problem.or(prepared);
            let answered = self.fetch(limits.wait, &mut problem);
            messages = self.drain(consume, limits, &mut problem);
            if let Some(problem) = &problem {
                self.cluster.invalidate();
                // Returns an error only if this poll has no messages, because the host then pauses the connector, which
                // also delays the partitions that work.
                if messages.is_empty() && (self.busy || !answered) {
                    return Err(problem.clone());
                }
            }
        }
        let now = clock::monotonic();
        if let Some(problem) = problem.filter(|_| now >= self.quiet_until) {
            log::warn(problem);
            self.quiet_until = now + WARNING_INTERVAL;
        }
        self.unconfirmed |= !messages.is_empty();
        Ok(messages)
    }

    pub fn commit(&mut self) -> Result<(), String> {
        self.cluster.pool.start_call();
        self.unconfirmed = false;
        self.positions.confirm();
        // Ignores errors that affect only one partition, such as a partition that Kafka doesn't know. The next `poll`
        // commits that partition's offset again, and reports the error if it persists.
        self.positions.commit(&mut self.cluster).map(drop)
    }

    /// Refreshes the metadata and the read offsets of all partitions. Commits the offsets that changed without a
    /// message being delivered, such as the start offsets. Returns the first problem that affects only one topic or
    /// partition.
    fn refresh_offsets_and_report_problem(&mut self) -> Result<Option<String>, String> {
        let problem = self
            .positions
            .refresh_and_report_topic_problem(&mut self.cluster)?;
        if !self.unconfirmed {
            self.positions.confirm();
        }
        let uncommitted = self.positions.commit(&mut self.cluster)?;
        Ok(problem.or(uncommitted))
    }

    /// Fills the buffers with one request to each leader. Returns whether a leader has answered without errors.
    fn fetch(&mut self, wait: Duration, problem: &mut Option<String>) -> bool {
        self.turn = self.turn.wrapping_add(1);
        let mut requests = BTreeMap::<Address, Vec<_>>::new();
        for topic in &self.positions.topics {
            for (partition, position) in (0..).zip(&topic.partitions) {
                match self.cluster.leader(&topic.name, partition) {
                    // Skips a partition whose check for log truncation has failed. `refresh_offsets_and_report_problem`
                    // has already reported that error.
                    Ok((_, leader_epoch)) if position.may_be_truncated(leader_epoch) => {}
                    Ok((address, leader_epoch)) => {
                        let offset = position.next.offset;
                        let entry = (
                            topic.name.as_str(),
                            partition,
                            fetch::Position {
                                offset,
                                leader_epoch,
                            },
                        );
                        requests.entry(address.clone()).or_default().push(entry);
                    }
                    Err(code) => {
                        problem.get_or_insert(format!(
                            "topic {}, partition {partition}: {code}",
                            topic.name
                        ));
                    }
                }
            }
        }
        let leaders = requests.len().max(1);
        let wait = match (leaders, self.busy) {
            (1, _) => wait,
            (_, true) => Duration::ZERO,
            (_, false) => wait.min(MAX_FETCH_WAIT_WITH_SEVERAL_LEADERS),
        };
        let wait = wait.min(self.cluster.pool.budget.timeout / 2);
        let mut sent = Vec::new();
        for (address, mut partitions) in requests {
            let first = self.turn / leaders % partitions.len();
            partitions.rotate_left(first);
            let request = fetch::request(&partitions, wait);
            let result = self.cluster.pool.send(&address, FETCH, &request);
            sent.push((address, result));
        }
        let first = self.turn % leaders;
        sent.rotate_left(first);
        let (mut buffered, mut answered) = (0, false);
        for (address, result) in sent {
            match result.and_then(|()| self.receive(&address, &mut buffered, problem)) {
                Ok(clean) => answered |= clean,
                Err(error) => {
                    self.cluster.note_failure(&address);
                    problem.get_or_insert(error);
                }
            }
        }
        self.busy = buffered > 0;
        self.last_fetch_ended_at = clock::monotonic();
        answered
    }

    /// Buffers the response of a leader. Returns whether it has no errors.
    fn receive(
        &mut self,
        address: &Address,
        buffered: &mut usize,
        problem: &mut Option<String>,
    ) -> Result<bool, String> {
        let response: FetchResponse = self.cluster.pool.receive(address)?.decode()?;
        Code(response.error_code).check("cannot fetch records")?;
        let partitions = response.responses.into_iter().flat_map(|topic| {
            let name = topic.topic.0;
            let partitions = topic.partitions.into_iter();
            partitions.map(move |fetched| (name.clone(), fetched))
        });
        let mut clean = true;
        for (name, fetched) in partitions {
            let partition = fetched.partition_index;
            let topics = &mut self.positions.topics;
            let unrequested = "Kafka's response contains a partition that wasn't requested";
            let topic = topics
                .iter()
                .position(|topic| topic.name == name.as_str())
                .ok_or(unrequested)?;
            let position = topics[topic]
                .partitions
                .get_mut(partition as usize)
                .ok_or(unrequested)?;
            let batches = fetched.records.unwrap_or_default();
            match Code(fetched.error_code) {
                Code::NONE if batches.is_empty() || *buffered > MAX_BUFFERED_BYTES => {}
                Code::NONE => {
                    *buffered += batches.len();
                    let aborted = fetched.aborted_transactions.unwrap_or_default();
                    let buffer = Buffer::new(batches, aborted);
                    self.buffers.push_back((topic, partition as usize, buffer));
                }
                Code::OFFSET_OUT_OF_RANGE => {
                    position.out_of_range = true;
                    self.cluster.invalidate();
                }
                code => {
                    clean = false;
                    problem.get_or_insert(format!("topic {name}, partition {partition}: {code}"));
                }
            }
        }
        Ok(clean)
    }

    /// Converts buffered records to messages, up to the limits.
    fn drain(
        &mut self,
        consume: &Consume,
        limits: PollLimits,
        problem: &mut Option<String>,
    ) -> Vec<Message> {
        let (mut messages, mut bytes) = (Vec::new(), 0);
        while let Some((topic, partition, buffer)) = self.buffers.front_mut() {
            let topic = &mut self.positions.topics[*topic];
            let next = &mut topic.partitions[*partition].next;
            let result = buffer.read(next, |record| {
                if record.value.is_none() && consume.skip_tombstones {
                    return ControlFlow::Continue(());
                }
                let headers = record
                    .headers
                    .iter()
                    .map(|it| it.0.len() + it.1.len() + HEADER_OVERHEAD);
                bytes += headers.sum::<usize>() + record.value.unwrap_or_default().len();
                if messages.len() >= limits.max_messages
                    || (bytes > limits.max_bytes && !messages.is_empty())
                {
                    return ControlFlow::Break(());
                }
                let (message, error) =
                    message::convert(consume, &topic.name, *partition as i32, record);
                bytes += message.topic.len();
                messages.push(message);
                *problem = problem.take().or(error);
                ControlFlow::Continue(())
            });
            match result {
                Ok(ControlFlow::Break(())) => break,
                Ok(ControlFlow::Continue(())) => {}
                Err(error) => {
                    let (name, offset) = (&topic.name, next.offset);
                    *problem = Some(format!(
                        "cannot read topic {name}, partition {partition} at offset {offset}: {error}"
                    ));
                }
            }
            self.buffers.pop_front();
        }
        messages
    }
}
