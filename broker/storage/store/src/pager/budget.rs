//! Keeps backlogs within the disk budget. [`category_exceeding_its_disk_share`] says which group of owners exceeds its share.
//!
//! | Use of the budget | Effect |
//! |---|---|
//! | from 95 % | The largest owners of that group are full, and their [`WhenFull`] applies. All others can grow. |
//! | above 100 % | These owners drop messages. If they refuse messages instead, others that may drop messages drop as much as they grow. |
//! | up to 150 % | If sessions refuse messages too, ever smaller backlogs are full: see [`tolerated_backlog_bytes`]. |
//!
//! If the budget is exceeded even without the messages over quota, the next group is limited at the same time.
//!
//! Only growth causes drops, so a lower budget drops nothing by itself.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;
use std::time::Duration;

use dunlin_router::admission::Shortage;
use dunlin_router::admission::disk::{
    DiskBytesByCategory, DiskUsageCategory, category_exceeding_its_disk_share,
    category_limited_with_over_quota, tolerated_backlog_bytes,
};
use dunlin_router::{NODE_CLIENT_ID_PREFIX, Session, WhenFull};

use super::Pager;
use super::budget_state::BudgetCheck;
use super::erase::TenantFilter;
use super::owners::{BacklogOwner, Owners, promised_bytes, queue_of_bridge};
use crate::BacklogSpace;
use crate::discard::BacklogEnd;

/// Minimum interval between checks of the disk budget while it is used up. A check examines the backlogs of all
/// sessions.
const MIN_INTERVAL: Duration = Duration::from_millis(20);
/// Time that each session adds to the interval between checks of the disk budget, so that these checks take a small
/// share of the time.
const CHECK_INTERVAL_PER_SESSION: Duration = Duration::from_micros(10);
/// Factor by which the disk budget is checked less often while less than half of it is used. The only job of a check is
/// then to stop queues from growing into the disk space that is reserved for the quotas of tenants.
const RELAXED_FACTOR: u32 = 5;
/// Maximum number of pages that one check of the disk budget drops.
const MAX_DROPS: usize = 8192;

/// Order in which the groups of backlogs lose messages if the disk budget is exceeded and the largest offending backlog
/// cannot be shortened, because its policy is to refuse messages. Each group then drops at most as many bytes as it has
/// grown since the last check.
const GROUPS_IN_DROP_ORDER: [DiskUsageCategory; 4] = [
    DiskUsageCategory::OverQuota,
    DiskUsageCategory::Sessions,
    DiskUsageCategory::Feeds,
    DiskUsageCategory::LimitedFeeds,
];

impl Pager {
    /// Marks backlogs as full or no longer full, or drops messages from them, according to their use of the disk.
    pub(super) fn enforce_budget(&mut self) {
        let now = self.router.now().monotonic;
        if now < self.budget.next_at {
            return;
        }
        // The check waits until the pages of ended sessions are freed, so that they don't make other sessions drop
        // messages.
        if self.store.journal.lock().state.files.is_removing() {
            return;
        }
        let space = self.budgeted_space();
        let promised = promised_bytes(&self.router, space);
        self.router
            .set_disk_is_reserved_for_tenant_quotas(promised > 0);
        // A queue that refuses new messages when it is full never drops old ones, so it must not take space that
        // tenants may still need for their quotas.
        let unpromised = space
            .full_threshold_bytes()
            .saturating_sub(promised)
            .max(space.limit / 20);
        let is_full = space.used >= space.full_threshold_bytes();
        if !is_full && self.budget.before.is_some() {
            self.budget.before = None;
            self.paging.set_budget(false, None);
            self.budget.erased_until.clear();
            *self.store.largest_over_budget.lock() = None;
        }
        if !is_full && space.used < unpromised {
            if std::mem::take(&mut self.budget.may_limit_sessions_early) {
                self.paging.set_budget(false, None);
            }
            return self.set_queues_marked_as_full(Vec::new());
        }
        let is_over = space.used > space.limit && self.budget.before.is_some();
        if is_over && !self.store.log.is_behind() {
            // Dropping expired messages may free enough space.
            let has_expired = self.expedite_expiry(self.router.now());
            if has_expired {
                return;
            }
        }
        let sessions = u32::try_from(self.router.total_sessions()).unwrap_or(u32::MAX);
        let interval = MIN_INTERVAL.max(CHECK_INTERVAL_PER_SESSION * sessions);
        let mut owners = Owners::find(&self.store, &self.router, &self.paging, space);
        let mut closed = queues_over_limit(&owners, DiskUsageCategory::Feeds, unpromised);
        if is_full {
            self.budget.next_at = now + interval;
            closed.extend(self.handle_full_budget(&mut owners, space));
        } else {
            if self.do_sessions_refuse() {
                self.budget.may_limit_sessions_early = true;
                self.paging
                    .set_budget(false, size_of_full_session(&owners, unpromised));
            }
            // Near the limit, the short interval is used, so that a full budget is noticed in time.
            let is_far = space.used < space.full_threshold_bytes() / 2;
            self.budget.next_at = now
                + if is_far {
                    RELAXED_FACTOR * interval
                } else {
                    interval
                };
        }
        self.set_queues_marked_as_full(closed);
    }

    /// Returns whether full sessions refuse messages, so that they never give space back.
    fn do_sessions_refuse(&self) -> bool {
        self.router.settings().queue.when_full == WhenFull::Refuse
    }

    /// Returns the use of the disk budget. Once it is used up, the backlogs that moves of sessions have left behind don't
    /// count. They only shrink, and have no owner that could be limited, so other sessions would lose messages instead.
    fn budgeted_space(&self) -> BacklogSpace {
        let mut space = self.store.backlog_space();
        if space.used < space.full_threshold_bytes() {
            return space;
        }
        for session in self.paging.orphaned_copies() {
            let journal = self.store.journal.lock();
            let backlog = journal.state.backlog(session);
            let pages = backlog
                .map(|backlog| backlog.pages.clone())
                .unwrap_or_default();
            drop(journal);
            let bytes = pages.iter().map(|page| u64::from(page.file_bytes)).sum();
            space.used = space.used.saturating_sub(bytes);
        }
        space
    }

    /// Enforces the disk budget once it is used up: drops the backlog messages that exceed it, and sets the backlog
    /// size in bytes from which a client session counts as full. Returns the declared queues that must be marked as
    /// full.
    fn handle_full_budget(
        &mut self,
        owners: &mut Owners,
        space: BacklogSpace,
    ) -> Vec<Arc<Session>> {
        let next_group = category_limited_with_over_quota(owners.sizes, space.used, space.limit);
        let group = next_group.or(category_exceeding_its_disk_share(owners.sizes, space.limit));
        let largest = group.and_then(|group| owners.of(group).next());
        let can_drop = largest.is_some_and(|owner| owner.when_full != WhenFull::Refuse);
        *self.store.largest_over_budget.lock() = largest.map(|owner| owner.session.clone());
        let deferred_total = self.store.journal.lock().state.deferred_total;
        let before = self
            .budget
            .before
            .take()
            .filter(|before| before.limit <= space.limit);

        let mut ceiling = before.as_ref().map_or(space.used, |before| before.ceiling);
        let mut has_handled_growth = false;
        let mut has_excess = false;
        if let Some(before) = &before
            && (before.has_excess || before.deferred_total != deferred_total)
        {
            ceiling = (before.ceiling + before.tolerated_growth_of_largest_backlog(largest))
                .max(space.limit);
            has_handled_growth = true;
            let mut target = ceiling;
            if next_group.is_some() {
                let first = DiskUsageCategory::OverQuota;
                has_excess =
                    self.drop_from_largest_backlogs_in_group(owners, first, ceiling, u64::MAX);
                // Some messages over quota can only be dropped by a later check. Other groups don't pay for them.
                target += droppable_sizes(owners).get(first);
            }
            if can_drop && let Some(group) = group {
                has_excess |=
                    self.drop_from_largest_backlogs_in_group(owners, group, target, u64::MAX);
            }
            if !can_drop {
                let sizes = droppable_sizes(owners);
                for group in GROUPS_IN_DROP_ORDER {
                    let growth = sizes.get(group).saturating_sub(before.droppable.get(group));
                    has_excess |=
                        self.drop_from_largest_backlogs_in_group(owners, group, target, growth);
                }
            }
            owners
                .list
                .sort_by_key(|owner| (Reverse(owner.bytes), owner.session.id));
        }
        let used = self.budgeted_space().used;
        // Update `ceiling`, the disk use above which messages are dropped. Disk use can also rise without new messages,
        // when backlogs that shared one copy of a message get separate copies. That alone doesn't raise the ceiling, so
        // the bytes above it are dropped the next time that backlogs grow.
        if !has_handled_growth || has_excess {
            ceiling = ceiling.min(used).max(space.limit);
        } else {
            ceiling = used.max(space.limit);
        }
        // Growth that this check has not made room for still counts as growth in the next check.
        let mut droppable = droppable_sizes(owners);
        if has_excess && let Some(before) = &before {
            droppable.limit_to(before.droppable);
        }

        // If the disk budget is exceeded and the largest offending backlog may not drop messages, every group of
        // backlogs must stop growing, even groups that use less than their share of the budget. If sessions refuse
        // messages, that would let one abandoned session stop the publishers of all others, so it happens gradually.
        let is_stuck = used > space.limit && !can_drop;
        let largest = group.and_then(|group| owners.of(group).next());
        let tolerated = largest
            .filter(|_| is_stuck && self.do_sessions_refuse())
            .map(|owner| tolerated_backlog_bytes(owner.bytes, used, space.limit));
        let are_all_full = is_stuck && tolerated.is_none();
        let is_limited = |other: DiskUsageCategory| are_all_full || group == Some(other);
        let mut max_session_bytes = None;
        if is_limited(DiskUsageCategory::Sessions)
            && let Some(first) = owners.of(DiskUsageCategory::Sessions).next()
        {
            // The size limit for sessions is the current size of the largest backlog. A full backlog may still accept a
            // few messages, so keep the earlier limit if it is lower. Otherwise the limit would creep up with each
            // check.
            let earlier = before.and_then(|before| before.max_session_bytes);
            let keeps_limit = space.used > space.limit && first.when_full != WhenFull::DropOldest;
            max_session_bytes = match earlier {
                Some(earlier) if keeps_limit => Some(first.bytes.min(earlier)),
                _ => Some(first.bytes),
            };
        }
        let full_session_bytes = max_session_bytes.into_iter().chain(tolerated).min();
        self.paging.set_budget(true, full_session_bytes);
        self.budget.before = Some(BudgetCheck {
            limit: space.limit,
            ceiling,
            has_excess,
            deferred_total,
            droppable,
            largest: largest.map(|owner| (owner.session.id, owner.bytes)),
            max_session_bytes,
        });
        let feeds = [DiskUsageCategory::Feeds, DiskUsageCategory::LimitedFeeds].into_iter();
        let limited = feeds.filter(|group| is_limited(*group));
        let mut closed =
            Vec::from_iter(limited.flat_map(|other| largest_queues(owners, other, are_all_full)));
        if let Some(tolerated) = tolerated {
            let large = owners
                .queues
                .iter()
                .filter(|(_, _, bytes)| *bytes >= tolerated.max(1));
            closed.extend(large.map(|(session, ..)| session.clone()));
        }
        closed
    }

    /// Drops pages from the largest backlogs in `group`, one of the categories among which the disk budget is shared,
    /// until the used disk space is down to `ceiling` or `max_bytes` are dropped. Returns whether the group has more to
    /// drop.
    fn drop_from_largest_backlogs_in_group(
        &mut self,
        owners: &mut Owners,
        group: DiskUsageCategory,
        ceiling: u64,
        mut max_bytes: u64,
    ) -> bool {
        let can_drop =
            |owner: &BacklogOwner| owner.group == group && owner.when_full != WhenFull::Refuse;
        let candidates = owners
            .list
            .iter()
            .enumerate()
            .filter(|(_, owner)| can_drop(owner));
        let mut heap =
            BinaryHeap::from_iter(candidates.map(|(at, owner)| (owner.bytes, Reverse(at))));
        let mut has_dropped = false;
        for _ in 0..MAX_DROPS {
            let excess = self
                .budgeted_space()
                .used
                .saturating_sub(ceiling)
                .min(max_bytes);
            if excess == 0 {
                return false;
            }
            let Some((_, Reverse(at))) = heap.pop() else {
                break;
            };
            let owner = &mut owners.list[at];
            let wanted = excess.min(owner.bytes).min(self.options.page_bytes as u64) as usize;
            let Some(dropped_bytes) = self.drop_bytes_from_backlog(owner, wanted) else {
                continue;
            };
            has_dropped = true;
            max_bytes = max_bytes.saturating_sub(dropped_bytes);
            owner.bytes = owner.bytes.saturating_sub(dropped_bytes);
            if owner.bytes > 0 {
                heap.push((owner.bytes, Reverse(at)));
            }
        }
        // Report more work if the group includes some tenants' share of a declared queue or stream. Those messages can
        // only be dropped once they are written to files, so a later check may find more to drop.
        has_dropped || owners.of(group).any(|owner| owner.part.is_some())
    }

    /// Drops one page of messages from a backlog, or about `wanted` bytes if the messages aren't in a page or only
    /// those of some tenants are dropped. Returns the number of bytes dropped, or `None` if nothing can be dropped at
    /// the moment.
    fn drop_bytes_from_backlog(&mut self, owner: &BacklogOwner, wanted: usize) -> Option<u64> {
        let session = &owner.session;
        if let Some(filter) = &owner.part {
            // Each step writes a file, so it should drop enough to justify that. A tenant only loses what exceeds its
            // quota.
            let step = wanted.max(self.options.file_bytes / 4);
            return self.drop_tenant_messages_from_backlog(
                session,
                filter,
                step.min(owner.bytes as usize),
            );
        }
        let end = if owner.when_full == WhenFull::DropOldest {
            self.paging.discard_in_memory(session);
            BacklogEnd::Oldest
        } else {
            BacklogEnd::Newest
        };
        let dropped = self.store.discard(session.id, end, wanted)?;
        self.paging.discard(session, dropped, Shortage::DiskBudget);
        Some(dropped.bytes as u64)
    }

    fn drop_tenant_messages_from_backlog(
        &mut self,
        session: &Session,
        filter: &TenantFilter,
        wanted: usize,
    ) -> Option<u64> {
        // No files are written while the log is behind, because they would only wait in its buffer in memory.
        if self.store.log.is_behind() {
            return None;
        }
        let key = match filter {
            TenantFilter::Tenant(name) => (session.id, Some(name.clone())),
            TenantFilter::AllBut(_) => (session.id, None),
        };
        let position = self.budget.erased_until.remove(&key).unwrap_or(0);
        let erased = self.erase(session, filter, position, wanted);
        if let Some(next) = erased.next {
            self.budget.erased_until.insert(key, next);
        }
        if erased.amount.messages == 0 {
            return None;
        }
        self.paging
            .report_dropped(session, erased.amount.messages, Shortage::DiskBudget);
        Some(erased.amount.bytes as u64)
    }

    /// Marks these queues as full because of the disk budget, and removes that mark from all others.
    fn set_queues_marked_as_full(&mut self, mut closed: Vec<Arc<Session>>) {
        // A remote system must be able to empty its queue, so its dead letters are limited by closing that queue.
        let queues = closed
            .iter()
            .filter_map(|session| queue_of_bridge(&self.router, session));
        let queues = Vec::from_iter(queues);
        closed.extend(queues);
        closed.sort_unstable_by_key(|session| session.id);
        for session in &self.budget.closed {
            if closed
                .binary_search_by_key(&session.id, |other| other.id)
                .is_err()
            {
                self.paging.set_full_for_disk_budget(session, false);
            }
        }
        for session in &closed {
            self.paging.set_full_for_disk_budget(session, true);
        }
        self.budget.closed = closed;
    }
}

impl BudgetCheck {
    /// Returns by how many bytes the largest backlog has grown since the budget check in `self`, if its policy is
    /// `DropNew`, or else 0. That growth is tolerated, because such a backlog keeps the messages that it accepted
    /// before it was marked as full.
    fn tolerated_growth_of_largest_backlog(&self, largest: Option<&BacklogOwner>) -> u64 {
        match (largest, self.largest) {
            (Some(owner), Some((id, bytes)))
                if owner.when_full == WhenFull::DropNew && owner.session.id == id =>
            {
                owner.bytes.saturating_sub(bytes)
            }
            _ => 0,
        }
    }
}

fn droppable_sizes(owners: &Owners) -> DiskBytesByCategory {
    let mut sizes = DiskBytesByCategory::default();
    for owner in owners
        .list
        .iter()
        .filter(|owner| owner.when_full != WhenFull::Refuse)
    {
        sizes.add(owner.group, owner.bytes);
    }
    sizes
}

/// Returns the size from which sessions are full if together they use `max_bytes`: that of the largest one. The queues for
/// other nodes don't count as the largest, because [`queues_over_limit`] closes them.
fn size_of_full_session(owners: &Owners, max_bytes: u64) -> Option<u64> {
    let mut sessions = owners.of(DiskUsageCategory::Sessions);
    let largest =
        sessions.find(|owner| !owner.session.client_id.starts_with(NODE_CLIENT_ID_PREFIX))?;
    (owners.sizes.get(DiskUsageCategory::Sessions) >= max_bytes).then_some(largest.bytes)
}

/// Returns the queues to mark as full so that `group`, a category of the disk budget, stays within `max_bytes`. Returns
/// none while the total size of the group's queues is below `max_bytes`, and otherwise each queue that uses at least an
/// equal share of `max_bytes`.
fn queues_over_limit(
    owners: &Owners,
    group: DiskUsageCategory,
    max_bytes: u64,
) -> Vec<Arc<Session>> {
    let used = owners
        .queues
        .iter()
        .filter(|(_, other, bytes)| *other == group && *bytes > 0);
    let total: u64 = used.clone().map(|(_, _, bytes)| bytes).sum();
    if total < max_bytes.max(1) {
        return Vec::new();
    }
    let share = max_bytes / used.clone().count() as u64;
    let large = used.filter(|(_, _, bytes)| *bytes >= share);
    large.map(|(session, ..)| session.clone()).collect()
}

/// Returns the queues to mark as full in `group`, a category of the disk budget: those at least half as large as the
/// group's largest backlog. If `are_all_full` is set, returns every queue of the group that has a backlog.
fn largest_queues(
    owners: &Owners,
    group: DiskUsageCategory,
    are_all_full: bool,
) -> Vec<Arc<Session>> {
    let largest = owners.of(group).next().map_or(0, |owner| owner.bytes);
    let min_bytes = if are_all_full {
        1
    } else {
        (largest / 2).max(1)
    };
    let large = owners
        .queues
        .iter()
        .filter(|(_, other, bytes)| *other == group && *bytes >= min_bytes);
    large.map(|(session, ..)| session.clone()).collect()
}
