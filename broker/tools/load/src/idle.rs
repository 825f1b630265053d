//! Measures the cost of idle clients.

use crate::error::Error;
use crate::fleet::{Fleet, SessionKind, Target};
use crate::process::{Process, SPARE_FILES, allow_open_files};
use crate::report::{IdleReport, Latency};
use dunlin_codec::Qos;
use std::time::{Duration, Instant};

/// Time for the broker to finish background work after the last SUBACK.
const SETTLE_TIME: Duration = Duration::from_millis(500);

/// Clients of the measurement.
#[derive(Debug, Clone, Copy)]
pub struct Clients {
    /// Number of connections.
    pub connections: usize,
    /// Time between the starts of two connections. With zero, the broker sets the pace.
    pub interval: Duration,
    /// Whether each client subscribes to a topic.
    pub subscribe: bool,
}

/// Connects the `clients`. Measures the CPU time of the broker's `process` until CONNACK and until SUBACK, and its
/// memory.
pub fn run(target: Target, process: Process, clients: Clients) -> Result<IdleReport, Error> {
    let connections = clients.connections;
    allow_open_files(connections as u64 + SPARE_FILES)?;
    let memory_before = process.resident_bytes()?;
    let cpu_before = process.cpu_time()?;
    let started = Instant::now();

    let mut fleet = Fleet::new(target)?;
    fleet.connect_paced(connections, SessionKind::NonPersistent, clients.interval)?;
    let connect_time = started.elapsed();
    let cpu_connected = process.cpu_time()?;

    if clients.subscribe {
        let filters = (0..connections).map(|client| (client, format!("load/idle/{client}")));
        fleet.subscribe(filters, Qos::AtLeastOnce)?;
    }
    let cpu_subscribed = process.cpu_time()?;
    fleet.sleep(SETTLE_TIME);
    let memory = process.resident_bytes()?.saturating_sub(memory_before);

    let each = |cpu: Duration| cpu.as_secs_f64() * 1e6 / connections as f64;
    Ok(IdleReport {
        connections,
        connects_per_second: connections as f64 / connect_time.as_secs_f64(),
        connect_cpu_us: each(cpu_connected - cpu_before),
        subscribe_cpu_us: each(cpu_subscribed - cpu_connected),
        connection_bytes: memory as f64 / connections as f64,
        connack: Latency::from_histogram(&fleet.connacks),
    })
}
