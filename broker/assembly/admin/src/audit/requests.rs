//! Decides which API requests get an audit entry, and what it says.

use bytes::Bytes;
use dunlin_api::operation::Audit;
use dunlin_api::{audit, cluster, explain};
use dunlin_audit::AuditTrail;
use dunlin_audit::entry::{self, CHANGE, EXPORT, MAX_TEXT_BYTES, REFUSED, SIGN_IN};
use dunlin_text::percent;
use http_body_util::BodyExt;
use hyper::StatusCode;
use serde_json::Value;

use crate::call::Call;
use crate::exchange::audit as exchange;
use crate::http::body::Body;
use crate::http::guard::Caller;
use crate::http::reply::Reply;
use crate::route::Route;

/// Parameters that entries leave out, so that the pages of an export count as repeats. Downloads keep them.
const PAGING: [&str; 4] = ["after", "end", "limit", "start"];

/// Request that has matched a route, with the parts that were read before its response.
pub struct AuditedRequest<'a> {
    pub caller: &'a Caller,
    pub route: &'static Route,
    /// Path below `/api/v1/`.
    pub path: &'a str,
    pub parameters: Vec<(&'static str, String)>,
    pub body: Bytes,
}

impl AuditedRequest<'_> {
    /// Adds the request to the trail, if it belongs there. For a change, waits a short time for the disk.
    pub async fn record(&self, trail: &AuditTrail, reply: &Reply, notes: Vec<String>) {
        let status = reply.status();
        let Some(kind) = self.kind(status) else {
            return;
        };
        let details = self.details(reply, notes).await;
        let entry = entry::new(
            kind,
            Some(self.caller.for_audit()),
            &self.describe(),
            status,
            &details,
        );
        if trail.record(entry) {
            trail.flush().await;
        }
    }

    /// Records the start of a request that removes this node, because no member could fetch the entry of its end.
    pub async fn record_own_removal(&self, call: &Call) {
        let admin = &call.admin;
        let names_this_node = call
            .text("member")
            .is_some_and(|member| admin.has_name_or_id(member));
        if names_this_node && self.route.contract.is(cluster::REMOVE) && !self.caller.is_node {
            admin.audit.record(entry::new(
                CHANGE,
                Some(self.caller.for_audit()),
                &self.describe(),
                StatusCode::ACCEPTED,
                "the node was asked to remove itself",
            ));
            exchange::announce(admin).await;
        }
    }

    /// Writes the log line for a request that has reached its handler, unless it only reads.
    pub fn log(&self, status: StatusCode) {
        let contract = &self.route.contract;
        if contract.method == "GET"
            || contract.is(audit::EXCHANGE)
            || contract.is(explain::COUNT_READERS)
        {
            return;
        }
        // The log must name the client, even if its ID is not in the path.
        let id = self
            .parameter("id")
            .map_or_else(String::new, |id| format!("?id={}", percent::encode(id)));
        let body = self.route.contract.logs_topic.then(|| parse(&self.body));
        let topic = body.as_ref().and_then(|body| body["topic"].as_str());
        let request = format!("{} {}{id}", self.route.contract.method, self.path);
        tracing::info!(
            target: "audit",
            caller = self.caller.name,
            address = self.caller.address.map(tracing::field::display),
            request,
            topic,
            status = status.as_u16(),
            "admin request"
        );
    }

    fn kind(&self, status: StatusCode) -> Option<&'static str> {
        // The node that has received the request records it.
        if self.caller.is_node {
            return None;
        }
        if [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&status) {
            return Some(REFUSED);
        }
        let is_preview = self.parameter("dry_run") == Some("true")
            || status == StatusCode::PRECONDITION_REQUIRED;
        match self.route.contract.audit {
            Audit::Unrecorded => None,
            Audit::Export => status.is_success().then_some(EXPORT),
            Audit::Change => (!is_preview).then_some(CHANGE),
            Audit::SignIn => Some(SIGN_IN),
        }
    }

    /// Returns the method, path and known parameters without percent-encoding, so that a search finds the names in them.
    fn describe(&self) -> String {
        let path = percent::decode(self.path).unwrap_or_else(|| self.path.to_owned());
        let mut text = format!("{} {path}", self.route.contract.method);
        let is_download = self.parameter("format") == Some("jsonl");
        let parameters = self
            .parameters
            .iter()
            .filter(|(name, _)| is_download || !PAGING.contains(name));
        for (index, (name, value)) in parameters.enumerate() {
            let separator = if index == 0 { '?' } else { '&' };
            text += &format!("{separator}{name}={value}");
        }
        text
    }

    async fn details(&self, reply: &Reply, mut parts: Vec<String>) -> String {
        let names = self.route.contract.audited_request_fields;
        if parts.is_empty() && !names.is_empty() {
            let fields = format_fields(&parse(&self.body), names);
            parts.extend(
                fields
                    .iter()
                    .map(|field| entry::shorten(field, MAX_TEXT_BYTES)),
            );
        }
        let names = self.route.contract.audited_response_fields;
        if !names.is_empty() {
            parts.extend(format_fields(&body_of(reply).await, names));
        }
        // The error of an invalid request may quote a password or payload.
        let is_invalid =
            [StatusCode::BAD_REQUEST, StatusCode::UNPROCESSABLE_ENTITY].contains(&reply.status());
        if !reply.status().is_success() && !is_invalid {
            parts.extend(body_of(reply).await["error"].as_str().map(str::to_owned));
        }
        parts.join("; ")
    }

    fn parameter(&self, name: &str) -> Option<&str> {
        let (_, value) = self.parameters.iter().find(|(known, _)| *known == name)?;
        Some(value)
    }
}

/// Formats the fields of an object that have one of the names and a value.
fn format_fields(object: &Value, names: &[&str]) -> Vec<String> {
    let fields = names.iter().filter_map(|name| {
        let value = match &object[*name] {
            Value::Null | Value::Bool(false) | Value::Object(_) => return None,
            Value::String(text) => text.clone(),
            Value::Array(items) => {
                // Each node reports the same changes of a reload.
                let mut texts = Vec::from_iter(items.iter().filter_map(Value::as_str));
                texts.sort_unstable();
                texts.dedup();
                texts.join(", ")
            }
            other => other.to_string(),
        };
        (!value.is_empty()).then(|| format!("{name}: {value}"))
    });
    fields.collect()
}

/// Returns the JSON of a response, or `null` if it has none.
async fn body_of(reply: &Reply) -> Value {
    let Body::Buffered(body) = reply.body() else {
        return Value::Null;
    };
    let Ok(body) = body.clone().collect().await;
    parse(&body.to_bytes())
}

fn parse(body: &[u8]) -> Value {
    serde_json::from_slice(body).unwrap_or_default()
}
