//! `drops`: recently refused clients and refused or dropped messages, with the reason and a count.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use dunlin_api::messages::{Drops, Incident};
use dunlin_metrics::IncidentRecord;
use dunlin_text::display::capitalize;
use dunlin_text::percent::encode;
use dunlin_text::timestamps::unix_millis;
use hyper::StatusCode;

use super::tenant_drops;
use crate::call::Call;
use crate::http::parameter::{LIMIT, NODE, Parameter, ParameterType};
use crate::http::reply::Answer;
use crate::peers::replies::NodeReply;
use crate::peers::request::NodeRequest;
use crate::route::Route;

const PARAMETERS: &[Parameter] = &[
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
];

pub fn routes() -> Vec<Route> {
    let about =
        "Recently refused clients and refused or dropped messages with the reason, latest first";
    vec![
        Route::get("drops", about, list)
            .with_parameters(PARAMETERS)
            .open_to_tenants(),
    ]
}

/// Lower-case search texts that a listed incident must contain.
struct Filter {
    client: Option<String>,
    reason: Option<String>,
}

/// Describes a dropped message or a refused client. `node` is the name of this node.
pub fn describe(node: &str, record: &IncidentRecord) -> Incident {
    let incident = &record.incident;
    Incident {
        at: unix_millis(record.at),
        client_id: incident.client_id.clone(),
        user: incident.user.clone(),
        address: incident.address.map(|address| address.to_string()),
        listener: Some(incident.listener.clone()),
        node: Some(node.into()),
        topic: incident.topic.clone(),
        reason: capitalize(incident.event),
        text: incident.cause.clone(),
        count: record.count,
    }
}

async fn list(call: &Call) -> Answer<Drops> {
    let filter = Filter {
        client: call.text("client").map(str::to_lowercase),
        reason: call.text("reason").map(str::to_lowercase),
    };
    let mut listing = own_entries(call, &filter);
    if !call.caller.is_node && call.text("node").is_none() {
        add_other_nodes(call, &filter, &mut listing).await;
    }
    listing.drops.sort_by_key(|drop| Reverse(drop.at));
    listing.drops.truncate(call.limit());
    Ok(listing)
}

fn own_entries(call: &Call, filter: &Filter) -> Drops {
    let incidents = call.admin.router.metrics().incidents();
    let mut records = incidents.recent(0);
    let mut omitted = incidents.omitted();
    if call.caller.tenant.is_some() {
        tenant_drops::restrict(call, &mut records);
        // The count includes all tenants.
        omitted = 0;
    }
    let events: BTreeSet<_> = records.iter().map(|it| it.incident.event).collect();
    records.retain(|record| filter.matches_record(record));
    let shown = records.iter().take(call.limit());
    let shown = shown.map(|record| describe(&call.admin.name, record));
    Drops {
        drops: shown.collect(),
        total: Some(records.len() as u64),
        reasons: events.into_iter().map(capitalize).collect(),
        omitted,
        missing: Vec::new(),
    }
}

async fn add_other_nodes(call: &Call, filter: &Filter, listing: &mut Drops) {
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
        add(listing, reply, filter);
    }
}

/// Adds the matching entries of another node to `listing`.
fn add(listing: &mut Drops, reply: NodeReply, filter: &Filter) {
    let Some(mut part) = reply.parse::<Drops>() else {
        return listing.missing.push(reply.node);
    };
    let reasons = part.drops.iter().map(|drop| drop.reason.clone());
    listing.reasons.extend(reasons.chain(part.reasons));
    part.drops.retain(|drop| filter.matches_entry(drop));
    for drop in &mut part.drops {
        drop.node = Some(reply.node.clone());
    }
    *listing.total.get_or_insert(0) += part.total.unwrap_or(part.drops.len() as u64);
    listing.omitted += part.omitted;
    listing.drops.extend(part.drops);
}

impl Filter {
    fn matches_record(&self, record: &IncidentRecord) -> bool {
        let incident = &record.incident;
        let address = self.client.as_ref().and(incident.address);
        let address = address.map(|address| address.to_string());
        let names = [&incident.client_id, &incident.user, &address].map(Option::as_deref);
        self.matches(names, [incident.event, &incident.cause].map(Some))
    }

    fn matches_entry(&self, drop: &Incident) -> bool {
        let names = [&drop.client_id, &drop.user, &drop.address].map(Option::as_deref);
        self.matches(names, [Some(&drop.reason), Some(&drop.text)])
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
    use serde_json::json;

    use super::*;

    #[test]
    fn entries_of_earlier_versions_are_filtered_and_get_their_node() {
        let reply = |node: &str, status, value| NodeReply {
            node: node.into(),
            status,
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
        let mut listing = Drops::default();
        let old = reply("old", StatusCode::OK, json!({ "drops": drops }));
        let starting = reply(
            "starting",
            StatusCode::SERVICE_UNAVAILABLE,
            json!({ "error": "starting" }),
        );
        add(&mut listing, old, &filter);
        add(&mut listing, starting, &filter);
        let expected = Incident {
            client_id: Some("Pump-1".into()),
            reason: "Publish denied".into(),
            node: Some("old".into()),
            ..Incident::default()
        };
        assert_eq!(listing.drops, [expected]);
        assert_eq!((listing.total, listing.reasons.len()), (Some(1), 2));
        assert_eq!(listing.missing, ["starting"]);
    }
}
