//! `subscriptions`: lists the subscriptions of all clients.

use std::collections::BTreeMap;
use std::sync::Arc;

use dunlin_router::{Listing, Router, Session};
use dunlin_subsystems::clients::sessions;
use dunlin_topic::SubscriptionBuf;
use serde_json::{Value, json};
use tokio::task::yield_now;

use super::page::{finish_page, insert_into_page};
use crate::call::Call;
use crate::http::parameter::{AFTER, LIMIT, NODE, Parameter, ParameterType};
use crate::http::reply::{self, Reply};
use crate::route::Route;

pub const ROUTES: &[Route] = &[
    Route::get("subscriptions", "Subscriptions by filter", |call| {
        Box::pin(list(call))
    })
    .with_parameters(&[
        Parameter::new(
            "filter",
            ParameterType::Text,
            "Only this topic filter, exactly as subscribed",
        ),
        Parameter::new("client", ParameterType::Text, "Only this client ID"),
        LIMIT,
        AFTER,
        NODE,
    ])
    .on_all_nodes(|answers| answers.merge_lists("subscriptions", Some(sort_key))),
];

/// Returns the key by which the list of subscriptions is sorted: topic filter, then client ID.
fn sort_key_of(filter: &str, client_id: &str) -> String {
    format!("{filter} {client_id}")
}

fn sort_key(entry: &Value) -> String {
    let text = |name: &str| entry[name].as_str().unwrap_or_default();
    sort_key_of(text("filter"), text("client_id"))
}

/// Returns the first `count` subscriptions after a cursor, or `None` if memory is too short for their index.
async fn from_index(
    router: &Router,
    after: Option<&str>,
    filter: Option<&str>,
    count: usize,
) -> Option<Vec<(Arc<Session>, SubscriptionBuf)>> {
    let listing = Listing::of(router);
    while listing.index_subscriptions() {
        yield_now().await;
    }
    listing.subscriptions(after.unwrap_or_default(), filter, count)
}

async fn list(call: Call) -> Reply {
    let router = &call.admin.router;
    let (limit, after) = (call.limit(), call.text("after"));
    let filter = call.text("filter");
    let mut page: BTreeMap<String, (Arc<Session>, SubscriptionBuf)> = BTreeMap::new();
    let mut has_more = false;
    let mut add_session = |session: Arc<Session>| {
        for subscription in router.subscriptions_of(&session) {
            if filter.is_some_and(|filter| subscription.as_str() != filter) {
                continue;
            }
            let key = sort_key_of(subscription.as_str(), &session.client_id);
            if after.is_none_or(|after| key.as_str() > after) {
                insert_into_page(&mut page, limit, key, (session.clone(), subscription));
            }
        }
    };
    if let Some(client_id) = call.text("client") {
        router
            .session(client_id)
            .into_iter()
            .for_each(&mut add_session);
    } else if let Some(entries) = from_index(router, after, filter, limit + 1).await {
        // Different subscriptions can have the same key, so the index decides whether more follow.
        has_more = entries.len() > limit;
        for (session, subscription) in entries {
            let key = sort_key_of(subscription.as_str(), &session.client_id);
            insert_into_page(&mut page, limit, key, (session, subscription));
        }
    } else {
        sessions::for_each(router, add_session).await;
    }
    let next = finish_page(&mut page, limit);
    let next = next.or_else(|| page.keys().next_back().filter(|_| has_more).cloned());
    let entries = page.values().map(|(session, subscription)| {
        let flags = router.subscription_flags(session, subscription);
        json!({
            "filter": subscription.as_str(),
            "client_id": &*session.client_id,
            "node": call.admin.name,
            "qos": flags.map(|flags| flags.qos() as u8),
        })
    });
    let entries: Vec<_> = entries.collect();
    reply::json(&json!({ "subscriptions": entries, "next": next, "missing": [] }))
}
