//! List of all kinds of remote systems.

use std::iter;

use dunlin_bridge::check_dead_letter_topic;

use super::connector::ConnectorConfig;
use super::mqtt::BridgeConfig;
use super::system_config::{CommonKeys, SystemConfig};
use super::webhook::WebhookConfig;
use crate::schema::checker::Checker;
use crate::schema::declare::section;

/// Declares the configuration key of each kind of remote system, with the type of its section.
macro_rules! remote_systems {
    ($($(#[doc = $doc:literal])* $key:ident: $config:ty,)*) => {
        section! {
            /// Remote systems that the broker exchanges messages with.
            pub struct RemoteSystems: group {
                $($(#[doc = $doc])* pub $key: Vec<$config> = Vec::new(),)*
            }
        }

        $(impl CommonKeys for $config {
            fn name(&self) -> &str {
                &self.name
            }

            fn local_username(&self) -> Option<&String> {
                self.local_username.as_ref()
            }

            fn map(&self) -> Option<&String> {
                self.map.as_ref()
            }

            fn dead_letter_topic(&self) -> Option<&String> {
                self.dead_letter_topic.as_ref()
            }
        })*

        impl RemoteSystems {
            /// Returns all configured remote systems, each with the path of its section, such as
            /// `bridges[0]`.
            pub fn iter(&self) -> impl Iterator<Item = (String, &dyn SystemConfig)> {
                iter::empty()$(.chain(with_paths(stringify!($key), &self.$key)))*
            }

            /// Masks all secrets, so that the configuration can be displayed.
            pub fn mask(&mut self) {
                $(self.$key.iter_mut().for_each(SystemConfig::mask);)*
            }
        }
    };
}

remote_systems! {
    /// Bridges to other MQTT brokers.
    bridges: BridgeConfig,
    /// Webhooks: HTTP servers that receive messages.
    webhooks: WebhookConfig,
    /// Connectors: plugins that exchange messages with systems such as Kafka or a database.
    connectors: ConnectorConfig,
}

fn with_paths<'c, C: SystemConfig>(
    key: &'static str,
    systems: &'c [C],
) -> impl Iterator<Item = (String, &'c dyn SystemConfig)> {
    let systems = systems.iter().enumerate();
    systems.map(move |(index, system)| (format!("{key}[{index}]"), system as _))
}

impl RemoteSystems {
    /// Checks the names of all remote systems, and the configuration of each.
    pub fn check(&self, checker: &mut Checker<'_>) {
        let mut earlier = Vec::new();
        for (path, system) in self.iter() {
            check_name(system.name(), &earlier, &path, checker);
            let topic = system.dead_letter_topic();
            if let Some(Err(error)) = topic.map(|topic| check_dead_letter_topic(topic)) {
                checker.report_error(&format!("{path}.dead_letter_topic"), &error.to_string());
            }
            if let Err(error) = system.partitioning() {
                checker.report_error(&format!("{path}.{}", error.key), &error.problem);
            }
            system.check(&path, checker);
            earlier.push(system.name());
        }
    }
}

fn check_name(name: &str, earlier: &[&str], path: &str, checker: &mut Checker<'_>) {
    let key = format!("{path}.name");
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if name.is_empty() || name.len() > 64 || !name.bytes().all(fits) {
        let text = "needs 1 to 64 letters, digits, \"-\", \"_\" and \".\", such as \"cloud\"";
        checker.report_error(&key, text);
    } else if earlier.contains(&name) {
        let text = format!("another bridge, webhook or connector is already named {name:?}");
        checker.report_error(&key, &text);
    }
}
