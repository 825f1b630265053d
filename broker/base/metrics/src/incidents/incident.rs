//! Details of a refusal or a dropped message.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

/// Maximum length in bytes of a logged client ID, user name or topic. Longer ones are truncated.
pub(super) const MAX_TEXT_BYTES: usize = 256;
/// Maximum length in bytes of a cause, which may contain text from a plugin.
const MAX_CAUSE_BYTES: usize = 2048;

/// Refused client, refused request or dropped message, with the details that are logged.
#[derive(Clone, Debug, Default)]
pub struct Incident {
    /// Log message, such as "publish denied".
    pub event: &'static str,
    /// Client ID, if known.
    pub client_id: Option<String>,
    /// User name, if known.
    pub user: Option<String>,
    /// IP address of the client.
    pub address: Option<IpAddr>,
    /// Listener of this node that serves the client.
    pub listener: Option<String>,
    /// Name that the listener has on the node that relays the client, if it differs from `listener`.
    pub relay_listener: Option<Arc<str>>,
    /// Topic name or topic filter of the refused request or dropped message.
    pub topic: Option<String>,
    /// Reason for the refusal or drop, with the responsible configuration key or line. Includes a remedy if it isn't
    /// obvious.
    pub cause: String,
    /// Whether authentication has refused the client.
    pub is_login_failure: bool,
    /// Whether `cause` is known to say nothing about the rest of the broker, so that the client's tenant may read it.
    pub is_public: bool,
    /// Whether a message was dropped because `limits.disk` is used up.
    pub is_for_disk_budget: bool,
}

impl Incident {
    /// Returns the name of the listener that the client has connected to, which can be on another node.
    pub fn shown_listener(&self) -> Option<&str> {
        self.relay_listener.as_deref().or(self.listener.as_deref())
    }

    pub(super) fn log(&self, message_suffix: fmt::Arguments<'_>) {
        tracing::warn!(
            client_id = self.client_id,
            user = self.user,
            address = self.address.map(tracing::field::display),
            listener = self.shown_listener(),
            topic = self.topic,
            cause = self.cause,
            "{}{message_suffix}",
            self.event
        );
    }

    pub(super) fn truncated(mut self) -> Self {
        let texts = [&mut self.client_id, &mut self.user, &mut self.topic];
        for text in texts.into_iter().flatten() {
            truncate(text, MAX_TEXT_BYTES);
        }
        truncate(&mut self.cause, MAX_CAUSE_BYTES);
        self
    }
}

fn truncate(text: &mut String, bytes: usize) {
    if text.len() > bytes {
        // Allocate a new string, because truncating in place would keep the large allocation.
        *text = format!("{}...", &text[..text.floor_char_boundary(bytes)]);
    }
}
