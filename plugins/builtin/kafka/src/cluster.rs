//! Cached metadata: the brokers of the cluster and the leaders of partitions.

use std::{collections::BTreeMap, time::Duration};

use dunlin_sdk::clock;
use kafka_protocol::protocol::Encodable;

use crate::{
    config::Config,
    pool::Pool,
    protocol::{
        api::{Api, METADATA, Response},
        code::Code,
        metadata::{self, Address, Leader, Topic},
    },
};

/// Time for which a broker that didn't answer a request is only asked after all others.
const AVOID_FAILED_BROKER: Duration = Duration::from_secs(60);

/// Maximum number of cached topics that aren't currently needed.
const MAX_CACHED_TOPICS: usize = 10_000;

/// Maximum number of addresses whose errors are reported together.
const MAX_REPORTED_ERRORS: usize = 3;

pub struct Cluster {
    pub pool: Pool,
    bootstrap: Vec<Address>,
    brokers: BTreeMap<i32, Address>,
    /// ID of the Kafka cluster, from the latest metadata.
    pub id: String,
    topics: BTreeMap<String, Result<Topic, Code>>,
    refresh_interval: Duration,
    /// Monotonic time at which `topics` is cleared.
    expires: Duration,
    /// Monotonic time of the last failure, for addresses in `bootstrap` and `brokers`.
    failures: BTreeMap<Address, Duration>,
    /// Counter that rotates which Kafka broker is asked first, so that one with outdated metadata isn't the only
    /// source.
    turn: usize,
}

impl Cluster {
    pub fn new(config: &Config, name: &str) -> Self {
        Cluster {
            pool: Pool::new(config, name),
            bootstrap: config.brokers.clone(),
            brokers: BTreeMap::new(),
            id: String::new(),
            topics: BTreeMap::new(),
            refresh_interval: config.metadata_refresh(),
            expires: Duration::ZERO,
            failures: BTreeMap::new(),
            turn: 0,
        }
    }

    /// Requests the metadata of each topic whose cached metadata is missing, is outdated or contains an error.
    pub fn load<'a>(
        &mut self,
        topics: impl Iterator<Item = &'a str>,
        create_topics: bool,
    ) -> Result<(), String> {
        let now = clock::monotonic();
        if now >= self.expires || self.topics.len() > MAX_CACHED_TOPICS {
            self.topics.clear();
            self.expires = now + self.refresh_interval;
        }
        let missing: Vec<_> = topics.filter(|name| self.leaders(name).is_err()).collect();
        if missing.is_empty() && !self.brokers.is_empty() {
            return Ok(());
        }
        let response = self.ask_any(METADATA, &metadata::request(&missing, create_topics))?;
        let metadata = metadata::from_response(response.decode()?)?;
        if metadata.brokers.is_empty() {
            return Err("Kafka reports no available brokers".into());
        }
        self.brokers = metadata.brokers.into_iter().collect();
        self.id = metadata.cluster_id;
        self.topics.extend(metadata.topics);
        let known = |address: &Address| {
            self.bootstrap.contains(address) || self.brokers.values().any(|it| it == address)
        };
        self.pool.retain(known);
        self.failures.retain(|address, _| known(address));
        Ok(())
    }

    /// Makes the next [`Cluster::load`] request the metadata again.
    pub fn invalidate(&mut self) {
        self.expires = Duration::ZERO;
    }

    /// Notes that a broker has failed, so that it isn't the first to be asked for metadata.
    pub fn note_failure(&mut self, address: &Address) {
        self.failures.insert(address.clone(), clock::monotonic());
    }

    pub fn topic(&self, name: &str) -> Result<&Topic, Code> {
        let topic = self.topics.get(name).ok_or(Code::LEADER_NOT_AVAILABLE)?;
        topic.as_ref().map_err(|code| *code)
    }

    /// Returns the leaders of a topic by partition. There is at least one.
    pub fn leaders(&self, topic: &str) -> Result<&[Leader], Code> {
        Ok(&self.topic(topic)?.leaders)
    }

    /// Returns the address and the epoch of a partition's leader.
    pub fn leader(&self, topic: &str, partition: i32) -> Result<(&Address, i32), Code> {
        let leader = self.leaders(topic)?.get(partition as usize);
        let leader = leader.ok_or(Code::UNKNOWN_TOPIC_OR_PARTITION)?;
        let address = self.brokers.get(&leader.broker);
        Ok((address.ok_or(Code::LEADER_NOT_AVAILABLE)?, leader.epoch))
    }

    /// Sends a request to the known brokers and then to the configured ones, until one of them answers.
    pub fn ask_any(&mut self, api: Api, request: &impl Encodable) -> Result<Response, String> {
        let mut errors = Vec::new();
        for address in self.candidates() {
            match self.pool.call(&address, api, request) {
                Ok(response) => {
                    self.failures.remove(&address);
                    return Ok(response);
                }
                Err(error) => errors.push(error),
            }
            self.note_failure(&address);
            if self.pool.budget.is_deadline_reached() {
                break;
            }
        }
        errors.truncate(MAX_REPORTED_ERRORS);
        Err(errors.join("; "))
    }

    fn candidates(&mut self) -> Vec<Address> {
        let mut addresses: Vec<_> = self.brokers.values().cloned().collect();
        self.turn = (self.turn + 1) % addresses.len().max(1);
        addresses.rotate_left(self.turn);
        for address in &self.bootstrap {
            if !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }
        let now = clock::monotonic();
        addresses.sort_by_key(|address| {
            let failure = self.failures.get(address);
            failure.filter(|time| now < **time + AVOID_FAILED_BROKER)
        });
        addresses
    }
}
