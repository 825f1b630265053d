//! Builds counters and gauges from their labels and values. A metric is a counter if its name ends with `_total`.

use dunlin_router::Partition;
use dunlin_text::prometheus::{labelled_metric, metric_family};
use prometheus::proto::{LabelPair, Metric, MetricFamily, MetricType};

/// Names and values of labels.
type Labels<'a, const N: usize> = [(&'a str, &'a str); N];

/// Builds a counter or gauge. `name` lacks the prefix `dunlin_`.
pub fn family<'a, const N: usize>(
    name: &str,
    help: &str,
    values: impl IntoIterator<Item = (Labels<'a, N>, f64)>,
) -> MetricFamily {
    let values = values.into_iter();
    partitioned_family(
        name,
        help,
        values.map(|(labels, value)| (labels, None, value)),
    )
}

/// Builds a counter or gauge of queues, streams or remote systems, which may have partitions.
pub fn partitioned_family<'a, const N: usize>(
    name: &str,
    help: &str,
    values: impl IntoIterator<Item = (Labels<'a, N>, Option<&'a Partition>, f64)>,
) -> MetricFamily {
    let kind = if name.ends_with("_total") {
        MetricType::COUNTER
    } else {
        MetricType::GAUGE
    };
    let metrics = values.into_iter().map(|(labels, partition, value)| {
        with_partition(labelled_metric(kind, value, &labels), partition)
    });
    metric_family(kind, name, help, metrics.collect())
}

/// Adds the label `partition` to a metric, if there is a partition.
pub fn with_partition(mut metric: Metric, partition: Option<&Partition>) -> Metric {
    if let Some(partition) = partition {
        let mut label = LabelPair::default();
        label.set_name("partition".into());
        label.set_value(partition.index().to_string());
        let mut labels = metric.take_label();
        labels.push(label);
        metric.set_label(labels);
    }
    metric
}
