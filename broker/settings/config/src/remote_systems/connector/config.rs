//! Connectors: plugins that exchange messages with systems such as Kafka or a database.

use std::path::PathBuf;
use std::time::Duration;

use crate::schema::collection::{Auto, Override};
use crate::schema::declare::section;
use crate::schema::digest::Sha256Digest;
use crate::schema::freeform::FreeformTable;
use crate::schema::quantity::ByteSize;
use crate::sections::limits::WhenFull;
use crate::sections::plugin_tls::PluginTls;

section! {
    /// A connector is a plugin that exchanges messages with a remote system, such as Kafka or a
    /// database. It has a persistent session: messages that cannot be sent are queued, up to its
    /// `queued_messages` and `queued_bytes`.
    pub struct ConnectorConfig {
        /// Name of the connector in logs, metrics and client IDs. Must differ from the names of all
        /// plugins, bridges and webhooks. May contain lowercase letters, digits and `-`.
        pub name: String = String::new(),
        /// Built-in connector, such as `"builtin:kafka"`, or path of a WebAssembly component.
        pub path: PathBuf = PathBuf::new(),
        /// Required SHA-256 digest of the file, in hexadecimal. Use it if other users may write to
        /// the file. With a `builtin:` path, this key is refused.
        pub sha256: Option<Sha256Digest> = None,
        /// Topic filters of the messages to send to the remote system.
        pub topics: Vec<String> = Vec::new(),
        /// Topic filters on which the connector may publish messages from the remote system.
        /// Without any, it receives nothing.
        pub incoming_topics: Vec<String> = Vec::new(),
        /// Settings of the plugin itself, see its documentation. A table with the single key
        /// `from_file` or `from_env` is replaced with the text from that file or environment
        /// variable.
        pub config: FreeformTable = FreeformTable::default(),
        /// Permissions of the plugin, in addition to logging, metrics and the clock.
        pub grants: ConnectorGrants = ConnectorGrants::default(),
        /// Certificates for the plugin's TLS and HTTPS connections. The plugin's own settings decide
        /// whether it uses TLS.
        pub tls: PluginTls = PluginTls::default(),
        /// Number of partitions, which spread the connector over nodes and threads. Each has its own
        /// connections, and an equal share of the queue's limits. Can't be changed later.
        pub partitions: u16 = 1; 1..=64,
        /// Messages with the same key share a partition and keep their order: `"topic"`,
        /// `"level:N"`, `"client_id"` or `"property:NAME"`, as for queues.
        pub key: String = "topic".into(),
        /// QoS of the subscriptions. With 0, messages may be dropped while the remote system is
        /// unreachable.
        pub qos: u8 = 1; 0..=2,
        /// Queues and stores messages that were published with QoS 0 like all others. Otherwise,
        /// they may be dropped while the remote system is slow or unreachable.
        pub queue_qos0: bool = true,
        /// Maximum number of queued messages, instead of `limits.queued_messages`. With `"auto"`,
        /// only `limits.disk` applies, or 2,000,000 without a store on disk.
        pub queued_messages: Auto<u32> = Auto(None); 1..=4_294_967_295,
        /// Maximum bytes of queued messages, instead of `limits.queued_bytes`. With `"auto"`, only
        /// `limits.disk` applies. If there is no store on disk, `"auto"` means a quarter of
        /// `limits.memory`, shared equally among all webhooks and connectors with `topics`.
        pub queued_bytes: Auto<ByteSize> = Auto(None); 1024..=u64::MAX,
        /// What happens when the connector's queue is full. Overrides `limits.when_full`.
        pub when_full: Override<WhenFull> = Override(None),
        /// Maximum number of messages per batch, in both directions. A crash or failover repeats at
        /// most one batch.
        pub batch_messages: u16 = 1000; 1..=10_000,
        /// Maximum bytes of payload in a batch with several messages.
        pub batch_bytes: ByteSize = ByteSize::mib(1); 1024..=268_435_456,
        /// Maximum time that a message waits for others to be sent in the same batch.
        pub batch_delay: Duration = Duration::from_millis(20); 0..=3_600_000,
        /// Shortest delay before retrying after a failure.
        pub restart_pause: Duration = Duration::from_millis(250); 1..=86_400_000,
        /// Longest delay before retrying after a failure. Delays increase up to this value, with
        /// random jitter.
        pub restart_pause_max: Duration = Duration::from_secs(10); 1..=86_400_000,
        /// User name of the connector in the local ACL file. Without one, the ACL file does not
        /// restrict the connector. ACL plugins check it in either case.
        pub local_username: Option<String> = None,
        /// Maximum bytes buffered in the connector. Above this limit, QoS 0 messages are dropped.
        pub pending_bytes: ByteSize = ByteSize::mib(8); 65_536..=1_073_741_824,
        /// Name of a bridge plugin that transforms the messages in both directions.
        pub map: Option<String> = None,
        /// Local topic for messages that are rejected permanently, or on which a plugin always
        /// fails. Those that no persistent session on this node takes from it are stored as dead letters,
        /// like all such messages without this key.
        pub dead_letter_topic: Option<String> = None,
        /// File with test cases, as for `dunlin plugin test`. The broker only loads versions of the
        /// plugin that pass them, or have passed them before.
        pub cases: Option<PathBuf> = None,
        /// Resource limits of the plugin.
        pub limits: ConnectorLimits = ConnectorLimits::default(),
    }
}

section! {
    /// Permissions of a connector, in addition to logging, metrics and the clock.
    pub struct ConnectorGrants {
        /// Addresses that the connector may connect to, as `"HOST:PORT"`. The host is a name,
        /// `*.suffix`, an IP address or a network such as `10.0.0.0/8`. The port is a number, a
        /// range or `*`. Link-local addresses are never allowed.
        pub tcp: Vec<String> = Vec::new(),
        /// Origins that the connector may send HTTP requests to, such as `https://db.example.org`.
        /// Host names that resolve to a private address need the prefix `private:`.
        pub http: Vec<String> = Vec::new(),
        /// Permission to use cryptographically secure random numbers.
        pub random: bool = false,
        /// Permission to use the functions for passwords, tokens and HMAC.
        pub crypto: bool = false,
    }
}

section! {
    /// Resource limits of a connector.
    pub struct ConnectorLimits {
        /// Maximum memory of each plugin instance; a connector has one per direction. Messages
        /// larger than a quarter of it become dead letters.
        pub memory: ByteSize = ByteSize::mib(128); 65_536..=268_435_456,
        /// Maximum duration of a call, such as the delivery of a batch. An instance that exceeds it
        /// is replaced.
        pub deadline: Duration = Duration::from_secs(60); 1..=60_000,
    }
}
