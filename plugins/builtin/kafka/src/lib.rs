//! Connector that sends messages to Apache Kafka and receives records from it.
//!
//! `protocol` encodes and decodes messages without I/O. `pool` holds the connections, and `cluster` finds the
//! brokers. Start reading at `producer` or `consumer`. The plugin has no transactions and doesn't join consumer groups.
#![forbid(unsafe_code)]

use dunlin_sdk::{
    Connector, Import, Manifest, Plugin,
    connector::{Batch, Direction, Message, Outcome, PollLimits},
};
use serde::Deserialize;

mod cluster;
mod config;
mod connection;
mod consumer;
mod pool;
mod producer;
mod protocol;
mod sasl;
#[cfg(test)]
mod tests;

use config::Config;
use consumer::Consumer;
use producer::Producer;

/// Plugin with its configuration.
#[derive(Deserialize)]
#[serde(transparent)]
pub struct Kafka {
    config: Config,
    #[serde(skip)]
    producer: Option<Producer>,
    #[serde(skip)]
    consumer: Option<Consumer>,
}

const NOT_OPEN: &str = "the connector is not open for this direction";

impl Plugin for Kafka {
    fn describe() -> Manifest {
        // SCRAM needs a random nonce.
        Manifest::new("kafka", env!("CARGO_PKG_VERSION"))
            .needs([Import::Random, Import::Tcp])
            .schema(include_str!("../schema.json"))
    }

    fn configure(self) -> Result<Self, String> {
        self.config.check()?;
        Ok(self)
    }
}

impl Connector for Kafka {
    fn check(&self, direction: Direction) -> Result<(), String> {
        match direction {
            Direction::Send => self.config.topic().map(drop),
            Direction::Receive => self.config.consume_settings().map(drop),
        }
    }

    fn open(&mut self, name: &str, direction: Direction) -> Result<(), String> {
        let config = &self.config;
        match direction {
            Direction::Send => self
                .producer
                .get_or_insert_with(|| Producer::new(config, name))
                .open(config),
            Direction::Receive => {
                let consume = config.consume_settings()?;
                self.consumer
                    .get_or_insert_with(|| Consumer::new(config, consume, name))
                    .open()
            }
        }
    }

    fn deliver(&mut self, batch: &Batch) -> Result<Vec<Outcome>, String> {
        let producer = self.producer.as_mut().ok_or(NOT_OPEN)?;
        producer.deliver(&self.config, batch)
    }

    fn poll(&mut self, limits: PollLimits) -> Result<Vec<Message>, String> {
        let consumer = self.consumer.as_mut().ok_or(NOT_OPEN)?;
        consumer.poll(self.config.consume_settings()?, limits)
    }

    fn commit(&mut self) -> Result<(), String> {
        self.consumer.as_mut().ok_or(NOT_OPEN)?.commit()
    }

    fn close(&mut self) {
        self.producer = None;
        self.consumer = None;
    }
}

dunlin_sdk::connector!(Kafka);
