//! Webhooks, which send messages of the local broker to a web server.
//!
//! By default, a request is a POST with `application/json`. Its body is an array with one object per message:
//!
//! - `topic`, `qos` and `retain`
//! - `payload` if the payload is valid UTF-8, otherwise `payload_base64`
//! - `content_type`, `response_topic`, `correlation_data` (base64) and `user_properties` (an array of `[key, value]`),
//!   if the message has them
//! - `expiry`: remaining lifetime in seconds when the message was first put into a batch, if the message expires
//!
//! Templates can replace these objects, and add headers and a path. `encoder.rs` builds the requests. Only consecutive
//! messages with the same URL and headers share one.
//!
//! Repeated requests for a batch have the same `Idempotency-Key`, so that the server can recognize duplicates.
//!
//! | Response | Effect |
//! |---|---|
//! | 2xx | The batch is delivered. For Elasticsearch, the body has a result for each message. |
//! | 400, 413, 422 | The batch is sent again in two halves. A single message is skipped: counted, logged, and kept as a dead letter. |
//! | Others, including redirects, timeouts and connection errors | The batch is sent again after a delay. |
//!
//! If the URL or the headers depend on the message, `outcome.rs` also skips messages after statuses such as 404.
//!
//! Messages are duplicated if the server accepts a batch but its response is lost. The duplicate has the same
//! `Idempotency-Key`, unless this process has restarted in between.

mod body;
mod bulk;
mod encoder;
mod outcome;
pub(crate) mod preview;
mod request;
mod sender;
pub(crate) mod settings;
mod target;
mod templates;

use std::sync::Arc;

use crate::batches::batch_system;
use crate::error::SettingsError;
use crate::kind;
use crate::system::kind::{Kind, SystemId};
use crate::system::mapper::Mapper;
use crate::system::{RemoteSystem, SystemSettings};
use crate::topics::Direction;
use sender::HttpSender;
use settings::WebhookSettings;

const KIND: Kind = kind!(webhook);

impl SystemSettings for WebhookSettings {
    fn id(&self) -> SystemId {
        SystemId::new(KIND, &self.batches.name)
    }

    fn local_topics(&self) -> Vec<(String, Direction)> {
        self.batches.local_topics()
    }

    fn fit_into(&mut self, window_bytes: usize) {
        self.batches.fit_into(window_bytes);
    }

    fn prepare(&self, map: Arc<dyn Mapper>) -> Result<RemoteSystem, SettingsError> {
        let sender = HttpSender::new(self)?;
        batch_system(KIND, &self.batches, sender, map)
    }
}
