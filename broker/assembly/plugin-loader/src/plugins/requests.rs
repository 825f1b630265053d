//! Requests of plugins to the broker, such as publishing a message. They are executed on the main thread, after the
//! plugin's call has returned.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use arc_swap::ArcSwap;
use dunlin_codec::{Qos, ReasonCode};
use dunlin_config::Config;
use dunlin_metrics::{Counter, Incident};
use dunlin_plugins::{Broker, PublishError};
use dunlin_reconciler::message_limits::{MessageLimits, refusal_on_full_disk};
use dunlin_router::{Dispatch, Origin, Publication, Router};
use dunlin_sdk::sparkplug::LazyBirth;
use dunlin_topic::TopicName;
use tokio::sync::mpsc;

use crate::births::SparkplugBirthCache;

/// Maximum number of queued requests from plugins to the broker. Further requests are rejected.
const MAX_QUEUED_REQUESTS: usize = 1024;

/// Queues the requests of plugins to the broker.
pub struct PluginRequests {
    queue: mpsc::Sender<PluginRequest>,
    limits: ArcSwap<MessageLimits>,
    births: Arc<SparkplugBirthCache>,
}

/// A request of a plugin to the broker.
pub enum PluginRequest {
    /// Publishes a message on behalf of the broker.
    Publish {
        /// A valid topic name that doesn't start with `$`.
        topic: String,
        /// Payload of the message.
        payload: Vec<u8>,
        /// QoS of the message.
        qos: Qos,
        /// Whether the message is retained.
        retain: bool,
    },
    /// Disconnects the client with this ID.
    Disconnect(String),
}

/// Creates the queue for requests of plugins, and its receiver.
pub fn request_channel(
    config: &Config,
    births: Arc<SparkplugBirthCache>,
) -> (PluginRequests, mpsc::Receiver<PluginRequest>) {
    let (queue, receiver) = mpsc::channel(MAX_QUEUED_REQUESTS);
    let limits = ArcSwap::from_pointee(MessageLimits::new(config));
    (
        PluginRequests {
            queue,
            limits,
            births,
        },
        receiver,
    )
}

impl PluginRequests {
    /// Applies the limits of a reloaded configuration.
    pub fn set_limits(&self, config: &Config) {
        self.limits.store(Arc::new(MessageLimits::new(config)));
    }
}

impl Broker for PluginRequests {
    fn publish(
        &self,
        topic: &str,
        payload: &[u8],
        qos: Qos,
        retain: bool,
    ) -> Result<(), PublishError> {
        let checked = self.limits.load().check(topic, payload, qos);
        checked.map_err(|error| PublishError::Invalid(error.into()))?;
        let request = PluginRequest::Publish {
            topic: topic.to_owned(),
            payload: payload.to_vec(),
            qos,
            retain,
        };
        self.queue.try_send(request).map_err(|_| PublishError::Busy)
    }

    fn birth(&self, topic: &str) -> Option<LazyBirth> {
        self.births.for_topic(topic)
    }

    fn disconnect(&self, client_id: &str) {
        if self
            .queue
            .try_send(PluginRequest::Disconnect(client_id.to_owned()))
            .is_err()
        {
            tracing::warn!(
                client_id,
                "ignoring a plugin's request to disconnect a client, because the broker's queue of plugin requests is \
                 full; the client stays connected unless the plugin asks again"
            );
        }
    }
}

/// Executes the requests of plugins to the broker, until all plugins are unloaded.
pub async fn execute_requests(
    mut requests: mpsc::Receiver<PluginRequest>,
    router: Arc<Router>,
    dispatch: Rc<RefCell<Dispatch>>,
) {
    while let Some(request) = requests.recv().await {
        match request {
            PluginRequest::Publish {
                topic,
                payload,
                qos,
                retain,
            } => {
                let is_storage_low = router.is_storage_low_for(&topic, retain, &payload);
                if let Some(cause) = refusal_on_full_disk(is_storage_low, qos, retain) {
                    report_full_disk(&dispatch.borrow(), topic, cause);
                    continue;
                }
                let Ok(topic) = TopicName::new_bounded(&topic, usize::MAX) else {
                    continue;
                };
                let message = Publication::from_server(topic, qos, retain, &payload);
                let result = dispatch.borrow_mut().publish(message);
                let published = match result {
                    Ok(published) => published,
                    // The store is busy, so publish the message again after the next commit.
                    Err(message) => loop {
                        let retried =
                            dispatch
                                .borrow_mut()
                                .retry(&message, Origin::Untracked, None);
                        match retried {
                            Ok(published) => break published,
                            Err(_) => router.wait_for_commit(router.next_commit()).await,
                        }
                    },
                };
                dispatch.borrow_mut().flush();
                published.wait_until_queued_for_all().await;
            }
            PluginRequest::Disconnect(client_id) => {
                if let Some(session) = router.session(&client_id) {
                    let what = "disconnected by a plugin";
                    session.disconnect(ReasonCode::AdministrativeAction, what);
                }
            }
        }
    }
}

fn report_full_disk(dispatch: &Dispatch, topic: String, cause: &'static str) {
    let (counters, event) = (dispatch.counters(), "message of a plugin refused");
    counters.add(Counter::PublishesStorageFull, 1);
    counters.incidents().record(event, cause, || Incident {
        event,
        topic: Some(topic),
        cause: cause.into(),
        ..Incident::default()
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_plugins_follow_the_current_limits() {
        let mut config = Config::default();
        let (requests, mut queued) = request_channel(&config, Arc::default());
        let publish = |topic| {
            requests
                .publish(topic, b"x", Qos::AtMostOnce, false)
                .map_err(|error| error.to_string())
        };
        assert_eq!(publish("abc"), Ok(()));
        assert!(publish("$CONTROL/x").unwrap_err().contains("dunlin users"));
        config.limits.topic_length = 2;
        requests.set_limits(&config);
        assert!(publish("abc").unwrap_err().contains("limits.topic_length"));
        assert!(queued.try_recv().is_ok() && queued.try_recv().is_err());
    }
}
