//! Attaches a million clients to one broker through in-memory streams, and prints the results as a line of JSON.
//! `benches/scale million` runs it.
//!
//! The broker has the real connection tasks, router and allocator, so the results show how its data structures scale.
//! They don't include sockets, the store, log lines and the admin API. One more thread plays all clients.
//!
//! Start reading at [`measure`]. [`fleet`] has the clients, [`broker`] the worker threads, and [`pipe`] the streams
//! between them.
#![forbid(unsafe_code)]

mod broker;
mod fleet;
mod packets;
mod pipe;

use std::error::Error;
use std::time::{Duration, Instant};

use clap::{Parser, value_parser};
use dunlin_load::process::Process;
use dunlin_load::report::Latency;
use serde::Serialize;

use crate::fleet::{Fleet, PAIR};

#[global_allocator]
static ALLOCATOR: dunlin_allocator::Allocator = dunlin_allocator::Allocator;

/// Measures one broker with many in-memory connections.
#[derive(Parser)]
struct Options {
    /// Number of clients, each with one subscription.
    #[arg(long, default_value_t = 1_000_000, value_parser = value_parser!(u32).range(1..=10_000_000))]
    clients: u32,
    /// Number of worker threads.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u16).range(1..=256))]
    workers: u16,
    /// Number of QoS 1 messages for each latency measurement, at 1,000 per second.
    #[arg(long, default_value_t = 10_000, value_parser = value_parser!(u32).range(1..))]
    messages: u32,
    /// Seconds between two PINGREQ packets of a client.
    #[arg(long, default_value_t = 60, value_parser = value_parser!(u16).range(1..))]
    keep_alive: u16,
}

#[derive(Serialize)]
struct Report {
    clients: u32,
    workers: u16,
    connect: Round,
    /// All clients connect again while their old connections still look alive, as after a network failure.
    reconnect: Round,
}

/// Results of connecting all clients at once.
#[derive(Serialize)]
struct Round {
    /// Time until all clients have their SUBACK.
    seconds: f64,
    /// Latency between two other clients during that time.
    pair_latency: Option<Latency>,
    /// Latency between changing clients afterwards.
    latency: Option<Latency>,
    /// Growth of the resident memory since the start, per client. Includes 16 bytes for the broker's end of a stream.
    connection_bytes: f64,
}

fn main() -> Result<(), Box<dyn Error>> {
    println!("{}", serde_json::to_string(&measure(&Options::parse())?)?);
    Ok(())
}

fn measure(options: &Options) -> Result<Report, Box<dyn Error>> {
    let clients = PAIR.end..PAIR.end + options.clients;
    let keep_alive = Duration::from_secs(options.keep_alive.into());
    let mut fleet = Fleet::new(clients.end, options.workers, keep_alive)?;
    fleet.connect(PAIR)?;
    let memory_before = Process::current().resident_bytes()?;
    let mut round = || -> Result<Round, Box<dyn Error>> {
        let started = Instant::now();
        let pair_latency = fleet.connect(clients.clone())?;
        let seconds = started.elapsed().as_secs_f64();
        let latency = fleet.exchange(clients.clone(), options.messages)?;
        let memory = Process::current().resident_bytes()?;
        Ok(Round {
            seconds,
            pair_latency,
            latency,
            connection_bytes: memory.saturating_sub(memory_before) as f64 / clients.len() as f64,
        })
    };
    Ok(Report {
        clients: options.clients,
        workers: options.workers,
        connect: round()?,
        reconnect: round()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_clients_connect_twice_and_receive_their_messages() -> Result<(), Box<dyn Error>> {
        let arguments = ["", "--clients=2000", "--workers=2", "--messages=100"];
        let report = measure(&Options::try_parse_from(arguments)?)?;
        for round in [report.connect, report.reconnect] {
            assert!(round.pair_latency.is_some() && round.latency.is_some());
        }
        Ok(())
    }
}
