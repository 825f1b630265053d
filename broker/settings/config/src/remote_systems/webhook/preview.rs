//! Shows the request of a configured webhook without sending it.

use dunlin_bridge::TransitMessage;

use super::config::WebhookConfig;
use crate::remote_systems::system_config::SystemError;

/// Reason why the request of a webhook cannot be shown.
#[derive(Debug, thiserror::Error)]
pub enum PreviewError {
    /// The configuration cannot be converted into settings, or this build has no webhooks.
    #[error(transparent)]
    Configuration(#[from] SystemError),
    /// The request cannot be built from the settings and the message.
    #[error(transparent)]
    Request(Box<dyn std::error::Error + Send + Sync>),
}

impl WebhookConfig {
    /// Returns the request for one message. Leaves out `headers`, so their secrets are neither needed nor shown.
    ///
    /// # Errors
    /// A setting is invalid, or the message doesn't fit a template.
    #[cfg(feature = "webhooks")]
    pub fn preview(&self, message: &TransitMessage) -> Result<Vec<u8>, PreviewError> {
        let config = WebhookConfig {
            headers: Default::default(),
            ..self.clone()
        };
        let settings = super::settings::webhook_settings(&config)?;
        settings
            .preview(message)
            .map_err(|error| PreviewError::Request(error.into()))
    }

    /// Returns an error, because this build has no webhooks.
    #[cfg(not(feature = "webhooks"))]
    pub fn preview(&self, _: &TransitMessage) -> Result<Vec<u8>, PreviewError> {
        Err(SystemError::NotBuilt("webhooks").into())
    }
}
