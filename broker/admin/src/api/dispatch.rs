//! Checks API requests, and passes them to the handlers of their routes on this node or on other nodes.

use std::rc::Rc;

use dunlin_text::percent::encode;
use hyper::body::Incoming;
use hyper::{Method, Request, StatusCode};
use serde_json::Value;
use tokio::task::spawn_local;

use super::table::ROUTES;
use crate::call::{self, Call};
use crate::context::Admin;
use crate::http::guard::{Caller, Refusal};
use crate::http::parameter::ParameterType;
use crate::http::query;
use crate::http::reply::{self, Answer, Reply};
use crate::peers::replies::{NodeReplies, NodeReply};
use crate::peers::request::NodeRequest;
use crate::route::Route;

/// Handles a request below `/api/v1/` whose caller is known. Checks whether the caller's role allows it.
pub async fn handle(admin: Rc<Admin>, caller: Caller, request: Request<Incoming>) -> Reply {
    let is_read = [Method::GET, Method::HEAD].contains(request.method());
    let reply = async {
        handle_request(admin, caller, request)
            .await
            .unwrap_or_else(|refusal| refusal)
    };
    if is_read {
        return reply.await;
    }
    // Requests that change something run in a separate task, so that they are completed and logged even if the API
    // client disconnects.
    let reply = spawn_local(reply).await;
    reply
        .unwrap_or_else(|error| reply::error(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()))
}

async fn handle_request(
    admin: Rc<Admin>,
    caller: Caller,
    request: Request<Incoming>,
) -> Answer<Reply> {
    let (head, body) = request.into_parts();
    let path = head.uri.path().trim_start_matches("/api/v1/");
    let (route, mut arguments) = find(&head.method, path)?;
    check_role(&caller, route)?;
    for (name, value) in &arguments {
        let kind = ParameterType::for_placeholder(name);
        if !kind.accepts(value) {
            let what = format!("{name}: must be {}", kind.expected());
            return Err(reply::bad_request(&what));
        }
    }
    let parameters = query::parse(head.uri.query(), &route.parameters);
    let parameters = parameters.map_err(|what| reply::bad_request(&what))?;
    let body = call::read_body(body, route.max_body_bytes).await?;
    // The token may have been revoked while the body was on its way.
    if !admin.tokens.still_admit(&caller) {
        return Err(Refusal::Token.reply());
    }
    let node_request = NodeRequest::new(&caller, &head, &parameters, &body);
    // The audit log must name the client, even if its ID is not in the path.
    let id = parameters.iter().find(|(name, _)| *name == "id");
    let id = id.map_or_else(String::new, |(_, id)| format!("?id={}", encode(id)));
    arguments.extend(parameters);
    let topic = route.logs_topic.then(|| topic_of(&body)).flatten();
    let call = Call {
        admin,
        caller: caller.clone(),
        arguments,
        body,
    };
    let reply = respond(route, call, &node_request).await;
    if route.method != "GET" {
        let what = format!("{} {path}{id}", route.method);
        log(&caller, &what, topic.as_deref(), reply.status());
    }
    Ok(reply)
}

/// Checks whether the caller's role allows a route.
pub(crate) fn check_role(caller: &Caller, route: &Route) -> Answer<()> {
    if caller.role >= route.role {
        return Ok(());
    }
    let (role, needed) = (caller.role.as_str(), route.role.as_str());
    let what = format!(
        "this request needs a token with the role {needed}, but this one has the role {role}"
    );
    Err(reply::error(StatusCode::FORBIDDEN, &what))
}

/// Handles a request on this node, on the node named in its `node` parameter, or on all nodes.
async fn respond(route: &Route, call: Call, node_request: &NodeRequest) -> Reply {
    if call.caller.is_node {
        return (route.handler)(call).await;
    }
    let (admin, limit) = (call.admin.clone(), call.limit());
    let cluster = &admin.cluster;
    let node = call.text("node").map(str::to_owned);
    let other = node.as_deref().filter(|node| !admin.has_name_or_id(node));
    let Some(merge) = &route.merge else {
        return match other {
            Some(node) => node_request.forward_to(cluster, node).await,
            None => (route.handler)(call).await,
        };
    };
    let own = async { NodeReply::from_reply(&admin.name, (route.handler)(call).await).await };
    let (replies, missing) = match (&node, other) {
        (_, Some(node)) => match node_request.send_to(cluster, node).await {
            Ok(answer) => (vec![answer], Vec::new()),
            Err(refusal) => return refusal,
        },
        (Some(_), None) => (vec![own.await], Vec::new()),
        (None, None) => {
            let (own, (mut replies, missing)) =
                tokio::join!(own, node_request.send_to_all(cluster));
            replies.insert(0, own);
            (replies, missing)
        }
    };
    merge(NodeReplies {
        replies,
        missing,
        limit,
    })
}

/// Route that matches a request, with names and values of its path placeholders.
type Found = (&'static Route, Vec<(&'static str, String)>);

/// Finds the route for a request. Returns an error response if no route matches.
pub(crate) fn find(method: &Method, path: &str) -> Result<Found, Reply> {
    let wanted = match method {
        &Method::HEAD => "GET",
        other => other.as_str(),
    };
    let fitting = ROUTES
        .iter()
        .filter_map(|route| Some((route, route.match_path(path)?)));
    // The placeholder in `queues/{name}` also matches `jobs/purge`, but that path belongs to the longer route.
    let segments = |(route, _): &Found| route.path.split('/').count();
    let most = fitting.clone().map(|found| segments(&found)).max();
    let mut allowed = Vec::new();
    for (route, arguments) in fitting.filter(|found| Some(segments(found)) == most) {
        if route.method == wanted {
            return Ok((route, arguments));
        }
        allowed.push(match route.method {
            "GET" => "GET, HEAD",
            other => other,
        });
    }
    Err(if allowed.is_empty() {
        reply::not_found("no such resource in /api/v1")
    } else {
        reply::method_not_allowed(&allowed.join(", "))
    })
}

/// Returns the value of the field `topic` in a JSON request body.
fn topic_of(body: &[u8]) -> Option<String> {
    let body: Value = serde_json::from_slice(body).ok()?;
    body["topic"].as_str().map(str::to_owned)
}

/// Writes an audit log entry for a request that changes something.
pub(crate) fn log(caller: &Caller, what: &str, topic: Option<&str>, status: StatusCode) {
    tracing::info!(
        target: "audit",
        caller = caller.name,
        address = caller.address.map(tracing::field::display),
        request = what,
        topic,
        status = status.as_u16(),
        "admin request"
    );
}
