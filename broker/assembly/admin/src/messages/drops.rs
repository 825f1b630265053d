//! `drops`: recently refused clients and refused or dropped messages, with the reason and a count.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use dunlin_api::messages::{DROPS, Drops, Incident};
use dunlin_metrics::IncidentRecord;
use dunlin_text::display::capitalize;
use dunlin_text::timestamps::unix_millis;

use super::tenant_drops;
use crate::call::Call;
use crate::http::reply::Answer;
use crate::peers::replies::NodeReply;
use crate::peers::request::NodeRequest;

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
        listener: Some(incident.shown_listener().map(Into::into)),
        node: Some(node.into()),
        topic: incident.topic.clone(),
        reason: capitalize(incident.event),
        text: incident.cause.clone(),
        count: record.count,
    }
}

pub async fn list(call: &Call) -> Answer<Drops> {
    let filter = Filter {
        client: call.text("client").map(str::to_lowercase),
        reason: call.text("reason").map(str::to_lowercase),
    };
    let mut listing = own_entries(call, &filter);
    if !call.caller.is_node && call.text("node").is_none() {
        add_other_nodes(call, &mut listing).await;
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

async fn add_other_nodes(call: &Call, listing: &mut Drops) {
    let request = DROPS
        .request()
        .with("limit", call.limit())
        .with_optional("client", call.text("client"))
        .with_optional("reason", call.text("reason"));
    let cluster = &call.admin.cluster;
    let request = NodeRequest::on_behalf_of(&call.caller, request);
    let (replies, missing) = request.send_to_all(cluster).await;
    listing.missing = missing;
    for reply in replies {
        add(listing, reply);
    }
}

/// Adds the entries of another node to `listing`.
fn add(listing: &mut Drops, reply: NodeReply) {
    let Some(part) = reply.parse::<Drops>() else {
        return listing.missing.push(reply.node);
    };
    listing.reasons.extend(part.reasons);
    *listing.total.get_or_insert(0) += part.total.unwrap_or_default();
    listing.omitted += part.omitted;
    listing.drops.extend(part.drops);
}

impl Filter {
    fn matches_record(&self, record: &IncidentRecord) -> bool {
        let incident = &record.incident;
        let address = self.client.as_ref().and(incident.address);
        let address = address.map(|address| address.to_string());
        let names = [&incident.client_id, &incident.user, &address].map(Option::as_deref);
        let reasons = [incident.event, &incident.cause].map(Some);
        let contains = |texts: &[Option<&str>], wanted: Option<&str>| {
            let mut texts = texts.iter().flatten();
            wanted.is_none_or(|wanted| texts.any(|text| text.to_lowercase().contains(wanted)))
        };
        contains(&names, self.client.as_deref()) && contains(&reasons, self.reason.as_deref())
    }
}
