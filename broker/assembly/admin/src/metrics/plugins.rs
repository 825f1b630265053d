//! Metrics of plugins.

use dunlin_plugin_loader::plugins::PluginStats;
use dunlin_text::prometheus::{histogram_metric, metric_family};
use prometheus::proto::{MetricFamily, MetricType};

use super::families::family;

/// Returns the metrics of all plugins. Metrics without any value are left out.
pub fn families(plugins: &[PluginStats]) -> Vec<MetricFamily> {
    let each = |name, help, value: fn(&PluginStats) -> f64| {
        let values = plugins
            .iter()
            .map(|plugin| ([("plugin", plugin.name.as_str())], value(plugin)));
        family(name, help, values)
    };
    let families = [
        each("plugin_calls_total", "Plugin calls.", |plugin| {
            plugin.calls as f64
        }),
        calls(plugins),
        faults(plugins),
        each(
            "plugin_busy_seconds_total",
            "Time spent in calls of a plugin.",
            |plugin| plugin.busy_seconds,
        ),
        each(
            "plugin_log_lines_dropped_total",
            "Log lines of a plugin dropped by the rate limit.",
            |plugin| plugin.log_lines_dropped as f64,
        ),
        each(
            "plugin_breaker_open",
            "1 while a plugin is paused after repeated faults.",
            |plugin| f64::from(u8::from(plugin.breaker == "open")),
        ),
        each("plugin_instances", "Instances of a plugin.", |plugin| {
            plugin.instances as f64
        }),
        each(
            "plugin_memory_bytes",
            "Memory of a plugin's instances.",
            |plugin| plugin.memory_bytes as f64,
        ),
        plugin_defined_metrics(plugins),
    ];
    let some = |family: &MetricFamily| !family.get_metric().is_empty();
    families.into_iter().filter(some).collect()
}

fn calls(plugins: &[PluginStats]) -> MetricFamily {
    let metrics = plugins.iter();
    let metrics =
        metrics.map(|plugin| histogram_metric(&plugin.call_durations, &[("plugin", &plugin.name)]));
    let help = "Duration of a plugin call.";
    let kind = MetricType::HISTOGRAM;
    metric_family(kind, "plugin_call_seconds", help, metrics.collect())
}

fn faults(plugins: &[PluginStats]) -> MetricFamily {
    let mut values = Vec::new();
    for plugin in plugins {
        for &(kind, count) in &plugin.faults {
            let labels = [("plugin", plugin.name.as_str()), ("kind", kind)];
            values.push((labels, count as f64));
        }
    }
    family("plugin_faults_total", "Failed plugin calls.", values)
}

/// Returns the metrics that plugins define themselves.
fn plugin_defined_metrics(plugins: &[PluginStats]) -> MetricFamily {
    let mut values = Vec::new();
    for plugin in plugins {
        for (name, value) in &plugin.custom_metrics {
            let labels = [("plugin", plugin.name.as_str()), ("name", name.as_str())];
            values.push((labels, *value));
        }
    }
    family("plugin_value", "Metric defined by a plugin.", values)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_have_a_label_for_the_plugin() {
        assert!(families(&[]).is_empty());
        let plugin = PluginStats {
            name: "one".into(),
            breaker: "open",
            calls: 3,
            faults: vec![("trap", 2)],
            ..PluginStats::default()
        };
        let families = families(&[plugin]);
        let text = prometheus::TextEncoder::new().encode_to_string(&families);
        let text = text.expect("metrics");
        for line in [
            "dunlin_plugin_calls_total{plugin=\"one\"} 3",
            "dunlin_plugin_faults_total{kind=\"trap\",plugin=\"one\"} 2",
            "dunlin_plugin_breaker_open{plugin=\"one\"} 1",
        ] {
            let line_sorted = line.replace(
                "kind=\"trap\",plugin=\"one\"",
                "plugin=\"one\",kind=\"trap\"",
            );
            assert!(
                text.contains(line) || text.contains(&line_sorted),
                "{line} in {text}"
            );
        }
        assert!(!text.contains("plugin_value"), "{text}");
        let table = include_str!("../../../../docs/reference/metrics/plugins.md");
        for family in families {
            let row = format!("| `{}` |", family.name());
            assert!(
                table.contains(&row),
                "{row} is missing: run broker/docs/generate"
            );
        }
    }
}
