//! Keeps this node's copies of the other nodes' history up to date, also while no dashboard is open.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use dunlin_api::Anything;
use dunlin_api::history::{CHANGES_SINCE, COPIES, RECORDS};
use dunlin_text::timestamps::unix_millis;
use serde_json::json;

use super::rounds::{Ask, Data, Exchange, Merged};
use super::schedule::{Peer, Policy};
use crate::call::Call;
use crate::context::Admin;
use crate::context::records::{Export, Records};
use crate::http::reply::Answer;
use crate::peers::request::NodeRequest;

/// Interval at which another node's history is fetched. If that node fails, at most this much of its history is lost.
pub(super) const INTERVAL: Duration = Duration::from_secs(5);
/// Interval between requests to another node while a dashboard is open.
const INTERVAL_WITH_OPEN_DASHBOARD: Duration = Duration::from_secs(2);

/// Query of a request for history.
pub struct Request {
    /// Time of the previous reply, by the clock of the node that is asked.
    after_at: u64,
    with_copies: bool,
}

/// Periodically fetches the recorded statistics and alarms of the other nodes, and removes expired ones. Never returns.
pub async fn run(admin: Rc<Admin>) {
    let stats = &admin.live_stats;
    let exchange = Exchange {
        data: &stats.records,
        network: &admin.cluster,
    };
    let after_round = || {
        let now = unix_millis(SystemTime::now());
        stats.records.borrow_mut().expire(now);
        if stats.has_subscribers() {
            INTERVAL_WITH_OPEN_DASHBOARD
        } else {
            INTERVAL
        }
    };
    exchange.run(after_round).await;
}

pub async fn export(call: &Call) -> Answer<Anything> {
    let request = Request {
        after_at: call.number(CHANGES_SINCE.name).unwrap_or(0),
        with_copies: call.flag(COPIES.name).unwrap_or(false),
    };
    let now = unix_millis(SystemTime::now());
    let records = call.admin.live_stats.records.borrow();
    Ok(Anything(json!(request.answer(
        &records,
        &call.admin.name,
        now
    ))))
}

impl Request {
    pub fn answer(&self, records: &Records, own_name: &str, now: u64) -> Export {
        records.export(own_name, now, self.after_at, self.with_copies)
    }
}

impl From<Request> for NodeRequest {
    fn from(request: Request) -> Self {
        NodeRequest::from_this_node(match request.after_at {
            0 => RECORDS.request().with(COPIES.name, request.with_copies),
            at => RECORDS.request().with(CHANGES_SINCE.name, at),
        })
    }
}

impl Data for RefCell<Records> {
    const POLICY: Policy = Policy {
        // Failures are counted to detect a failed node, so retries must not be faster than regular rounds.
        first_retry: INTERVAL,
        asks_in_turn: false,
        asks_instances: true,
        skipped_states: &["down", "unreachable"],
        // The copies contain this node's own past, and that of failed nodes.
        sources: 2,
    };
    type Request = Request;
    type Reply = Export;

    async fn request(&self, ask: Ask<'_>) -> Option<Request> {
        let records = self.borrow();
        let replied_at = records
            .copies
            .get(ask.node)
            .and_then(|copy| copy.replied_at);
        Some(Request {
            after_at: replied_at.filter(|_| !ask.wants_copies).unwrap_or(0),
            with_copies: ask.wants_copies,
        })
    }

    async fn merge(&self, ask: Ask<'_>, export: Export) -> Merged {
        self.borrow_mut().import(ask.node, ask.own_id, export);
        Merged::Complete
    }

    fn note_members(&self, others: &[Peer]) {
        let copies = &mut self.borrow_mut().copies;
        copies.values_mut().for_each(|copy| copy.is_member = false);
        for peer in others {
            let copy = copies.entry(peer.id.clone()).or_default();
            copy.name.clone_from(&peer.name);
            copy.is_member = true;
            copy.is_instance = peer.is_instance;
        }
    }

    fn note_failure(&self, node: &str) {
        if let Some(copy) = self.borrow_mut().copies.get_mut(node) {
            copy.count_failure();
        }
    }
}
