//! Export of spans to an OpenTelemetry collector.
//!
//! ```text
//!  workers ─▶ SpanBuffer ─▶ batch ─▶ OTLP as JSON or Protocol Buffers ─▶ POST /v1/traces
//! ```
//!
//! The OpenTelemetry SDK isn't used: workers already create the spans, and its exporters would add another HTTP client.
//! Start reading at [`start_export`].
#![forbid(unsafe_code)]

mod collector;
mod error;
mod otlp;
mod protobuf;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dunlin_connection::SpanBuffer;
use dunlin_metrics::{Counter, WorkerCounters};
use dunlin_time::Clock;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

pub use collector::Collector;
use collector::{ExportError, Rejected};
pub use error::TelemetryError;
pub use otlp::Resource;

/// Time for which spans are collected before they are sent.
const BATCH_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of spans in a request.
const MAX_BATCH: usize = 512;
/// Delays before a batch is sent again. Afterwards, the batch is dropped.
const RETRY_DELAYS: [Duration; 3] = [
    Duration::from_secs(1),
    Duration::from_secs(4),
    Duration::from_secs(15),
];
/// Minimum interval between warnings about rejected spans.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Starts the task that exports spans, and returns the buffer from which it takes them. `counters` are those of the
/// current thread.
pub fn start_export(
    collector: Collector,
    resource: Resource,
    clock: Clock,
    counters: Arc<WorkerCounters>,
) -> Arc<SpanBuffer> {
    let spans = Arc::<SpanBuffer>::default();
    let exporter = Exporter {
        spans: spans.clone(),
        collector,
        resource,
        clock,
        counters,
        has_failed: false,
        quiet_until: None,
    };
    spawn_local(exporter.run());
    spans
}

struct Exporter {
    spans: Arc<SpanBuffer>,
    collector: Collector,
    resource: Resource,
    clock: Clock,
    counters: Arc<WorkerCounters>,
    /// Whether the last request has failed.
    has_failed: bool,
    /// Time until which rejected spans are only counted.
    quiet_until: Option<Instant>,
}

impl Exporter {
    /// Exports spans while the broker runs. Never returns.
    async fn run(mut self) {
        loop {
            self.spans.wait_for_span().await;
            sleep(BATCH_DELAY).await;
            loop {
                let batch = self.spans.take(MAX_BATCH);
                if batch.is_empty() {
                    break;
                }
                let request =
                    otlp::encode(&self.resource, &batch, self.clock.now_and_uptime_us().1);
                let body = self.collector.encode(&request);
                drop(request);
                self.export(body, batch.len() as u64).await;
                if batch.len() < MAX_BATCH {
                    break;
                }
            }
        }
    }

    /// Sends a batch and counts its spans. Logs only the first of several failures.
    async fn export(&mut self, body: Bytes, spans: u64) {
        let mut delays = RETRY_DELAYS.into_iter();
        loop {
            let ExportError {
                message,
                is_temporary,
                retry_after,
            } = match self.collector.send(body.clone()).await {
                Ok(rejected) => return self.count_accepted(spans, &rejected),
                Err(error) => error,
            };
            if !std::mem::replace(&mut self.has_failed, true) {
                tracing::warn!(
                    collector = self.collector.authority(),
                    error = message,
                    "cannot export traces; check opentelemetry.endpoint"
                );
            }
            let Some(delay) = delays.next().filter(|_| is_temporary) else {
                self.counters.add(Counter::SpansDropped, spans);
                // The collector's delay also applies to the next batch.
                return sleep(retry_after).await;
            };
            sleep(delay.max(retry_after)).await;
        }
    }

    fn count_accepted(&mut self, spans: u64, rejected: &Rejected) {
        let dropped = rejected.spans.min(spans);
        self.counters.add(Counter::SpansExported, spans - dropped);
        self.counters.add(Counter::SpansDropped, dropped);
        let (collector, now) = (self.collector.authority(), Instant::now());
        if std::mem::take(&mut self.has_failed) {
            tracing::info!(collector, "exporting traces again");
        }
        let has_problem = dropped > 0 || !rejected.message.is_empty();
        if has_problem && self.quiet_until.is_none_or(|time| now >= time) {
            self.quiet_until = Some(now + WARNING_INTERVAL);
            tracing::warn!(
                collector,
                dropped_spans = dropped,
                error = rejected.message,
                "the OpenTelemetry collector reports a problem with exported spans"
            );
        }
    }
}
