//! Requests of plugins to the broker, such as publishing a message. They are executed on the main thread, after the
//! plugin's call has returned.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use dunlin_codec::{Qos, ReasonCode};
use dunlin_plugins::Broker;
use dunlin_router::{Dispatch, Origin, Publication, Router};
use dunlin_topic::TopicName;
use tokio::sync::mpsc;

/// Maximum number of queued requests from plugins to the broker. Further requests are rejected.
const MAX_QUEUED_REQUESTS: usize = 1024;

/// Queues the requests of plugins to the broker.
#[derive(Clone)]
pub struct PluginRequests(mpsc::Sender<PluginRequest>);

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
pub fn request_channel() -> (PluginRequests, mpsc::Receiver<PluginRequest>) {
    let (sender, receiver) = mpsc::channel(MAX_QUEUED_REQUESTS);
    (PluginRequests(sender), receiver)
}

impl Broker for PluginRequests {
    fn publish(&self, topic: &str, payload: &[u8], qos: Qos, retain: bool) -> Result<(), String> {
        match TopicName::new(topic) {
            Ok(name) if name.is_system() => {
                return Err("topics that start with $ are reserved for the broker".into());
            }
            Ok(_) => {}
            Err(error) => return Err(error.to_string()),
        }
        let request = PluginRequest::Publish {
            topic: topic.to_owned(),
            payload: payload.to_vec(),
            qos,
            retain,
        };
        let full = |_| "the broker is busy".to_owned();
        self.0.try_send(request).map_err(full)
    }

    fn disconnect(&self, client_id: &str) {
        if self
            .0
            .try_send(PluginRequest::Disconnect(client_id.to_owned()))
            .is_err()
        {
            tracing::warn!(
                client_id,
                "ignoring a plugin's request to disconnect a client, because too many requests are waiting"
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
                let Ok(topic) = TopicName::new(&topic) else {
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
                published.complete().await;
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
