//! Builds metrics for Prometheus.

use dunlin_metrics::HistogramSnapshot;
use prometheus::proto::{self, Bucket, LabelPair, Metric, MetricFamily, MetricType};

/// Number of buckets that most histograms export. The last one ends at 26 s.
const SHORT_BUCKETS: usize = 20;

/// Builds a Prometheus metric family. `name` is the name of the metric without the prefix `dunlin_`.
pub fn metric_family(
    kind: MetricType,
    name: &str,
    help: &str,
    metrics: Vec<Metric>,
) -> MetricFamily {
    let mut family = MetricFamily::default();
    family.set_name(format!("dunlin_{name}"));
    family.set_help(help.to_owned());
    family.set_field_type(kind);
    family.set_metric(metrics);
    family
}

/// Builds a Prometheus counter or gauge with labels.
pub fn labelled_metric(kind: MetricType, value: f64, labels: &[(&str, &str)]) -> Metric {
    let mut metric = match kind {
        MetricType::COUNTER => {
            let mut counter = proto::Counter::default();
            counter.set_value(value);
            let mut metric = Metric::default();
            metric.set_counter(counter);
            metric
        }
        _ => {
            let mut gauge = proto::Gauge::default();
            gauge.set_value(value);
            Metric::from_gauge(gauge)
        }
    };
    metric.set_label(label_pairs(labels));
    metric
}

/// Builds a Prometheus histogram with labels, and with buckets up to 26 s.
pub fn histogram_metric(times: &HistogramSnapshot, labels: &[(&str, &str)]) -> Metric {
    histogram_with_buckets(times, SHORT_BUCKETS, labels)
}

/// Builds a Prometheus histogram with labels and all buckets, for durations that may reach hours.
pub fn long_histogram_metric(times: &HistogramSnapshot, labels: &[(&str, &str)]) -> Metric {
    histogram_with_buckets(times, usize::MAX, labels)
}

fn histogram_with_buckets(
    times: &HistogramSnapshot,
    max_buckets: usize,
    labels: &[(&str, &str)],
) -> Metric {
    let bucket = |(bound, count)| {
        let mut bucket = Bucket::default();
        bucket.set_upper_bound(bound);
        bucket.set_cumulative_count(count);
        bucket
    };
    let mut histogram = proto::Histogram::default();
    histogram.set_bucket(times.buckets().take(max_buckets).map(bucket).collect());
    histogram.set_sample_count(times.count());
    histogram.set_sample_sum(times.sum_seconds());
    let mut metric = Metric::default();
    metric.set_histogram(histogram);
    metric.set_label(label_pairs(labels));
    metric
}

fn label_pairs(labels: &[(&str, &str)]) -> Vec<LabelPair> {
    let pair = |(name, value): &(&str, &str)| {
        let mut pair = LabelPair::default();
        pair.set_name((*name).to_owned());
        pair.set_value((*value).to_owned());
        pair
    };
    labels.iter().map(pair).collect()
}
