//! Keeps backlogs within the disk budget. The largest one pays first.
//!
//! | Use of the budget | Effect |
//! |---|---|
//! | from 95 % | The largest backlog is full, and its [`WhenFull`] applies. Smaller ones can grow to its size. |
//! | above 100 % | The largest backlogs that may lose messages drop as much as the others grow. |
//!
//! Only growth is paid for, so a lower budget drops nothing by itself.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use dunlin_router::{Paging, Router, Session, WhenFull};
use dunlin_session::SessionId;
use dunlin_time::Monotonic;

use crate::DiskStore;
use crate::discard::End;

/// Minimum interval between visits of all sessions, while the budget is used up.
const MIN_INTERVAL: Duration = Duration::from_millis(20);
/// Interval between visits for each session, so that they take a small share of the time.
const INTERVAL_PER_SESSION: Duration = Duration::from_micros(10);

#[derive(Default)]
pub(crate) struct Budget {
    next_at: Monotonic,
    /// Sizes after the previous visit. `None` while the budget has room.
    before: Option<Sizes>,
}

/// Size of all backlogs, and of the largest one that may lose messages. A message counts for each of its backlogs.
struct Sizes {
    total: u64,
    payer: Option<(SessionId, u64)>,
}

/// A backlog that may lose messages.
struct Payer {
    session: Arc<Session>,
    bytes: u64,
    loses: End,
}

impl Budget {
    /// Closes, opens or shortens backlogs according to their use of the disk.
    pub fn enforce(&mut self, store: &DiskStore, router: &Router, paging: &Paging) {
        let space = store.backlog_space();
        if space.used < space.full_at() {
            if self.before.take().is_some() {
                paging.set_max_backlog_bytes(None);
            }
            return;
        }
        let now = router.now().monotonic;
        if now < self.next_at {
            return;
        }
        let sessions = u32::try_from(router.total_sessions()).unwrap_or(u32::MAX);
        self.next_at = now + MIN_INTERVAL.max(INTERVAL_PER_SESSION * sessions);

        let (mut total, largest, mut payers) = visit(router);
        let max_bytes = if space.used <= space.limit {
            largest
        } else {
            let excess =
                u128::from(total) * u128::from(space.used - space.limit) / u128::from(space.used);
            let debt = self.growth(total, payers.first()).min(excess as u64);
            total = total.saturating_sub(collect(debt, &mut payers, store, paging));
            // Messages that a full backlog takes nevertheless must not raise its limit.
            let largest = payers.first().map_or(0, |it| it.bytes);
            if payers.first().is_some_and(|it| it.loses == End::Oldest) {
                largest
            } else {
                largest.min(paging.max_backlog_bytes() as u64)
            }
        };
        paging.set_max_backlog_bytes(Some(max_bytes));
        let payer = payers.first().map(|it| (it.session.id, it.bytes));
        self.before = Some(Sizes { total, payer });
    }

    /// Returns the growth since the previous visit that the largest payer must make room for. A queue that drops new
    /// messages keeps those that it has taken before it was closed.
    fn growth(&self, total: u64, payer: Option<&Payer>) -> u64 {
        let Some(before) = &self.before else {
            return 0;
        };
        let own = match (payer, before.payer) {
            (Some(payer), Some((id, bytes)))
                if payer.loses == End::Newest && payer.session.id == id =>
            {
                payer.bytes.saturating_sub(bytes)
            }
            _ => 0,
        };
        total.saturating_sub(before.total + own)
    }
}

/// Returns the size of all backlogs, that of the largest one, and those that may lose messages, largest first.
fn visit(router: &Router) -> (u64, u64, Vec<Payer>) {
    let (mut total, mut largest, mut payers) = (0, 0, Vec::new());
    let shards = (0..).map_while(|shard| router.sessions_in_shard(shard));
    for session in shards.flatten().filter(|it| it.is_stored()) {
        let bytes = session.backlog_bytes();
        (total, largest) = (total + bytes, largest.max(bytes));
        let loses = match router.queue_limits(&session).when_full {
            _ if bytes == 0 => continue,
            WhenFull::Refuse => continue,
            WhenFull::DropNew => End::Newest,
            WhenFull::DropOldest => End::Oldest,
        };
        payers.push(Payer {
            session,
            bytes,
            loses,
        });
    }
    sort(&mut payers);
    (total, largest, payers)
}

/// Shortens the largest backlogs to a common size, until `debt` bytes are dropped. Returns the dropped bytes.
fn collect(debt: u64, payers: &mut [Payer], store: &DiskStore, paging: &Paging) -> u64 {
    let (level, mut paid) = (level(payers.iter().map(|it| it.bytes), debt), 0);
    for payer in payers.iter_mut() {
        while payer.bytes > level && paid < debt {
            let wanted = (payer.bytes - level).min(debt - paid);
            let wanted = usize::try_from(wanted).unwrap_or(usize::MAX);
            if payer.loses == End::Oldest {
                paging.discard_in_memory(&payer.session);
            }
            let Some(dropped) = store.discard(payer.session.id, payer.loses, wanted) else {
                break;
            };
            paging.discard(&payer.session, dropped);
            payer.bytes = payer.bytes.saturating_sub(dropped.bytes as u64);
            paid += dropped.bytes as u64;
        }
    }
    sort(payers);
    paid
}

/// Returns the size above which backlogs of these descending sizes have `debt` bytes.
fn level(sizes: impl Iterator<Item = u64>, debt: u64) -> u64 {
    let (mut level, mut sum) = (u64::MAX, 0_u64);
    for (count, size) in (1..).zip(sizes) {
        if count > 1 && size <= level {
            break;
        }
        sum += size;
        level = sum.saturating_sub(debt) / count;
    }
    level
}

fn sort(payers: &mut [Payer]) {
    payers.sort_unstable_by_key(|it| (Reverse(it.bytes), it.session.id));
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_largest_backlogs_pay_down_to_a_common_size() {
        let level = |debt| super::level([100, 60, 10].into_iter(), debt);
        assert_eq!([0, 30, 60, 155, 999].map(level), [100, 70, 50, 5, 0]);
    }
}
