//! Webhooks: HTTP servers that receive messages.

use std::path::PathBuf;
use std::time::Duration;

use crate::schema::declare::section;
use crate::schema::freeform::FreeformTable;
use crate::schema::quantity::ByteSize;

section! {
    /// A webhook sends messages to an HTTP server, as POST requests with batches in JSON. It has a
    /// persistent session: messages that cannot be sent are queued, up to `limits.queued_messages`
    /// and `limits.queued_bytes`.
    pub struct WebhookConfig {
        /// Name of the webhook in logs, metrics and client IDs. Must differ from the names of all
        /// bridges. May contain letters, digits, `-`, `_` and `.`.
        pub name: String = String::new(),
        /// URL to which messages are sent, such as `"https://example.org/mqtt"`.
        pub url: String = String::new(),
        /// Topic filters of the messages to send.
        pub topics: Vec<String> = Vec::new(),
        /// QoS of the subscriptions. While the server is unreachable, QoS 1 and 2 messages are
        /// queued, but QoS 0 messages may be dropped.
        pub qos: u8 = 1; 0..=2,
        /// Headers of the HTTP requests, such as `{ Authorization = "Bearer x" }`. A table with the
        /// single key `from_file` or `from_env` is replaced with the text from that file or
        /// environment variable.
        pub headers: FreeformTable = FreeformTable::default(),
        /// Maximum number of messages per request.
        pub batch_messages: u16 = 100; 1..=10_000,
        /// Maximum bytes of payload in a request with several messages.
        pub batch_bytes: ByteSize = ByteSize::mib(1); 1024..=268_435_456,
        /// Maximum time that a message waits for others to be sent in the same request.
        pub batch_delay: Duration = Duration::from_millis(100); 0..=3_600_000,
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
        /// always fails. Without one, these messages are dropped. They are logged in either case.
        pub dead_letter_topic: Option<String> = None,
    }
}

impl WebhookConfig {
    /// Returns the URL for display. The path and query are masked, because many services use URLs
    /// that contain secrets.
    pub fn masked_url(&self) -> String {
        let host = self.url.find("://").map_or(0, |at| at + 3);
        match self.url[host..].find(['/', '?', '#']) {
            Some(end) if self.url.len() > host + end + 1 => {
                format!("{}/(secret)", &self.url[..host + end])
            }
            _ => self.url.clone(),
        }
    }
}
