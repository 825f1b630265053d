//! Export of spans to an OpenTelemetry collector.
//!
//! ```text
//!  workers ─▶ SpanBuffer ─▶ batch ─▶ OTLP as JSON ─▶ POST /v1/traces
//! ```
//!
//! The OpenTelemetry SDK isn't used: workers already create the spans, and its exporters would add a second HTTP client.

mod collector;
mod otlp;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dunlin_connection::SpanBuffer;
use dunlin_metrics::{Counter, WorkerCounters};
use dunlin_time::Clock;
use tokio::task::spawn_local;
use tokio::time::sleep;

pub use collector::Collector;
use collector::ExportError;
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
                let body = otlp::encode(&self.resource, &batch, self.clock.now_us().1);
                let counter = if self.export(body).await {
                    Counter::SpansExported
                } else {
                    Counter::SpansDropped
                };
                self.counters.add(counter, batch.len() as u64);
                if batch.len() < MAX_BATCH {
                    break;
                }
            }
        }
    }

    /// Sends a batch, and returns whether the collector has accepted it. Logs only the first of several failures.
    async fn export(&mut self, body: Bytes) -> bool {
        let mut delays = RETRY_DELAYS.into_iter();
        while let Err(ExportError {
            message,
            is_temporary,
        }) = self.collector.send(body.clone()).await
        {
            if !std::mem::replace(&mut self.has_failed, true) {
                tracing::warn!(
                    collector = self.collector.authority(),
                    error = message,
                    "cannot export traces; check opentelemetry.endpoint"
                );
            }
            match delays.next().filter(|_| is_temporary) {
                Some(delay) => sleep(delay).await,
                None => return false,
            }
        }
        if std::mem::take(&mut self.has_failed) {
            tracing::info!(
                collector = self.collector.authority(),
                "exporting traces again"
            );
        }
        true
    }
}
