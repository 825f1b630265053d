//! `clients`: lists connected and offline clients.

use std::collections::BTreeMap;
use std::sync::Arc;

use dunlin_api::clients::{Client, Clients};
use dunlin_reconciler::sessions;
use dunlin_router::{ClientInfo, Listing, Router, Session};
use serde_json::json;
use tokio::task::yield_now;

use super::order::{self, Order};
use super::page::{finish_page, insert_into_page};
use super::summary::{field, state, summary};
use crate::bridge_state::queued_messages;
use crate::call::Call;
use crate::context::Admin;
use crate::http::reply::Answer;
use crate::tenant_scope;

/// Search criteria for sessions.
struct Search<'c> {
    search: Option<String>,
    state: Option<&'c str>,
    user: Option<&'c str>,
    address: Option<&'c str>,
}

impl<'c> Search<'c> {
    fn from_call(call: &'c Call) -> Self {
        Search {
            search: call.text("search").map(str::to_lowercase),
            state: call.text("state"),
            user: call.text("user"),
            address: call.text("address"),
        }
    }

    /// Returns whether the request sets no search criterion, so that every session matches.
    fn is_empty(&self) -> bool {
        self.search.is_none()
            && self.state.is_none()
            && self.user.is_none()
            && self.address.is_none()
    }

    fn matches(&self, admin: &Admin, session: &Session, is_connected: bool) -> bool {
        let in_state = match self.state {
            None => true,
            Some("connected") => is_connected,
            Some("away") => !is_connected,
            Some(_) => queued_messages(admin, session) > 0,
        };
        let asks_who = self.search.is_some() || self.user.is_some() || self.address.is_some();
        in_state && (!asks_who || self.matches_client(admin, session, &session.client_info()))
    }

    fn matches_client(&self, admin: &Admin, session: &Session, info: &ClientInfo) -> bool {
        let user = admin.listeners.borrow().user_of(session);
        let user = user.as_deref();
        let found = |search: &String| {
            let has = |text: &str| text.to_lowercase().contains(search.as_str());
            has(&session.client_id) || user.is_some_and(has)
        };
        let from = |search: &str| {
            let address = info.address().map(|address| address.ip().to_string());
            let begins = |address: &String| {
                search.ends_with(['.', ':']) && address.starts_with(search) || address == search
            };
            address.as_ref().is_some_and(begins)
        };
        self.search.as_ref().is_none_or(found)
            && self.user.is_none_or(|search| user == Some(search))
            && self.address.is_none_or(from)
    }
}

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

pub async fn list(call: &Call) -> Answer<Clients> {
    let (admin, search) = (&call.admin, Search::from_call(call));
    let (limit, after) = (call.limit(), call.text("after"));
    let order = Order::new(call.text("sort"), call.text("order"));
    let now = admin.router.now().monotonic;
    let (mut total, mut connected) = (0, 0);
    let mut page = BTreeMap::new();
    let mut add = |session: Arc<Session>| {
        let is_connected = session.is_connected();
        if !tenant_scope::owns(&call.caller, &session.client_id)
            || !search.matches(admin, &session, is_connected)
        {
            return;
        }
        total += 1;
        connected += usize::from(is_connected);
        let value = field(admin, &session, now, order.field);
        let key = order.key(&value, &session.client_id);
        if after.is_none_or(|after| key.as_str() > after) {
            insert_into_page(&mut page, limit, key, (session, value, is_connected));
        }
    };
    if order == Order::BY_CLIENT_ID
        && search.is_empty()
        && call.caller.tenant.is_none()
        && let Some(sessions) =
            sessions_from_index(&admin.router, after.unwrap_or_default(), limit + 1).await
    {
        sessions.into_iter().for_each(&mut add);
        let listing = Listing::of(&admin.router);
        total = listing.sessions();
        connected = listing.connected().min(total);
    } else {
        sessions::for_each(&admin.router, add).await;
    }
    let next = finish_page(&mut page, limit);
    let clients = page.into_values().map(|(session, value, is_connected)| {
        // The session may have changed since the scan. Report the sort value and state from the scan, so that the entry
        // agrees with the order and the totals of the list.
        let mut client = json!(summary(admin, &session, now));
        client[order.field] = value;
        let mut client: Client =
            serde_json::from_value(client).expect("`field` returns the type of the field");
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
        ..Clients::default()
    })
}
