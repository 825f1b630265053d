//! Table of topics with their rates and recent values, within a memory budget.
//!
//! If the table is full, the least recently used topics first lose their earlier values, as long as these take more
//! than half of the budget. After that, the least recently used topics are removed. Many topics therefore can't
//! displace all charts, and long histories can't displace all topics.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::ops::Bound;
use std::rc::Rc;

use dunlin_codec::Qos;
use dunlin_time::WallTime;

use super::rate::RateWindow;
use crate::TopicSample;

/// Maximum number of topics for any budget. It limits the size of replies to other nodes.
const MAX_TOPICS: usize = 100_000;
/// Maximum number of values per topic, in addition to the latest one.
const MAX_EARLIER_VALUES: usize = 99;
/// Estimated memory use of a topic without its name and the contents of its values. B-tree nodes may be half empty.
const TOPIC_BYTES: usize = size_of::<TopicEntry>() + 192;

/// Topics with their rates and recent values.
#[derive(Default)]
pub struct TopicTable {
    topics: BTreeMap<Rc<str>, Box<TopicEntry>>,
    /// Names of all topics, ordered by `TopicEntry::listed_use`.
    by_use: BTreeMap<u64, Rc<str>>,
    /// Names of the topics that have earlier values, ordered by `TopicEntry::listed_use`.
    with_earlier_values: BTreeMap<u64, Rc<str>>,
    uses: u64,
    budget_bytes: usize,
    /// Memory use of the topics with their latest values, without earlier values.
    topic_bytes: usize,
    /// Memory use of the earlier values of all topics.
    earlier_bytes: usize,
    has_evicted: bool,
}

/// Rate and recent values of a topic.
pub struct TopicEntry {
    pub window: RateWindow,
    pub latest: RecentValue,
    /// Values before the latest one, oldest first.
    pub earlier: VecDeque<RecentValue>,
    /// Memory use of the payloads and client IDs in `earlier`.
    earlier_content_bytes: usize,
    last_use: u64,
    /// Value of `last_use` when the topic was last sorted. Only an eviction sorts it again.
    listed_use: u64,
}

/// Message that was published on a topic.
pub struct RecentValue {
    pub at: WallTime,
    /// Client ID of the publisher; empty if an operator published the message.
    pub client_id: Box<str>,
    /// First part of the payload.
    pub payload: Box<[u8]>,
    /// Length of the whole payload.
    pub payload_bytes: usize,
    pub qos: Qos,
    pub retain: bool,
}

impl TopicTable {
    /// Sets the maximum memory use, and removes what exceeds it.
    pub fn set_budget(&mut self, bytes: usize) {
        if bytes != self.budget_bytes {
            (self.budget_bytes, self.has_evicted) = (bytes, false);
            self.evict();
        }
    }

    /// Counts a sample and keeps its value.
    pub fn add(&mut self, sample: TopicSample<'_>) {
        let value = RecentValue {
            at: sample.at,
            client_id: sample.client_id.into(),
            payload: sample.payload.into(),
            payload_bytes: sample.payload_bytes,
            qos: sample.qos,
            retain: sample.retain,
        };
        self.uses += 1;
        let Some(entry) = self.topics.get_mut(sample.topic) else {
            let mut entry = Box::new(TopicEntry::new(value));
            entry.count(&sample, self.uses);
            self.insert(sample.topic.into(), entry);
            return self.evict();
        };
        self.topic_bytes -= entry.topic_bytes(sample.topic);
        self.earlier_bytes -= entry.earlier_bytes();
        if entry.earlier.is_empty() {
            let name = self.by_use[&entry.listed_use].clone();
            self.with_earlier_values.insert(entry.listed_use, name);
        }
        entry.push(value);
        entry.count(&sample, self.uses);
        self.topic_bytes += entry.topic_bytes(sample.topic);
        self.earlier_bytes += entry.earlier_bytes();
        self.evict();
    }

    /// Removes the topics that `is_unwanted` selects.
    pub fn remove_all(&mut self, is_unwanted: impl Fn(&str) -> bool) {
        let unwanted = self.topics.keys().filter(|topic| is_unwanted(topic));
        for topic in Vec::from_iter(unwanted.cloned()) {
            self.remove(&topic);
        }
    }

    /// Returns the entry of a topic.
    pub fn get(&self, topic: &str) -> Option<&TopicEntry> {
        self.topics.get(topic).map(Box::as_ref)
    }

    /// Returns the topics from `start` on, in the order of their bytes.
    pub fn range(&self, start: Bound<&str>) -> impl Iterator<Item = (&str, &TopicEntry)> {
        let topics = self.topics.range::<str, _>((start, Bound::Unbounded));
        topics.map(|(name, entry)| (&**name, &**entry))
    }

    /// Returns the number of topics.
    pub fn topic_count(&self) -> usize {
        self.topics.len()
    }

    /// Returns whether topics were removed for lack of space since the budget was set.
    pub fn has_evicted(&self) -> bool {
        self.has_evicted
    }

    fn insert(&mut self, name: Rc<str>, mut entry: Box<TopicEntry>) {
        entry.listed_use = entry.last_use;
        self.topic_bytes += entry.topic_bytes(&name);
        self.earlier_bytes += entry.earlier_bytes();
        self.by_use.insert(entry.listed_use, name.clone());
        if !entry.earlier.is_empty() {
            self.with_earlier_values
                .insert(entry.listed_use, name.clone());
        }
        self.topics.insert(name, entry);
    }

    fn remove(&mut self, topic: &str) -> Option<(Rc<str>, Box<TopicEntry>)> {
        let (name, entry) = self.topics.remove_entry(topic)?;
        self.topic_bytes -= entry.topic_bytes(&name);
        self.earlier_bytes -= entry.earlier_bytes();
        self.by_use.remove(&entry.listed_use);
        self.with_earlier_values.remove(&entry.listed_use);
        Some((name, entry))
    }

    fn evict(&mut self) {
        while self.topic_bytes + self.earlier_bytes > self.budget_bytes
            || self.topics.len() > MAX_TOPICS
        {
            let keeps_topic = self.earlier_bytes > self.budget_bytes / 2;
            let candidates = if keeps_topic {
                &self.with_earlier_values
            } else {
                &self.by_use
            };
            let oldest = candidates.values().next().cloned();
            let Some((name, mut entry)) = oldest.and_then(|name| self.remove(&name)) else {
                debug_assert!(false, "only entries of the table use memory");
                return;
            };
            if entry.listed_use < entry.last_use {
                self.insert(name, entry);
            } else if keeps_topic {
                (entry.earlier, entry.earlier_content_bytes) = (VecDeque::new(), 0);
                self.insert(name, entry);
            } else {
                self.has_evicted = true;
            }
        }
    }
}

impl TopicEntry {
    fn new(latest: RecentValue) -> Self {
        TopicEntry {
            window: RateWindow::default(),
            latest,
            earlier: VecDeque::new(),
            earlier_content_bytes: 0,
            last_use: 0,
            listed_use: 0,
        }
    }

    fn count(&mut self, sample: &TopicSample<'_>, use_number: u64) {
        let messages = u64::from(sample.weight);
        let bytes = messages * sample.payload_bytes as u64;
        self.window.add(sample.at, messages, bytes);
        self.last_use = use_number;
    }

    /// Inserts a value by its time. Batches of different workers overlap in time.
    fn push(&mut self, mut value: RecentValue) {
        if value.at >= self.latest.at {
            mem::swap(&mut value, &mut self.latest);
        }
        self.earlier_content_bytes += value.content_bytes();
        let position = self.earlier.iter().rposition(|other| other.at <= value.at);
        self.earlier
            .insert(position.map_or(0, |position| position + 1), value);
        if self.earlier.len() > MAX_EARLIER_VALUES
            && let Some(oldest) = self.earlier.pop_front()
        {
            self.earlier_content_bytes -= oldest.content_bytes();
        }
    }

    fn topic_bytes(&self, name: &str) -> usize {
        TOPIC_BYTES + name.len() + self.latest.content_bytes()
    }

    fn earlier_bytes(&self) -> usize {
        self.earlier.capacity() * size_of::<RecentValue>() + self.earlier_content_bytes
    }
}

impl RecentValue {
    /// Returns the memory use of client ID and payload. The allocator rounds sizes up.
    fn content_bytes(&self) -> usize {
        self.client_id.len().next_multiple_of(16) + self.payload.len().next_multiple_of(16)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUDGET: usize = 100_000;

    fn table() -> TopicTable {
        let mut table = TopicTable::default();
        table.set_budget(BUDGET);
        table
    }

    fn add(table: &mut TopicTable, topic: &str, at: u64) {
        table.add(TopicSample {
            topic,
            client_id: "pump",
            payload: b"7",
            payload_bytes: 1,
            qos: Qos::AtMostOnce,
            retain: false,
            at: WallTime(at),
            weight: 1,
        });
        assert!(table.topic_bytes + table.earlier_bytes <= BUDGET);
    }

    #[test]
    fn values_are_ordered_by_time() {
        let mut table = table();
        for at in [2, 4, 1, 3] {
            add(&mut table, "a", at);
        }
        let entry = table.get("a").expect("an entry");
        let values = entry.earlier.iter().chain([&entry.latest]);
        let times: Vec<_> = values.map(|value| value.at.0).collect();
        assert_eq!(times, [1, 2, 3, 4]);
    }

    #[test]
    fn topics_that_are_used_once_do_not_displace_an_active_topic() {
        let mut table = table();
        for at in 0..5000 {
            add(&mut table, &format!("reply/{at}"), at);
            add(&mut table, "active", at);
        }
        let active = table.get("active").expect("an entry");
        assert_eq!(active.earlier.len(), MAX_EARLIER_VALUES);
        assert!(table.has_evicted() && table.get("reply/0").is_none());
        assert!(table.get("reply/4999").is_some());
        table.set_budget(0);
        assert_eq!((table.topic_count(), table.topic_bytes), (0, 0));
    }

    #[test]
    fn earlier_values_are_removed_before_topics() {
        let mut table = table();
        for at in 0..10_000 {
            add(&mut table, &format!("sensor/{}", at % 100), at);
        }
        assert_eq!((table.topic_count(), table.has_evicted()), (100, false));
    }
}
