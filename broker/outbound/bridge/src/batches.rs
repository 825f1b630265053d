//! Remote systems that receive messages of the local broker in batches.
//!
//! ```text
//!  local broker ◀─socketpair─▶ LocalSession ──▶ Intake ──mapper──▶ batch ──protocol─▶ remote system
//!   (queue)                                       ▲                                     │
//!      ◀─────────────PUBACK, PUBREC───────────────┴──────────────accepted───────────────┘
//! ```
//!
//! The session on the local broker stores messages while the remote system is unreachable. Messages with QoS 1 and 2 are
//! acknowledged only after the remote system has accepted them or they were dropped, for example because the remote
//! system has permanently rejected them. Each topic is in one request at a time, which keeps its messages in order.

mod by_topic;
mod lane;
pub(crate) mod protocol;
pub(crate) mod settings;
pub(crate) mod source;
mod task;

use std::sync::Arc;

use crate::error::SettingsError;
use crate::system::RemoteSystem;
use crate::system::kind::{Kind, SystemId};
use crate::system::mapper::Mapper;
use crate::topics::Topics;
use protocol::BatchProtocol;
use settings::BatchSettings;
use task::BatchTask;

/// Creates a remote system that receives messages in batches over `protocol`. Calls [`Mapper::egress`] before it creates
/// a batch.
///
/// # Errors
/// A setting is missing or invalid.
pub fn batch_system(
    kind: Kind,
    settings: &BatchSettings,
    protocol: impl BatchProtocol,
    map: Arc<dyn Mapper>,
) -> Result<RemoteSystem, SettingsError> {
    settings.check()?;
    let topics = Topics::new(&settings.rules())?;
    let (id, settings) = (SystemId::new(kind, &settings.name), settings.clone());
    let dead_letter_topic = settings.dead_letter_topic.clone();
    Ok(RemoteSystem::new(id, map, dead_letter_topic, |context| {
        BatchTask::new(context, settings, topics, protocol)
    }))
}
