//! JSON format of incidents: dropped messages and refused clients.

use dunlin_metrics::IncidentRecord;
use dunlin_text::display::capitalize;
use dunlin_text::timestamps::unix_millis;
use serde_json::{Value, json};

/// Converts an incident (a dropped message or a refused client) to JSON for the API and the dashboard. `node` is the
/// name of this node.
pub fn to_json(node: &str, entry: &IncidentRecord) -> Value {
    let incident = &entry.incident;
    json!({
        "at": unix_millis(entry.at),
        "client_id": incident.client_id,
        "user": incident.user,
        "address": incident.address,
        "listener": incident.listener,
        "node": node,
        "topic": incident.topic,
        "reason": capitalize(incident.event),
        "text": incident.cause,
        "count": entry.count,
    })
}
