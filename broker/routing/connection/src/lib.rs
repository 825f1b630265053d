//! Client connections: the I/O loop that connects sockets, sessions and the router.
//!
//! ```text
//!  Accepted ─▶ connect ─▶ Connection::poll_input_and_output, repeatedly ─▶ finish
//!              TLS, CONNECT,   control messages, input,                    will, session,
//!              auth, session   deliveries, one write                       log message
//! ```
//!
//! A connection is one task on one [`Worker`] from accept to close. In each turn, that is, each poll of the task, it
//! handles everything that has happened since the last turn. An idle connection owns no buffers: it reads and encodes
//! into buffers of the worker, and keeps only incomplete packets and bytes that the socket hasn't accepted. Small
//! output is written after all ready connections had their turn (`worker/write_batch.rs`).
//!
//! This crate makes few decisions itself: `dunlin-session` implements the protocol, `dunlin-auth` the permissions, and
//! `dunlin-router` the delivery.
//!
//! Each module uses only modules below it or to its left:
//!
//! ```text
//!  topic_history                recent values and rates of topics, from the samples of the workers
//!  connect                      accept, authenticate, attach to a session, or relay to another node
//!  connection                   one turn: read, handle packets, deliver, write; close
//!  publisher · subscriber       messages from the client · messages to the client
//!  event_filters                messages that filter plugins derive from client events
//!  reauthentication             expiry and renewal of a client's authentication
//!  client · output              identity, permissions, protocol state · bytes that wait for the store or the socket
//!  read_access                  read permissions of a session, which the router checks before it queues a message
//!  address_change               limits, bans and the loopback rule for a client whose QUIC connection moves
//!  session_locator · worker     what all connections of a thread share, and the context of a turn
//!  rate · listener · admission  rate limits · settings of a listener · connection limits and bans
//!  client_filter                conditions that select clients for lists, bulk actions and bans
//!  quotas                       limits for all clients of a tenant
//!  stored_tenants               tenants that have data, even if they are not configured
//!  relays                       relayed connections, which pause while their session moves
//!  close_reason · spans         reasons for the end of a connection · spans for OpenTelemetry
//!  control_topic                topics of Mosquitto's plugins, which are refused
//!  emqx_topics                  topics with a special meaning only in EMQX, which get a hint
//!  node_red                     topics with which Node-RED gets the messages of queues and streams
//! ```
//!
//! Start reading at `connection/turn.rs`.
#![forbid(unsafe_code)]

mod address_change;
mod admission;
mod client;
mod client_filter;
mod close_reason;
mod connect;
mod connection;
mod control_topic;
mod emqx_topics;
mod event_filters;
mod listener;
mod node_red;
mod output;
mod publisher;
mod quotas;
mod rate;
mod read_access;
mod reauthentication;
mod relays;
mod session_locator;
mod spans;
mod stored_tenants;
mod subscriber;
pub mod topic_history;
mod will_rules;
mod worker;

pub use admission::bans::{
    Ban, BanFilter, BanList, BanRules, BanSubject, BanTarget, InvalidBanFilter, InvalidBanTarget,
    MAX_BANS, TooManyBans,
};
pub use admission::loans::LentSlot;
pub use admission::{Admission, AdmissionError, AdmissionLimits, Admissions, ListenerAdmissions};
pub use client::incidents::{SUBSCRIBE_DENIED_EVENT, TAKEOVER_EVENT, THROTTLED_EVENT};
pub use client::publish_check::{PermittedPublish, RefusedPublish, check_publish};
pub use client::publish_refusal::PublishRefusal;
pub use client::subscribe_check::check_subscribe;
pub use client_filter::{
    AddressFilter, ClientFilter, FilterScan, FilteredClient, InvalidFilter, LabelCondition,
    MAX_LABEL_CONDITIONS, Pattern, PatternTooLong, contains_ignoring_case,
};
pub use connect::{NewConnection, serve};
pub use control_topic::{CONTROL_TOPIC_REFUSAL, is_control_topic};
pub use dunlin_queues::Feeds;
pub use emqx_topics::{EMQX_TOPIC_EVENT, EmqxTopic};
pub use event_filters::EventFilters;
pub use listener::{
    BRIDGE_CLIENT_ID_PREFIX, ConnectEventNodeAndPort, ConnectionLimits, EventContent,
    ListenerContext, StreamKey, certificate_serial, is_reserved_client_id, revoke_certificate,
};
pub use quotas::{TenantQuotas, exceeds_tenant_quota};
pub use rate::RateLimit;
pub use rate::rules::{RateRule, RateScope};
pub use read_access::listeners::apply_read_permissions;
pub use read_access::{session_listener, session_principal};
pub use relays::{ConnectionState, OpenRelay, ParkedConnection, PausedRelay, Relays};
pub use session_locator::{
    LocateError, PreAuthenticated, RevocationRequest, SessionLocation, SessionLocator,
    SessionRequest,
};
pub use spans::{Span, SpanBuffer, SpanOperation, TraceParent};
pub use stored_tenants::{stored_tenants, tenants_of_feeds};
pub use subscriber::feeds::cause_of_loss;
pub use will_rules::WillRules;
pub use worker::samples::{SampleBatch, TopicSample};
pub use worker::trace::{Trace, TraceFilter, TracedPacket, Traces};
pub use worker::{Worker, WorkerSettings};
