//! Numbers of publishers and subscribers, and the topics that connect them.

use crate::error::Error;

/// Pattern of topics and subscriptions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Pattern {
    /// One topic per publisher, each with its own subscriber.
    Pairs,
    /// One topic for all publishers and subscribers (fan-in, fan-out).
    Fan,
    /// One topic for all publishers, with a shared subscription for all subscribers.
    Shared,
    /// One topic per publisher. All subscribers use a wildcard to receive the messages of all publishers.
    Wildcard,
    /// One topic per publisher. Each subscriber uses a wildcard to receive the messages of its share of the publishers.
    Fleet,
}

/// Clients of a benchmark run and the pattern of their topics. Publishers have the lowest indexes, followed by
/// subscribers.
#[derive(Debug, Clone, Copy)]
pub struct Topology {
    pattern: Pattern,
    publishers: u32,
    subscribers: u32,
}

/// Maximum number of flows, each from one publisher to one subscriber. Limits the table of flows to 64 MiB.
const MAX_FLOWS: u64 = 1 << 24;

impl Topology {
    /// Creates a topology. Returns an error if it has no publishers or no subscribers, if pairs have different numbers
    /// of publishers and subscribers, or if there are too many flows.
    pub fn new(pattern: Pattern, publishers: u32, subscribers: u32) -> Result<Topology, Error> {
        let refuse = |why: &str| Err(Error::Refused(why.into()));
        if publishers == 0 || subscribers == 0 {
            return refuse("a topology needs a publisher and a subscriber");
        }
        if pattern == Pattern::Pairs && publishers != subscribers {
            return refuse("the pattern pairs needs as many publishers as subscribers");
        }
        let has_one_flow_each = matches!(pattern, Pattern::Pairs | Pattern::Fleet);
        if u64::from(publishers) * u64::from(subscribers) > MAX_FLOWS && !has_one_flow_each {
            return refuse("more than 2^24 pairs of a publisher and a subscriber");
        }
        Ok(Topology {
            pattern,
            publishers,
            subscribers,
        })
    }

    /// Returns the pattern of topics and subscriptions.
    pub fn pattern(&self) -> Pattern {
        self.pattern
    }

    /// Returns the number of publishers.
    pub fn publishers(&self) -> u32 {
        self.publishers
    }

    /// Returns the number of subscribers.
    pub fn subscribers(&self) -> u32 {
        self.subscribers
    }

    /// Returns the number of clients.
    pub fn clients(&self) -> usize {
        self.publishers as usize + self.subscribers as usize
    }

    /// Returns the index of a subscriber among all clients.
    pub fn client_of(&self, subscriber: u32) -> usize {
        self.publishers as usize + subscriber as usize
    }

    /// Returns the index of a client among the subscribers, or `None` if the client is a publisher.
    pub fn subscriber_of(&self, client: usize) -> Option<u32> {
        client
            .checked_sub(self.publishers as usize)
            .map(|subscriber| subscriber as u32)
    }

    /// Returns the topic to which a publisher sends its messages.
    pub fn topic(&self, publisher: u32) -> String {
        match self.pattern {
            Pattern::Pairs => format!("load/pair/{publisher}"),
            Pattern::Fan => "load/fan".into(),
            Pattern::Shared => "load/shared".into(),
            Pattern::Wildcard => format!("load/wildcard/{publisher}"),
            Pattern::Fleet => format!("load/fleet/{}/{publisher}", publisher % self.subscribers),
        }
    }

    /// Returns the topic filter of a subscriber.
    pub fn filter(&self, subscriber: u32) -> String {
        match self.pattern {
            Pattern::Pairs => self.topic(subscriber),
            Pattern::Fan => self.topic(0),
            Pattern::Shared => format!("$share/load/{}", self.topic(0)),
            Pattern::Wildcard => "load/wildcard/+".into(),
            Pattern::Fleet => format!("load/fleet/{subscriber}/+"),
        }
    }

    /// Returns how many times the broker must deliver each message.
    pub fn deliveries_per_message(&self) -> u32 {
        match self.pattern {
            Pattern::Pairs | Pattern::Shared | Pattern::Fleet => 1,
            Pattern::Fan | Pattern::Wildcard => self.subscribers,
        }
    }

    /// Returns the number of flows. A flow consists of all messages from one publisher to one subscriber, see
    /// [`Self::publisher_subscriber_pair_index`].
    pub fn flows(&self) -> usize {
        match self.pattern {
            Pattern::Pairs | Pattern::Fleet => self.publishers as usize,
            Pattern::Fan | Pattern::Wildcard => {
                self.publishers as usize * self.deliveries_per_message() as usize
            }
            Pattern::Shared => 0,
        }
    }

    /// Returns the index of the flow from a publisher to a subscriber. The messages of a flow must arrive completely
    /// and in order. Returns `None` for shared subscriptions, and an error if the subscriber should not receive
    /// messages from this publisher.
    pub fn publisher_subscriber_pair_index(
        &self,
        publisher: u32,
        subscriber: u32,
    ) -> Result<Option<usize>, Error> {
        let is_unknown = publisher >= self.publishers || subscriber >= self.subscribers;
        match self.pattern {
            Pattern::Pairs if publisher == subscriber && !is_unknown => {
                Ok(Some(publisher as usize))
            }
            Pattern::Fan | Pattern::Wildcard if !is_unknown => {
                let row = publisher as usize * self.subscribers as usize;
                Ok(Some(row + subscriber as usize))
            }
            Pattern::Fleet if publisher % self.subscribers == subscriber && !is_unknown => {
                Ok(Some(publisher as usize))
            }
            Pattern::Shared if !is_unknown => Ok(None),
            _ => Err(Error::Broker(format!(
                "delivered a message of publisher {publisher} to subscriber {subscriber}"
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    fn topology(pattern: Pattern, publishers: u32, subscribers: u32) -> Topology {
        Topology::new(pattern, publishers, subscribers).expect("a topology within bounds")
    }

    #[test]
    fn each_device_of_a_fleet_has_one_subscriber() {
        let fleet = topology(Pattern::Fleet, 10, 3);
        assert_eq!(fleet.topic(7), "load/fleet/1/7");
        assert_eq!(fleet.filter(1), "load/fleet/1/+");
        assert!(matches!(
            fleet.publisher_subscriber_pair_index(7, 1),
            Ok(Some(7))
        ));
        assert!(matches!(
            fleet.publisher_subscriber_pair_index(7, 2),
            Err(Error::Broker(_))
        ));
    }

    #[test]
    fn expected_deliveries_depend_on_pattern() {
        let table = [
            (topology(Pattern::Pairs, 4, 4), 1),
            (topology(Pattern::Fan, 5, 500), 500),
            (topology(Pattern::Fan, 500, 1), 1),
            (topology(Pattern::Shared, 500, 5), 1),
            (topology(Pattern::Wildcard, 100, 100), 100),
        ];
        for (topology, receivers) in table {
            assert_eq!(topology.deliveries_per_message(), receivers, "{topology:?}");
        }
    }

    #[test]
    fn flow_indices_are_unique() -> Result<(), Error> {
        for pattern in [Pattern::Fan, Pattern::Wildcard] {
            let topology = topology(pattern, 3, 4);
            let mut places = HashSet::new();
            for (publisher, subscriber) in (0..3).flat_map(|p| (0..4).map(move |s| (p, s))) {
                places.extend(topology.publisher_subscriber_pair_index(publisher, subscriber)?);
            }
            assert_eq!(places, (0..topology.flows()).collect());
        }
        Ok(())
    }

    #[test]
    fn delivery_to_wrong_subscriber_is_a_broker_error() {
        let pairs = topology(Pattern::Pairs, 3, 3);
        assert!(matches!(
            pairs.publisher_subscriber_pair_index(1, 1),
            Ok(Some(1))
        ));
        assert!(matches!(
            pairs.publisher_subscriber_pair_index(1, 2),
            Err(Error::Broker(_))
        ));
        assert!(matches!(
            pairs.publisher_subscriber_pair_index(3, 3),
            Err(Error::Broker(_))
        ));
        let fan = topology(Pattern::Fan, 2, 3);
        assert!(matches!(
            fan.publisher_subscriber_pair_index(2, 0),
            Err(Error::Broker(_))
        ));
    }

    #[test]
    fn publishers_precede_subscribers() {
        let topology = topology(Pattern::Fan, 2, 3);
        assert_eq!(topology.clients(), 5);
        assert_eq!(topology.subscriber_of(1), None);
        assert_eq!(topology.subscriber_of(topology.client_of(2)), Some(2));
    }

    #[test]
    fn invalid_topologies_are_rejected() {
        for (pattern, publishers, subscribers) in [
            (Pattern::Pairs, 2, 3),
            (Pattern::Fan, 0, 1),
            (Pattern::Shared, 1, 0),
            (Pattern::Wildcard, 1 << 13, 1 << 12),
        ] {
            let topology = Topology::new(pattern, publishers, subscribers);
            assert!(matches!(topology, Err(Error::Refused(_))));
        }
    }
}
