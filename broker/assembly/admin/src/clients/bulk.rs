//! `DELETE clients`: disconnects all clients that match a filter.

use dunlin_api::clients::{CONFIRM, DISCONNECT_MATCHING, Disconnected};
use dunlin_api::merge::Merge;
use dunlin_codec::ReasonCode;
use dunlin_reconciler::pacing::Pace;
use futures_util::future::join_all;
use hyper::StatusCode;
use tokio::time::timeout;

use super::details::{DETAILS_TIMEOUT, DISCONNECTED_BY_OPERATOR};
use super::labels;
use super::selection::{self, Selection};
use crate::call::Call;
use crate::context::Admin;
use crate::http::reply::{self, Answer};
use crate::peers::request::NodeRequest;

/// Number of clients that are disconnected without a pause. Their sessions are deleted concurrently.
const CLIENTS_PER_STEP: usize = 128;

pub async fn disconnect_matching(call: &Call) -> Answer<Disconnected> {
    let filter = selection::filter_of(call)?;
    let selected = Selection::new(call, &filter);
    if selected.is_empty() {
        return Err(reply::bad_request(
            "the request has no filter: use client_id=* for all clients",
        ));
    }
    // No other node is asked before this one has accepted the request.
    labels::check(&call.admin, &filter)?;
    selection::check_for_action(call, &filter)?;
    if call.flag(CONFIRM.name) != Some(true) {
        let preview = selection::preview(call, &filter).await;
        return Err(reply::with_json(
            StatusCode::PRECONDITION_REQUIRED,
            &preview,
        ));
    }
    let request = NodeRequest::on_behalf_of(&call.caller, call.repeat(DISCONNECT_MATCHING));
    let others = selection::ask_other_stores(call, request);
    let own = disconnect_here(&call.admin, selected, call.flag("session") == Some(true));
    let (mut total, others) = tokio::join!(own, others);
    let (parts, missing) = others.parts_or_missing::<Disconnected>();
    total.warnings = labels::warnings(&call.admin, &filter);
    for part in parts {
        total.merge(&part);
        total.warnings = total.warnings.or(part.warnings);
    }
    Ok(Disconnected { missing, ..total })
}

async fn disconnect_here(
    admin: &Admin,
    selection: Selection<'_>,
    deletes_sessions: bool,
) -> Disconnected {
    let mut found = Vec::new();
    let scan = selection.for_each(admin, false, |it| found.push(it.session.clone()));
    scan.await;
    let mut total = Disconnected::default();
    let mut last_acks = None;
    let mut pace = Pace::start();
    for step in found.chunks(CLIENTS_PER_STEP) {
        // A client may have connected again since the scan, for example with another firmware.
        let sessions = selection.still_selected(admin, step);
        total.matched += sessions.len();
        for session in &sessions {
            let reason = ReasonCode::AdministrativeAction;
            total.disconnected += usize::from(session.disconnect(reason, DISCONNECTED_BY_OPERATOR));
            pace.note(session);
        }
        if deletes_sessions {
            let evictions = sessions
                .iter()
                .map(|it| admin.router.evict(&it.client_id, &admin.dispatch));
            for outcome in join_all(evictions).await {
                match outcome {
                    Ok(acks) => {
                        total.deleted += 1;
                        last_acks = acks.or(last_acks);
                    }
                    Err(_) => total.failed += 1,
                }
            }
        }
        pace.pause_if_needed().await;
    }
    if let Some(acks) = last_acks {
        // Waits until other nodes have the wills. Nodes that are unreachable for longer receive them later.
        let _ = timeout(DETAILS_TIMEOUT, acks.wait()).await;
    }
    total
}
