//! Connector that writes messages to InfluxDB 1, 2 or 3 or to VictoriaMetrics, as line protocol over
//! HTTP. It cannot receive messages. `README.md` describes the configuration.
//!
//! This file divides batches into requests and finds the points that a server refuses. `point`
//! converts messages, and `endpoint` interprets responses.

#![forbid(unsafe_code)]

use std::{ops::Range, time::Duration};

use dunlin_sdk::{
    Connector, Import, Manifest, Plugin, clock,
    connector::{Batch, Direction, Outcome},
    template::Input,
};
use serde::Deserialize;

use crate::{
    config::Config,
    endpoint::{Endpoint, Failure},
    point::{Lines, Mapping},
    time::Sequence,
};

mod config;
mod endpoint;
mod point;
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
}

impl TryFrom<Config> for Influx {
    type Error = String;

    fn try_from(config: Config) -> Result<Self, String> {
        Ok(Influx {
            endpoint: Endpoint::new(&config)?,
            mapping: Mapping::new(&config)?,
            sequence: Sequence::default(),
            lines: Lines::default(),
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
            outcomes: batch.all_done(),
            stop_at: clock::monotonic() + MAX_CALL_TIME,
            unavailable: None,
        };
        let timestamps = self.sequence.timestamps(batch);
        let mut points = Vec::with_capacity(batch.messages.len());
        for (index, _) in batch.pending() {
            let start = self.lines.bytes.len();
            match self.mapping.append(
                &Input::from_batch(batch, index),
                timestamps[index],
                &mut self.lines,
            ) {
                Ok(()) => points.push(Point {
                    index,
                    line: start..self.lines.bytes.len(),
                }),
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

/// Message that has been converted.
struct Point {
    /// Position in the batch.
    index: usize,
    /// Position in the lines.
    line: Range<usize>,
}

/// One attempt to deliver a batch.
struct Delivery<'a> {
    endpoint: &'a mut Endpoint,
    outcomes: Vec<Outcome>,
    stop_at: Duration,
    /// Reason for retrying all remaining points, which keeps them in order.
    unavailable: Option<String>,
}

impl Delivery<'_> {
    /// Writes consecutive points and records their outcomes.
    ///
    /// The servers don't say reliably which points they refuse, so both halves of a refused request
    /// are sent again. Points that were already written overwrite themselves.
    fn send(&mut self, lines: &[u8], points: &[Point]) {
        let (Some(first), Some(last)) = (points.first(), points.last()) else {
            return;
        };
        let result = match &self.unavailable {
            Some(reason) => Err(Failure::Unavailable(reason.clone())),
            None if clock::monotonic() >= self.stop_at => Err(Failure::Unavailable(
                "the server is too slow to finish the batch in one attempt".into(),
            )),
            None => self.endpoint.write(&lines[first.line.start..last.line.end]),
        };
        match result {
            Ok(()) => {}
            Err(Failure::Refused(reason)) if points.len() == 1 => {
                self.outcomes[first.index] = Outcome::Rejected(reason);
            }
            Err(Failure::Refused(_)) => {
                let (earlier, later) = points.split_at(points.len() / 2);
                self.send(lines, earlier);
                self.send(lines, later);
            }
            Err(Failure::Unavailable(reason)) => {
                for point in points {
                    self.outcomes[point.index] = Outcome::Retry(reason.clone());
                }
                self.unavailable = Some(reason);
            }
        }
    }
}

dunlin_sdk::connector!(Influx);
