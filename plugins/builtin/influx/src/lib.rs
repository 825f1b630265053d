//! Connector that writes messages to InfluxDB 1, 2 or 3 or to VictoriaMetrics, as line protocol over
//! HTTP. It cannot receive messages. `broker/docs/reference/plugins/influx.md` describes the configuration.
//!
//! This file divides batches into requests. `point` converts messages, `response` interprets the
//! answers of the `endpoint`, and `delivery` finds the points that a server refuses.

#![forbid(unsafe_code)]

use std::{collections::BTreeSet, time::Duration};

use dunlin_sdk::{
    Connector, Import, Manifest, Plugin, clock,
    connector::{Batch, Direction, Outcome},
    template::Input,
};
use serde::Deserialize;

use crate::{
    config::Config,
    delivery::Delivery,
    endpoint::Endpoint,
    point::{Lines, Mapping},
    time::Sequence,
};

mod config;
mod delivery;
mod endpoint;
mod line;
mod point;
mod response;
mod syntax;
#[cfg(test)]
mod tests;
mod time;

/// Size at which a request gets no further points. Bounds the memory for a batch.
const FULL_REQUEST_BYTES: usize = 4 << 20;

/// Time after which a call starts no further request. With the longest timeout, the call stays
/// below the default deadline of 60 seconds.
const MAX_CALL_TIME: Duration = Duration::from_secs(25);

/// Instance of the connector.
#[derive(Deserialize)]
#[serde(try_from = "Config")]
pub struct Influx {
    endpoint: Endpoint,
    mapping: Mapping,
    sequence: Sequence,
    lines: Lines,
    logged_fields: BTreeSet<String>,
}

impl TryFrom<Config> for Influx {
    type Error = String;

    fn try_from(config: Config) -> Result<Self, String> {
        let mapping = Mapping::new(&config)?;
        Ok(Influx {
            endpoint: Endpoint::new(&config, mapping.possible_schema_additions())?,
            mapping,
            sequence: Sequence::default(),
            lines: Lines::default(),
            logged_fields: BTreeSet::new(),
        })
    }
}

impl Plugin for Influx {
    fn describe() -> Manifest {
        Manifest::new("influx", env!("CARGO_PKG_VERSION"))
            .needs([Import::Http])
            .schema(include_str!("../schema.json"))
    }
}

impl Connector for Influx {
    fn open(&mut self, _: &str, _: Direction) -> Result<(), String> {
        self.endpoint.ping()
    }

    fn deliver(&mut self, batch: &Batch) -> Result<Vec<Outcome>, String> {
        let mut delivery = Delivery {
            endpoint: &mut self.endpoint,
            mapping: &self.mapping,
            logged_fields: &mut self.logged_fields,
            outcomes: batch.all_done(),
            stop_at: clock::monotonic() + MAX_CALL_TIME,
            unavailable: None,
        };
        let timestamps = self.sequence.timestamps(batch);
        let mut points = Vec::with_capacity(batch.messages.len());
        for (index, _) in batch.pending() {
            let start = self.lines.bytes.len();
            let input = Input::from_batch(batch, index);
            match self
                .mapping
                .append(&input, timestamps[index], &mut self.lines)
            {
                Ok(()) => points.push((index, start..self.lines.bytes.len())),
                Err(reason) => delivery.outcomes[index] = Outcome::Rejected(reason),
            }
            if self.lines.bytes.len() >= FULL_REQUEST_BYTES {
                delivery.send(&self.lines.bytes, &points);
                self.lines.bytes.clear();
                points.clear();
            }
        }
        delivery.send(&self.lines.bytes, &points);
        self.lines.bytes.clear();
        Ok(delivery.outcomes)
    }
}

dunlin_sdk::connector!(Influx);
