//! Message traffic measurement: warm-up, measurement, and check for lost messages.

use crate::error::Error;
use crate::exchange::Exchange;
use crate::fleet::{Fleet, SessionKind};
use crate::ledger::Ledger;
use crate::plan::Plan;
use crate::process::{Process, SPARE_FILES, allow_open_files};
use crate::report::{Latency, TrafficReport};
use dunlin_codec::Qos;
use std::time::{Duration, Instant};

/// Runs the measurement. The report also contains message counts of the whole run, including the warm-up.
pub fn run(plan: &Plan) -> Result<TrafficReport, Error> {
    let mut fleet = connect(plan)?;
    let mut exchange = Exchange::new(plan);
    exchange.fill_windows(&mut fleet)?;
    exchange.run(&mut fleet, plan.warm_up, None)?;
    let report = measure(plan, &mut exchange, |it| {
        it.run(&mut fleet, plan.duration, plan.deliveries)
    })?;
    exchange.drain(&mut fleet)?;
    let totals = exchange.ledger.totals();
    Ok(TrafficReport {
        delivered: totals.delivered,
        lost: totals.lost,
        repeated: totals.repeated,
        ..report
    })
}

/// Runs the measurement `count` times without a pause. Calls `observe` as soon as the warm-up or a measurement ends.
/// Returns the report of the wait for the last messages, whose message counts are final.
pub fn sample(
    plan: &Plan,
    count: u32,
    mut observe: impl FnMut(TrafficReport) -> Result<(), Error>,
) -> Result<TrafficReport, Error> {
    let mut fleet = connect(plan)?;
    let mut exchange = Exchange::new(plan);
    exchange.fill_windows(&mut fleet)?;
    observe(measure(plan, &mut exchange, |it| {
        it.run(&mut fleet, plan.warm_up, None)
    })?)?;
    for _ in 0..count {
        observe(measure(plan, &mut exchange, |it| {
            it.run(&mut fleet, plan.duration, plan.deliveries)
        })?)?;
    }
    measure(plan, &mut exchange, |it| it.drain(&mut fleet))
}

/// Connects all clients, and subscribes the subscribers.
fn connect(plan: &Plan) -> Result<Fleet, Error> {
    let clients = plan.topology.clients();
    allow_open_files(clients as u64 + SPARE_FILES)?;
    let mut fleet = Fleet::new(plan.target.clone())?;
    let publishers = plan.topology.publishers() as usize;
    let receive_maximum = fleet.connect(publishers, SessionKind::NonPersistent)?;
    let subscribers = if plan.persistent {
        SessionKind::Persistent
    } else {
        SessionKind::NonPersistent
    };
    if let Some(address) = plan.subscribe_at {
        fleet.set_address(address)?;
    }
    fleet.connect(clients - publishers, subscribers)?;
    if plan.qos > Qos::AtMostOnce && plan.pace.required_receive_maximum() > receive_maximum.into() {
        let message = format!(
            "the broker accepts only {receive_maximum} unacknowledged messages (Receive Maximum)"
        );
        return Err(Error::Refused(message));
    }
    let subscribers = 0..plan.topology.subscribers();
    let subscriptions = subscribers.map(|s| (plan.topology.client_of(s), plan.topology.filter(s)));
    fleet.subscribe(subscriptions, plan.qos)?;
    Ok(fleet)
}

/// Runs a `phase` of the exchange, and returns its report.
fn measure(
    plan: &Plan,
    exchange: &mut Exchange<'_>,
    phase: impl FnOnce(&mut Exchange<'_>) -> Result<(), Error>,
) -> Result<TrafficReport, Error> {
    exchange.reset_latencies();
    let before = Snapshot::now(plan.process, &exchange.ledger)?;
    phase(exchange)?;
    let after = Snapshot::now(plan.process, &exchange.ledger)?;

    let deliveries = after.delivered - before.delivered;
    let each = |cpu: Duration| cpu.as_secs_f64() * 1e6 / deliveries as f64;
    let acknowledged = after.acknowledged - before.acknowledged;
    let written = after.broker_written.zip(before.broker_written);
    let broker_cpu = after.broker_cpu.zip(before.broker_cpu);
    let totals = exchange.ledger.totals();
    Ok(TrafficReport {
        pattern: plan.topology.pattern(),
        publishers: plan.topology.publishers(),
        subscribers: plan.topology.subscribers(),
        qos: plan.qos as u8,
        protocol_level: plan.target.version.protocol_level(),
        persistent: plan.persistent,
        payload_bytes: plan.payload.bytes(),
        pace: plan.pace,
        seconds: (after.at - before.at).as_secs_f64(),
        deliveries,
        acknowledged,
        broker_written_bytes: written
            .filter(|_| acknowledged > 0)
            .map(|(after, before)| (after - before) as f64 / acknowledged as f64),
        broker_cpu_us: broker_cpu.map(|(after, before)| each(after - before)),
        our_cpu_us: each(after.our_cpu - before.our_cpu),
        latency: Latency::from_histogram(&exchange.latencies),
        acknowledgement: Latency::from_histogram(&exchange.acknowledgements),
        sent: totals.sent,
        delivered: totals.delivered,
        lost: totals.lost,
        repeated: totals.repeated,
    })
}

/// Counters at the start or end of the measurement.
struct Snapshot {
    at: Instant,
    delivered: u64,
    acknowledged: u64,
    broker_cpu: Option<Duration>,
    broker_written: Option<u64>,
    our_cpu: Duration,
}

impl Snapshot {
    fn now(process: Option<Process>, ledger: &Ledger) -> Result<Snapshot, Error> {
        let totals = ledger.totals();
        Ok(Snapshot {
            at: Instant::now(),
            delivered: totals.delivered,
            acknowledged: totals.acknowledged,
            broker_written: process.map(Process::written_bytes).transpose()?,
            broker_cpu: process.map(Process::cpu_time).transpose()?,
            our_cpu: Process::current().cpu_time()?,
        })
    }
}
