//! Bridges to other MQTT brokers.
//!
//! A bridge consists of two MQTT clients in one task. The client of the local broker has a persistent session by
//! default, whose queue stores messages while the remote broker is unreachable. The client of the remote broker
//! connects over TCP or TLS.
//!
//! ```text
//!  local broker ◀─socketpair─▶ LocalSession ◀═ two pipes ═▶ RemoteBroker ◀─TCP, TLS─▶ remote broker
//!   (queue)                                     pipe.rs      remote.rs
//! ```
//!
//! A message with QoS 1 or 2 is acknowledged to its source only after the destination has accepted it, or after the
//! bridge has dropped it, for example because it is too large. So none is lost when a broker or this process restarts,
//! as long as both sessions are kept. QoS 1 messages may be duplicated. `relay.rs` keeps a crash from
//! duplicating QoS 2 messages.
//!
//! Many brokers reject a message or an MQTT feature by closing the connection. `isolation.rs` finds such messages,
//! `negotiation.rs` finds such parts of CONNECT, and `fallbacks.rs` records which features the bridge does without.
//!
//! Loops are prevented in three ways. MQTT 5 connections use the No Local option. MQTT 3 connections identify
//! themselves as bridges, which Mosquitto supports. Over MQTT 5, messages also carry the names of the bridges that they
//! have crossed. Don't configure two bridges in opposite directions for the same topics. Over MQTT 3 they cause an
//! endless loop. Use one bridge for both directions instead.

mod dialer;
mod fallbacks;
mod features;
mod isolation;
mod negotiation;
mod outbound;
mod pipe;
mod relay;
mod remote;
mod send_rules;
pub(crate) mod settings;
mod task;

use std::sync::Arc;

use crate::error::SettingsError;
use crate::kind;
use crate::system::kind::{Kind, SystemId};
use crate::system::mapper::Mapper;
use crate::system::{RemoteSystem, SystemSettings};
use crate::topics::{Direction, Topics};
use dialer::Dialer;
use settings::BridgeSettings;
use task::BridgeTask;

const KIND: Kind = kind!(bridge);

impl SystemSettings for BridgeSettings {
    fn id(&self) -> SystemId {
        SystemId::new(KIND, &self.name)
    }

    fn local_topics(&self) -> Vec<(String, Direction)> {
        let rules = self.topics.iter();
        rules
            .map(|rule| (rule.local_filter(), rule.direction))
            .collect()
    }

    fn first_remote_client_id(&self, host_name: &str) -> Option<String> {
        let is_default = self.remote_client_id.is_none();
        is_default.then(|| self.remote_id_on(host_name))
    }

    fn prepare(&self, map: Arc<dyn Mapper>) -> Result<RemoteSystem, SettingsError> {
        self.check()?;
        let topics = Topics::new(&self.topics)?;
        let dialer = Dialer::new(self)?;
        let mut settings = self.clone();
        let dead_letter_topic = self.dead_letter_topic.clone();
        Ok(RemoteSystem::new(
            self.id(),
            map,
            dead_letter_topic,
            move |context| {
                if settings.remote_client_id.is_none() {
                    settings.remote_client_id = context.broker.remote_client_id();
                }
                context.status.set_client_id(settings.remote_id());
                BridgeTask::new(context, Arc::new(settings), topics, dialer)
            },
        ))
    }
}
