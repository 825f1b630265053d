//! Totals and differences of one shadow plugin on this node.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

use dunlin_api::operations::shadows::{MAX_DIFFERENCES, Shadow, ShadowDifference};
use dunlin_text::timestamps::unix_millis;
use parking_lot::Mutex;

/// Maximum length of each text of a difference. Clients choose most of them.
const MAX_TEXT_BYTES: usize = 256;

/// Maximum number of differences that are listed for one client, so that a client with many topics doesn't hide others.
const MAX_DIFFERENCES_PER_CLIENT: usize = 20;

/// Results of the comparisons.
pub struct Results {
    since: SystemTime,
    /// Number of skipped requests. Workers count them, so it is outside the lock.
    skipped: AtomicU64,
    table: Mutex<Table>,
}

/// Request with different outcomes. [`ShadowDifference`] describes the fields.
#[derive(Default, PartialEq)]
pub struct Difference {
    pub client_id: String,
    pub user: Option<String>,
    pub action: &'static str,
    pub topic: Option<String>,
    pub active: String,
    pub shadow: String,
}

#[derive(Default)]
struct Table {
    compared: u64,
    different: u64,
    omitted: u64,
    /// Number of entries of all clients, at most [`MAX_DIFFERENCES`].
    listed: usize,
    by_client: BTreeMap<String, Vec<Entry>>,
}

struct Entry {
    difference: Difference,
    count: u64,
    at: SystemTime,
}

impl Results {
    pub fn new(since: SystemTime) -> Self {
        Results {
            since,
            skipped: AtomicU64::new(0),
            table: Mutex::default(),
        }
    }

    /// Counts a request that is not compared.
    pub fn skip(&self) {
        self.skipped.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a compared request, and lists its difference if there is room.
    pub fn record(&self, difference: Option<Difference>, at: SystemTime) {
        let mut table = self.table.lock();
        table.compared += 1;
        if let Some(difference) = difference {
            table.different += 1;
            table.list(difference.shortened(), at);
        }
    }

    /// Returns the totals and differences, without the fields that describe the plugins.
    pub fn report(&self) -> Shadow {
        let table = self.table.lock();
        let entries = table.by_client.values().flatten();
        Shadow {
            since: unix_millis(self.since),
            compared: table.compared,
            different: table.different,
            skipped: self.skipped.load(Ordering::Relaxed),
            omitted: table.omitted,
            differences: entries.map(Entry::report).collect(),
            ..Shadow::default()
        }
    }
}

impl Table {
    fn list(&mut self, difference: Difference, at: SystemTime) {
        let entries = self.by_client.get_mut(&difference.client_id);
        let entries = entries.map(Vec::as_mut_slice).unwrap_or_default();
        if let Some(entry) = entries
            .iter_mut()
            .find(|entry| entry.difference == difference)
        {
            entry.count += 1;
            entry.at = at;
        } else if entries.len() == MAX_DIFFERENCES_PER_CLIENT || self.listed == MAX_DIFFERENCES {
            self.omitted += 1;
        } else {
            self.listed += 1;
            let entries = self
                .by_client
                .entry(difference.client_id.clone())
                .or_default();
            entries.push(Entry {
                difference,
                count: 1,
                at,
            });
        }
    }
}

impl Difference {
    fn shortened(self) -> Self {
        let shorten = |text: String| text[..text.floor_char_boundary(MAX_TEXT_BYTES)].to_owned();
        Difference {
            client_id: shorten(self.client_id),
            user: self.user.map(shorten),
            action: self.action,
            topic: self.topic.map(shorten),
            active: shorten(self.active),
            shadow: shorten(self.shadow),
        }
    }
}

impl Entry {
    fn report(&self) -> ShadowDifference {
        let difference = &self.difference;
        ShadowDifference {
            client_id: difference.client_id.clone(),
            user: difference.user.clone(),
            action: difference.action.into(),
            topic: difference.topic.clone(),
            active: difference.active.clone(),
            shadow: difference.shadow.clone(),
            count: self.count,
            at: unix_millis(self.at),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_is_bounded_and_keeps_counting() {
        let results = Results::new(SystemTime::UNIX_EPOCH);
        let record = |client: usize, topic: usize| {
            let difference = Difference {
                client_id: client.to_string(),
                topic: Some(format!("{topic}{}", "é".repeat(200))),
                ..Difference::default()
            };
            results.record(Some(difference), SystemTime::UNIX_EPOCH);
        };
        (0..1000).for_each(|topic| record(0, topic));
        assert_eq!(
            results.report().differences.len(),
            MAX_DIFFERENCES_PER_CLIENT
        );
        (0..1000).rev().for_each(|client| record(client, 0));
        let report = results.report();
        assert_eq!(report.differences.len(), MAX_DIFFERENCES);
        assert_eq!((report.different, report.omitted), (2000, 1499));
        assert_eq!(report.differences[0].count, 2);
        assert_eq!(report.differences[0].topic.as_ref().unwrap().len(), 255);
    }
}
