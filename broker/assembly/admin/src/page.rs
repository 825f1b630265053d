//! Files of the dashboard, built into the binary. They contain no data; the dashboard loads it from the API.
//!
//! `page/main.js` describes the structure of the dashboard.

use hyper::header::{CONTENT_SECURITY_POLICY, HeaderValue, REFERRER_POLICY};
use hyper::{Method, StatusCode};

use crate::http::reply::{self, Reply};

/// Content Security Policy of the dashboard. It allows only files and requests of this broker, no inline scripts or
/// styles, and WebSocket connections, which the dashboard uses for MQTT.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      connect-src 'self' ws: wss:; frame-ancestors 'none'; base-uri 'none'; \
                      form-action 'none'";

macro_rules! files {
    ($($name:literal)*) => { [$(($name, include_str!(concat!("page/", $name)))),*] };
}

const FILES: &[(&str, &str)] = &files! {
    "index.html" "style.css" "icon.svg"
    "alarms.js" "axis.js" "history.js" "overview.css"
    "api.js" "bridges.js" "chart.js" "client.js" "clients.js" "cluster.js" "dom.js" "explain.js"
    "inbox.js" "live.js" "main.js" "map.js" "messages.js" "mqtt.js" "overview.js" "packets.js" "parts.js"
    "payload.js" "publisher.js" "settings.js" "topic.js" "topics.js" "tree.js" "words.js"
    "forms.js" "user-dialogs.js" "users.css" "users.js"
    "json.js" "sorting.js" "topics.css"
    "busiest.js" "client-filter.js" "clients.css" "rates.js"
    "ban-dialogs.js" "bans.css" "bans.js" "tenants.js"
    "refused.css" "refused.js"
    "dead-letters.js" "feed-dialogs.js" "feeds.css" "feeds.js" "queues.js"
    "replay.js" "stored.js" "streams.js" "values.js"
    "managed.js" "settings-dialogs.js" "settings.css" "rules.js" "rule-editor.js" "rule-preview.js"
    "presence.js" "shadows.js" "user-import.js" "user-profile.js" "tokens.js"
    "actions.js" "lists.js" "loading.js"
    "audit.css" "audit.js" "caller.js" "sign-in.js" "signed-in.js"
};

/// Serves a file of the dashboard; returns `None` for other paths.
pub fn handle(method: &Method, path: &str) -> Option<Reply> {
    let wanted = match path.strip_prefix('/')? {
        "" => "index.html",
        name => name,
    };
    let (name, text) = FILES.iter().find(|(name, _)| *name == wanted)?;
    if method != Method::GET && method != Method::HEAD {
        return Some(reply::method_not_allowed("GET, HEAD"));
    }
    let kind = match name.rsplit_once('.') {
        Some((_, "js")) => "text/javascript; charset=utf-8",
        Some((_, "css")) => "text/css; charset=utf-8",
        Some((_, "svg")) => "image/svg+xml",
        _ => "text/html; charset=utf-8",
    };
    let mut reply = reply::new(StatusCode::OK, kind, *text);
    let headers = reply.headers_mut();
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    Some(reply)
}
