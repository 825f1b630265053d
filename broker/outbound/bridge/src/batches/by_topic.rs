//! Divides messages among concurrent requests, so that each topic is in at most one of them.

use std::collections::{HashMap, VecDeque};

use foldhash::fast::RandomState;

use crate::system::mapper::TransitMessage;

/// Messages that wait for a request, in a queue for each topic. The caller bounds their number.
#[derive(Default)]
pub(super) struct TopicQueues {
    /// Message queue of each topic that has waiting messages or is in use by a request. The queue of a topic in use may
    /// be empty.
    queues: HashMap<String, VecDeque<TransitMessage>, RandomState>,
    /// Topics that have waiting messages and are not in use by a request, in the order in which they are served.
    free: VecDeque<String>,
    len: usize,
    memory_bytes: usize,
}

impl TopicQueues {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    pub fn has_topic_without_open_request(&self) -> bool {
        !self.free.is_empty()
    }

    pub fn messages(&self) -> impl Iterator<Item = &TransitMessage> {
        self.queues.values().flatten()
    }

    pub fn push(&mut self, message: TransitMessage) {
        self.len += 1;
        self.memory_bytes += message.memory_bytes();
        if let Some(queue) = self.queues.get_mut(&message.topic) {
            return queue.push_back(message);
        }
        self.free.push_back(message.topic.clone());
        self.queues.insert(message.topic.clone(), [message].into());
    }

    /// Removes the messages for one request, and returns them with their topics. `requests` is the number of requests
    /// that can start now and share the available topics. No other request gets the returned topics until they are
    /// [released](Self::release). `fits` is called after each added message, and returns whether the batch is still
    /// within its limits.
    ///
    /// A batch gets many messages of few topics, which leaves the other topics to other requests.
    pub fn take(
        &mut self,
        requests: usize,
        mut fits: impl FnMut(&[TransitMessage]) -> bool,
    ) -> (Vec<String>, Vec<TransitMessage>) {
        let (mut batch, mut topics) = (Vec::new(), 0);
        'topics: for (index, topic) in self
            .free
            .iter()
            .take(self.free.len().div_ceil(requests))
            .enumerate()
        {
            let queue = self
                .queues
                .get_mut(topic)
                .expect("free topics have a queue");
            while let Some(message) = queue.pop_front() {
                batch.push(message);
                let is_excess = !fits(&batch) && batch.len() > 1;
                if let Some(excess) = batch.pop_if(|_| is_excess) {
                    queue.push_front(excess);
                    break 'topics;
                }
                topics = index + 1;
            }
        }
        self.len -= batch.len();
        self.memory_bytes -= batch
            .iter()
            .map(TransitMessage::memory_bytes)
            .sum::<usize>();
        (self.free.drain(..topics).collect(), batch)
    }

    /// Makes a topic available to other requests, after all its messages from [`take`](Self::take) were delivered or
    /// skipped.
    pub fn release(&mut self, topic: String) {
        if self.queues.get(&topic).is_none_or(VecDeque::is_empty) {
            self.queues.remove(&topic);
        } else {
            self.free.push_back(topic);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_are_spread_over_requests_and_take_turns() {
        let mut queues = TopicQueues::default();
        for topic in "abcdabcdaa".chars() {
            queues.push(TransitMessage::new(topic.into(), Vec::new()));
        }
        for (released, requests, expected) in [
            ("", 1, "aaa"),
            ("", 3, "bb"),
            ("a", 1, "ccd"),
            ("", 1, "a"),
            ("abc", 1, ""),
            ("d", 1, "d"),
            ("d", 1, ""),
        ] {
            released.chars().for_each(|it| queues.release(it.into()));
            let (_, batch) = queues.take(requests, |batch| batch.len() <= 3);
            assert_eq!(
                String::from_iter(batch.into_iter().map(|it| it.topic)),
                expected
            );
        }
        assert_eq!(
            (queues.len, queues.memory_bytes, queues.queues.len()),
            (0, 0, 0)
        );
    }
}
