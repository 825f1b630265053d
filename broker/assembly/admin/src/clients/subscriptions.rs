//! `subscriptions`: lists the subscriptions of all clients.

use std::collections::BTreeMap;
use std::sync::Arc;

use dunlin_api::clients::{Subscription, Subscriptions};
use dunlin_reconciler::sessions;
use dunlin_router::{Listing, Router, Session};
use dunlin_topic::SubscriptionBuf;
use tokio::task::yield_now;

use super::page::{finish_page, insert_into_page};
use crate::call::Call;
use crate::http::reply::Answer;
use crate::peers::replies::{NodeReplies, sort_and_take_page};
use crate::tenant_scope;

/// Returns the key by which the list of subscriptions is sorted: topic filter, then client ID.
fn sort_key_of(filter: &str, client_id: &str) -> String {
    format!("{filter} {client_id}")
}

pub fn merge(answers: NodeReplies) -> Answer<Subscriptions> {
    let limit = answers.limit;
    let (parts, missing) = answers.bodies_and_missing_nodes::<Subscriptions>()?;
    let is_cut = parts.iter().any(|part| part.next.is_some());
    let entries = parts.into_iter().flat_map(|part| part.subscriptions);
    let entries = entries.map(|it| (sort_key_of(&it.filter, &it.client_id), it));
    let (subscriptions, next) = sort_and_take_page(entries.collect(), limit, is_cut);
    Ok(Subscriptions {
        subscriptions,
        next,
        missing,
    })
}

/// Returns the first `count` subscriptions after a cursor, or `None` if memory is too short for their index.
async fn subscriptions_from_index(
    router: &Router,
    after: Option<&str>,
    filter: Option<&str>,
    count: usize,
) -> Option<Vec<(Arc<Session>, SubscriptionBuf)>> {
    let listing = Listing::of(router);
    while listing.continue_building_subscription_index() {
        yield_now().await;
    }
    listing.subscriptions(after.unwrap_or_default(), filter, count)
}

pub async fn list(call: &Call) -> Answer<Subscriptions> {
    let router = &call.admin.router;
    let (limit, after) = (call.limit(), call.text("after"));
    let filter = call.text("filter");
    let mut page: BTreeMap<String, (Arc<Session>, SubscriptionBuf)> = BTreeMap::new();
    let mut has_more = false;
    let mut add_session = |session: Arc<Session>| {
        if !tenant_scope::owns(&call.caller, &session.client_id) {
            return;
        }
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
        tenant_scope::check_name(&call.caller, client_id)?;
        router
            .session(client_id)
            .into_iter()
            .for_each(&mut add_session);
    } else if call.caller.tenant.is_none()
        && let Some(entries) = subscriptions_from_index(router, after, filter, limit + 1).await
    {
        // `page` is a map, so it merges subscriptions with equal sort keys and can have fewer entries than were found.
        // Use the number of found subscriptions to decide whether another page follows.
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
        Subscription {
            filter: subscription.as_str().into(),
            client_id: session.client_id.to_string(),
            node: call.admin.name.clone(),
            qos: flags.map(|flags| flags.qos() as u8),
        }
    });
    Ok(Subscriptions {
        subscriptions: entries.collect(),
        next,
        missing: Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use hyper::StatusCode;
    use serde_json::json;

    use super::*;
    use crate::peers::replies::NodeReply;

    fn merged(nodes: &[(&[&str], Option<&str>)], limit: usize) -> Subscriptions {
        let replies = nodes.iter().map(|(filters, next)| {
            let entries = filters
                .iter()
                .map(|filter| json!({ "filter": filter, "client_id": "x" }));
            NodeReply {
                node: String::new(),
                status: StatusCode::OK,
                value: json!({ "subscriptions": entries.collect::<Vec<_>>(), "next": next }),
            }
        });
        let answers = NodeReplies {
            replies: replies.collect(),
            missing: vec!["c".into()],
            limit,
        };
        merge(answers).ok().expect("a page")
    }

    #[test]
    fn pages_of_all_nodes_are_merged() {
        let page = merged(&[(&["a", "d"], None), (&["b", "b2", "c"], Some("c x"))], 3);
        let filters: Vec<_> = page.subscriptions.iter().map(|it| &it.filter).collect();
        assert_eq!(filters, ["a", "b", "b2"]);
        assert_eq!(page.next.as_deref(), Some("b2 x"));
        assert_eq!(page.missing, ["c"]);
        assert_eq!(merged(&[(&["x"], None)], 1).next, None);
    }
}
