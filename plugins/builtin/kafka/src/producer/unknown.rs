//! Topics and partitions that messages have selected, but that don't exist or are forbidden.

use std::{collections::BTreeMap, time::Duration};

use dunlin_sdk::clock;

use crate::{config::Config, protocol::code::Code};

/// Number of refused topics and partitions above which all entries are discarded.
const MAX_DESTINATIONS: usize = 10_000;

/// Monotonic time at which Kafka first refused each topic or partition.
#[derive(Default)]
pub struct RefusedDestinations(BTreeMap<(String, Option<i32>), Duration>);

impl RefusedDestinations {
    /// Notes an error for a topic or a partition. Returns whether its messages must be rejected instead of retried.
    ///
    /// Messages are only rejected if their own content has selected a topic or partition that is missing, invalid or
    /// forbidden. After an outage, or if the configuration sends all messages to that destination, they are retried,
    /// because the message is not at fault.
    pub fn should_reject_messages(
        &mut self,
        config: &Config,
        topic: &str,
        partition: Option<i32>,
        code: Code,
    ) -> bool {
        let from_message = match partition {
            None => config.constant_topic().is_none(),
            Some(_) => config.partition.as_ref().is_some_and(|template| {
                !template.is_constant() || config.constant_topic().is_none()
            }),
        };
        let refused = matches!(
            code,
            Code::UNKNOWN_TOPIC_OR_PARTITION
                | Code::TOPIC_AUTHORIZATION_FAILED
                | Code::INVALID_TOPIC_EXCEPTION
        );
        if !refused {
            // The error doesn't say that the topic is unknown, forbidden or invalid. So the timer for
            // `unknown_topic_timeout_ms` starts again for this topic.
            self.0.retain(|(name, _), _| name != topic);
        }
        if !from_message || !refused {
            return false;
        }
        let now = clock::monotonic();
        let since = *self.0.entry((topic.to_owned(), partition)).or_insert(now);
        now >= since + config.unknown_topic_timeout()
    }

    /// Forgets the errors of a partition and its topic after a successful write.
    pub fn clear(&mut self, topic: &str, partition: i32) {
        if !self.0.is_empty() {
            self.0.remove(&(topic.to_owned(), None));
            self.0.remove(&(topic.to_owned(), Some(partition)));
        }
    }

    /// Discards all errors, so that an outage doesn't count towards `unknown_topic_timeout_ms`. A Kafka broker that is
    /// starting may not know all topics yet.
    pub fn reset(&mut self) {
        self.0.clear();
    }

    /// Discards all entries if there are too many. Only called between batches, because it restarts
    /// `unknown_topic_timeout_ms`, which could then never expire for the current batch.
    pub fn forget_refused_destinations_if_too_many(&mut self) {
        if self.0.len() > MAX_DESTINATIONS {
            self.0.clear();
        }
    }
}
