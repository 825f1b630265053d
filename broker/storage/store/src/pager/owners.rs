//! Finds out who owns the backlogs, and to which [`DiskUsageCategory`] each owner belongs.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use dunlin_router::admission::disk::{
    DiskBytesByCategory, DiskUsageCategory, largest_max_bytes_within_disk_budget,
    promised_to_tenants,
};
use dunlin_router::{
    BRIDGE_DEAD_LETTERS_CLIENT_ID_PREFIX, DEAD_LETTERS_CLIENT_ID_PREFIX, NODE_CLIENT_ID_PREFIX,
    Paging, QUEUE_CLIENT_ID_PREFIX, Router, STREAM_CLIENT_ID_PREFIX, Session, WhenFull,
    is_feed_client_id,
};
use dunlin_topic::tenant;

use super::erase::TenantFilter;
use crate::{BacklogSpace, DiskStore};

/// Unit to which the disk budget is applied: the whole backlog of a session, or only the messages of certain tenants in
/// the backlog of a declared queue or stream.
pub(super) struct BacklogOwner {
    pub session: Arc<Session>,
    /// Selects the tenants whose messages in the session's backlog this entry covers, or `None` if it covers the whole
    /// backlog.
    pub part: Option<TenantFilter>,
    pub group: DiskUsageCategory,
    /// Size of the messages. One that several backlogs share counts for each.
    pub bytes: u64,
    pub when_full: WhenFull,
}

/// Snapshot of all backlogs and their disk use, for one check of the disk budget.
#[derive(Default)]
pub(super) struct Owners {
    /// The non-empty backlogs that the disk budget may limit, largest first. Excludes those of tenants within their
    /// quota, which are exempt from the budget.
    pub list: Vec<BacklogOwner>,
    /// Disk space of each group.
    pub sizes: DiskBytesByCategory,
    /// Queues that the disk budget can mark as full, each with its budget category and its size in bytes. These are the
    /// declared queues, whose size includes their dead letters, and the streams that refuse messages. If a part of the
    /// budget is reserved for the quotas of tenants, the queues of messages for other nodes are listed too.
    pub queues: Vec<(Arc<Session>, DiskUsageCategory, u64)>,
}

/// State of a tenant that has a quota.
#[derive(Clone, Copy)]
struct QuotaStatus {
    /// Whether the disk budget never limits the tenant's sessions and queues.
    is_exempt_from_disk_budget: bool,
    /// Whether the tenant's messages in the queues for other nodes are exempt from the disk budget too.
    is_exempt_from_disk_budget_in_node_queues: bool,
    /// Bytes by which the tenant's stored messages, including those in streams, exceed its quota. While the streams are
    /// visited, each one is assigned a part of this excess to drop, and that part is subtracted here.
    excess: u64,
}

impl Owners {
    /// Visits all sessions to collect their backlogs and sizes for a check of the disk budget. Also sets whether each
    /// session is exempt from the budget.
    pub fn find(store: &DiskStore, router: &Router, paging: &Paging, space: BacklogSpace) -> Self {
        let promised = promised_bytes(router, space);
        let mut quota_statuses = quota_statuses(store, router, promised > 0);
        let mut owners = Owners::default();
        let mut feeds = Vec::new();
        let shards = (0..).map_while(|shard| router.sessions_in_shard(shard));
        for session in shards.flatten().filter(|session| session.is_stored()) {
            if is_feed_client_id(&session.client_id) {
                feeds.push(session);
                continue;
            }
            if promised > 0 && session.client_id.starts_with(NODE_CLIENT_ID_PREFIX) {
                owners.add_node_queue(store, router, &session, &quota_statuses);
                continue;
            }
            let status = tenant::of(&session.client_id).and_then(|name| quota_statuses.get(name));
            let is_exempt_from_disk_budget =
                status.is_some_and(|status| status.is_exempt_from_disk_budget);
            paging.set_exempt_from_disk_budget(&session, is_exempt_from_disk_budget);
            let bytes = session.backlog_bytes();
            if is_exempt_from_disk_budget {
                owners.sizes.add(DiskUsageCategory::Tenants, bytes);
            } else {
                owners.add(router, &session, None, DiskUsageCategory::Sessions, bytes);
            }
        }
        feeds.sort_unstable_by_key(|session| session.id);
        owners.add_feeds(
            store,
            router,
            paging,
            &feeds,
            &mut quota_statuses,
            space.limit - promised,
        );

        // Adding up the backlog sizes of client sessions would count shared messages several times. So take their total
        // as the used disk space minus what declared queues, streams and exempt tenants use.
        let rest = space.used.saturating_sub(owners.sizes.total());
        if owners
            .list
            .iter()
            .any(|owner| owner.group == DiskUsageCategory::Sessions)
        {
            owners.sizes.add(DiskUsageCategory::Sessions, rest.max(1));
        }
        owners
            .list
            .sort_by_key(|owner| (Reverse(owner.bytes), owner.session.id));
        owners
    }

    pub fn of(&self, group: DiskUsageCategory) -> impl Iterator<Item = &BacklogOwner> {
        self.list.iter().filter(move |owner| owner.group == group)
    }

    fn add(
        &mut self,
        router: &Router,
        session: &Arc<Session>,
        part: Option<TenantFilter>,
        group: DiskUsageCategory,
        bytes: u64,
    ) {
        if bytes > 0 {
            // History beyond a quota exceeds a limit that the operator has set, and nothing else would bound it.
            let when_full = if group == DiskUsageCategory::OverQuota {
                WhenFull::DropOldest
            } else {
                router.queue_limits(session).when_full
            };
            self.list.push(BacklogOwner {
                when_full,
                session: session.clone(),
                part,
                group,
                bytes,
            });
        }
    }

    /// Adds the queue of messages for another node to the disk budget's lists. When full, this queue refuses new
    /// messages and never drops old ones, so space that it has taken cannot be reclaimed. Like a declared queue, it
    /// must therefore be stopped before it grows into the space reserved for the quotas of tenants.
    fn add_node_queue(
        &mut self,
        store: &DiskStore,
        router: &Router,
        session: &Arc<Session>,
        quota_statuses: &BTreeMap<Box<str>, QuotaStatus>,
    ) {
        let journal = store.journal.lock();
        let mut protected = 0;
        for (name, bytes) in journal
            .state
            .node_queues
            .get(session.id)
            .into_iter()
            .flatten()
        {
            let status = quota_statuses.get(name);
            if status.is_some_and(|status| status.is_exempt_from_disk_budget_in_node_queues) {
                protected += bytes;
            }
        }
        drop(journal);
        let rest = session.backlog_bytes().saturating_sub(protected);
        self.sizes.add(DiskUsageCategory::Tenants, protected);
        self.add(router, session, None, DiskUsageCategory::Sessions, rest);
        self.queues
            .push((session.clone(), DiskUsageCategory::Feeds, rest));
    }

    fn add_feeds(
        &mut self,
        store: &DiskStore,
        router: &Router,
        paging: &Paging,
        feeds: &[Arc<Session>],
        quota_statuses: &mut BTreeMap<Box<str>, QuotaStatus>,
        room: u64,
    ) {
        let retentions = paging.retentions().into_iter();
        let retentions =
            BTreeMap::from_iter(retentions.map(|(stream, retention)| (stream.id, retention)));
        let limit_of = |session: &Session| match retentions.get(&session.id) {
            Some(retention) => retention.max_bytes as u64,
            None if is_dead_letters_of_bridge(session) => u64::MAX,
            None => {
                router
                    .own_limits(&client_id_of_owning_queue(&session.client_id))
                    .bytes as u64
            }
        };
        let accounts = router.tenants().all();
        let tenant_of = |session: &Session| {
            let prefix = first_part_of_feed_name(&session.client_id)?;
            let mut names = accounts.iter().map(|(name, _)| &**name);
            names.find(|name| *name == prefix)
        };
        let mut limits = BTreeMap::<_, Vec<_>>::new();
        for session in feeds.iter().filter(|session| !is_dead_letters(session)) {
            let of_owner = limits.entry(tenant_of(session)).or_default();
            of_owner.push(limit_of(session));
        }
        let fitting = largest_max_bytes_within_disk_budget(limits, room);

        let mut queue_bytes = BTreeMap::<String, u64>::new();
        let group_of = |session: &Session| {
            let largest = fitting.get(&tenant_of(session));
            if largest.is_some_and(|largest| limit_of(session) <= *largest) {
                DiskUsageCategory::LimitedFeeds
            } else {
                DiskUsageCategory::Feeds
            }
        };
        for session in feeds {
            let bytes = self.add_feed(store, router, session, group_of(session), quota_statuses);
            *queue_bytes
                .entry(client_id_of_owning_queue(&session.client_id))
                .or_default() += bytes;
            if is_dead_letters_of_bridge(session) {
                // A queue that refuses messages never gives its space back, and all of it can become dead letters.
                let queued = queue_of_bridge(router, session)
                    .filter(|queue| {
                        router.own_limits(&queue.client_id).when_full == WhenFull::Refuse
                    })
                    .map_or(0, |queue| queue.backlog_bytes());
                self.queues
                    .push((session.clone(), group_of(session), bytes + queued));
            }
        }
        for session in feeds {
            let is_refusing_stream = session.client_id.starts_with(STREAM_CLIENT_ID_PREFIX)
                && router.queue_limits(session).when_full == WhenFull::Refuse;
            if is_refusing_stream || session.client_id.starts_with(QUEUE_CLIENT_ID_PREFIX) {
                let bytes = queue_bytes[&*session.client_id];
                self.queues
                    .push((session.clone(), group_of(session), bytes));
            }
        }
    }

    /// Divides the backlog of a declared queue or stream among the categories of the disk budget. Messages of tenants
    /// that are exempt from the budget, and stream messages above a tenant's quota, have their own categories. Returns
    /// the size of the remaining messages, which count towards the category `group`.
    fn add_feed(
        &mut self,
        store: &DiskStore,
        router: &Router,
        session: &Arc<Session>,
        group: DiskUsageCategory,
        quota_statuses: &mut BTreeMap<Box<str>, QuotaStatus>,
    ) -> u64 {
        let is_stream = session.client_id.starts_with(STREAM_CLIENT_ID_PREFIX);
        let mut rest = session.backlog_bytes();
        let journal = store.journal.lock();
        let Some(index) = journal.state.feeds.get(session.id) else {
            return 0;
        };
        let mut spared = Vec::new();
        let mut over_quota = Vec::new();
        for (name, bytes) in index.tenants() {
            let Some(status) = quota_statuses.get_mut(name) else {
                continue;
            };
            let bytes = rest.min(*bytes);
            let excess = if is_stream {
                status.excess.min(bytes)
            } else {
                0
            };
            status.excess -= excess;
            if excess > 0 {
                self.sizes.add(
                    DiskUsageCategory::OverQuota,
                    index.disk_bytes_of(excess).max(1),
                );
                over_quota.push((name.clone(), excess));
                rest -= excess;
            }
            if status.is_exempt_from_disk_budget {
                self.sizes.add(
                    DiskUsageCategory::Tenants,
                    index.disk_bytes_of(bytes - excess),
                );
                spared.push(name.clone());
                rest -= bytes - excess;
            }
        }
        self.sizes.add(group, index.disk_bytes_of(rest));
        drop(journal);
        for (name, excess) in over_quota {
            self.add(
                router,
                session,
                Some(TenantFilter::Tenant(name)),
                DiskUsageCategory::OverQuota,
                excess,
            );
        }
        let part = (!spared.is_empty()).then_some(TenantFilter::AllBut(spared));
        self.add(router, session, part, group, rest);
        rest
    }
}

/// Returns the part of the budget that the quotas of tenants reserve.
pub(super) fn promised_bytes(router: &Router, space: BacklogSpace) -> u64 {
    let quotas = router.tenants().max_stored_bytes_of_all_tenants();
    promised_to_tenants(quotas.into_iter(), space.limit)
}

/// Returns the queue of the bridge, webhook or connector whose dead letters `session` has, if it has such dead letters.
pub(super) fn queue_of_bridge(router: &Router, session: &Session) -> Option<Arc<Session>> {
    if !is_dead_letters_of_bridge(session) {
        return None;
    }
    router.session(
        session
            .client_id
            .strip_prefix(DEAD_LETTERS_CLIENT_ID_PREFIX)?,
    )
}

fn quota_statuses(
    store: &DiskStore,
    router: &Router,
    do_quotas_fit: bool,
) -> BTreeMap<Box<str>, QuotaStatus> {
    let mut quota_statuses = BTreeMap::new();
    for (name, account) in router.tenants().all() {
        let Some(quota) = account.quota() else {
            continue;
        };
        let stored = account.stored_bytes();
        let in_transit = store.journal.lock().state.node_queues.bytes_of(&name);
        let status = QuotaStatus {
            // A tenant stays exempt from the disk budget until it stores twice its quota. It needs this margin because
            // messages that are already in transit when it reaches the quota are still stored.
            is_exempt_from_disk_budget: do_quotas_fit && stored / 2 <= quota,
            is_exempt_from_disk_budget_in_node_queues: do_quotas_fit && stored + in_transit < quota,
            excess: (stored + account.stream_bytes.get()).saturating_sub(quota),
        };
        account.set_exempt_from_disk_budget(
            status.is_exempt_from_disk_budget,
            status.is_exempt_from_disk_budget_in_node_queues,
        );
        quota_statuses.insert(name, status);
    }
    quota_statuses
}

/// Returns `TENANT` from the client ID of a queue or stream that is named `TENANT.NAME`.
fn first_part_of_feed_name(client_id: &str) -> Option<&str> {
    let (_kind, name) = client_id.split_once('.')?;
    name.split_once('.').map(|(first, _)| first)
}

fn is_dead_letters(session: &Session) -> bool {
    session.client_id.starts_with(DEAD_LETTERS_CLIENT_ID_PREFIX)
}

/// Returns whether a session has the dead letters of a bridge, webhook or connector, which only the disk budget limits.
fn is_dead_letters_of_bridge(session: &Session) -> bool {
    session
        .client_id
        .starts_with(BRIDGE_DEAD_LETTERS_CLIENT_ID_PREFIX)
}

/// Returns the client ID of the queue that dead letters belong to. Other client IDs stay as they are.
fn client_id_of_owning_queue(client_id: &str) -> String {
    match client_id.strip_prefix(DEAD_LETTERS_CLIENT_ID_PREFIX) {
        Some(name) => format!("{QUEUE_CLIENT_ID_PREFIX}{name}"),
        None => client_id.into(),
    }
}
