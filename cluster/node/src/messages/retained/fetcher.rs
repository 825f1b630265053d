//! Fetches the retained messages that readers wait for from a node that has all (decision 097).
//!
//! A request has up to 512 filters, a response about 64 KiB, and four requests are in flight. Another node is asked
//! after 2 seconds.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use dunlin_meta::wire::DecodeError;
use dunlin_meta::{ClusterState, Epoch, MemberStatus, NodeId, RetainedState};
use dunlin_router::{FetchOrder, OnDemand, RetainedCopy};

use super::pages::{PAGE_BYTES, PAGE_TIMEOUT, PageChannel};
use crate::frames::control::{BulkFrame, RetainedMatches};

/// Maximum number of unanswered requests.
pub(super) const MAX_REQUESTS: usize = 4;
/// Maximum number of topic filters in a request.
pub(super) const MAX_FILTERS: usize = 512;
/// Minimum time between a failed request and the next one to the same node.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Interval of the requests without filters, with which a failover instance learns that it needs all messages.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Time without a usable response after which fetching counts as impossible.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time for which a fetched filter is remembered. The source may get a message later that was sent before this
/// node was up.
const REMEMBER_TIME: Duration = Duration::from_secs(60);

/// Fetches of this node.
#[derive(Default)]
pub(super) struct Fetcher {
    /// Jobs that are in no request. Their number is bounded by the waiting readers and the remembered filters.
    jobs: VecDeque<Job>,
    requests: BTreeMap<u64, SentRequest>,
    last_number: u64,
    /// Time of the last failure of each node that hasn't answered since.
    failures: BTreeMap<NodeId, Instant>,
    failing_since: Option<Instant>,
    last_request_at: Option<Instant>,
    /// Other nodes that are up, the preferred source first.
    sources: Vec<Source>,
    forgotten_at: Option<Instant>,
    /// Whether a source has reported that a node can't serve with only a part of the messages.
    are_all_needed: bool,
}

struct Job {
    order: FetchOrder,
    /// Topic with which the next page starts. Empty for the first page.
    from: String,
}

struct SentRequest {
    node: NodeId,
    jobs: Vec<Job>,
    sent_at: Instant,
}

/// Node that may have all retained messages. Greater values are preferred.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Source {
    is_regular: bool,
    is_ready: bool,
    is_parent: bool,
    node: NodeId,
    epoch: Epoch,
}

impl Fetcher {
    /// Returns the fetcher for a new epoch of this node. All jobs start again, because their pages may be outdated.
    pub fn restart(&mut self, epoch: Epoch) -> Self {
        let restart = |job: Job| Job {
            order: job.order,
            from: String::new(),
        };
        Fetcher {
            jobs: self.take_jobs().map(restart).collect(),
            last_number: epoch.0 << 32,
            ..Fetcher::default()
        }
    }

    /// Lets all readers continue, because this node has all messages.
    pub fn finish(&mut self, channel: &PageChannel) {
        OnDemand(&channel.router).end();
        for job in self.take_jobs() {
            job.order.complete();
        }
    }

    /// Returns whether this node can't do without a copy of all messages.
    pub fn needs_full_copy(&self, now: Instant) -> bool {
        let is_failing = self
            .failing_since
            .is_some_and(|since| now - since > STALL_TIMEOUT);
        // With several slow sources, a failed job is sent to the next one at once.
        let mut sent = self.requests.values().flat_map(|request| &request.jobs);
        self.are_all_needed || is_failing && (!self.jobs.is_empty() || sent.next().is_some())
    }

    /// Sends the requests that are due. `has_gap` says whether this node may be missing new messages.
    pub fn poll(
        &mut self,
        channel: &PageChannel,
        state: &ClusterState,
        me: NodeId,
        has_gap: bool,
        now: Instant,
    ) {
        let on_demand = OnDemand(&channel.router);
        let sources = sources_of(state, me);
        let is_due = self.forgotten_at.is_none_or(|at| now - at > REMEMBER_TIME);
        // A node that comes up may bring messages that no other node had. It doesn't offer them to a failover instance.
        if has_gap || is_due || sources != self.sources {
            on_demand.forget_fetches();
            self.forgotten_at = Some(now);
        }
        self.sources = sources;
        for order in on_demand.take_orders() {
            let from = String::new();
            self.jobs.push_back(Job { order, from });
        }
        let is_lost = |_: &u64, request: &mut SentRequest| {
            !state.is_up(request.node) || now - request.sent_at > PAGE_TIMEOUT
        };
        let lost: Vec<_> = self.requests.extract_if(.., is_lost).collect();
        for (_, request) in lost {
            self.fail(request, now);
        }
        self.failures.retain(|node, _| state.is_up(*node));
        self.send_requests(channel, now);
    }

    /// Merges a response, and returns the messages that were new to this node.
    pub fn receive(
        &mut self,
        channel: &PageChannel,
        from: NodeId,
        response: RetainedMatches,
        now: Instant,
    ) -> Result<Vec<RetainedCopy>, DecodeError> {
        let copies = channel.read(&response.messages)?;
        // A delayed response is ignored. This node may have purged tombstones since.
        let request = self.requests.get(&response.number);
        if request.is_none_or(|request| request.node != from) {
            return Ok(Vec::new());
        }
        let Some(request) = self.requests.remove(&response.number) else {
            return Ok(Vec::new());
        };
        if !response.is_complete {
            self.fail(request, now);
            return Ok(Vec::new());
        }
        self.failures.remove(&from);
        self.failing_since = None;
        self.are_all_needed |= response.are_all_needed;
        let newer = channel.router.apply_retained(&copies);
        let mut jobs = request.jobs.into_iter();
        for job in jobs.by_ref().take(response.finished.into()) {
            job.order.complete();
        }
        // A filter with many matches waits behind the others for its next page.
        if let Some(from) = response.next
            && let Some(job) = jobs.next()
        {
            let order = job.order;
            self.jobs.push_back(Job { order, from });
        }
        for job in jobs.rev() {
            self.jobs.push_front(job);
        }
        Ok(newer)
    }

    fn send_requests(&mut self, channel: &PageChannel, now: Instant) {
        let nodes = self.sources.iter().map(|source| source.node);
        let Some(node) = nodes.min_by_key(|node| self.failures.get(node).copied()) else {
            self.failing_since.get_or_insert(now);
            self.jobs.retain(|job| job.order.is_wanted());
            return;
        };
        let failure = self.failures.get(&node);
        if failure.is_some_and(|at| now - *at < RETRY_INTERVAL) {
            return;
        }
        while self.requests.len() < MAX_REQUESTS {
            let jobs = self.next_jobs();
            let is_probe_due = self
                .last_request_at
                .is_none_or(|at| now - at >= PROBE_INTERVAL);
            if jobs.is_empty() && !(channel.is_partial() && is_probe_due) {
                return;
            }
            self.last_number += 1;
            self.last_request_at = Some(now);
            let number = self.last_number;
            let describe = |job: &Job| (job.order.filter().to_owned(), job.from.clone());
            let filters = jobs.iter().map(describe).collect();
            channel.send(node, &BulkFrame::FetchRetained { number, filters });
            let request = SentRequest {
                node,
                jobs,
                sent_at: now,
            };
            self.requests.insert(number, request);
        }
    }

    /// Takes the jobs for one request.
    fn next_jobs(&mut self) -> Vec<Job> {
        let mut jobs = Vec::new();
        let mut bytes = 0;
        while jobs.len() < MAX_FILTERS
            && bytes < PAGE_BYTES
            && let Some(job) = self.jobs.pop_front()
        {
            if job.order.is_wanted() {
                bytes += job.order.filter().len() + job.from.len();
                jobs.push(job);
            }
        }
        jobs
    }

    fn fail(&mut self, request: SentRequest, now: Instant) {
        self.failures.insert(request.node, now);
        self.failing_since.get_or_insert(now);
        for job in request.jobs.into_iter().rev() {
            self.jobs.push_front(job);
        }
        self.jobs.retain(|job| job.order.is_wanted());
    }

    fn take_jobs(&mut self) -> impl Iterator<Item = Job> + use<> {
        let requests = std::mem::take(&mut self.requests).into_values();
        let sent = requests.flat_map(|request| request.jobs);
        sent.chain(std::mem::take(&mut self.jobs))
    }
}

/// Returns the other nodes that are up, the preferred source first.
fn sources_of(state: &ClusterState, me: NodeId) -> Vec<Source> {
    let mut sources = Vec::new();
    for member in state.members() {
        let node = member.node.id;
        if node == me || member.status == MemberStatus::Down {
            continue;
        }
        let store = state.store(member.store);
        sources.push(Source {
            is_regular: state.failover_parent(node).is_none(),
            is_ready: store.is_some_and(|store| store.retained == RetainedState::Ready),
            is_parent: state.failover_parent(me) == Some(node),
            node,
            epoch: member.epoch,
        });
    }
    sources.sort_unstable();
    sources.reverse();
    sources
}
