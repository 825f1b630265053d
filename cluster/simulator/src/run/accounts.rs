//! Compares the account of each tenant with the sizes of its sessions, stored messages and retained messages.

use std::collections::BTreeMap;
use std::time::Duration;

use dunlin_router::{
    QUEUE_CLIENT_ID_PREFIX, STREAM_CLIENT_ID_PREFIX, Session, TenantAccount, is_feed_client_id,
};
use dunlin_session::Message;
use dunlin_topic::tenant;

use crate::cluster::Cluster;
use crate::counts::EventCounts;
use crate::incidents::NodeIndex;
use crate::process::Process;
use crate::run::world::World;
use crate::time::SimTime;
use crate::violation::{Violation, ViolationKind};

const INTERVAL: Duration = Duration::from_secs(1);

/// Longest time for which a tenant's usage counter, such as its queued bytes, may be off from the measured usage by an
/// unchanging amount before that is a violation. Brief errors are normal: a message is counted before it is stored.
const MAX_USAGE_MISMATCH_DURATION: Duration = Duration::from_secs(5);

/// Part of the queue of a clean session that its tenant isn't charged for.
const QUEUE_BYTES_EXEMPT_FROM_TENANT_QUOTA: usize = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum UsageMetric {
    Sessions,
    QueuedBytes,
    StreamBytes,
    BufferedBytes,
    RetainedMessages,
    RetainedBytes,
    States,
    StateBytes,
}

/// Value of each usage metric of each tenant on one node.
type UsageMetrics = BTreeMap<(String, UsageMetric), u64>;

/// Mismatch between one of a tenant's usage counters on a node and the usage measured from the node's sessions and
/// messages. `excess` is the counter minus the measured value.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Difference {
    node: NodeIndex,
    tenant: String,
    figure: UsageMetric,
    excess: i64,
}

#[derive(Default)]
pub struct TenantUsageChecker {
    next_at: SimTime,
    /// Mismatches between tenants' usage counters and their measured usage in the last sample, each with the time since
    /// which it has persisted.
    differences: BTreeMap<Difference, SimTime>,
}

impl TenantUsageChecker {
    /// Once per `INTERVAL`, compares each tenant's usage counters with the usage measured from the stored data, and
    /// reports mismatches that persist as violations.
    pub fn check_usage_counters_if_due(&mut self, world: &mut World) {
        let cluster = &world.cluster;
        if cluster.now < self.next_at {
            return;
        }
        self.next_at = cluster.now + INTERVAL;
        count_split_pages(cluster, &mut world.checker.counts);
        let before = std::mem::take(&mut self.differences);
        if !cluster.is_settled() {
            return;
        }
        for difference in find_usage_counter_mismatches(cluster, &mut world.checker.counts) {
            let since = before.get(&difference).copied().unwrap_or(cluster.now);
            if cluster.now - since > MAX_USAGE_MISMATCH_DURATION {
                world.violations.add(difference.violation(since));
            }
            self.differences.insert(difference, since);
        }
    }
}

/// Checks that the usage counters of all tenants equal the usage measured from the sessions and messages on each node.
///
/// # Errors
/// Describes the first difference.
pub fn check_all(cluster: &Cluster) -> Result<(), Violation> {
    match find_usage_counter_mismatches(cluster, &mut EventCounts::default()).first() {
        Some(difference) => Err(difference.violation(cluster.now)),
        None => Ok(()),
    }
}

impl Difference {
    fn violation(&self, since: SimTime) -> Violation {
        ViolationKind::AccountWrong.because(format!(
            "{:?} of {} on node {} differs from the real size by {:+} since {since:.3?}",
            self.figure, self.tenant, self.node, self.excess
        ))
    }
}

impl UsageMetric {
    const ALL: [UsageMetric; 8] = [
        UsageMetric::Sessions,
        UsageMetric::QueuedBytes,
        UsageMetric::StreamBytes,
        UsageMetric::BufferedBytes,
        UsageMetric::RetainedMessages,
        UsageMetric::RetainedBytes,
        UsageMetric::States,
        UsageMetric::StateBytes,
    ];

    fn read(self, account: &TenantAccount) -> u64 {
        match self {
            UsageMetric::Sessions => account.sessions.get(),
            UsageMetric::QueuedBytes => account.queued_bytes.get(),
            UsageMetric::StreamBytes => account.stream_bytes.get(),
            UsageMetric::BufferedBytes => account.buffered_bytes.get(),
            UsageMetric::RetainedMessages => account.retained_messages.get(),
            UsageMetric::RetainedBytes => account.retained_bytes.get(),
            UsageMetric::States => account.states.get(),
            UsageMetric::StateBytes => account.state_bytes.get(),
        }
    }

    /// Returns the label in the run's statistics that counts how often a tenant's counter for this metric was checked
    /// against a measured value above 0.
    fn name(self) -> &'static str {
        match self {
            UsageMetric::Sessions => "accounts compared: sessions",
            UsageMetric::QueuedBytes => "accounts compared: queues",
            UsageMetric::StreamBytes => "accounts compared: streams",
            UsageMetric::BufferedBytes => "accounts compared: buffers",
            UsageMetric::RetainedMessages | UsageMetric::RetainedBytes => {
                "accounts compared: retained messages"
            }
            UsageMetric::States | UsageMetric::StateBytes => "accounts compared: states",
        }
    }
}

fn find_usage_counter_mismatches(cluster: &Cluster, counts: &mut EventCounts) -> Vec<Difference> {
    let mut differences = Vec::new();
    if !cluster.environment.settings.features.uses_tenants() {
        return differences;
    }
    for (node, member) in cluster.nodes.iter().enumerate() {
        let Some(process) = member
            .running()
            .filter(|process| !process.is_store_copier_process())
        else {
            continue;
        };
        let Some(real) = measure(process) else {
            counts.add("accounts skipped for unreadable pages");
            continue;
        };
        let mut charged = UsageMetrics::new();
        for (name, account) in process.router.tenants().all() {
            charged.extend(
                UsageMetric::ALL.map(|figure| ((name.to_string(), figure), figure.read(&account))),
            );
        }
        let only_real = real.keys().filter(|key| !charged.contains_key(*key));
        for key in charged.keys().chain(only_real) {
            let value = |figures: &UsageMetrics| figures.get(key).copied().unwrap_or(0) as i64;
            let (tenant, figure) = key.clone();
            if value(&real) > 0 {
                counts.add(figure.name());
            }
            let excess = value(&charged) - value(&real);
            if excess != 0 {
                differences.push(Difference {
                    node,
                    tenant,
                    figure,
                    excess,
                });
            }
        }
    }
    differences
}

/// Measures each tenant's actual usage on a node by adding up its sessions and its queued and retained messages.
/// Returns `None` if a backlog page can't be read now.
fn measure(process: &Process) -> Option<UsageMetrics> {
    let mut figures = UsageMetrics::new();
    let mut add = |name: &str, figure, amount: usize| {
        if let Some(tenant) = tenant::of(name) {
            *figures.entry((tenant.into(), figure)).or_default() += amount as u64;
        }
    };
    for session in process.sessions() {
        let client_id = &*session.client_id;
        if is_feed_client_id(client_id) {
            let figure = if client_id.starts_with(STREAM_CLIENT_ID_PREFIX) {
                UsageMetric::StreamBytes
            } else {
                UsageMetric::QueuedBytes
            };
            for message in process.read_queue(&session)? {
                add(message.topic(), figure, message.memory_bytes());
            }
        } else if !session.is_stored() {
            let bytes = session
                .queued_bytes()
                .saturating_sub(QUEUE_BYTES_EXEMPT_FROM_TENANT_QUOTA);
            add(client_id, UsageMetric::BufferedBytes, bytes);
        } else if tenant::of(client_id).is_some() && !process.is_arriving_copy(&session) {
            // The tenant pays for the original of a moving session, and not for its copy.
            add(client_id, UsageMetric::Sessions, 1);
            add(
                client_id,
                UsageMetric::QueuedBytes,
                unsent_bytes(process, &session)?,
            );
        }
    }
    for client_id in process.unloaded_client_ids() {
        add(&client_id, UsageMetric::Sessions, 1);
    }
    let retained = process.router.retained_after("", usize::MAX);
    for message in retained
        .iter()
        .map(|copy| &copy.message)
        .filter(|message| !message.payload().is_empty())
    {
        let topic = message.topic();
        let [count, bytes] = if tenant::local(topic).starts_with("$SYS/clients/") {
            [UsageMetric::States, UsageMetric::StateBytes]
        } else {
            [UsageMetric::RetainedMessages, UsageMetric::RetainedBytes]
        };
        add(topic, count, 1);
        add(topic, bytes, message.memory_bytes());
    }
    Some(figures)
}

/// Returns the size of the stored messages that a session has not passed to its connection. Those in flight are not charged.
fn unsent_bytes(process: &Process, session: &Session) -> Option<usize> {
    let messages = process.read_queue(session)?;
    let unsent = messages.iter().rev().take(session.queued_and_reserved());
    Some(unsent.map(Message::memory_bytes).sum())
}

fn count_split_pages(cluster: &Cluster, counts: &mut EventCounts) {
    if cluster
        .environment
        .settings
        .features
        .small_feed_bytes
        .is_none()
    {
        return;
    }
    for process in cluster.nodes.iter().filter_map(|node| node.running()) {
        for session in process.sessions() {
            if session.client_id.starts_with(QUEUE_CLIENT_ID_PREFIX)
                && process.has_split_page(&session)
            {
                counts.add("samples with split pages");
            }
        }
    }
}
