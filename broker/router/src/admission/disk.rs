//! Shares of the disk budget, and the order in which their owners are limited when the budget is used up.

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

/// Returns the bytes of the disk budget that are reserved for tenants: the sum of their quotas, or 0 if that sum
/// doesn't fit the budget.
pub fn promised_to_tenants(quotas: impl Iterator<Item = u64>, limit: u64) -> u64 {
    let sum = quotas.fold(0, u64::saturating_add);
    if sum <= limit { sum } else { 0 }
}

/// Returns the largest `max_bytes` that fits the budget. The limits are added up from the smallest one, and fit as long
/// as their sum is at most three quarters of `room`.
pub fn largest_max_bytes_within_disk_budget(mut limits: Vec<u64>, room: u64) -> u64 {
    limits.sort_unstable();
    let mut sum = 0_u64;
    let mut largest = 0;
    for equal in limits.chunk_by(|one, other| one == other) {
        sum = sum.saturating_add(equal[0].saturating_mul(equal.len() as u64));
        if sum > room / 4 * 3 {
            break;
        }
        largest = equal[0];
    }
    largest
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
    fn only_quotas_and_limits_that_fit_are_promised() {
        assert_eq!(promised_to_tenants([40, 60].into_iter(), 100), 100);
        assert_eq!(promised_to_tenants([41, 60].into_iter(), 100), 0);
        assert_eq!(
            largest_max_bytes_within_disk_budget(vec![u64::MAX, 45, 30], 100),
            45
        );
        assert_eq!(
            largest_max_bytes_within_disk_budget(vec![40, 40, 5], 100),
            5
        );
        assert_eq!(largest_max_bytes_within_disk_budget(vec![76], 100), 0);
    }
}
