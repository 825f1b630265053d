//! `drops`: recently refused clients and refused or dropped messages, with the reason and a count.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use dunlin_metrics::IncidentRecord;
use dunlin_text::display::capitalize;
use dunlin_text::percent::encode;
use hyper::StatusCode;
use serde_json::{Value, json};

use super::incident;
use crate::call::Call;
use crate::http::parameter::{LIMIT, NODE, Parameter, ParameterType};
use crate::http::reply::{self, Reply};
use crate::peers::replies::NodeReply;
use crate::peers::request::NodeRequest;
use crate::route::Route;

pub const ROUTES: &[Route] = &[Route::get(
    "drops",
    "Recently refused clients and refused or dropped messages with the reason, latest first",
    |call| Box::pin(async move { list(&call).await }),
)
.with_parameters(&[
    Parameter::new(
        "client",
        ParameterType::Text,
        "Only entries with this text in the client ID, user name or address, in any case",
    ),
    Parameter::new(
        "reason",
        ParameterType::Text,
        "Only entries with this text in `reason` or `text`, in any case",
    ),
    LIMIT,
    NODE,
])];

/// Texts that the listed entries must contain, in lower case.
struct Filter {
    client: Option<String>,
    reason: Option<String>,
}

/// Entries of one or more nodes.
#[derive(Default)]
struct Listing {
    drops: Vec<Value>,
    /// Number of matching entries, including those beyond the limit.
    total: u64,
    /// Values of `reason` in all entries, including those that don't match.
    reasons: BTreeSet<String>,
    /// Number of occurrences that are missing because the history of a node was full.
    omitted: u64,
    missing: Vec<String>,
}

async fn list(call: &Call) -> Reply {
    let filter = Filter {
        client: call.text("client").map(str::to_lowercase),
        reason: call.text("reason").map(str::to_lowercase),
    };
    let mut listing = own_entries(call, &filter);
    if !call.caller.is_node && call.text("node").is_none() {
        add_other_nodes(call, &filter, &mut listing).await;
    }
    let drops = &mut listing.drops;
    drops.sort_by_key(|drop| Reverse(drop["at"].as_u64()));
    drops.truncate(call.limit());
    reply::json(&json!({
        "drops": listing.drops,
        "total": listing.total,
        "reasons": listing.reasons,
        "omitted": listing.omitted,
        "missing": listing.missing,
    }))
}

fn own_entries(call: &Call, filter: &Filter) -> Listing {
    let incidents = call.admin.router.metrics().incidents();
    let mut records = incidents.recent(0);
    let events: BTreeSet<_> = records.iter().map(|it| it.incident.event).collect();
    records.retain(|record| filter.matches_record(record));
    let shown = records.iter().take(call.limit());
    let shown = shown.map(|record| incident::to_json(&call.admin.name, record));
    Listing {
        drops: shown.collect(),
        total: records.len() as u64,
        reasons: events.into_iter().map(capitalize).collect(),
        omitted: incidents.omitted(),
        missing: Vec::new(),
    }
}

async fn add_other_nodes(call: &Call, filter: &Filter, listing: &mut Listing) {
    let mut target = format!("/api/v1/drops?limit={}", call.limit());
    for name in ["client", "reason"] {
        if let Some(text) = call.text(name) {
            target += &format!("&{name}={}", encode(text));
        }
    }
    let cluster = &call.admin.cluster;
    let request = NodeRequest::get(&call.caller, target);
    let (replies, missing) = request.send_to_all(cluster).await;
    listing.missing = missing;
    for mut reply in replies {
        // Nodes of version 0.1 reject the filters, so this node filters their entries.
        if reply.status == StatusCode::BAD_REQUEST {
            let request = NodeRequest::get(&call.caller, "/api/v1/drops?limit=1000".into());
            reply = request.send_to(cluster, &reply.node).await.unwrap_or(reply);
        }
        listing.add(reply, filter);
    }
}

impl Listing {
    fn add(&mut self, mut reply: NodeReply, filter: &Filter) {
        let Some(Value::Array(mut drops)) = reply.value.get_mut("drops").map(Value::take) else {
            return self.missing.push(reply.node);
        };
        let listed = reply.value["reasons"].as_array().into_iter().flatten();
        let reasons = listed.chain(drops.iter().map(|drop| &drop["reason"]));
        let reasons = reasons.filter_map(Value::as_str).map(str::to_owned);
        self.reasons.extend(reasons);
        drops.retain(|drop| drop.is_object() && filter.matches_json(drop));
        for drop in &mut drops {
            drop["node"] = reply.node.as_str().into();
        }
        self.total += reply.value["total"].as_u64().unwrap_or(drops.len() as u64);
        self.omitted += reply.value["omitted"].as_u64().unwrap_or(0);
        self.drops.extend(drops);
    }
}

impl Filter {
    fn matches_record(&self, record: &IncidentRecord) -> bool {
        let incident = &record.incident;
        let address = self.client.as_ref().and(incident.address);
        let address = address.map(|address| address.to_string());
        let names = [&incident.client_id, &incident.user, &address].map(Option::as_deref);
        self.matches(names, [incident.event, &incident.cause].map(Some))
    }

    fn matches_json(&self, drop: &Value) -> bool {
        let names = ["client_id", "user", "address"].map(|key| drop[key].as_str());
        self.matches(names, ["reason", "text"].map(|key| drop[key].as_str()))
    }

    fn matches(&self, names: [Option<&str>; 3], reasons: [Option<&str>; 2]) -> bool {
        let contains = |texts: &[Option<&str>], wanted: Option<&str>| {
            let mut texts = texts.iter().flatten();
            wanted.is_none_or(|wanted| texts.any(|text| text.to_lowercase().contains(wanted)))
        };
        contains(&names, self.client.as_deref()) && contains(&reasons, self.reason.as_deref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_of_earlier_versions_are_filtered_and_get_their_node() {
        let reply = |node: &str, value| NodeReply {
            node: node.into(),
            status: StatusCode::OK,
            value,
        };
        let filter = Filter {
            client: Some("pump".into()),
            reason: None,
        };
        let drops = json!([
            { "client_id": "Pump-1", "reason": "Publish denied" },
            { "client_id": "valve", "reason": "Client refused" },
        ]);
        let mut listing = Listing::default();
        listing.add(reply("old", json!({ "drops": drops })), &filter);
        listing.add(reply("starting", json!({ "error": "starting" })), &filter);
        let expected = json!({ "client_id": "Pump-1", "reason": "Publish denied", "node": "old" });
        assert_eq!(listing.drops, [expected]);
        assert_eq!((listing.total, listing.reasons.len()), (1, 2));
        assert_eq!(listing.missing, ["starting"]);
    }
}
