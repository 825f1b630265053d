//! Connectors: plugins that exchange messages with systems such as Kafka or a database.

mod checks;
mod config;

use std::path::PathBuf;

use dunlin_bridge::{
    BatchSettings, ConnectorSettings, PluginSlot, Qos, RestartDelay, SystemSettings,
};
use dunlin_codec::MAX_PACKET_SIZE;
use dunlin_net::client::OutboundProxy;
use dunlin_router::Partitioning;

use super::system_config::{
    ConnectorPlugins, SessionLimits, SystemConfig, SystemError, inflight_byte_limit_for_batches,
    local_client_id, pending_bytes_per_partition, system_partitioning,
};
use crate::schema::checker::Checker;
use crate::sections::feeds::{InvalidFeed, invalid};
use crate::sections::limits::WhenFull;

pub use config::ConnectorConfig;

impl SystemConfig for ConnectorConfig {
    fn kind(&self) -> &'static str {
        "connector"
    }

    /// Returns all addresses that the connector's `grants` let its plugin connect to, separated by commas. The address
    /// that is really used is in the plugin's own settings, which the broker can't interpret.
    fn address(&self) -> String {
        let granted = self.grants.tcp.iter().chain(&self.grants.http);
        let granted: Vec<_> = granted
            .map(|it| it.trim_start_matches("private:"))
            .collect();
        if granted.is_empty() {
            return "(no address granted)".into();
        }
        granted.join(", ")
    }

    /// Returns no files. A change to [`ConnectorConfig::plugin_files`] reloads the plugin, but doesn't restart the
    /// connector.
    fn referenced_files(&self) -> Vec<PathBuf> {
        Vec::new()
    }

    fn session_limits(&self) -> Option<SessionLimits> {
        Some(SessionLimits {
            queued_messages: self.queued_messages.0,
            queued_bytes: self.queued_bytes.0.map(|size| size.0),
            keep_qos_0: self.queue_qos0,
            inflight_bytes: inflight_byte_limit_for_batches(
                self.batch_messages,
                self.batch_bytes.0,
            ),
        })
    }

    fn when_full(&self) -> Option<WhenFull> {
        self.when_full.0
    }

    fn partitioning(&self) -> Result<Partitioning, InvalidFeed> {
        if self.partitions > 1 && !self.incoming_topics.is_empty() {
            return Err(invalid(
                "partitions",
                "cannot be combined with `incoming_topics`; receive with a second connector",
            ));
        }
        system_partitioning(self.partitions, &self.key, &self.topics)
    }

    fn check(&self, path: &str, checker: &mut Checker<'_>) {
        checks::check(self, path, checker);
    }

    fn mask(&mut self) {
        self.config = self.config.masked();
    }

    fn settings(
        &self,
        plugins: &dyn ConnectorPlugins,
        _packet_bytes: u64,
        // The plugin opens the connections, and was loaded with the proxy.
        _proxy: Option<&OutboundProxy>,
    ) -> Result<Box<dyn SystemSettings>, SystemError> {
        Ok(Box::new(ConnectorSettings {
            batches: self.batch_settings(),
            incoming_topics: self.incoming_topics.clone(),
            plugin: PluginSlot::new(plugins.connector(&self.name)?),
        }))
    }
}

impl ConnectorConfig {
    /// Returns the files from which the connector's plugin is loaded.
    pub(crate) fn plugin_files(&self) -> Vec<PathBuf> {
        let mut files = self.config.referenced_files();
        files.extend(crate::plugin_path::file(&self.path).map(PathBuf::from));
        files.extend(self.tls.files().chain(&self.cases).cloned());
        files
    }

    fn batch_settings(&self) -> BatchSettings {
        let qos = Qos::from_u8(self.qos).unwrap_or(Qos::ExactlyOnce);
        let bytes = |size: u64| usize::try_from(size).unwrap_or(usize::MAX);
        let topics = self.topics.iter().map(|filter| (filter.clone(), qos));
        BatchSettings {
            name: self.name.clone(),
            topics: topics.collect(),
            batch_messages: self.batch_messages,
            batch_bytes: bytes(self.batch_bytes.0),
            batch_delay: self.batch_delay,
            restart: RestartDelay {
                base: self.restart_pause,
                cap: Some(self.restart_pause_max),
            },
            local_client_id: Some(local_client_id(&self.name)),
            local_username: self.local_username.clone(),
            pending_bytes: bytes(pending_bytes_per_partition(
                self.pending_bytes.0,
                self.batch_bytes.0,
                self.partitions,
            )),
            // Messages that are too large for the plugin must reach the connector to become dead letters.
            max_incoming_packet_bytes: MAX_PACKET_SIZE as u32,
            dead_letter_topic: self.dead_letter_topic.clone(),
            ..BatchSettings::default()
        }
    }
}
