//! Shows the request of a configured webhook without sending it.

use dunlin_bridge::TransitMessage;

use super::config::WebhookConfig;

impl WebhookConfig {
    /// Returns the request for one message. Leaves out `headers`, so their secrets are neither needed nor shown.
    ///
    /// # Errors
    /// A setting is invalid, or the message doesn't fit a template.
    #[cfg(feature = "webhooks")]
    pub fn preview(&self, message: &TransitMessage) -> Result<Vec<u8>, String> {
        let config = WebhookConfig {
            headers: Default::default(),
            ..self.clone()
        };
        let settings = super::settings::webhook_settings(&config);
        settings
            .map_err(|error| error.to_string())?
            .preview(message)
    }

    /// Returns an error, because this build has no webhooks.
    #[cfg(not(feature = "webhooks"))]
    pub fn preview(&self, _: &TransitMessage) -> Result<Vec<u8>, String> {
        Err(crate::remote_systems::system_config::SystemError::NotBuilt("webhooks").to_string())
    }
}
