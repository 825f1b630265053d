//! Top-level configuration and the settings of the broker process.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use crate::default_data_dir;
use crate::remote_systems::RemoteSystems;
use crate::schema::declare::{choices, section};
use crate::schema::scalar::Scalar;
use crate::schema::tree::MASK;
use crate::schema::tree::Value;
use crate::sections::access::AccessConfig;
use crate::sections::admin::AdminConfig;
use crate::sections::audit::AuditConfig;
use crate::sections::backup::BackupConfig;
use crate::sections::bans::BansConfig;
use crate::sections::cluster::ClusterConfig;
use crate::sections::feeds::{QueueConfig, StreamConfig};
use crate::sections::limits::LimitsConfig;
use crate::sections::listener::{Durability, ListenerConfig};
use crate::sections::logging::LoggingConfig;
use crate::sections::managed::ManagedConfig;
use crate::sections::opentelemetry::OpenTelemetryConfig;
use crate::sections::outbound_proxy::OutboundProxyConfig;
use crate::sections::plugin::PluginConfig;
use crate::sections::presence::PresenceConfig;
use crate::sections::rate_limits::RateLimitConfig;
use crate::sections::scrub::ScrubConfig;
use crate::sections::tenants::TenantConfig;

section! {
    /// Configuration of the broker. Without a configuration file, Dunlin listens for MQTT on port
    /// 1883 of all addresses and accepts anonymous clients from the same machine only. Relative
    /// paths start at the working directory of `dunlin`.
    pub struct Config {
        /// Number of worker threads, which share the connections. Lower it to leave CPU cores to
        /// other programs.
        pub workers: WorkerCount = WorkerCount::Auto,
        /// Maximum time after SIGTERM for bridges to finish their messages and for clients to
        /// disconnect, before the broker stops. Keep it shorter than the stop timeout of your
        /// service manager.
        pub drain_timeout: Duration = Duration::from_secs(10); 0..=600_000,
        /// File for the process ID, for init scripts that need one.
        pub pid_file: Option<PathBuf> = None,
        /// Where to store sessions, queued messages and retained messages: `"disk"` or `"memory"`.
        /// With `"memory"` a restart deletes them.
        pub store: StoreKind = StoreKind::Disk,
        /// Data directory, which must be on a local disk. It is created if missing. Only one broker
        /// can use it at a time. The default is next to the configuration file, unless there is no
        /// such file, or only the working directory has a `dunlin-data`.
        pub data_dir: PathBuf = default_data_dir::NAME.into(),
        /// When the broker acknowledges a message. With `"fsync"`, acknowledged messages survive
        /// crashes and power loss. With `"os"`, they survive crashes of the broker, but power loss
        /// may destroy those of the last seconds. Use `"os"` if throughput matters more.
        pub durability: Durability = Durability::Fsync,
        /// Whether a broker that can't start because of damaged files repairs them like `dunlin
        /// store repair`, which discards the data in the damaged parts. A node of a cluster tries
        /// its replicas first.
        pub auto_repair: bool = false,
        /// Time for which the broker waits after its start before it counts a preceding downtime of
        /// more than 10 minutes towards the expiry of sessions, messages and bans. The apparent
        /// downtime may come from a wrong system clock, which can be corrected in this time.
        /// Messages that seem to have expired are withheld meanwhile. With `"0s"`, the downtime
        /// counts at once.
        pub clock_grace: Duration = Duration::from_secs(3600); 0..=604_800_000,
        /// Cluster settings.
        pub cluster: ClusterConfig = ClusterConfig::default(),
        /// Listeners. Defaults to one on `[::]:1883`.
        pub listeners: Vec<ListenerConfig> = vec![ListenerConfig::default()],
        /// Authentication and authorization of clients.
        pub access: AccessConfig = AccessConfig::default(),
        /// WebAssembly plugins for authentication, authorization, message filters and bridges.
        pub plugins: Vec<PluginConfig> = Vec::new(),
        /// Bridges, webhooks and other remote systems. Each kind has its own key in this table.
        pub remote_systems: RemoteSystems = RemoteSystems::default(),
        /// HTTP proxy for connections to other systems.
        pub outbound_proxy: OutboundProxyConfig = OutboundProxyConfig::default(),
        /// Work queues. More queues can be declared with `dunlin queues` while the broker runs.
        pub queues: Vec<QueueConfig> = Vec::new(),
        /// Streams. More streams can be declared with `dunlin streams` while the broker runs.
        pub streams: Vec<StreamConfig> = Vec::new(),
        /// Settings for automatic bans of clients.
        pub bans: BansConfig = BansConfig::default(),
        /// Resource limits.
        pub limits: LimitsConfig = LimitsConfig::default(),
        /// Rate limits for users and listeners.
        pub rate_limits: Vec<RateLimitConfig> = Vec::new(),
        /// Up to 1024 tenants, each with its own topics, client IDs, users and quotas.
        pub tenants: Vec<TenantConfig> = Vec::new(),
        /// Events about clients that connect and disconnect.
        pub presence: PresenceConfig = PresenceConfig::default(),
        /// Background checks of the files in `data_dir`.
        pub scrub: ScrubConfig = ScrubConfig::default(),
        /// Audit trail of the admin API.
        pub audit: AuditConfig = AuditConfig::default(),
        /// Scheduled backups.
        pub backup: BackupConfig = BackupConfig::default(),
        /// Session settings.
        pub sessions: SessionsConfig = SessionsConfig::default(),
        /// Log settings.
        pub logging: LoggingConfig = LoggingConfig::default(),
        /// Export of OpenTelemetry traces.
        pub opentelemetry: OpenTelemetryConfig = OpenTelemetryConfig::default(),
        /// Settings for the statistics topics under `$SYS/broker`.
        pub sys: SysConfig = SysConfig::default(),
        /// Settings for the dashboard, metrics, health checks and HTTP API.
        pub admin: AdminConfig = AdminConfig::default(),
        /// Limits for the settings that are changed with `dunlin config`.
        pub managed: ManagedConfig = ManagedConfig::default(),
    }
}

/// JSON Schemas of the settings of plugins and connectors, by name.
pub type PluginSchemas = BTreeMap<String, serde_json::Value>;

impl Config {
    /// Like [`masked`](Self::masked), but keeps the settings of plugins that their schemas mark as public.
    #[must_use]
    pub fn masked_by(&self, schemas: &PluginSchemas) -> Config {
        let mut masked = self.masked();
        for (shown, plugin) in masked.plugins.iter_mut().zip(&self.plugins) {
            if let Some(schema) = schemas.get(&plugin.name) {
                shown.config = plugin.config.masked_by(schema);
            }
        }
        let connectors = masked.remote_systems.connectors.iter_mut();
        for (shown, connector) in connectors.zip(&self.remote_systems.connectors) {
            if let Some(schema) = schemas.get(&connector.name) {
                shown.config = connector.config.masked_by(schema);
            }
        }
        masked
    }

    /// Returns a copy for display, in which plugin settings, HTTP headers, the queries of key sets
    /// and the secrets of remote systems are masked.
    #[must_use]
    pub fn masked(&self) -> Config {
        let mut config = self.clone();
        for plugin in &mut config.plugins {
            plugin.config = plugin.config.masked();
            for url in plugin
                .key_sets
                .iter_mut()
                .filter_map(|set| set.url.as_mut())
            {
                if let Some((address, _)) = url.split_once('?') {
                    *url = format!("{address}?{MASK}");
                }
            }
        }
        config.opentelemetry.headers = config.opentelemetry.headers.masked();
        config.remote_systems.mask();
        config
    }
}

/// Number of worker threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkerCount {
    /// One worker thread per CPU core that is available to the process.
    Auto,
    /// Fixed number of worker threads, at least one.
    Fixed(u16),
}

impl Scalar for WorkerCount {
    const EXPECTED: &'static str = "a number or \"auto\"";

    fn from_text(text: &str) -> Option<Self> {
        (text == "auto").then_some(WorkerCount::Auto)
    }

    fn from_integer(number: i64) -> Option<Self> {
        (1..=1024)
            .contains(&number)
            .then(|| u16::from_integer(number).map(WorkerCount::Fixed))?
    }

    fn to_value(&self) -> Value {
        match self {
            WorkerCount::Auto => Value::Text("auto".into()),
            WorkerCount::Fixed(count) => count.to_value(),
        }
    }
}

section! {
    /// Session settings.
    pub struct SessionsConfig {
        /// Maximum time that the session of a disconnected client is kept, even if the client
        /// requests more. Raise it for devices that sleep longer. Lower it if clients keep
        /// connecting with new client IDs.
        pub session_expiry_max: Option<Duration> = Some(Duration::from_secs(30 * 86_400)),
        /// Whether to queue QoS 0 messages for offline clients, too.
        pub queue_qos0: bool = false,
        /// Whether to deliver messages with the QoS of the subscription even if they were published
        /// with a lower one. The MQTT specification does not allow this.
        pub upgrade_outgoing_qos: bool = false,
        /// Choice of the member of a shared subscription that gets a message. Use the same value on
        /// all nodes of a cluster.
        pub shared_strategy: SharedStrategy = SharedStrategy::RoundRobin,
        /// Value of the User Property `key` that readers of streams get with each message, as in EMQX.
        /// It replaces a `key` of the publisher. Use the same value on all nodes of a cluster.
        pub stream_key: StreamKeySource = StreamKeySource::None,
    }
}

choices! {
    /// Value of the User Property `key` in the messages of streams.
    pub enum StreamKeySource {
        /// The broker adds no key.
        None = "none",
        /// Client ID of the publisher.
        ClientId = "client_id",
        /// Topic of the message.
        Topic = "topic",
    }
}

choices! {
    /// Choice of the member of a shared subscription that gets a message.
    pub enum SharedStrategy {
        /// Members that have send quota take turns, on all nodes.
        RoundRobin = "round_robin",
        /// Members on the publisher's node take turns, as long as one of them has send quota.
        Local = "local",
        /// One member gets all messages on a topic.
        Topic = "topic",
        /// One member gets all messages of a publisher.
        ClientId = "client_id",
    }
}

section! {
    /// Settings for the statistics topics under `$SYS/broker`.
    pub struct SysConfig {
        /// Interval for publishing the `$SYS` topics; `"0s"` disables them.
        pub interval: Duration = Duration::from_secs(10); 0..=86_400_000,
    }
}

choices! {
    /// Storage location of sessions and retained messages.
    pub enum StoreKind {
        /// Files in `data_dir`, which survive restarts.
        Disk = "disk",
        /// Memory only. A restart deletes all sessions and messages.
        Memory = "memory",
    }
}
