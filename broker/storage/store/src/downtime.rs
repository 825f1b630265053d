//! Keeps a long downtime from expiring the data of a store during a grace period.

use std::time::Duration;

use dunlin_journal::{Change, ProgressChange};
use dunlin_router::ports::Urgency;
use dunlin_router::{Downtime, EarlierMessages};
use dunlin_time::ClockReading;

use crate::DiskStore;

/// Postpones the expiry that a broker downtime would cause: for the time `grace`, the `duration` of the downtime
/// doesn't count towards the age of stored data, so that an operator can correct a wrong system clock. `start` is the
/// time at which this process started. Call this before the store gets new data.
pub fn postpone_expiry_after_downtime(
    store: &DiskStore,
    duration: Duration,
    start: ClockReading,
    grace: Duration,
) {
    let state = &store.journal.lock().state;
    let downtime = Downtime {
        duration,
        start,
        grace,
        last_session: state.last_session,
        last_message: state.highest_message_id(),
    };
    store
        .earlier_messages
        .get_or_init(|| EarlierMessages::new(downtime));
}

/// Returns the time for which the broker was not running before this start, if that time doesn't count towards the
/// expiry of stored data yet. It only counts after a grace period, which lets an operator correct a wrong system clock.
pub fn downtime_not_yet_applied(store: &DiskStore) -> Option<Downtime> {
    store.earlier_messages.get()?.unconfirmed()
}

/// Shortens the downtime that is not applied yet, if the system clock has been set back.
pub fn follow_clock(store: &DiskStore, downtime: Downtime) {
    if let Some(earlier) = store.earlier_messages.get() {
        earlier.set_duration(downtime.duration);
    }
}

/// Adds the time for which the broker was not running to the ages of the messages in declared queues and streams, so
/// that they can expire. This ends the grace period after the start, during which an operator could correct a wrong
/// system clock.
pub fn finish(store: &DiskStore, downtime: Downtime) {
    let mut journal = store.journal.lock();
    for session in journal.state.with_arrivals.clone() {
        let arrivals = journal.state.sessions[&session].arrivals().cloned();
        if let Some(mut arrivals) = arrivals.filter(|_| downtime.affects(session)) {
            arrivals.add_downtime(downtime.start.wall, downtime.duration);
            let change = ProgressChange::ArrivalsSet(arrivals.into());
            let changes = [Change::Progressed { session, change }];
            store.append(&mut journal, &changes, None, Urgency::Later);
        }
    }
    // The journal is still locked, so nobody adds the downtime to the new arrival times once more.
    if let Some(earlier) = store.earlier_messages.get() {
        earlier.confirm();
    }
}
