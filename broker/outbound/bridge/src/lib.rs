//! Connects the local broker with remote systems: other MQTT brokers (bridges), web servers (webhooks), and systems
//! whose protocol a plugin implements (connectors).
//!
//! Every remote system is a client of the local broker with its own session, whose queue stores messages while the remote
//! system is unreachable. A message with QoS 1 or 2 is acknowledged to its source only after the destination has accepted
//! it, after it has become a dead letter, or after it was dropped.
//!
//! ```text
//!   mqtt   webhook, connector      kinds of remote systems: protocol and settings
//!     │       │
//!     │    batches      batches, retries and their log messages, for all protocols that send batches
//!     ╰───┬───╯
//!      session          session on the local broker, queue, acknowledgements, mapper plugins, dead letters
//!         │
//!      client           MQTT connections that are opened again after failures
//!         │
//!      system           interface to the program: settings, life cycle, status, services of the local broker
//! ```
//!
//! The program calls [`SystemSettings::prepare`] and [`RemoteSystem::run`], and never needs to know the kind of a remote
//! system. `broker/docs/internals/remote-systems.md` describes how to add a kind.
//!
//! The feature `webhooks` adds `WebhookSettings`. This crate doesn't support WebSocket or enhanced authentication, and
//! stores nothing itself.
//!
//! Start reading at `system.rs`, then `mqtt/task.rs`, `batches/task.rs` or `connector/task.rs`, which drive the
//! connections. `session/intake.rs` contains the path of a message.
#![forbid(unsafe_code)]

mod backoff;
mod batches;
mod client;
mod connector;
mod error;
mod mqtt;
mod session;
mod system;
mod topics;
#[cfg(feature = "webhooks")]
mod webhook;

pub use backoff::RestartDelay;
pub use batches::batch_system;
pub use batches::protocol::{BatchProtocol, Outcome, PendingOutcome};
pub use batches::settings::BatchSettings;
pub use connector::plugin::{
    CallError, ConnectorPlugin, Delivery, Instance, InstanceFactory, MessageOutcome, PollLimits,
    PolledMessage, Role,
};
pub use connector::settings::{ConnectorSettings, PluginSlot};
pub use dunlin_codec::{PropertiesBuf, Qos, Version};
pub use dunlin_net::client::TlsSettings;
pub use error::{InvalidDeadLetterTopic, MessageError, SettingsError};
pub use mqtt::settings::{BridgeSettings, StartMode};
pub use session::dead_letters::check_dead_letter_topic;
pub use system::blocking::{BlockingMessage, SkipOutcome};
#[doc(hidden)]
pub use system::kind::tracing;
pub use system::kind::{Kind, LogEvent, SystemId};
pub use system::life_cycle::GaveUp;
pub use system::local_broker::{LocalBroker, PendingCommit};
pub use system::mapper::{IdentityMapper, Mapper, MapperError, TransitMessage};
pub use system::status::{SkippedMessage, StatusSnapshot, SystemStatus, TrafficSnapshot};
pub use system::{AnySettings, RemoteSystem, SystemSettings};
pub use topics::{Direction, TopicRule};
#[cfg(feature = "webhooks")]
pub use webhook::{
    preview::PreviewError,
    settings::{BodyFormat, HttpMethod, WebhookSettings},
};
