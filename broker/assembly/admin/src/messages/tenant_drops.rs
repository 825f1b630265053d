//! Refusals and dropped messages as the callers of a tenant see them.

use std::sync::Arc;

use dunlin_connection::{EMQX_TOPIC_EVENT, TAKEOVER_EVENT};
use dunlin_metrics::{Incident, IncidentRecord};
use dunlin_router::{DISCONNECT_EVENT, REFUSAL_EVENT};
use dunlin_topic::tenant;

use crate::call::Call;
use crate::tenant_scope::{self, OwnUsers};

/// Keeps the records about the tenant's clients, and removes details about the rest of the broker from them.
pub fn restrict(call: &Call, records: &mut Vec<IncidentRecord>) {
    let users = OwnUsers::of(call);
    records.retain(|record| {
        let incident = &record.incident;
        match incident.client_id.as_deref() {
            Some(id) if id.starts_with(tenant::PREFIX) => tenant_scope::owns(&call.caller, id),
            // A client ID only gets its prefix after the login.
            _ => {
                incident.event == "client refused"
                    && incident
                        .user
                        .as_deref()
                        .is_some_and(|user| users.contains(user))
            }
        }
    });
    for record in records {
        let cause = public_cause(&record.incident).to_owned();
        Arc::make_mut(&mut record.incident).cause = cause;
    }
}

/// Returns the cause if it is known to name no files, rules, plugins or other tenants, and otherwise a general text.
fn public_cause(incident: &Incident) -> &str {
    match incident.event {
        _ if incident.is_public => &incident.cause,
        _ if incident.is_login_failure => {
            "the user name or password is wrong, or the user may not connect here"
        }
        TAKEOVER_EVENT
        | EMQX_TOPIC_EVENT
        | DISCONNECT_EVENT
        | REFUSAL_EVENT
        | "no such queue or stream"
        | "message dropped"
        | "message expired"
        | "session taken over by another user" => &incident.cause,
        "publish denied" => "the access rules or the limits of the listener do not allow it",
        "delivery denied" | "subscribe denied" | "subscription without effect" => {
            "the access rules do not allow it"
        }
        _ => "the broker's operator can see the cause",
    }
}
