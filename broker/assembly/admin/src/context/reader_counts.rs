//! State and messages of the counts of subscribers that may not read a published message.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap, VecDeque};

use dunlin_router::Readers;
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, oneshot};

/// Counts of subscribers that are in progress.
#[derive(Default)]
pub struct ReaderCounts {
    /// Unsent questions for each session store: at most one for each unfinished `publish` request. A store has an entry
    /// while a task sends its questions.
    pub(crate) waiting: RefCell<HashMap<u16, VecDeque<Waiting>>>,
    /// Held for each further step of a long count, so that other tasks run after each step of any count.
    pub(crate) turn: Mutex<()>,
}

/// Question for another node, with the destination of the answer.
pub(crate) type Waiting = (Question, oneshot::Sender<Count>);

/// Message whose subscribers another node should count.
#[derive(Serialize, Deserialize)]
pub(crate) struct Question {
    pub topic: String,
    pub qos: u8,
    pub retain: bool,
    /// [`Count::next`] of the previous answer.
    pub after: Option<u64>,
}

/// Sum of the [`Readers`] of a message on one node.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Count {
    pub allowed: usize,
    pub denied: usize,
    pub denied_groups: BTreeSet<String>,
    pub next: Option<u64>,
}

impl Count {
    /// Adds the count of the subscribers that follow.
    pub fn add_next(&mut self, other: Count) {
        self.allowed += other.allowed;
        self.denied += other.denied;
        self.denied_groups.extend(other.denied_groups);
        self.next = other.next;
    }
}

impl From<Readers> for Count {
    fn from(readers: Readers) -> Self {
        Count {
            allowed: readers.allowed,
            denied: readers.denied,
            denied_groups: readers.denied_groups.into_iter().collect(),
            next: readers.next,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_format_between_nodes_stays_the_same() {
        let question = json!({ "topic": "t", "qos": 1, "retain": false, "after": null });
        let read = Question::deserialize(&question).expect("a question");
        assert_eq!(json!(read), question);
        let count =
            json!({ "allowed": 1, "denied": 2, "denied_groups": ["$share/g/t"], "next": u64::MAX });
        let read = Count::deserialize(&count).expect("a count");
        assert_eq!(json!(read), count);
    }
}
