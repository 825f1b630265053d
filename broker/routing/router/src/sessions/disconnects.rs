//! History of recent disconnects, for display.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::Arc;

use dunlin_time::WallTime;
use parking_lot::Mutex;

/// Maximum number of disconnect records for all clients together. They take about 200 KiB, plus the client IDs and
/// causes.
const MAX_RECORDS: usize = 4096;
/// Disconnects of clients with longer client IDs than this aren't recorded, to limit memory use.
const MAX_CLIENT_ID_BYTES: usize = 1024;

/// End of a connection, for display.
#[derive(Clone, Debug)]
pub struct DisconnectRecord {
    pub client_id: Arc<str>,
    /// Cause of the disconnect, as in the log.
    pub cause: Cow<'static, str>,
    pub at: WallTime,
}

#[derive(Default)]
pub(crate) struct DisconnectRecords {
    // Locked briefly when a connection ends. The newest record is last.
    records: Mutex<VecDeque<DisconnectRecord>>,
}

impl DisconnectRecords {
    pub fn add(&self, record: DisconnectRecord) {
        if record.client_id.len() > MAX_CLIENT_ID_BYTES {
            return;
        }
        let mut records = self.records.lock();
        if records.len() == MAX_RECORDS {
            records.pop_front();
        }
        records.push_back(record);
    }

    /// Returns up to `limit` disconnect records of a client, newest first.
    pub fn for_client(&self, client_id: &str, limit: usize) -> Vec<DisconnectRecord> {
        let records = self.records.lock();
        let matching = records.iter().rev();
        let matching = matching.filter(|record| *record.client_id == *client_id);
        matching.take(limit).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_records_are_removed_first() {
        let records = DisconnectRecords::default();
        for n in 0..=MAX_RECORDS as u64 {
            records.add(DisconnectRecord {
                client_id: if n % 2 == 0 { "even" } else { "odd" }.into(),
                cause: "left".into(),
                at: WallTime(n),
            });
        }
        let times =
            |of: &[DisconnectRecord]| of.iter().map(|record| record.at.0).collect::<Vec<_>>();
        let newest = MAX_RECORDS as u64;
        assert_eq!(times(&records.for_client("even", 2)), [newest, newest - 2]);
        let odd = times(&records.for_client("odd", usize::MAX));
        assert_eq!((odd.len(), odd.last()), (MAX_RECORDS / 2, Some(&1)));
        assert!(records.for_client("nobody", 1).is_empty());
    }
}
