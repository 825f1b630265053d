//! Converts the sessions that earlier releases have stored.
//!
//! Releases have only ever added kinds of change, so every old log can be read. Two things in the result are outdated:
//!
//! | Old form | Current form |
//! |---|---|
//! | A client's identity is a subscription whose filter starts with `\0#` | [`Change::Identified`] |
//! | A declared queue or stream has no arrival times | [`ProgressChange::ArrivalsSet`] |
//!
//! The owner of a store looks for both whenever it opens the store, and appends one ordinary record for each such
//! session. Replicas receive these records like all others. A restore or a repair copies the old forms, and the next
//! start converts them.
//!
//! No record marks a log as converted, because release 0.5.0 could not take over a replica with a new kind of record.

#[cfg(test)]
mod tests;

use dunlin_journal::{Arrivals, Change, ProgressChange, StoreState};
use dunlin_router::is_feed_client_id;
use dunlin_router::ports::{Store, Urgency};
use dunlin_store::{DiskStore, StoreContents};
use dunlin_time::ClockReading;

/// Start of the filter of a subscription that holds an encoded identity. No valid filter starts like this.
const IDENTITY_PREFIX: &str = "\0#";

/// Converts a store that was just opened, and returns the number of converted sessions. Call it before
/// [`DiskStore::restore`].
///
/// Commits nothing, because the log of a node must not get ahead of its replicas before they were compared. The records
/// precede all later ones, so a crash can only lose them together with everything that relies on them.
pub fn migrate(store: &DiskStore, now: ClockReading) -> usize {
    let records = store.read_state(|state| conversions(state, now));
    for changes in &records {
        store.record(changes, Urgency::Later);
    }
    records.len()
}

/// Converts the contents of a store that is only read.
pub fn migrate_in_memory(contents: &mut StoreContents, now: ClockReading) {
    let (_, newest_segment) = contents.found.segments;
    for changes in conversions(&contents.state, now) {
        contents.state.apply(changes, newest_segment);
    }
}

/// Returns the changes that convert each outdated session.
fn conversions(state: &StoreState, now: ClockReading) -> Vec<Vec<Change<'static>>> {
    // The system clock may have changed since the messages were stored.
    let arrivals = Arrivals::new(state.clock().unwrap_or(now));
    let mut records = Vec::new();
    for (&session, record) in &state.sessions {
        let mut changes = Vec::new();
        for (filter, _) in &record.subscriptions {
            // Subscriptions are sorted by filter, and the prefix sorts before all valid filters.
            let Some(identity) = filter.strip_prefix(IDENTITY_PREFIX) else {
                break;
            };
            // An identity in the current form is newer. Releases that wrote it left the subscription in the log.
            if record.identity.is_none() {
                let identity = identity.to_owned().into();
                changes.push(Change::Identified { session, identity });
            }
            let filter = filter.to_string().into();
            changes.push(Change::Unsubscribed { session, filter });
        }
        if record.arrivals().is_none() && is_feed_client_id(&record.client_id) {
            let change = ProgressChange::ArrivalsSet(arrivals.clone().into());
            changes.push(Change::Progressed { session, change });
        }
        if !changes.is_empty() {
            records.push(changes);
        }
    }
    records
}
