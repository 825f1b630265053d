//! Bridges to other MQTT brokers.

mod checks;
mod config;
mod settings;

use std::path::PathBuf;

use dunlin_bridge::SystemSettings;
use dunlin_net::client::OutboundProxy;

use super::system_config::{ConnectorPlugins, SystemConfig, SystemError};
use crate::schema::checker::Checker;
use crate::sections::limits::WhenFull;

pub use config::{BridgeConfig, BridgeDirection, BridgeStart, BridgeTls, BridgeTopic};

impl SystemConfig for BridgeConfig {
    fn kind(&self) -> &'static str {
        "bridge"
    }

    fn address(&self) -> String {
        self.addresses.join(", ")
    }

    fn referenced_files(&self) -> Vec<PathBuf> {
        let mut files: Vec<_> = self.remote_password_file.iter().cloned().collect();
        if let Some(tls) = &self.tls {
            files.extend(tls.authorities.iter().cloned());
            files.extend(tls.certificate.iter().chain(&tls.key).cloned());
        }
        files
    }

    fn when_full(&self) -> Option<WhenFull> {
        self.when_full.0
    }

    fn check(&self, path: &str, checker: &mut Checker<'_>) {
        checks::check(self, path, checker);
    }

    fn settings(
        &self,
        _: &dyn ConnectorPlugins,
        packet_bytes: u64,
        proxy: Option<&OutboundProxy>,
    ) -> Result<Box<dyn SystemSettings>, SystemError> {
        Ok(Box::new(settings::bridge_settings(
            self,
            packet_bytes,
            proxy,
        )?))
    }
}
