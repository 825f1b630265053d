//! Connectors: remote systems whose protocol a plugin implements.
//!
//! ```text
//!                  ╭─▶ BatchSource ─▶ Sender ──▶ Runner ─▶ thread: open, deliver ──────╮
//!  local broker ◀──┤                                                                   ├─▶ remote system
//!                  ╰── Publisher ◀── Receiver ◀─ Runner ◀─ thread: open, poll, commit ─╯
//! ```
//!
//! Instances of the plugin may block, so each has its own thread. Everything else runs in one task, which exchanges one
//! request and one reply with the thread for each batch. This module doesn't depend on WebAssembly: the program
//! implements [`ConnectorPlugin`](plugin::ConnectorPlugin).

mod barrier;
mod batch;
pub(crate) mod plugin;
mod publisher;
mod receiver;
mod renewal;
mod runner;
mod sender;
pub(crate) mod settings;
mod task;
mod thread;

use std::any::Any;
use std::sync::Arc;

use crate::error::SettingsError;
use crate::kind;
use crate::system::kind::{Kind, SystemId};
use crate::system::mapper::Mapper;
use crate::system::{RemoteSystem, SystemSettings};
use crate::topics::{Direction, TopicRule, Topics};
use settings::ConnectorSettings;
use task::ConnectorTask;

const KIND: Kind = kind!(connector);

impl SystemSettings for ConnectorSettings {
    fn id(&self) -> SystemId {
        SystemId::new(KIND, &self.batches.name)
    }

    fn local_topics(&self) -> Vec<(String, Direction)> {
        let incoming = self.incoming_topics.iter();
        let mut topics = self.batches.local_topics();
        topics.extend(incoming.map(|filter| (filter.clone(), Direction::In)));
        topics
    }

    fn fit_into(&mut self, window_bytes: usize) {
        self.batches.fit_into(window_bytes);
    }

    fn prepare(&self, map: Arc<dyn Mapper>) -> Result<RemoteSystem, SettingsError> {
        let settings = self.batches.clone();
        let incoming_rules = self.incoming_rules()?;
        // A connector needs topics in only one of the two directions.
        let mut checked = settings.clone();
        let incoming = incoming_rules.iter().map(|it| (it.pattern.clone(), it.qos));
        checked.topics.extend(incoming);
        checked.check()?;
        let outgoing = Topics::new(&settings.rules())?;
        let incoming = (!incoming_rules.is_empty()).then_some(Topics::new(&incoming_rules)?);
        let (plugins, dead_letters) = (
            self.plugin.0.subscribe(),
            settings.dead_letter_topic.clone(),
        );
        Ok(RemoteSystem::new(self.id(), map, dead_letters, |context| {
            ConnectorTask::new(context, settings, outgoing, incoming, plugins)
        }))
    }

    fn update(&self, next: &dyn SystemSettings) {
        let next: &dyn Any = next;
        if let Some(next) = next.downcast_ref::<Self>() {
            let next = next.plugin.0.borrow().clone();
            if !Arc::ptr_eq(&next, &self.plugin.0.borrow()) {
                self.plugin.0.send_replace(next);
            }
        }
    }
}

impl ConnectorSettings {
    /// Converts `incoming_topics` into topic rules.
    ///
    /// # Errors
    /// The connector receives messages and has a shared subscription. No Local is forbidden for those [MQTT-3.8.3-4],
    /// so it would get its own messages back.
    fn incoming_rules(&self) -> Result<Vec<TopicRule>, SettingsError> {
        let mut topics = self.local_topics().into_iter();
        if !self.incoming_topics.is_empty() && topics.any(|(it, _)| it.starts_with("$share/")) {
            return Err(SettingsError::Invalid(
                "a connector with incoming_topics cannot use shared subscriptions",
            ));
        }
        let rule = |filter: &String| TopicRule {
            pattern: filter.clone(),
            direction: Direction::In,
            ..TopicRule::default()
        };
        Ok(self.incoming_topics.iter().map(rule).collect())
    }
}
