//! Label that tells the partitions of a queue, stream, webhook or connector apart.

use dunlin_router::Partition;
use prometheus::proto::{LabelPair, Metric};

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
