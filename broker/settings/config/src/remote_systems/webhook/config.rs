//! Webhooks: HTTP servers that receive messages.

use std::path::PathBuf;
use std::time::Duration;

use crate::schema::collection::{Auto, Override};
use crate::schema::declare::{choices, section};
use crate::schema::freeform::FreeformTable;
use crate::schema::quantity::ByteSize;
use crate::sections::limits::WhenFull;

choices! {
    /// Structure of the body of a webhook request.
    pub enum BodyFormat {
        /// JSON array with one element for each message.
        Array = "array",
        /// Newline-delimited JSON.
        Lines = "lines",
        /// Request to the bulk API of Elasticsearch.
        Elasticsearch = "elasticsearch",
        /// JSON, with one message per request.
        Single = "single",
        /// Unescaped data of any format, with one message per request.
        Raw = "raw",
    }
}

choices! {
    /// Method of webhook requests.
    pub enum HttpMethod {
        /// `POST`.
        Post = "POST",
        /// `PUT`.
        Put = "PUT",
        /// `PATCH`.
        Patch = "PATCH",
    }
}

section! {
    /// A webhook sends messages to an HTTP server, by default as POST requests with batches in JSON.
    /// Its persistent session queues messages that cannot be sent, up to its `queued_messages` and
    /// `queued_bytes`.
    pub struct WebhookConfig {
        /// Name of the webhook in logs, metrics and client IDs. Must differ from the names of all
        /// bridges. May contain letters, digits, `-`, `_` and `.`.
        pub name: String = String::new(),
        /// URL to which messages are sent, such as `"https://example.org/mqtt"`.
        pub url: String = String::new(),
        /// Topic filters of the messages to send.
        pub topics: Vec<String> = Vec::new(),
        /// Number of partitions, which spread the webhook over nodes and threads. Each has its own
        /// connections, and an equal share of the queue's limits. Can't be changed later.
        pub partitions: u16 = 1; 1..=64,
        /// Messages with the same key share a partition and keep their order: `"topic"`,
        /// `"level:N"`, `"client_id"` or `"property:NAME"`, as for queues.
        pub key: String = "topic".into(),
        /// QoS of the subscriptions. With 0, messages may be dropped while the server is
        /// unreachable.
        pub qos: u8 = 1; 0..=2,
        /// Queues and stores messages that were published with QoS 0 like all others. Otherwise,
        /// they may be dropped while the server is slow or unreachable.
        pub queue_qos0: bool = true,
        /// Headers of the HTTP requests, such as `{ Authorization = "Bearer x" }`. A table with the
        /// single key `from_file` or `from_env` is replaced with the text from that file or
        /// environment variable.
        pub headers: FreeformTable = FreeformTable::default(),
        /// Template that is appended to `url`, such as `"/rooms/{topic.2}"`. Begins with `/` or `?`,
        /// or with `&` if `url` has a query.
        pub path_template: Option<String> = None,
        /// Headers whose values are templates, such as `{ X-Room = "{topic.2}" }`.
        pub header_templates: FreeformTable = FreeformTable::default(),
        /// Template for each message in the body, such as `'{"text": "{payload}"}'`. Defaults to an
        /// object with the topic, payload and properties.
        pub body_template: Option<String> = None,
        /// Structure of the body: a JSON `array`, JSON `lines`, lines for the bulk API of
        /// `elasticsearch`, or one message per request, as JSON (`single`) or unescaped (`raw`).
        pub body_format: BodyFormat = BodyFormat::Array,
        /// Content type of the requests. The default depends on `body_format`.
        pub content_type: Option<String> = None,
        /// Method of the requests.
        pub method: HttpMethod = HttpMethod::Post,
        /// Maximum number of queued messages. With `"auto"`, only `limits.disk` applies. Without a
        /// store on disk, it is 2,000,000.
        pub queued_messages: Auto<u32> = Auto(None); 1..=4_294_967_295,
        /// Maximum bytes of queued messages. With `"auto"`, only `limits.disk` applies. Without a
        /// store on disk, it is a quarter of `limits.memory`, shared equally among all webhooks and
        /// connectors with `topics`.
        pub queued_bytes: Auto<ByteSize> = Auto(None); 1024..=u64::MAX,
        /// What happens when the webhook's queue is full. Overrides `limits.when_full`.
        pub when_full: Override<WhenFull> = Override(None),
        /// Maximum number of messages per request.
        pub batch_messages: u16 = 100; 1..=10_000,
        /// Maximum bytes of payload in a request with several messages.
        pub batch_bytes: ByteSize = ByteSize::mib(1); 1024..=268_435_456,
        /// Maximum time that a message waits for others to be sent in the same request.
        pub batch_delay: Duration = Duration::from_millis(100); 0..=3_600_000,
        /// Maximum number of requests at the same time. Each topic is in one request at a time, so
        /// its messages keep their order. With 1, all messages keep their order.
        pub concurrency: u16 = 1; 1..=256,
        /// Timeout of an HTTP request.
        pub timeout: Duration = Duration::from_secs(10); 1..=3_600_000,
        /// Shortest delay before retrying a failed request.
        pub restart_pause: Duration = Duration::from_secs(1); 1..=86_400_000,
        /// Longest delay before retrying a failed request. Delays increase up to this value, with
        /// random jitter.
        pub restart_pause_max: Duration = Duration::from_secs(30); 1..=86_400_000,
        /// Certificate authorities that are trusted to sign the server's certificate: PEM files or
        /// directories. Defaults to the authorities of the operating system.
        pub authorities: Vec<PathBuf> = Vec::new(),
        /// User name of the webhook in the local ACL file. Without one, the ACL file does not
        /// restrict the webhook. ACL plugins check it in either case.
        pub local_username: Option<String> = None,
        /// Maximum bytes buffered in the webhook. Above this limit, QoS 0 messages are dropped.
        pub pending_bytes: ByteSize = ByteSize::mib(8); 65_536..=1_073_741_824,
        /// Name of a bridge plugin that transforms the messages before they are sent.
        pub map: Option<String> = None,
        /// Local topic for messages that are rejected permanently, or on which the plugin in `map`
        /// always fails. Those that no persistent session on this node takes from it are stored as dead letters,
        /// like all such messages without this key.
        pub dead_letter_topic: Option<String> = None,
    }
}

impl WebhookConfig {
    /// Returns the URL for display. The path and query are masked, because many services use URLs
    /// that contain secrets.
    pub(crate) fn masked_url(&self) -> String {
        let host = self.url.find("://").map_or(0, |at| at + 3);
        match self.url[host..].find(['/', '?', '#']) {
            Some(end) if self.url.len() > host + end + 1 => {
                format!("{}/(secret)", &self.url[..host + end])
            }
            _ => self.url.clone(),
        }
    }
}
