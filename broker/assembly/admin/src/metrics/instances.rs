//! Metrics of this node's failover instances, which have no admin address of their own.

use std::collections::HashMap;
use std::time::Duration;

use dunlin_cluster_runtime::Cluster;
use dunlin_queues::STATUS_TIMEOUT;
use futures_util::future::join_all;
use prometheus::proto::MetricFamily;
use tokio::time::timeout;

use super::families::family;
use crate::peers::request::{BoxError, fetch_metrics};

/// Time that a scrape waits for all failover instances together. An instance may itself wait for the state of a queue,
/// which must not cost its other metrics and its alarms.
const REPLY_TIMEOUT: Duration = STATUS_TIMEOUT.saturating_add(Duration::from_secs(1));
/// Label with the name of the failed node.
const LABEL: &str = "failover_for";

/// Failover instance that was asked for its metrics.
pub struct Instance {
    failed_node: String,
    /// Metrics in Prometheus' text format, or `None` if the instance hasn't answered.
    metrics: Option<String>,
}

/// Asks the failover instances of this node for their metrics. A standby is no member of the cluster, and isn't asked.
pub async fn ask(cluster: &Cluster) -> Vec<Instance> {
    let members = cluster.other_members().await;
    let requests = members.iter().filter_map(|member| {
        let failed_node = member.runs_here_for.clone()?;
        Some(async move {
            let reply = timeout(REPLY_TIMEOUT, fetch_metrics(cluster, member)).await;
            let reply = reply.map_err(BoxError::from).flatten();
            if let Err(error) = &reply {
                tracing::debug!(node = member.name, %error, "cannot get the metrics of a failover instance");
            }
            Instance {
                failed_node,
                metrics: reply.ok(),
            }
        })
    });
    join_all(requests).await
}

/// Returns the metric that tells which instances have answered.
pub fn up_family(instances: &[Instance]) -> MetricFamily {
    let values = instances.iter().map(|instance| {
        let is_up = u8::from(instance.metrics.is_some());
        ([(LABEL, instance.failed_node.as_str())], f64::from(is_up))
    });
    let help = "1 if a failover instance of this node has answered the scrape in time.";
    family("failover_instance_up", help, values)
}

/// Adds the series of the instances to `own`, each with the name of its failed node. The format requires that all series
/// of a family follow its only header.
pub fn merge(own: String, instances: &[Instance]) -> String {
    if instances.is_empty() {
        return own;
    }
    let mut merged = Families::default();
    merged.add(&own, None);
    for instance in instances {
        if let Some(metrics) = &instance.metrics {
            merged.add(metrics, Some(&label(&instance.failed_node)));
        }
    }
    merged.texts.concat()
}

/// Families in Prometheus' text format.
#[derive(Default)]
struct Families<'a> {
    texts: Vec<String>,
    /// Positions in `texts` by `# HELP` line, which is the same in all processes because they run the same program file.
    positions: HashMap<&'a str, usize>,
}

impl<'a> Families<'a> {
    fn add(&mut self, metrics: &'a str, label: Option<&str>) {
        let mut position = 0;
        let mut is_new = false;
        for line in metrics.split_inclusive('\n') {
            if line.starts_with("# HELP ") {
                position = *self.positions.entry(line).or_insert(self.texts.len());
                is_new = position == self.texts.len();
                if is_new {
                    self.texts.push(String::new());
                }
            }
            // Each family has a help text, so no line precedes the first `# HELP`.
            let text = &mut self.texts[position];
            if !line.starts_with('#') {
                push_series(text, line, label);
            } else if is_new {
                text.push_str(line);
            }
        }
    }
}

/// Appends the line of a series to `text`, with `label` before its other labels.
fn push_series(text: &mut String, line: &str, label: Option<&str>) {
    let Some((label, name_end)) = label.zip(line.find(['{', ' '])) else {
        text.push_str(line);
        return;
    };
    let (name, rest) = line.split_at(name_end);
    match rest.strip_prefix('{') {
        Some(labels_and_value) => text.extend([name, "{", label, ",", labels_and_value]),
        None => text.extend([name, "{", label, "}", rest]),
    }
}

fn label(failed_node: &str) -> String {
    let escaped = failed_node
        .replace('\\', r"\\")
        .replace('"', r#"\""#)
        .replace('\n', r"\n");
    format!("{LABEL}=\"{escaped}\"")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_family_has_one_header_and_the_series_of_all_processes() {
        let own = "# HELP a A.\n# TYPE a gauge\na 1\n# HELP b B.\n# TYPE b gauge\nb 2\n";
        let part = "# HELP c C.\n# TYPE c gauge\nc{id=\"# HELP {x} \"} 3\n# HELP a A.\n# TYPE a gauge\na 4\n";
        let replies = [
            ("one", Some(part)),
            ("hung", None),
            (r#"t"w\o"#, Some(part)),
        ];
        let instances = replies.map(|(name, metrics)| Instance {
            failed_node: name.into(),
            metrics: metrics.map(Into::into),
        });
        let expected = r##"# HELP a A.
# TYPE a gauge
a 1
a{failover_for="one"} 4
a{failover_for="t\"w\\o"} 4
# HELP b B.
# TYPE b gauge
b 2
# HELP c C.
# TYPE c gauge
c{failover_for="one",id="# HELP {x} "} 3
c{failover_for="t\"w\\o",id="# HELP {x} "} 3
"##;
        assert_eq!(merge(own.into(), &instances), expected);
    }
}
