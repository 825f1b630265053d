//! Topic filters of one session, its read permissions, and the retained messages that it still gets for new filters.

use std::collections::VecDeque;
use std::num::NonZeroU32;
use std::sync::Arc;

use dunlin_journal::SubscriptionFlags;
use dunlin_topic::{Cursor, SubscriptionBuf};

use super::filter_index::FilterIndex;
use super::filter_list::FilterList;
use crate::ports::ReadAccess;
use crate::retained::fetches::RetainedFetch;

/// Number of topic filters from which a session uses a [`FilterIndex`] instead of keeping the filters sorted.
const MIN_FILTERS_FOR_INDEX: usize = 1024;
/// Number of topic filters at or below which a session drops its [`FilterIndex`] and sorts the filters again.
const DROP_INDEX_AT_FILTERS: usize = 256;

/// Subscriptions of a session.
#[derive(Default)]
pub(crate) struct SessionSubscriptions {
    /// Subscribed topic filters. Sorted, except in large sessions, which have a hash index instead.
    pub filters: FilterList,
    cold_state: Option<Box<RarelyUsedSubscriptionState>>,
}

/// State that many sessions don't need, boxed to keep these sessions small.
#[derive(Default)]
struct RarelyUsedSubscriptionState {
    /// Subscriptions whose retained messages are not completely queued, oldest first.
    scans: VecDeque<RetainedScan>,
    /// Whether `scans` may contain removed subscriptions. These are discarded on the next access.
    has_stale: bool,
    index: Option<Box<FilterIndex>>,
    permissions: Permissions,
    restored: RestoredIdentity,
}

type Permissions = Option<Arc<dyn ReadAccess>>;
/// Encoded [`ClientIdentity`](dunlin_journal::ClientIdentity), shared with the session's record in the store.
type RestoredIdentity = Option<Arc<str>>;

impl SessionSubscriptions {
    pub fn contains(&self, filter: &SubscriptionBuf) -> bool {
        contains(&self.filters, self.index(), filter)
    }

    /// Returns the total length of the topic filters.
    pub fn text_bytes(&self) -> usize {
        let sum = || {
            self.filters
                .iter()
                .map(|filter| filter.as_str().len())
                .sum()
        };
        self.index().map_or_else(sum, |index| index.text_bytes)
    }

    /// Returns the shared subscriptions.
    pub fn shared(&self) -> impl Iterator<Item = &SubscriptionBuf> {
        let position = |text| {
            self.filters
                .partition_point(|filter| filter.as_str() < text)
        };
        let candidates = match self.index() {
            Some(index) if index.shared == 0 => 0..0,
            Some(_) => 0..self.filters.len(),
            // `0` follows `/` in ASCII, so this range contains exactly the filters that start with `$share/`.
            None => position("$share/")..position("$share0"),
        };
        let candidates = self.filters[candidates].iter();
        candidates.filter(|filter| filter.as_subscription().share.is_some())
    }

    /// Adds a topic filter that the session doesn't have yet.
    pub fn insert(&mut self, filter: SubscriptionBuf) {
        if let Some((index, filters)) = self.filter_hash_index_if_large() {
            return filters.edit(|filters| index.push(filters, filter));
        }
        let position = self.filters.partition_point(|existing| *existing < filter);
        self.filters.insert(position, filter);
    }

    /// Removes a subscription, and returns whether it existed. No more retained messages are queued for it
    /// [MQTT-3.10.4-2].
    pub fn remove(&mut self, filter: &SubscriptionBuf) -> bool {
        let existed = match self.filter_hash_index_if_large() {
            Some((index, filters)) => filters.edit(|filters| index.remove(filters, filter)),
            None => match self.filters.binary_search(filter) {
                Ok(position) => {
                    self.filters.edit(|filters| filters.remove(position));
                    true
                }
                Err(_) => false,
            },
        };
        if existed && let Some(state) = &mut self.cold_state {
            state.has_stale = true;
            if self.filters.len() <= DROP_INDEX_AT_FILTERS && state.index.is_some() {
                state.index = None;
                self.filters.edit(|filters| {
                    filters.sort_unstable();
                    filters.shrink_to_fit();
                });
            }
        }
        existed
    }

    fn index(&self) -> Option<&FilterIndex> {
        self.cold_state.as_ref()?.index.as_deref()
    }

    /// Returns the hash index of the session's topic filters and the list of the filters, so that the caller can add or
    /// remove one. Builds the index once there are [`MIN_FILTERS_FOR_INDEX`] filters. Returns `None` if the session has
    /// no index, and keeps its list sorted instead.
    fn filter_hash_index_if_large(&mut self) -> Option<(&mut FilterIndex, &mut FilterList)> {
        if self.filters.len() >= MIN_FILTERS_FOR_INDEX && self.index().is_none() {
            let index = Box::new(FilterIndex::new(&self.filters));
            self.cold_state.get_or_insert_default().index = Some(index);
        }
        let index = self.cold_state.as_mut()?.index.as_deref_mut()?;
        Some((index, &mut self.filters))
    }

    /// Returns the read permissions of the session's client.
    pub fn permissions(&self) -> Permissions {
        self.cold_state.as_ref()?.permissions.clone()
    }

    /// Takes two values out of this struct: the read permissions of the session's client, and the client identity that
    /// was restored from disk at startup.
    pub fn take_permissions_and_identity(&mut self) -> (Permissions, RestoredIdentity) {
        let state = self.cold_state.as_mut();
        state.map_or((None, None), |state| {
            (state.permissions.take(), state.restored.take())
        })
    }

    /// Sets the values that [`SessionSubscriptions::take_permissions_and_identity`] has removed.
    pub fn set_permissions_and_identity(
        &mut self,
        permissions: Permissions,
        restored: RestoredIdentity,
    ) {
        if permissions.is_some() || restored.is_some() {
            let state = self.cold_state.get_or_insert_default();
            state.permissions = permissions;
            state.restored = restored;
        }
        self.free_cold_state_if_unused();
    }

    /// Frees the buffer of `scans` if no subscription still has retained messages to be queued. Then also frees the
    /// boxed `cold_state` if none of its fields is in use.
    fn free_cold_state_if_unused(&mut self) {
        let Some(state) = self
            .cold_state
            .as_mut()
            .filter(|state| state.scans.is_empty())
        else {
            return;
        };
        state.scans = VecDeque::new();
        if state.permissions.is_none() && state.restored.is_none() && state.index.is_none() {
            self.cold_state = None;
        }
    }

    /// Returns the number of new subscriptions whose retained messages aren't all queued yet. First discards that
    /// unfinished work for subscriptions that were removed. Call it before adding a subscription, so that a filter that
    /// is subscribed again doesn't continue its earlier scan of the retained messages.
    pub fn prune_and_count_retained_scans(&mut self) -> usize {
        self.remove_stale_scans();
        self.cold_state
            .as_ref()
            .map_or(0, |state| state.scans.len())
    }

    pub fn push_scan(&mut self, scan: RetainedScan) {
        self.cold_state
            .get_or_insert_default()
            .scans
            .push_back(scan);
    }

    /// Puts back a scan that isn't finished, so that it continues first.
    pub fn continue_scan(&mut self, scan: RetainedScan) {
        let state = self.cold_state.get_or_insert_default();
        state.scans.push_front(scan);
    }

    fn remove_stale_scans(&mut self) {
        if let Some(state) = self.cold_state.as_mut().filter(|state| state.has_stale) {
            let index = state.index.as_deref();
            let exists = |scan: &RetainedScan| contains(&self.filters, index, &scan.subscription);
            state.scans.retain(exists);
            state.has_stale = false;
        }
    }

    pub fn next_scan(&mut self) -> Option<RetainedScan> {
        self.remove_stale_scans();
        let scan = self.cold_state.as_mut()?.scans.pop_front();
        if scan.is_none() {
            self.free_cold_state_if_unused();
        }
        scan
    }
}

fn contains(
    filters: &[SubscriptionBuf],
    index: Option<&FilterIndex>,
    filter: &SubscriptionBuf,
) -> bool {
    match index {
        Some(index) => index.contains(filters, filter),
        None => filters.binary_search(filter).is_ok(),
    }
}

/// Scan for the retained messages of a new subscription.
pub(crate) struct RetainedScan {
    pub subscription: SubscriptionBuf,
    pub flags: SubscriptionFlags,
    pub identifier: Option<NonZeroU32>,
    /// Position after the retained topics that were already visited; `None` for a new scan.
    pub from: Option<Cursor>,
    /// [Period](crate::retained::fetches::Fetches::period) in which the matching messages were last fetched.
    pub fetch_period: u32,
    /// Fetch for a scan whose messages weren't fetched in the current period.
    pub fetch: Option<RetainedFetch>,
}

impl RetainedScan {
    pub fn new(
        subscription: SubscriptionBuf,
        flags: SubscriptionFlags,
        identifier: Option<NonZeroU32>,
        fetch_period: u32,
    ) -> Self {
        RetainedScan {
            subscription,
            flags,
            identifier,
            from: None,
            fetch_period,
            fetch: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn filters_behave_like_a_set_at_every_size() {
        let filter = |n: usize| {
            let share = if n.is_multiple_of(7) { "$share/g/" } else { "" };
            SubscriptionBuf::new(format!("{share}t/{n}")).expect("a filter")
        };
        let (mut subscriptions, mut model) = (SessionSubscriptions::default(), BTreeSet::new());
        // Each pass visits all numbers in another order. The first adds them, the second removes them, and so on.
        for stride in [1, 7, 11, 13] {
            for step in 0..3000 {
                let filter = filter(step * stride % 3000);
                assert_eq!(subscriptions.contains(&filter), model.contains(&filter));
                let existed = model.remove(&filter);
                assert_eq!(subscriptions.remove(&filter), existed);
                if !existed {
                    subscriptions.insert(filter.clone());
                    model.insert(filter);
                }
                assert!(subscriptions.next_scan().is_none());
                if step % 100 == 0 {
                    let shared = model.iter().filter(|it| it.as_str().starts_with('$'));
                    assert_eq!(
                        subscriptions.shared().collect::<BTreeSet<_>>(),
                        shared.collect()
                    );
                    let bytes: usize = model.iter().map(|it| it.as_str().len()).sum();
                    assert_eq!(subscriptions.text_bytes(), bytes);
                }
            }
        }
        assert!(subscriptions.filters.is_empty() && subscriptions.cold_state.is_none());
    }
}
