//! Configuration of the broker: its sections, defaults and loading.
//!
//! Values come from `dunlin.toml`, a `mosquitto.conf` ([`crate::mosquitto`]), environment variables
//! and the command line. All sources are merged into one untyped tree, whose nodes record where they
//! were written. The declarations of the sections convert the tree into a [`Config`], and also
//! generate the configuration [`reference`]. Then `checks` validates constraints that involve
//! several keys. All errors are reported at once.
//!
//! ```text
//!  wiring  machine                     the settings of other crates · the resources behind "auto"
//!  diff  effective  print  reference   compare and display a configuration
//!  managed  shared_values              settings from the admin API · settings that all nodes should agree on
//!  fallback  snapshot                  copies of an accepted configuration
//!  load                                reads all sources and checks the result
//!  checks  environment  file  managed_feeds  request
//!  broker                              Config, the table that contains all sections
//!  sections, remote_systems            one declaration for each section
//!  default_data_dir                    the place of the data, if no key names it
//!  plugin_path                         a plugin's file, or its name in the binary
//!  schema                              untyped values, and what declares sections
//! ```
//!
//! This crate starts nothing, and only writes the copy of an accepted configuration. It reads the configuration and
//! checks the files and directories that it names. Start reading at [`load()`].

mod broker;
mod checks;
mod compare;
mod default_data_dir;
mod diff;
pub mod effective;
mod environment;
mod fallback;
pub mod file;
mod flat;
pub mod load;
pub mod machine;
pub mod managed;
mod managed_feeds;
pub mod mosquitto;
pub mod plugin_path;
pub mod print;
pub mod reference;
mod referenced;
pub mod remote_systems;
mod request;
mod restart;
pub mod schema;
mod sections;
mod shared_values;
mod snapshot;
pub mod wiring;

pub use broker::{
    Config, PluginSchemas, SessionsConfig, SharedStrategy, StoreKind, StreamKeySource, SysConfig,
    WorkerCount,
};
pub use diff::{ConfigDiff, SettingChange};
pub use fallback::{AcceptedConfig, FallbackError};
pub use load::{LoadedConfig, load, load_leniently, load_without_file_checks};
pub use managed_feeds::parse_feed;
pub use referenced::{MAX_REFERENCED_BYTES, referenced_files};
pub use request::{ConfigRequest, ConfigSource, INSTALLED_CONFIG};
pub use sections::access::{AccessConfig, AccessOverrides, AnonymousAccess, CertificateIdentity};
pub use sections::admin::{AdminConfig, AdminTlsConfig};
pub use sections::admin_role::AdminRole;
pub use sections::admin_token::{AdminToken, TokenError, TokenSecret};
pub use sections::backup::BackupConfig;
pub use sections::bans::BansConfig;
pub use sections::cluster::ClusterConfig;
pub use sections::feeds::{InvalidFeed, QueueConfig, StreamConfig};
pub use sections::limits::{
    EffectiveLimits, LimitsConfig, MachineResources, MemoryBudget, WhenFull,
};
pub use sections::listener::{
    Durability, ListenerConfig, Protocol, ProxyTls, TlsConfig, WebSocketConfig,
};
pub use sections::logging::{LogDestination, LogFormat, LogLevel, LoggingConfig};
pub use sections::managed::ManagedConfig;
pub use sections::oidc::{OidcConfig, OidcRole};
pub use sections::opentelemetry::{InvalidEndpoint, OpenTelemetryConfig, OtlpProtocol};
pub use sections::outbound_proxy::OutboundProxyConfig;
pub use sections::plugin::{KeySetConfig, OnFailure, PluginConfig, PluginGrants, PluginLimits};
pub use sections::plugin_tls::PluginTls;
pub use sections::presence::PresenceConfig;
pub use sections::rate_limits::{RateLimitConfig, RateScope};
pub use sections::scrub::ScrubConfig;
pub use sections::tenants::TenantConfig;
pub use snapshot::{ConfigSnapshot, FileCopies};

pub use crate::remote_systems::connector::ConnectorConfig;
pub use crate::remote_systems::mqtt::{
    BridgeConfig, BridgeDirection, BridgeStart, BridgeTls, BridgeTopic,
};
pub use crate::remote_systems::webhook::{PreviewError, WebhookConfig};
pub use crate::schema::address::ListenAddress;
pub use crate::schema::collection::{Auto, Override};
pub use crate::schema::diagnostic::{Diagnostic, InvalidConfig};
pub use crate::schema::digest::Sha256Digest;
pub use crate::schema::freeform::FreeformTable;
pub use crate::schema::quantity::ByteSize;
pub use crate::schema::secret_source::SecretSource;
pub use crate::schema::timestamp::Timestamp;
pub use crate::schema::tree::Secret;
pub use crate::schema::versions::{MqttVersion, TlsVersion};
