//! Upgrades HTTP connections to MQTT over WebSocket.

use std::net::SocketAddr;
use std::rc::Rc;

use dunlin_api::ErrorCode;
use dunlin_net::accept_upgrade;
use hyper::body::Incoming;
use hyper::header::{HeaderValue, UPGRADE};
use hyper::{Method, Request, StatusCode};

use crate::context::Admin;
use crate::http::reply::{self, Reply};

/// URL path for MQTT over WebSocket on the admin address.
pub const PATH: &str = "/mqtt";

/// Handles a WebSocket upgrade request for [`PATH`]. The client sends its token afterwards, in CONNECT.
pub fn handle(admin: &Rc<Admin>, mut request: Request<Incoming>, address: SocketAddr) -> Reply {
    if request.method() != Method::GET {
        return reply::method_not_allowed("GET");
    }
    let accepted = match accept_upgrade(&request) {
        Ok(accepted) => accepted,
        Err(refusal) => {
            let mut reply = reply::error(ErrorCode::UpgradeRequired, refusal.reason());
            let headers = reply.headers_mut();
            headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
            return reply;
        }
    };
    let upgrade = hyper::upgrade::on(&mut request);
    let admin = admin.clone();
    tokio::task::spawn_local(async move {
        let result = match upgrade.await {
            Ok(upgraded) => admin.mqtt_endpoint.accept(upgraded, address),
            Err(error) => Err(error.to_string()),
        };
        if let Err(error) = result {
            tracing::warn!(%address, error, "a client's MQTT connection over WebSocket to the admin address failed");
        }
    });
    let mut reply = reply::no_content();
    *reply.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    *reply.headers_mut() = accepted;
    reply
}
