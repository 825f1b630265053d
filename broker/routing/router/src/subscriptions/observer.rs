//! Observation of published messages without a session.
//!
//! The observers of the dashboard see only the newest message of each topic, and don't count as recipients on their own
//! node. Others pass each message to a function. Publishers never wait for observers, and these store nothing.

use std::collections::HashMap;
use std::fmt;

use dunlin_session::Message;
use parking_lot::Mutex;

/// Maximum number of topics with unread messages per observer. Further topics are ignored.
const MAX_TOPICS: usize = 10_000;

/// Function that gets each message of an observer, and returns whether it takes the message.
pub(crate) type Receive = Box<dyn Fn(&Message) -> bool + Send + Sync>;

/// Observer of published messages, with the messages that it has not read yet.
pub struct Observer {
    /// Key in the topic index, unique among sessions, shared subscriptions and observers.
    key: u64,
    // Locked to record each message that matches the observer's filter, and to read the recorded messages.
    unread: Mutex<HashMap<Box<str>, ObservedTopic>>,
    /// Function that gets the messages instead of `unread`.
    receive: Option<Receive>,
}

/// Newest message of a topic that an observer has not read yet, and the number of its unread messages.
#[derive(Clone, Debug)]
pub struct ObservedTopic {
    /// Newest message of the topic.
    pub message: Message,
    /// Number of messages on the topic since the observer last read its messages.
    pub count: u64,
}

impl Observer {
    /// Creates an observer. `key` is unique among sessions, shared subscriptions and observers.
    pub(super) fn new(key: u64, receive: Option<Receive>) -> Self {
        Observer {
            key,
            unread: Mutex::default(),
            receive,
        }
    }

    pub(crate) fn key(&self) -> u64 {
        self.key
    }

    /// Returns and clears the newest unread message of each topic.
    pub(super) fn take(&self) -> HashMap<Box<str>, ObservedTopic> {
        std::mem::take(&mut *self.unread.lock())
    }

    /// Passes a message to the observer. Returns whether the observer counts as its recipient.
    pub(crate) fn record(&self, message: &Message) -> bool {
        if let Some(receive) = &self.receive {
            return receive(message);
        }
        let mut unread = self.unread.lock();
        if let Some(unread) = unread.get_mut(message.topic()) {
            unread.message = message.clone();
            unread.count += 1;
        } else if unread.len() < MAX_TOPICS {
            let message = message.clone();
            unread.insert(message.topic().into(), ObservedTopic { message, count: 1 });
        }
        false
    }
}

impl fmt::Debug for Observer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Observer").finish_non_exhaustive()
    }
}
