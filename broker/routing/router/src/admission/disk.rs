//! Shares of the disk budget, and the order in which their owners are limited when the budget is used up.

use std::collections::BTreeMap;

/// Category of the sessions, declared queues, streams and tenants whose stored messages use the disk budget
/// (`limits.disk`). When the budget is used up, one category must refuse or drop messages, starting with its member
/// that uses the most disk space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskUsageCategory {
    /// Disk space of the messages that tenants keep in streams beyond their quotas. This category is limited first.
    OverQuota,
    /// Disk space of the queues for clients, bridges and other nodes. Together, these queues are entitled to a third of
    /// the part of the disk budget that `LimitedFeeds` and `Tenants` don't use.
    Sessions,
    /// Disk space of the declared queues and streams that have no `max_bytes`, or one that is too large for the disk
    /// budget. Together, they are entitled to two thirds of the part of the disk budget that `LimitedFeeds` and
    /// `Tenants` don't use.
    Feeds,
    /// Disk space of the declared queues and streams whose `max_bytes` is small enough to fit into the disk budget.
    /// When the budget is used up, they are limited only after all other queues and streams.
    LimitedFeeds,
    /// Disk space of the tenants that stay within their quotas. These tenants lose no messages when the disk budget is
    /// used up. The category is only used if the sum of all tenants' quotas fits into the budget.
    Tenants,
}

/// Bytes of stored messages in each [`DiskUsageCategory`]: tenants' streams over quota, sessions, declared queues and streams
/// without and with a size limit, and tenants within quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskBytesByCategory([u64; 5]);

impl DiskBytesByCategory {
    pub fn get(&self, group: DiskUsageCategory) -> u64 {
        self.0[group as usize]
    }

    pub fn add(&mut self, group: DiskUsageCategory, bytes: u64) {
        self.0[group as usize] += bytes;
    }

    pub fn total(&self) -> u64 {
        self.0.iter().sum()
    }

    /// Lowers the size of each category to its size in `other`, if that is less.
    pub fn limit_to(&mut self, other: DiskBytesByCategory) {
        for (bytes, max_bytes) in self.0.iter_mut().zip(other.0) {
            *bytes = max_bytes.min(*bytes);
        }
    }
}

/// Returns the category of stored messages (such as those of sessions, or those of declared queues) that must be
/// limited when the disk budget `limit` is used up. [`DiskUsageCategory`] describes the share of the budget that each category
/// is entitled to. Returns `None` if only tenants within their quotas use the budget.
pub fn category_exceeding_its_disk_share(
    sizes: DiskBytesByCategory,
    limit: u64,
) -> Option<DiskUsageCategory> {
    let protected =
        sizes.get(DiskUsageCategory::LimitedFeeds) + sizes.get(DiskUsageCategory::Tenants);
    let share_of_sessions = limit.saturating_sub(protected) / 3;
    let order = if sizes.get(DiskUsageCategory::Sessions) > share_of_sessions {
        [DiskUsageCategory::Sessions, DiskUsageCategory::Feeds]
    } else {
        [DiskUsageCategory::Feeds, DiskUsageCategory::Sessions]
    };
    let groups = [
        DiskUsageCategory::OverQuota,
        order[0],
        order[1],
        DiskUsageCategory::LimitedFeeds,
    ];
    groups.into_iter().find(|group| sizes.get(*group) > 0)
}

/// Returns the category that must be limited together with [`DiskUsageCategory::OverQuota`], because the `used` bytes
/// exceed the disk budget `limit` even without that category. A tenant can refill it between any two checks of the
/// budget, so the next category can't wait until it is empty.
pub fn category_limited_with_over_quota(
    mut sizes: DiskBytesByCategory,
    used: u64,
    limit: u64,
) -> Option<DiskUsageCategory> {
    let over_quota = std::mem::take(&mut sizes.0[DiskUsageCategory::OverQuota as usize]);
    if over_quota == 0 || used.saturating_sub(over_quota) <= limit {
        return None;
    }
    category_exceeding_its_disk_share(sizes, limit)
}

/// Returns the size from which any backlog is full while `used` exceeds the disk budget `limit`, and the `largest`
/// backlog of the category that exceeds its share can't be shortened. Smaller backlogs may still grow, so that one owner
/// doesn't stop the publishers of all others. The size falls to 0 at one and a half times the budget.
pub fn tolerated_backlog_bytes(largest: u64, used: u64, limit: u64) -> u64 {
    let margin = (limit / 2).max(1);
    let left = margin.saturating_sub(used.saturating_sub(limit));
    (u128::from(largest) * u128::from(left) / u128::from(margin)) as u64
}

/// Returns the bytes of the disk budget that are reserved for tenants: the sum of their quotas, or 0 if that sum
/// doesn't fit the budget.
pub fn promised_to_tenants(quotas: impl Iterator<Item = u64>, limit: u64) -> u64 {
    let sum = quotas.fold(0, u64::saturating_add);
    if sum <= limit { sum } else { 0 }
}

/// Returns the largest `max_bytes` that fits the budget, for the queues and streams of each tenant, and of the operator
/// (`None`). Together, they get three quarters of `room`. The operator comes first, and tenants get equal shares of the
/// rest, so that no tenant can take the protection from others by declaring limits.
pub fn largest_max_bytes_within_disk_budget(
    mut limits: BTreeMap<Option<&str>, Vec<u64>>,
    room: u64,
) -> BTreeMap<Option<&str>, u64> {
    let available = room / 4 * 3;
    let operator = fit_smallest_first(limits.remove(&None).unwrap_or_default(), available);
    let share = (available - operator.sum) / limits.len().max(1) as u64;
    let tenants = limits
        .into_iter()
        .map(|(tenant, limits)| (tenant, fit_smallest_first(limits, share).largest));
    tenants.chain([(None, operator.largest)]).collect()
}

#[derive(Default)]
struct FittingLimits {
    largest: u64,
    sum: u64,
}

/// Adds up limits from the smallest one, as long as they fit into `available`. Equal limits fit together or not at all.
fn fit_smallest_first(mut limits: Vec<u64>, available: u64) -> FittingLimits {
    limits.sort_unstable();
    let mut fitting = FittingLimits::default();
    for equal in limits.chunk_by(|one, other| one == other) {
        let largest = equal[0];
        let added = largest.saturating_mul(equal.len() as u64);
        let sum = fitting.sum.saturating_add(added);
        if sum > available {
            break;
        }
        fitting = FittingLimits { largest, sum };
    }
    fitting
}

#[cfg(test)]
mod tests {
    use super::DiskUsageCategory::*;
    use super::*;

    #[test]
    fn the_group_that_exceeds_its_share_pays() {
        // Sizes of OverQuota, Sessions, Feeds, LimitedFeeds and Tenants in a budget of 90.
        let table = [
            ([1, 80, 9, 0, 0], Some(OverQuota)),
            ([0, 80, 10, 0, 0], Some(Sessions)),
            ([0, 31, 59, 0, 0], Some(Sessions)),
            ([0, 30, 60, 0, 0], Some(Feeds)),
            ([0, 11, 19, 30, 30], Some(Sessions)),
            ([0, 10, 20, 30, 30], Some(Feeds)),
            ([0, 1, 0, 60, 25], Some(Sessions)),
            ([0, 0, 0, 30, 60], Some(LimitedFeeds)),
            ([0, 0, 0, 0, 90], None),
        ];
        for (sizes, expected) in table {
            assert_eq!(
                category_exceeding_its_disk_share(DiskBytesByCategory(sizes), 90),
                expected,
                "{sizes:?}"
            );
        }
    }

    #[test]
    fn the_next_group_pays_what_messages_over_quota_cannot_cover() {
        let table = [
            ([0, 95, 0, 0, 0], None),
            ([20, 80, 10, 0, 0], None),
            ([20, 81, 10, 0, 0], Some(Sessions)),
            ([1, 10, 81, 0, 0], Some(Feeds)),
            ([1, 0, 0, 0, 95], None),
        ];
        for (sizes, expected) in table {
            let sizes = DiskBytesByCategory(sizes);
            let next = category_limited_with_over_quota(sizes, sizes.total(), 90);
            assert_eq!(next, expected, "{sizes:?}");
        }
    }

    #[test]
    fn other_backlogs_exceed_the_budget_by_at_most_half() {
        let sizes = [100, 125, 150, 300].map(|used| tolerated_backlog_bytes(90, used, 100));
        assert_eq!(sizes, [90, 45, 0, 0]);
    }

    #[test]
    fn only_quotas_and_limits_that_fit_are_promised() {
        assert_eq!(promised_to_tenants([40, 60].into_iter(), 100), 100);
        assert_eq!(promised_to_tenants([41, 60].into_iter(), 100), 0);
        let largest =
            |limits| largest_max_bytes_within_disk_budget([(None, limits)].into(), 100)[&None];
        assert_eq!(largest(vec![u64::MAX, 45, 30]), 45);
        assert_eq!(largest(vec![40, 40, 5]), 5);
        assert_eq!(largest(vec![76]), 0);
    }

    #[test]
    fn the_limits_of_a_tenant_take_no_protection_from_others() {
        let limits = [
            (None, vec![15]),
            (Some("acme"), vec![9; 9]),
            (Some("zenith"), vec![30, 31]),
        ];
        assert_eq!(
            largest_max_bytes_within_disk_budget(limits.into(), 100),
            [(None, 15), (Some("acme"), 0), (Some("zenith"), 30)].into()
        );
    }
}
