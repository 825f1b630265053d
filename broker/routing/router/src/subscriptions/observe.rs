//! Start and end of observations.

use std::collections::HashMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use dunlin_codec::Qos;
use dunlin_topic::SubscriptionBuf;

use super::observer::{ObservedTopic, Observer, Receive};
use super::subscribe::Subscriptions;
use super::target::Target;
use crate::ports::{Barrier, LocalSubscriptionAnnouncement};

/// Handle of an observer. Dropping it ends the observation.
pub struct ObserverHandle {
    subscriptions: Arc<Subscriptions>,
    subscription: SubscriptionBuf,
    observer: Arc<Observer>,
    barrier: Barrier,
}

impl ObserverHandle {
    /// Starts to observe all messages that match a filter. `key` is unique among sessions and observers.
    pub(crate) fn new(
        subscriptions: Arc<Subscriptions>,
        subscription: SubscriptionBuf,
        key: u64,
        receive: Option<Receive>,
    ) -> Self {
        let observer = Arc::new(Observer::new(key, receive));
        let filter = subscription.as_subscription().filter;
        let target = Target::Observer(observer.clone());
        subscriptions.index.insert(filter, target);
        let mut barrier = Barrier::default();
        if let Some(cluster) = subscriptions.cluster() {
            let interest = LocalSubscriptionAnnouncement {
                qos: Qos::AtMostOnce,
                is_persistent: false,
                replaces: false,
            };
            barrier = cluster.subscribed("", &subscription, interest);
        }
        ObserverHandle {
            subscriptions,
            subscription,
            observer,
            barrier,
        }
    }

    /// Waits until the other nodes forward matching messages, as SUBACK does.
    pub async fn wait_until_announced(&self) {
        poll_fn(|context| match self.subscriptions.cluster() {
            Some(cluster) if cluster.wake_on_barrier(self.barrier, context.waker()) => {
                Poll::Pending
            }
            _ => Poll::Ready(()),
        })
        .await;
    }

    /// Returns and clears the newest unread message of each topic.
    pub fn take(&self) -> HashMap<Box<str>, ObservedTopic> {
        self.observer.take()
    }
}

impl Drop for ObserverHandle {
    fn drop(&mut self) {
        let filter = self.subscription.as_subscription().filter;
        self.subscriptions
            .index
            .remove(filter, &self.observer.key());
        if let Some(cluster) = self.subscriptions.cluster() {
            cluster.unsubscribed("", &self.subscription, false);
        }
    }
}

#[cfg(test)]
mod tests {
    use dunlin_metrics::Registry;
    use dunlin_session::SessionId;
    use dunlin_time::Clock;
    use dunlin_topic::TopicName;

    use super::*;
    use crate::ports::NoStore;
    use crate::{Origin, Publication, Router, Settings};

    #[test]
    fn an_observer_gets_the_newest_message_of_each_topic() {
        let metrics = Arc::new(Registry::default());
        let store = Arc::new(NoStore);
        let router = Router::new(Settings::default(), Clock::start(), store, metrics.clone());
        let mut dispatch = router.dispatch(Some(0), metrics.register_thread());
        let mut publish = |topic, payload: &[u8]| {
            let publication = Publication {
                topic: TopicName::new(topic).expect("a topic"),
                publisher: SessionId::SERVER,
                qos: Qos::AtLeastOnce,
                retain: false,
                expires: None,
                forwarded: &[],
                provenance: &[],
                payload,
                origin: Origin::Untracked,
            };
            dispatch.publish(publication).expect("no store").matched
        };
        let filter = |text: &str| SubscriptionBuf::new(text).expect("a filter");
        let (some, all) = (router.observe(filter("a/+")), router.observe(filter("#")));
        assert_eq!(
            publish("a/b", b"1") + publish("a/b", b"2") + publish("c", b"3"),
            0
        );
        let unread = some.take();
        assert_eq!(unread.len(), 1);
        assert_eq!(
            (unread["a/b"].message.payload(), unread["a/b"].count),
            (&b"2"[..], 2)
        );
        assert_eq!((some.take().len(), all.take().len()), (0, 2));
        drop((some, all));
        publish("a/b", b"4");
        assert!(router.subscriptions.index.is_empty());
    }
}
