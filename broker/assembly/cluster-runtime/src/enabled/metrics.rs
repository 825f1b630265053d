//! Cluster metrics from the perspective of this node.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dunlin_metrics::Counter;
use dunlin_node::{
    ClusterHealth, ClusterProblem, ClusterProblemKind, ClusterView, MemberState, MemberStatus,
    Node, NodeId, count_waiting,
};
use dunlin_router::Router;
use dunlin_text::prometheus::{labelled_metric, metric_family};
use dunlin_text::timestamps::unix_seconds;
use futures_util::future::join_all;
use prometheus::proto::{Metric, MetricFamily, MetricType};
use tokio::time::timeout;

use crate::view::leader_metric;

/// Names of the channels between two nodes, in the order of the counters for each channel.
const CHANNELS: [&str; 3] = ["control", "messages", "bulk"];

/// Time that a scrape waits for the connections over which other nodes take their queues.
const COUNT_TIMEOUT: Duration = Duration::from_millis(500);

const GAUGE: MetricType = MetricType::GAUGE;
const COUNTER: MetricType = MetricType::COUNTER;

/// Returns the metrics of this node's view of the cluster. The label `node` is the name of another node, so it has few values.
pub async fn families(node: &Node, router: &Router) -> Vec<MetricFamily> {
    let Some(view) = node.status_view().await else {
        return Vec::new();
    };
    let (own, authority) = node.certificate_expiries();
    let ends = [("node", Some(own)), ("authority", authority)];
    let ends = ends.into_iter().filter_map(|(which, end)| {
        let end = unix_seconds(end?);
        Some(labelled_metric(GAUGE, end, &[("certificate", which)]))
    });
    let mut families = vec![metric_family(
        GAUGE,
        "cluster_certificate_expiry_timestamp_seconds",
        "Expiry of this node's certificate, which is renewed automatically, and of the cluster's \
         certificate authority.",
        ends.collect(),
    )];
    families.extend(metadata_log_metrics(ClusterHealth {
        view: &view,
        peers: &node.peers(),
    }));
    families.extend(route_metrics(&view, node.id(), router));
    families.extend(link_metrics(&view, node));
    families.extend(problem_metrics(&view, &node.problems().await));
    families.retain(|family| !family.get_metric().is_empty());
    families
}

/// Returns the cluster metrics that belong to the session store of this process, and move with it in a failover.
pub async fn store_families(node: &Node, router: &Router) -> Vec<MetricFamily> {
    let Some(view) = node.status_view().await else {
        return Vec::new();
    };
    let mut families = copy_metrics(&view, node.id());
    families.extend(node_queue_metrics(&view, node, router).await);
    families.extend(session_move_metrics(node));
    families
}

fn session_move_metrics(node: &Node) -> [MetricFamily; 2] {
    let moves = node.moves();
    let count = |counter: &AtomicU64, labels: &[_]| {
        labelled_metric(COUNTER, counter.load(Ordering::Relaxed) as f64, labels)
    };
    [
        metric_family(
            COUNTER,
            "cluster_sessions_moved_total",
            "Persistent sessions that have moved to this node (in) or to other nodes (out).",
            vec![
                count(&moves.arrived, &[("direction", "in")]),
                count(&moves.departed, &[("direction", "out")]),
            ],
        ),
        metric_family(
            COUNTER,
            "cluster_session_moves_cancelled_total",
            "Moves of persistent sessions to this node that were cancelled. The sessions stay where they are.",
            vec![count(&moves.cancelled, &[])],
        ),
    ]
}

fn link_metrics(view: &ClusterView, node: &Node) -> Vec<MetricFamily> {
    let peers = node.peers();
    let named = peers.iter().filter_map(|peer| {
        let member = view.state.member(peer.node).ok()?;
        Some((member.node.name.as_str(), peer))
    });
    let named: Vec<_> = named.collect();
    let (mut up, mut trips, mut bytes, mut refused) = (vec![], vec![], vec![], vec![]);
    let (mut sent, mut lost, mut sizes) = (vec![], vec![], vec![]);
    for (name, peer) in named {
        let of_node = [("node", name)];
        up.push(labelled_metric(
            GAUGE,
            f64::from(u8::from(peer.address.is_some())),
            &of_node,
        ));
        let trip = peer.round_trip.as_ref().map(Duration::as_secs_f64);
        trips.extend(trip.map(|seconds| labelled_metric(GAUGE, seconds, &of_node)));
        sent.push(labelled_metric(COUNTER, peer.packets_sent as f64, &of_node));
        lost.push(labelled_metric(COUNTER, peer.packets_lost as f64, &of_node));
        let size = peer.path_mtu.map(f64::from);
        sizes.extend(size.map(|bytes| labelled_metric(GAUGE, bytes, &of_node)));
        for (channel, counts) in CHANNELS.into_iter().zip(&peer.channels) {
            let both = [("in", counts.bytes_received), ("out", counts.bytes_sent)];
            bytes.extend(both.map(|(direction, count)| {
                let labels = [
                    ("node", name),
                    ("channel", channel),
                    ("direction", direction),
                ];
                labelled_metric(COUNTER, count as f64, &labels)
            }));
            let labels = [("node", name), ("channel", channel)];
            refused.push(labelled_metric(COUNTER, counts.refused as f64, &labels));
        }
    }
    vec![
        metric_family(
            GAUGE,
            "cluster_link_up",
            "1 if this node has a link to another one.",
            up,
        ),
        metric_family(
            GAUGE,
            "cluster_round_trip_seconds",
            "Round-trip time to another node.",
            trips,
        ),
        metric_family(
            COUNTER,
            "cluster_link_bytes_total",
            "Bytes received from and sent to another node, by channel.",
            bytes,
        ),
        metric_family(
            COUNTER,
            "cluster_link_dropped_total",
            "Frames to another node that were dropped, or delayed for a retry, because its send queue was \
             full.",
            refused,
        ),
        metric_family(
            COUNTER,
            "cluster_link_packets_total",
            "UDP packets sent to another node.",
            sent,
        ),
        metric_family(
            COUNTER,
            "cluster_link_packets_lost_total",
            "UDP packets to another node that were lost.",
            lost,
        ),
        metric_family(
            GAUGE,
            "cluster_link_packet_bytes",
            "Largest UDP payload that reaches another node.",
            sizes,
        ),
    ]
}

fn single_value_metric(kind: MetricType, name: &str, help: &str, value: u64) -> MetricFamily {
    metric_family(
        kind,
        name,
        help,
        vec![labelled_metric(kind, value as f64, &[])],
    )
}

/// Returns metrics of the cluster's members and of the metadata log, which is replicated with Raft.
fn metadata_log_metrics(health: ClusterHealth<'_>) -> Vec<MetricFamily> {
    let view = health.view;
    let members = MemberState::ALL.iter().map(|&state| {
        let members = view.state.members();
        let count = members.filter(|it| health.state(it) == state).count();
        labelled_metric(GAUGE, count as f64, &[("state", state.as_str())])
    });
    let index = view.state.last_applied();
    let behind = view.state.members().filter_map(|member| {
        let applied = view.applied.get(&member.node.id)?;
        let behind = index.saturating_sub(*applied) as f64;
        Some(labelled_metric(
            GAUGE,
            behind,
            &[("node", &member.node.name)],
        ))
    });
    vec![
        metric_family(
            GAUGE,
            "cluster_members",
            "Members of the cluster. Remove nodes that stay down for good.",
            members.collect(),
        ),
        single_value_metric(
            GAUGE,
            "cluster_voters",
            "Members that vote.",
            view.voters.len() as u64,
        ),
        leader_metric(health.leader().is_some()),
        single_value_metric(
            GAUGE,
            "cluster_is_leader",
            "1 if this node is the cluster's leader.",
            (view.leader == Some(view.me)).into(),
        ),
        single_value_metric(
            GAUGE,
            "cluster_term",
            "Current Raft term. It grows with each leader election.",
            view.term,
        ),
        single_value_metric(
            GAUGE,
            "cluster_applied_index",
            "Last entry of the metadata log that this node has applied.",
            index,
        ),
        metric_family(
            GAUGE,
            "cluster_lag_entries",
            "Entries of the metadata log that this node has applied and another one has not.",
            behind.collect(),
        ),
        single_value_metric(
            COUNTER,
            "cluster_proposals_total",
            "Entries that this node has proposed for the metadata log.",
            view.proposal_count,
        ),
    ]
}

fn route_metrics(view: &ClusterView, own: NodeId, router: &Router) -> Vec<MetricFamily> {
    let others = view.state.stores().filter(|(_, store)| store.owner != own);
    let routes = others.map(|(_, store)| store.topic_filter_count() as u64);
    let total = |counter| router.metrics().total(counter);
    let relays = total(Counter::RelaysOpened).saturating_sub(total(Counter::RelaysClosed));
    vec![
        single_value_metric(
            GAUGE,
            "cluster_routes",
            "Topic filters subscribed on other nodes, counted once for each node.",
            routes.sum(),
        ),
        single_value_metric(
            GAUGE,
            "cluster_relays",
            "Local clients whose sessions are on other nodes. Their traffic is relayed.",
            relays,
        ),
    ]
}

fn copy_metrics(view: &ClusterView, own: NodeId) -> Vec<MetricFamily> {
    let ours = Vec::from_iter(view.state.stores().filter(|(_, store)| store.owner == own));
    let others = view.state.members().filter(|member| member.node.id != own);
    let has_others = others
        .into_iter()
        .any(|member| member.status == MemberStatus::Ready);
    let copies = ours.iter().filter(|_| has_others);
    let copies = copies.map(|(_, store)| 1 + store.followers.len() as u8);
    vec![
        metric_family(
            GAUGE,
            "cluster_copies",
            "Number of nodes that store all data of this one, including itself.",
            copies
                .map(|count| labelled_metric(GAUGE, count.into(), &[]))
                .collect(),
        ),
        single_value_metric(
            GAUGE,
            "cluster_homes",
            "Session stores that this node serves.",
            ours.len() as u64,
        ),
    ]
}

/// Returns metrics of cluster problems that an operator should fix.
fn problem_metrics(view: &ClusterView, troubles: &[ClusterProblem]) -> Vec<MetricFamily> {
    let kinds = ClusterProblemKind::ALL.iter().map(|&kind| {
        let count = troubles.iter().filter(|trouble| trouble.kind == kind);
        labelled_metric(GAUGE, count.count() as f64, &[("kind", kind.as_str())])
    });
    let clocks = view.clock_offsets_ms.iter().filter_map(|(node, ahead_ms)| {
        let name = &view.state.member(*node).ok()?.node.name;
        Some(labelled_metric(
            GAUGE,
            *ahead_ms as f64 / 1e3,
            &[("node", name)],
        ))
    });
    vec![
        metric_family(
            GAUGE,
            "cluster_troubles",
            "Cluster problems that an operator should fix. The log and `dunlin cluster status` describe them.",
            kinds.collect(),
        ),
        metric_family(
            GAUGE,
            "cluster_clock_ahead_seconds",
            "How far the clock of another node is ahead of this node's clock.",
            clocks.collect(),
        ),
    ]
}

/// Returns metrics of the messages that this node keeps for other nodes.
async fn node_queue_metrics(view: &ClusterView, node: &Node, router: &Router) -> Vec<MetricFamily> {
    // A failed node and its failover instance have the same store, and so share one queue.
    let mut stores = BTreeMap::<u16, (&str, Vec<NodeId>)>::new();
    let others = view
        .state
        .members()
        .filter(|member| member.node.id != node.id());
    for member in others {
        let owner = view.state.preferred_owner(member.store).unwrap_or(member);
        let entry = stores.entry(member.store.get());
        let (_, members) = entry.or_insert_with(|| (owner.node.name.as_str(), Vec::new()));
        members.push(member.node.id);
    }
    let counts = stores
        .iter()
        .map(|(store, (_, members))| count_unconfirmed(node, router, members, *store));
    let counts = join_all(counts).await;
    let now_us = router.now().monotonic.0 * 1000;
    let now_ms = dunlin_text::timestamps::unix_millis(std::time::SystemTime::now());
    let (mut messages, mut bytes, mut ages) = (vec![], vec![], vec![]);
    for ((store, (name, _)), count) in stores.into_iter().zip(counts) {
        let queue = router.node_queue(store);
        let size = queue.as_ref().map_or(0, |queue| queue.queue_usage().1);
        let age_us = queue.map_or(0, |queue| {
            // Messages that release 0.2.0 has stored have no acceptance timestamp. The age is then
            // measured from their arrival in this process, and messages from before a restart count as having arrived
            // at its start.
            let arrival = queue
                .oldest_message()
                .map(|it| it.arrival().map_or(0, |it| it.at_us));
            let accepted = router
                .queued_since(&queue)
                .map(|at| now_ms.saturating_sub(at) * 1000);
            accepted
                .or(arrival.map(|at| now_us.saturating_sub(at)))
                .unwrap_or(0)
        });
        let metric = |value: f64| -> Metric { labelled_metric(GAUGE, value, &[("node", name)]) };
        messages.push(metric(count as f64));
        bytes.push(metric(size as f64));
        ages.push(metric(age_us as f64 / 1e6));
    }
    vec![
        metric_family(
            GAUGE,
            "cluster_queued_messages",
            "Messages that another node has not confirmed: queued on this node, or in flight.",
            messages,
        ),
        metric_family(
            GAUGE,
            "cluster_queued_bytes",
            "Size of the messages queued on this node for another one.",
            bytes,
        ),
        metric_family(
            GAUGE,
            "cluster_queue_age_seconds",
            "Age of the oldest message queued on this node for another one.",
            ages,
        ),
    ]
}

/// Returns the number of messages in the queue for a store, and on the links to the members that have this store.
async fn count_unconfirmed(node: &Node, router: &Router, members: &[NodeId], store: u16) -> usize {
    // The links are read first, because their messages can move to the queue.
    let on_links: usize = members
        .iter()
        .map(|id| node.unconfirmed_messages(*id))
        .sum();
    if let Ok(Some(waiting)) = timeout(COUNT_TIMEOUT, count_waiting(router, store)).await {
        return on_links + waiting;
    }
    // Without a connection, the session has the messages in flight. Those of a connection that doesn't answer are missing.
    let queue = router.node_queue(store);
    on_links + queue.map_or(0, |queue| router.pending_messages(&queue.client_id))
}
