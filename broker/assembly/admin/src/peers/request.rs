//! API requests to other nodes.

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use dunlin_api::parameter::NODE;
use dunlin_api::{ApiRequest, ErrorCode};
use dunlin_cluster_runtime::{Cluster, Member};
use dunlin_config::AdminRole;
use dunlin_text::percent::encode;
use futures_util::future::join_all;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header::{CONTENT_TYPE, HOST};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::task::spawn_local;
use tokio::time::timeout;

use super::identity;
use super::replies::NodeReply;
use crate::http::guard::{self, Caller};
use crate::http::reply::{self, Reply};
use crate::http::stream;

/// Time limit for another node's reply to a GET request.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit for another node's reply to a request that changes something.
pub const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of another node's reply in bytes.
const REPLY_MAX: usize = 16 * 1024 * 1024;

/// API request that can be sent to other nodes.
#[derive(Clone)]
pub struct NodeRequest {
    caller: Caller,
    method: Method,
    /// URL path and query string of the request.
    target: String,
    body: Bytes,
}

pub type BoxError = Box<dyn Error + Send + Sync>;

/// Node that was asked, with its reply or the reason why there is none.
pub type Outcome = (Member, Result<NodeReply, BoxError>);

impl NodeRequest {
    /// Copies an API request, to send it to other nodes. The copy leaves out the parameter `node`, and unknown
    /// parameters.
    pub fn new(
        caller: &Caller,
        head: &Parts,
        parameters: &[(&'static str, String)],
        body: &Bytes,
    ) -> Self {
        let mut target = head.uri.path().to_owned();
        let parameters = parameters.iter().filter(|(name, _)| *name != NODE.name);
        for (at, (name, value)) in parameters.enumerate() {
            target.push(if at == 0 { '?' } else { '&' });
            target.push_str(&format!("{name}={}", encode(value)));
        }
        NodeRequest {
            caller: caller.clone(),
            method: head.method.clone(),
            target,
            body: body.clone(),
        }
    }

    /// Creates a request that this node sends to other nodes for itself, with the role that the operation requires.
    pub fn from_this_node<R>(request: impl Into<ApiRequest<(), R>>) -> Self {
        let request = request.into();
        let caller = this_node(guard::admin_role(request.contract.role));
        NodeRequest::on_behalf_of(&caller, request)
    }

    /// Creates a request to other nodes on behalf of `caller`.
    pub fn on_behalf_of<R>(caller: &Caller, request: impl Into<ApiRequest<(), R>>) -> Self {
        let request = request.into();
        NodeRequest {
            caller: caller.clone(),
            method: request
                .contract
                .method
                .parse()
                .expect("operations have standard methods"),
            target: format!("/api/v1/{}", request.target()),
            body: request
                .json()
                .map(Value::to_string)
                .unwrap_or_default()
                .into(),
        }
    }

    /// Sends the request to one node and parses the reply, so that it can be merged with replies of other nodes.
    ///
    /// # Errors
    /// An error response, if the node is unknown or doesn't reply.
    pub async fn send_to(&self, cluster: &Cluster, node: &str) -> Result<NodeReply, Reply> {
        let member = find(cluster, node).await?;
        let reply = self.fetch(cluster, &member).await;
        reply.map_err(|error| unreachable(node, &*error))
    }

    /// Sends the request to the node or failover instance that serves a session store. Returns `None` if none replies.
    pub async fn send_to_store(&self, cluster: &Cluster, store_id: u16) -> Option<NodeReply> {
        let mut members = cluster.other_members().await.into_iter();
        let member = members.find(|member| member.owned_store_id == Some(store_id))?;
        self.fetch(cluster, &member).await.ok()
    }

    /// Sends the request to one node and returns its response, which may be an event stream.
    ///
    /// # Errors
    /// An error response, if the node is unknown or doesn't reply.
    pub async fn forward_to(&self, cluster: &Cluster, node: &str) -> Result<Reply, Reply> {
        let member = find(cluster, node).await?;
        let response = async {
            let response = self.send(cluster, &member).await?;
            let kind = response.headers().get(CONTENT_TYPE);
            if kind.is_some_and(|kind| kind == stream::MEDIA_TYPE) {
                return Ok(stream::forward(response.into_body()));
            }
            let status = response.status();
            if !status.is_success() {
                return Ok(parse(&member, response).await?.reply());
            }
            let body = read(response).await?;
            Ok::<_, BoxError>(reply::new(status, "application/json", body))
        };
        let response = timeout(self.timeout(), response).await;
        let response = response.map_err(BoxError::from).flatten();
        response.map_err(|error| unreachable(node, &*error))
    }

    /// Sends the request to all other nodes. Returns their replies and the names of nodes that didn't reply.
    pub async fn send_to_all(&self, cluster: &Cluster) -> (Vec<NodeReply>, Vec<String>) {
        let members = cluster.other_members().await;
        into_replies_and_missing(self.fetch_from_each(cluster, members).await)
    }

    /// Like [`send_to_all`](Self::send_to_all), for a request about the contents of session stores. Leaves out a node
    /// that is down or starting if its failover instance has answered.
    pub async fn send_to_all_stores(&self, cluster: &Cluster) -> (Vec<NodeReply>, Vec<String>) {
        let members = cluster.other_members().await;
        let outcomes = self.fetch_from_each(cluster, members).await;
        let (mut kept, mut failed): (Vec<_>, Vec<_>) = outcomes.into_iter().partition(has_answered);
        failed.retain(|(node, _)| !kept.iter().any(|(other, _)| node.is_served_by(other)));
        kept.append(&mut failed);
        into_replies_and_missing(kept)
    }

    /// Sends the request to each of `members`. The error of a node that is too slow is
    /// [`Elapsed`](tokio::time::error::Elapsed).
    pub async fn fetch_from_each(&self, cluster: &Cluster, members: Vec<Member>) -> Vec<Outcome> {
        let requests = members.into_iter().map(|member| async move {
            let reply = self.fetch(cluster, &member).await;
            (member, reply)
        });
        join_all(requests).await
    }

    /// Sends the request to one node, and returns the body of the response while it is still being received.
    ///
    /// # Errors
    /// The node doesn't reply, or replies with an error.
    pub async fn open(&self, cluster: &Cluster, member: &Member) -> Result<Incoming, BoxError> {
        let response = timeout(REPLY_TIMEOUT, self.send(cluster, member)).await??;
        if !response.status().is_success() {
            return Err(response.status().to_string().into());
        }
        Ok(response.into_body())
    }

    async fn fetch(&self, cluster: &Cluster, member: &Member) -> Result<NodeReply, BoxError> {
        let reply = async { parse(member, self.send(cluster, member).await?).await };
        timeout(self.timeout(), reply).await?
    }

    async fn send(
        &self,
        cluster: &Cluster,
        member: &Member,
    ) -> Result<Response<Incoming>, BoxError> {
        let request = identity::request(&self.caller);
        let stream = cluster.call(member, &request).await?.into_stream();
        let (mut requests, connection) = http1::handshake(TokioIo::new(stream)).await?;
        // This task drives the connection until the response is complete. It doesn't handle errors, because reading the
        // response then fails too.
        spawn_local(connection);
        let request = identity::write_topics(&self.caller, Request::builder())
            .method(self.method.clone())
            .uri(&self.target)
            .header(HOST, "node")
            .header(CONTENT_TYPE, "application/json")
            .body(Full::new(self.body.clone()))?;
        Ok(requests.send_request(request).await?)
    }

    fn timeout(&self) -> Duration {
        match self.method {
            Method::GET | Method::HEAD => REPLY_TIMEOUT,
            _ => CHANGE_TIMEOUT,
        }
    }
}

/// Fetches the metrics of a failover instance of this node, in Prometheus' text format. The caller must limit the time.
///
/// # Errors
/// The instance has no link to this node, or is still starting.
pub async fn fetch_metrics(cluster: &Cluster, instance: &Member) -> Result<String, BoxError> {
    let request = NodeRequest {
        caller: this_node(AdminRole::Metrics),
        method: Method::GET,
        target: "/metrics".into(),
        body: Bytes::new(),
    };
    let response = request.send(cluster, instance).await?;
    let status = response.status();
    let text = String::from_utf8(Vec::from(read(response).await?))?;
    if status.is_success() {
        Ok(text)
    } else {
        Err(text.into())
    }
}

/// Returns the caller of requests that this node sends for itself.
fn this_node(role: AdminRole) -> Caller {
    Caller {
        name: None,
        token: None,
        role,
        tenant: None,
        topics: None,
        address: None,
        is_node: true,
    }
}

/// Returns whether a node has handled a request, even if it doesn't have what was asked for.
fn has_answered((_, reply): &Outcome) -> bool {
    reply
        .as_ref()
        .is_ok_and(|reply| reply.status.is_success() || reply.status == StatusCode::NOT_FOUND)
}

/// Returns the replies and the names of the nodes that didn't reply, both sorted by name.
fn into_replies_and_missing(mut outcomes: Vec<Outcome>) -> (Vec<NodeReply>, Vec<String>) {
    outcomes.sort_by(|(one, _), (other, _)| one.name.cmp(&other.name));
    let (mut replies, mut missing) = (Vec::new(), Vec::new());
    for (member, reply) in outcomes {
        match reply {
            Ok(reply) => replies.push(reply),
            Err(error) => {
                tracing::debug!(node = member.name, %error, "admin request to another node got no reply");
                missing.push(member.name);
            }
        }
    }
    (replies, missing)
}

async fn parse(member: &Member, response: Response<Incoming>) -> Result<NodeReply, BoxError> {
    let status = response.status();
    let body = read(response).await?;
    let value = if body.is_empty() {
        Value::Null
    } else {
        serde_json::from_slice(&body)?
    };
    Ok(NodeReply {
        node: member.name.clone(),
        status,
        value,
    })
}

async fn find(cluster: &Cluster, node: &str) -> Result<Member, Reply> {
    let mut others = cluster.other_members().await.into_iter();
    let member = others.find(|other| other.matches(node));
    member.ok_or_else(|| reply::not_found(&format!("no node is called {node}: see /api/v1/nodes")))
}

fn unreachable(node: &str, error: &(dyn Error + Send + Sync)) -> Reply {
    let what = format!("node {node} does not respond: {error}");
    reply::error(ErrorCode::NoAnswer, &what)
}

async fn read(response: Response<Incoming>) -> Result<Bytes, BoxError> {
    let body = Limited::new(response.into_body(), REPLY_MAX);
    Ok(body.collect().await?.to_bytes())
}

#[cfg(test)]
mod tests {
    use dunlin_api::parameter::{AFTER, Parameter, ParameterType};

    use super::*;
    use crate::http::query;

    #[test]
    fn other_nodes_get_no_local_or_empty_parameters() {
        const KNOWN: &[Parameter] = &[
            NODE,
            AFTER,
            Parameter::new("state", ParameterType::Text, ""),
        ];
        let target = |uri: &str| {
            let (head, ()) = Request::get(uri).body(()).expect("a request").into_parts();
            let parameters = query::parse(head.uri.query(), KNOWN).expect("parameters");
            let caller = NodeRequest::from_this_node(dunlin_api::clients::LIST).caller;
            NodeRequest::new(&caller, &head, &parameters, &Bytes::new()).target
        };
        assert_eq!(target("/clients?_=1&node=a&after="), "/clients");
        assert_eq!(
            target("/clients/a%2Fb?state=connected&_&after=%2B+1"),
            "/clients/a%2Fb?state=connected&after=%2B%201"
        );
    }
}
