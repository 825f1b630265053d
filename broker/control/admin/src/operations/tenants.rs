//! `tenants`: quotas and usage of each tenant, and the deletion of its data.

mod delete;
mod erase;

use dunlin_api::tenants::{Tenant, Tenants};

use crate::call::Call;
use crate::http::parameter::NODE;
use crate::http::reply::Answer;
use crate::peers::replies::NodeReplies;
use crate::route::Route;
use crate::tenant_state;

pub fn routes() -> Vec<Route> {
    let route = Route::get("tenants", "Tenants with their quotas and usage", list);
    vec![
        route
            .with_parameters(&[NODE])
            .on_all_nodes(merge)
            .about_stores()
            .open_to_tenants(),
        delete::route(),
    ]
}

async fn list(call: &Call) -> Answer<Tenants> {
    let mut tenants = tenant_state::all(&call.admin);
    if let Some(own) = &call.caller.tenant {
        tenants.retain(|tenant| tenant.name == *own);
    }
    Ok(Tenants {
        tenants,
        missing: Vec::new(),
    })
}

fn merge(answers: NodeReplies) -> Answer<Tenants> {
    let (mut tenants, missing) = answers.join(|part: Tenants| part.tenants)?;
    tenants.sort_by(|one, other| one.name.cmp(&other.name));
    tenants.dedup_by(|part, total| {
        let is_same = part.name == total.name;
        if is_same {
            add(total, part);
        }
        is_same
    });
    Ok(Tenants { tenants, missing })
}

/// Adds a tenant's usage on another node to `total`. Retained messages and client states are not summed, because every
/// node has all of them.
fn add(total: &mut Tenant, part: &Tenant) {
    total.connections += part.connections;
    total.sessions += part.sessions;
    total.queued_bytes += part.queued_bytes;
    total.stream_bytes += part.stream_bytes;
    total.buffered_bytes += part.buffered_bytes;
    total.received += part.received;
    total.received_bytes += part.received_bytes;
    total.sent += part.sent;
    total.sent_bytes += part.sent_bytes;
    total.throttled += part.throttled;
    total.refused_connections += part.refused_connections;
    total.refused_messages += part.refused_messages;
}
