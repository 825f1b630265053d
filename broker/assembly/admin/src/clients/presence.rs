//! `presence`: who is online, and when and why the other clients have left.
//!
//! The connections decide who is online. The retained states lack clients that connected while presence was off, and
//! still say "online" for the clients of a failed node.

use std::collections::BTreeMap;
use std::sync::Arc;

use dunlin_api::clients::{ClientPresence, Presence};
use dunlin_router::{Listing, PresenceRecord, ScannedSession, Session};
use dunlin_session::Message;
use dunlin_text::percent;
use dunlin_topic::{TopicFilter, tenant};
use serde_json::Value;
use tokio::task::yield_now;

use super::order::Order;
use super::page::{finish_page, insert_into_page};
use crate::call::Call;
use crate::context::Admin;
use crate::http::reply::Answer;
use crate::messages::retained::{fetch, scan_unexpired};
use crate::peers::replies::{NodeReplies, sort_and_take_page};
use crate::tenant_scope;

const STATES: &str = "$SYS/clients/+/state";
const STATES_OF_TENANTS: &str = "$tenant/+/clients/+/state";

const ONLINE: &str = "online";
const OFFLINE: &str = "offline";
const UNKNOWN: &str = "unknown";

/// Lists the connected clients of this node. The node that has received the request adds the retained states.
pub async fn list(call: &Call) -> Answer<Presence> {
    let admin = &call.admin;
    let mut page = Page {
        call,
        search: call.text("search").map(str::to_lowercase),
        after: call.text("after").unwrap_or_default(),
        limit: call.limit(),
        entries: BTreeMap::new(),
    };
    if !call.caller.is_node {
        if let Some(own) = &call.caller.tenant {
            page.add_states(&tenant::topic(own, STATES)).await?;
        } else {
            page.add_states(STATES).await?;
            page.add_states(STATES_OF_TENANTS).await?;
        }
    }
    let mut connected = 0;
    let visit = |scanned: &ScannedSession| {
        let session = &scanned.session;
        if session.is_connected() && page.selects(&session.client_id) {
            connected += 1;
            page.insert(&session.client_id, Source::Connection(session.clone()));
        }
    };
    let listing = Listing::of(&admin.router);
    listing.for_each_loaded(false, visit).await;
    let next = finish_page(&mut page.entries, page.limit);
    let clients = page.entries.values().filter_map(|source| match source {
        Source::Connection(session) => Some(describe_connection(admin, session)),
        Source::State(state) => decode(state).map(describe_state),
    });
    Ok(Presence {
        clients: clients.collect(),
        connected,
        enabled: admin.config.running().current.config.presence.enabled,
        next,
        missing: Vec::new(),
    })
}

/// Returns one page of the clients of all nodes. A connection to any node overrules the retained state.
pub fn merge(answers: NodeReplies) -> Answer<Presence> {
    let own = answers.replies.first();
    if let Some(failure) = own.filter(|own| !own.status.is_success()) {
        return Err(failure.reply());
    }
    let limit = answers.limit;
    let (parts, missing) = answers.parts_or_missing::<Presence>();
    let connected = parts.iter().map(|part| part.connected).sum();
    let enabled = parts.iter().any(|part| part.enabled);
    let is_cut = parts.iter().any(|part| part.next.is_some());
    let mut entries = BTreeMap::new();
    // Only the first part has retained states, so later parts replace them.
    for mut client in parts.into_iter().flat_map(|part| part.clients) {
        if client.state == UNKNOWN && missing.is_empty() {
            // The disconnect is not published yet.
            client.state = OFFLINE.into();
        }
        entries.insert(key_of(&client.client_id), client);
    }
    let (clients, next) = sort_and_take_page(Vec::from_iter(entries), limit, is_cut);
    Ok(Presence {
        clients,
        connected,
        enabled,
        next,
        missing,
    })
}

/// Clients of the requested page, by their sort keys.
struct Page<'c> {
    call: &'c Call,
    /// Text in lower case that the client IDs must contain.
    search: Option<String>,
    after: &'c str,
    limit: usize,
    entries: BTreeMap<String, Source>,
}

enum Source {
    Connection(Arc<Session>),
    State(Message),
}

impl Page<'_> {
    fn selects(&self, client_id: &str) -> bool {
        let is_found = |text: &str| client_id.to_lowercase().contains(text);
        tenant_scope::owns(&self.call.caller, client_id)
            && self.search.as_deref().is_none_or(is_found)
    }

    /// Adds a client if it belongs on the page, and replaces an earlier entry for it.
    fn insert(&mut self, client_id: &str, source: Source) {
        let key = key_of(client_id);
        if key.as_str() > self.after {
            insert_into_page(&mut self.entries, self.limit, key, source);
        }
    }

    async fn add_states(&mut self, filter: &str) -> Answer<()> {
        let call = self.call;
        let router = &call.admin.router;
        fetch(router, filter).await?;
        let filter = TopicFilter::new(filter).expect("names of tenants have no wildcards");
        let mut from = None;
        loop {
            let step = scan_unexpired(router, filter, from.as_ref());
            for (topic, state) in step.matches {
                if let Some(client_id) = client_id_of(&topic, &state)
                    && self.selects(&client_id)
                {
                    self.insert(&client_id, Source::State(state));
                }
            }
            from = step.next;
            if from.is_none() {
                return Ok(());
            }
            yield_now().await;
        }
    }
}

fn key_of(client_id: &str) -> String {
    Order::BY_CLIENT_ID.key(&Value::Null, client_id)
}

/// Returns the client that a retained message is the state of. Reading the topic is much faster than decoding the payload.
fn client_id_of(topic: &str, state: &Message) -> Option<String> {
    let rest = tenant::local(topic).strip_prefix("$SYS/clients/")?;
    let level = rest.strip_suffix("/state")?;
    // The topic has a checksum in place of the end of a long ID.
    if level.contains("%%") {
        return Some(decode(state)?.client_id());
    }
    let local = percent::decode(level)?;
    match tenant::of(topic) {
        Some(name) => Some(tenant::client_id(name, &local)),
        None => Some(local),
    }
}

fn decode(state: &Message) -> Option<PresenceRecord> {
    serde_json::from_slice(state.payload()).ok()
}

fn describe_connection(admin: &Admin, session: &Session) -> ClientPresence {
    let info = session.client_info();
    let user = admin.listeners.borrow().user_of(session);
    let address = info.address().map(|address| address.ip().to_canonical());
    ClientPresence {
        client_id: session.client_id.to_string(),
        state: ONLINE.into(),
        since_at: Some(admin.router.read_clock().date_ms(info.since)),
        reason: None,
        user: user.as_deref().map(Into::into),
        address: address.map(|address| address.to_string()),
        node: admin.name.clone(),
    }
}

fn describe_state(record: PresenceRecord) -> ClientPresence {
    let state = if record.connected { UNKNOWN } else { OFFLINE };
    ClientPresence {
        client_id: record.client_id(),
        state: state.into(),
        since_at: record.disconnected_at,
        reason: record.reason,
        user: record.username,
        address: record.ipaddress,
        node: record.node,
    }
}

#[cfg(test)]
mod tests {
    use hyper::StatusCode;
    use serde_json::json;

    use super::*;
    use crate::peers::replies::NodeReply;

    fn reply(clients: &[(&str, &str)]) -> NodeReply {
        let clients = clients.iter();
        let clients = clients.map(|(id, state)| json!({ "client_id": id, "state": state }));
        NodeReply {
            node: "node".into(),
            status: StatusCode::OK,
            value: json!({ "clients": Vec::from_iter(clients) }),
        }
    }

    #[test]
    fn only_a_connection_makes_a_client_online() {
        let states = |missing: Vec<String>| {
            let own = reply(&[("a", OFFLINE), ("b", UNKNOWN), ("c", UNKNOWN)]);
            let other = reply(&[("a", ONLINE), ("b", ONLINE), ("d", ONLINE)]);
            let replies = NodeReplies {
                replies: vec![own, other],
                missing,
                limit: 3,
            };
            let Ok(page) = merge(replies) else {
                panic!("the pages can be merged");
            };
            assert_eq!(page.next.as_deref(), Some("c"));
            Vec::from_iter(page.clients.into_iter().map(|client| client.state))
        };
        assert_eq!(states(Vec::new()), [ONLINE, ONLINE, OFFLINE]);
        assert_eq!(states(vec!["down".into()]), [ONLINE, ONLINE, UNKNOWN]);
    }
}
