//! Shows the request of a webhook without sending it.

use super::encoder::Encoder;
use super::settings::WebhookSettings;
use crate::error::SettingsError;
use crate::system::mapper::TransitMessage;

/// Reason why the request of a webhook cannot be shown.
#[derive(Debug, thiserror::Error)]
pub enum PreviewError {
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// The message doesn't fit a template.
    #[error("{0}")]
    Message(String),
}

impl WebhookSettings {
    /// Returns the method, URL, headers and body of the request for one message.
    ///
    /// # Errors
    /// A setting is invalid, or the message doesn't fit a template.
    pub fn preview(&self, message: &TransitMessage) -> Result<Vec<u8>, PreviewError> {
        let encoder = Encoder::new(self).map_err(SettingsError::Request)?;
        let target = encoder.target(message).map_err(PreviewError::Message)?;
        let method = format!("{:?}", self.method).to_uppercase();
        let mut head = format!("{method} {}\n", target.url);
        for (name, value) in &target.headers {
            head += &format!("{name}: {}\n", String::from_utf8_lossy(value.as_bytes()));
        }
        let body = encoder.body(std::slice::from_ref(message));
        let body = body.map_err(PreviewError::Message)?;
        Ok([head.as_bytes(), b"\n", &body].concat())
    }
}
