//! Webhooks: HTTP servers that receive messages.

mod config;
mod preview;
#[cfg(feature = "webhooks")]
mod settings;

use std::path::PathBuf;

use dunlin_bridge::SystemSettings;
use dunlin_net::client::OutboundProxy;
use dunlin_router::Partitioning;

use super::foreign_placeholders;
use super::system_config::{
    ConnectorPlugins, SessionLimits, SystemConfig, SystemError, inflight_byte_limit_for_batches,
    system_partitioning,
};
use crate::schema::checker::Checker;
use crate::schema::tree::MASK;
use crate::sections::feeds::InvalidFeed;
use crate::sections::limits::WhenFull;

pub use config::WebhookConfig;
pub use preview::PreviewError;

impl SystemConfig for WebhookConfig {
    fn kind(&self) -> &'static str {
        "webhook"
    }

    fn address(&self) -> String {
        self.masked_url()
    }

    fn referenced_files(&self) -> Vec<PathBuf> {
        let mut files = self.authorities.clone();
        files.extend(self.headers.referenced_files());
        files
    }

    fn session_limits(&self) -> Option<SessionLimits> {
        Some(SessionLimits {
            queued_messages: self.queued_messages.0,
            queued_bytes: self.queued_bytes.0.map(|size| size.0),
            keep_qos_0: self.queue_qos0,
            inflight_bytes: inflight_byte_limit_for_batches(
                self.batch_messages,
                self.batch_bytes.0,
            )
            .saturating_mul(self.concurrency.into()),
        })
    }

    fn when_full(&self) -> Option<WhenFull> {
        self.when_full.0
    }

    fn partitioning(&self) -> Result<Partitioning, InvalidFeed> {
        system_partitioning(self.partitions, &self.key, &self.topics)
    }

    fn check(&self, path: &str, checker: &mut Checker<'_>) {
        if self.url.is_empty() {
            let text = "is missing; set the URL for requests, such as \"https://example.org/mqtt\"";
            checker.report_error(&format!("{path}.url"), text);
        }
        if self.topics.is_empty() {
            let text = "is missing; without topics nothing is sent";
            checker.report_error(&format!("{path}.topics"), text);
        }
        checker.check_files_or_directories(&format!("{path}.authorities"), &self.authorities);
        for (key, template) in [
            ("path_template", &self.path_template),
            ("body_template", &self.body_template),
        ] {
            let text = template.as_deref().unwrap_or_default();
            foreign_placeholders::check_text(text, &format!("{path}.{key}"), checker);
        }
        let key = format!("{path}.header_templates");
        foreign_placeholders::check_table(&self.header_templates, &key, checker);
    }

    /// Masks the URL and the headers, including their templates.
    fn mask(&mut self) {
        self.headers = self.headers.masked();
        self.header_templates = self.header_templates.masked();
        self.url = self.masked_url();
        if let Some(path) = &mut self.path_template {
            *path = MASK.into();
        }
    }

    #[cfg(feature = "webhooks")]
    fn settings(
        &self,
        _: &dyn ConnectorPlugins,
        _packet_bytes: u64,
        proxy: Option<&OutboundProxy>,
    ) -> Result<Box<dyn SystemSettings>, SystemError> {
        let mut settings = settings::webhook_settings(self)?;
        settings.proxy = proxy.cloned();
        Ok(Box::new(settings))
    }

    #[cfg(not(feature = "webhooks"))]
    fn settings(
        &self,
        _: &dyn ConnectorPlugins,
        _packet_bytes: u64,
        _proxy: Option<&OutboundProxy>,
    ) -> Result<Box<dyn SystemSettings>, SystemError> {
        Err(SystemError::NotBuilt("webhooks"))
    }
}
