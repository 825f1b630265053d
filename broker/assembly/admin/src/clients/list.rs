//! `clients`: lists connected and offline clients.

use std::collections::BTreeMap;
use std::sync::Arc;

use dunlin_api::clients::{Client, Clients};
use dunlin_router::{Listing, Router, ScannedSession, Session};
use serde_json::json;
use tokio::task::yield_now;

use super::labels;
use super::order::{self, Order, SortValue};
use super::page::{finish_page, insert_into_page, is_on_page};
use super::selection::{self, Selection};
use super::summary::{field, state, summary};
use super::users::Users;
use crate::call::Call;
use crate::http::reply::Answer;

/// Returns the first `count` sessions after a cursor, in the default order. Returns `None` if the cursor or a client ID
/// is very long, because the truncated sort keys of long IDs are ordered differently from the index.
async fn sessions_from_index(
    router: &Router,
    after: &str,
    count: usize,
) -> Option<Vec<Arc<Session>>> {
    let listing = Listing::of(router);
    while listing.index_clients() {
        yield_now().await;
    }
    let (mut sessions, mut after) = (Vec::new(), Arc::<str>::from(after));
    // Sessions may end after their IDs were read. Read more IDs until the page is full, because a short page would look
    // like the last one.
    while sessions.len() < count {
        let ids = listing.client_ids(&after, count - sessions.len());
        if !ids
            .iter()
            .chain([&after])
            .all(|id| order::is_below_truncation_limit(id))
        {
            return None;
        }
        let Some(last) = ids.last() else { break };
        after = last.clone();
        sessions.extend(ids.iter().filter_map(|id| router.session(id)));
    }
    Some(sessions)
}

/// Lists the clients of this node. The route has run [`selection::check_for_list`].
pub async fn list(call: &Call) -> Answer<Clients> {
    let admin = &call.admin;
    let filter = selection::filter_of(call)?;
    let selected = Selection::new(call, &filter);
    let (limit, after) = (call.limit(), call.text("after"));
    let order = Order::new(call.text("sort"), call.text("order"));
    let now = admin.router.now().monotonic;
    let (mut total, mut connected) = (0, 0);
    let mut page = BTreeMap::new();
    // Of a million sessions, only the few thousand that enter the page allocate anything.
    let mut key = String::new();
    let mut add = |session: &Arc<Session>, is_connected: bool, value: SortValue<'_>| {
        total += 1;
        connected += usize::from(is_connected);
        order.write_key(&mut key, value, &session.client_id);
        if after.is_none_or(|after| key.as_str() > after) && is_on_page(&page, limit, &key) {
            let entry = (session.clone(), json!(value), is_connected);
            insert_into_page(&mut page, limit, key.clone(), entry);
        }
    };
    if order == Order::BY_CLIENT_ID
        && selected.is_empty()
        && call.caller.tenant.is_none()
        && let Some(sessions) =
            sessions_from_index(&admin.router, after.unwrap_or_default(), limit + 1).await
    {
        for session in &sessions {
            let value = SortValue::Text(Some(&*session.client_id));
            add(session, session.is_connected(), value);
        }
        let listing = Listing::of(&admin.router);
        total = listing.sessions();
        connected = listing.connected().min(total);
    } else {
        let users = Users::of(admin);
        let clock = admin.router.read_clock();
        let visit = |scanned: &ScannedSession| {
            let session = &scanned.session;
            let is_connected = selected.is_connected(session);
            let value = match order.field {
                "user" => {
                    return users.with_client(session, |client, _| {
                        add(session, is_connected, SortValue::Text(client.user));
                    });
                }
                "since_at" => {
                    let since = session.read_client(|client| client.since);
                    SortValue::Count(Some(clock.date_ms(since)))
                }
                "queued_messages" => SortValue::Count(Some(scanned.pending_messages() as u64)),
                name => field(admin, session, now, name),
            };
            add(session, is_connected, value);
        };
        let needs_queue = order.field == "queued_messages";
        selected.for_each(admin, needs_queue, visit).await;
    }
    let next = finish_page(&mut page, limit);
    let clients = page.into_values().map(|(session, value, is_connected)| {
        // The session may have changed since the scan. Report the sort value and state from the scan, so that the entry
        // agrees with the order and the totals of the list.
        let mut client = json!(summary(admin, &session, now));
        client[order.field] = value;
        let mut client: Client =
            serde_json::from_value(client).expect("a sort value has the type of its field");
        client.state = state(is_connected).into();
        client.connected = is_connected;
        client
    });
    Ok(Clients {
        clients: clients.collect(),
        total,
        connected,
        sort: order.field.into(),
        order: order.direction().into(),
        next,
        warnings: labels::warnings(admin, &filter),
        ..Clients::default()
    })
}
