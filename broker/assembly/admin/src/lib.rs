//! HTTP or HTTPS server on `admin.address`: metrics, health checks, the management API and the dashboard.
//!
//! ```text
//!  server       accepts connections ─┬─▶ health     /livez /readyz /startupz
//!                                    ├─▶ page       / and the dashboard's files
//!                                    ├─▶ mqtt       /mqtt, MQTT over WebSocket
//!                                    └─▶ guard  ─┬─▶ metrics  /metrics
//!                                        access  └─▶ api      /api/v1/...
//!                                        checks
//!  api          table of routes, OpenAPI, requests to all nodes
//!  access  clients  topics  messages  feeds  explain  rules  overview  cluster  operations  settings  tokens  metrics     handlers by topic
//!  exchange     copies the history and the audit trail between nodes
//!  route  call  operations bound to handlers, and the requests that match them
//!  bridge_state state and queue of each bridge and webhook
//!  feed_state   state of the declared queues and streams on this node
//!  queue_state  whether the queue of a client is full or drops messages
//!  peers        requests to the API of other nodes
//!  context      state of the running broker
//!  http         responses, event streams, query strings, authentication
//! ```
//!
//! Each of these modules uses only modules below it. `dunlin-api` declares each operation with its path, role,
//! parameters and types, and `api/table.rs` binds it to a handler. Routing, validation, permissions, the audit trail and
//! the OpenAPI description follow from the declaration.
//!
//! The server starts before the broker has read its sessions and messages from the store. Until the broker is ready, it
//! answers health checks, and serves the dashboard's files and the metrics of a node that waits for its cluster. Other
//! requests get the status 503 and the reason.
//!
//! A thread of its own accepts connections and answers health checks. All other requests are handled on the main thread,
//! and never on a worker thread. The number and lifetime of connections and the size of requests are limited.

mod access;
mod api;
mod audit;
mod bridge_state;
mod call;
mod clients;
mod cluster;
mod context;
mod damage;
mod exchange;
mod explain;
mod feed_state;
mod feeds;
mod forecast;
mod http;
mod limit_state;
mod messages;
mod metrics;
mod oidc;
mod operations;
mod overview;
mod page;
mod peers;
mod plugin_state;
mod queue_state;
mod route;
mod rules;
mod server;
mod settings;
mod sign_in;
mod tenant_scope;
mod tenant_state;
mod tokens;
mod topics;
mod verdicts;

pub use api::table::openapi;
pub use audit::close_audit_trail;
pub use cluster::condition::exchange_conditions;
pub use context::{
    ActiveConfig, Admin, AdminTls, AdminTokens, LiveStats, MqttEndpoint, ReloadError, ReloadReply,
    ReloadRequest, Reloaded, WaitingRequests,
};
pub use server::connections::{listen, serve_node};
pub use server::startup::{Startup, StartupStage};
