//! Simulated cluster with the oldest supported protocol versions. Each topic has one partition.

use std::{
    cell::RefCell,
    collections::{BTreeMap, VecDeque},
    rc::Rc,
    time::Duration,
};

use dunlin_sdk::{clock, mock, tcp};

use super::wire::ResponseWriter;
use crate::protocol::{
    code::Code,
    records::Header,
    wire::{Malformed, Reader, Writer},
};

/// State of the cluster. Brokers have the address `kafka:ID`.
#[derive(Default)]
pub struct Fake {
    /// Brokers that run. The first one is the leader and the coordinator.
    pub brokers: Vec<u16>,
    /// Errors in the metadata of topics.
    pub topic_errors: BTreeMap<&'static str, Code>,
    /// Answers to the next record batches. `None` drops the response. Later batches are accepted.
    pub answers: VecDeque<Option<Code>>,
    /// Received record batches, with the broker and the time.
    pub produced: Vec<(u16, Duration, Vec<u8>)>,
    pub throttle_ms: i32,
    /// Record batches that Fetch returns for offset 0.
    pub log: Vec<u8>,
    /// End of the log, beyond which offsets are out of range. Without one, the end is reported as 0.
    pub end: Option<i64>,
    /// Time limit in the last Produce request.
    pub produce_timeout_ms: i32,
    pub committed: Option<i64>,
    /// Error with which the coordinator refuses commits.
    pub commit_error: Option<Code>,
    /// Increased to close all connections.
    pub generation: u32,
    /// Position of a byte in all further responses, and the mask with which it is damaged.
    pub damage: Option<(usize, u8)>,
    /// Number of bytes in all responses so far.
    pub response_bytes: usize,
    producer_ids: i64,
}

/// Starts the brokers 1 and 2. Connections to other ports than 1 to 3 are not granted.
pub fn start() -> Rc<RefCell<Fake>> {
    let fake = Rc::new(RefCell::new(Fake {
        brokers: vec![1, 2],
        ..Fake::default()
    }));
    let shared = fake.clone();
    mock::tcp(move |_, port| {
        if port > 3 {
            return Err(tcp::Error::NotGranted("address".into()));
        }
        if !shared.borrow().brokers.contains(&port) {
            return Err(tcp::Error::Failed("connection refused".into()));
        }
        Ok(Box::new(Link {
            generation: shared.borrow().generation,
            fake: shared.clone(),
            broker: port,
            output: Vec::new(),
        }))
    });
    fake
}

struct Link {
    fake: Rc<RefCell<Fake>>,
    broker: u16,
    generation: u32,
    output: Vec<u8>,
}

impl mock::Peer for Link {
    fn write(&mut self, request: &[u8], _: Duration) -> Result<(), tcp::Error> {
        let mut fake = self.fake.borrow_mut();
        let mut reader = Reader(&request[12..]);
        reader.string().unwrap();
        // After a damaged ApiVersions response, requests can have versions that the cluster cannot read.
        if let Ok(Some(body)) = fake.answer(self.broker, request[5], &mut reader) {
            self.output.bytes(&[&request[8..12], &body].concat());
            if let Some((position, mask)) = fake.damage
                && let Some(index) = position.checked_sub(fake.response_bytes)
                && let Some(byte) = self.output.get_mut(index)
            {
                *byte ^= mask;
            }
            fake.response_bytes += self.output.len();
        }
        Ok(())
    }

    fn read(&mut self, max_bytes: usize, timeout: Duration) -> Result<Vec<u8>, tcp::Error> {
        let fake = self.fake.borrow();
        if fake.generation != self.generation || !fake.brokers.contains(&self.broker) {
            return Ok(Vec::new());
        }
        if self.output.is_empty() {
            return Err(tcp::Error::TimedOut).inspect_err(|_| mock::pass(timeout));
        }
        Ok(self
            .output
            .drain(..max_bytes.min(self.output.len()))
            .collect())
    }
}

impl Fake {
    /// Returns the producer ID, the sequence number and the size of each received record batch.
    pub fn sequences(&self) -> Vec<(i64, i32, i32)> {
        let headers = self
            .produced
            .iter()
            .map(|it| Header::decode(&it.2).unwrap().unwrap());
        headers
            .map(|it| (it.sequence.producer_id, it.sequence.number, it.count))
            .collect()
    }

    fn answer(
        &mut self,
        broker: u16,
        key: u8,
        request: &mut Reader,
    ) -> Result<Option<Vec<u8>>, Malformed> {
        let leader = self.brokers[0];
        // Most responses start with the throttle time.
        let mut out = vec![0; 4];
        match key {
            0 => return self.produce(broker, request),
            1 => {
                request.skip(17)?;
                let offsets = request.partitions(|it| Ok((it.i64()?, it.i32()?).0))?;
                out.partitions(&offsets, |out, offset| {
                    out.i16(self.end.is_some_and(|end| *offset > end).into());
                    out.extend([0; 20]);
                    out.bytes(if *offset == 0 { &self.log } else { &[] });
                });
            }
            2 => {
                request.skip(5)?;
                out.partitions(&request.partitions(Reader::i64)?, |out, edge| {
                    out.extend([0; 10]);
                    out.i64(self.end.filter(|_| *edge == -1).unwrap_or(0));
                });
            }
            3 => self.metadata(&request.array(Reader::string)?, &mut out),
            8 => {
                request.string()?;
                request.skip(14)?;
                let offsets = request.partitions(|it| Ok((it.i64()?, it.string()?).0))?;
                let code = if broker == leader {
                    self.commit_error.unwrap_or(Code::NONE)
                } else {
                    Code::NOT_COORDINATOR
                };
                if code == Code::NONE {
                    self.committed = Some(offsets[0].2);
                }
                out.partitions(&offsets, |out, _| out.i16(code.0));
            }
            9 => {
                request.string()?;
                out.partitions(&request.partitions(|_| Ok(()))?, |out, ()| {
                    out.i64(self.committed.unwrap_or(-1));
                    out.extend([0; 4]);
                });
                out.i16(0);
            }
            10 => {
                out.extend([0; 4]);
                address(leader, &mut out);
            }
            18 => {
                // Produce has version 6, the first one in which the client waits for the throttle time.
                let versions = [
                    (0, 6),
                    (1, 4),
                    (2, 2),
                    (3, 4),
                    (8, 3),
                    (9, 3),
                    (10, 1),
                    (22, 0),
                ];
                out.i16(versions.len() as i16);
                for (key, newest) in versions {
                    [key, 0, newest]
                        .into_iter()
                        .for_each(|field| out.i16(field));
                }
            }
            22 => {
                self.producer_ids += 1;
                out.i16(0);
                out.i64(self.producer_ids);
                out.i16(0);
            }
            _ => panic!("unexpected request {key}"),
        }
        Ok(Some(out))
    }

    fn metadata(&self, topics: &[&str], out: &mut Vec<u8>) {
        out.i32(self.brokers.len() as i32);
        for broker in &self.brokers {
            address(*broker, out);
            out.null_string();
        }
        out.extend([0; 6]);
        out.i32(topics.len() as i32);
        for topic in topics {
            out.i16(self.topic_errors.get(topic).map_or(0, |code| code.0));
            out.string(topic);
            out.push(0);
            out.i32(1);
            out.extend([0; 6]);
            out.i32(self.brokers[0].into());
            out.extend([0; 8]);
        }
    }

    fn produce(&mut self, broker: u16, request: &mut Reader) -> Result<Option<Vec<u8>>, Malformed> {
        assert_eq!((request.i16()?, request.i16()?), (-1, -1), "acks=all");
        self.produce_timeout_ms = request.i32()?;
        let mut results = Vec::new();
        for (topic, partition, batch) in request.partitions(Reader::bytes)? {
            self.produced
                .push((broker, clock::monotonic(), batch.to_vec()));
            let code = match self.answers.pop_front() {
                Some(None) => return Ok(None),
                Some(Some(code)) => code,
                None if broker == self.brokers[0] => Code::NONE,
                None => Code::NOT_LEADER_OR_FOLLOWER,
            };
            results.push((topic, partition, code));
        }
        let mut out = Vec::new();
        out.partitions(&results, |out, code| {
            out.i16(code.0);
            out.extend([0; 24]);
        });
        out.i32(self.throttle_ms);
        Ok(Some(out))
    }
}

fn address(broker: u16, out: &mut Vec<u8>) {
    out.i32(broker.into());
    out.string("kafka");
    out.i32(broker.into());
}
