//! Reads the retained messages of missing stores from their replicas, so that clients needn't wait for the takeovers.

use std::cell::RefCell;
use std::convert::Infallible;

use dunlin_node::{AwaitedReplica, Node};
use tokio::sync::Notify;

use crate::host::FailoverHost;

/// Reads each awaited replica once, beside the takeovers.
#[derive(Default)]
pub(crate) struct RetainedReader {
    awaited: RefCell<Vec<AwaitedReplica>>,
    changed: Notify,
}

impl RetainedReader {
    pub fn set_awaited(&self, replicas: &[AwaitedReplica]) {
        if *self.awaited.borrow() != replicas {
            self.awaited.replace(replicas.to_vec());
            self.changed.notify_one();
        }
    }

    pub async fn run(&self, node: &Node, host: &impl FailoverHost) -> Infallible {
        let mut attempted = Vec::new();
        loop {
            let awaited = self.awaited.borrow().clone();
            attempted.retain(|replica| awaited.contains(replica));
            let Some(&replica) = awaited.iter().find(|it| !attempted.contains(*it)) else {
                self.changed.notified().await;
                continue;
            };
            attempted.push(replica);
            match host.read_retained(replica.store).await {
                Ok(messages) => node.merge_retained_of_replica(replica, messages),
                Err(error) => tracing::warn!(
                    store = replica.store.get(),
                    %error,
                    "cannot read the retained messages of a missing store from its replica, clients wait until the store \
                     is served"
                ),
            }
        }
    }
}
