//! `stats`: current counters and gauges of a node.

use dunlin_api::operations::Stats;
use dunlin_process::version;
use serde_json::Value;

use super::MetricSample;
use super::broker::{counters, gauges};
use crate::call::Call;
use crate::http::reply::Answer;

pub async fn get_counters_and_gauges(call: &Call) -> Answer<Stats> {
    let object = |figures: Vec<MetricSample>| {
        let entries = figures.into_iter();
        let entries =
            entries.map(|figure| (figure.name.to_owned(), metric_value_to_json(figure.value)));
        entries.collect()
    };
    Ok(Stats {
        version: version::NUMBER.into(),
        commit: version::commit().map(Into::into),
        ready: call.admin.unready_reason().is_none(),
        gauges: object(gauges(&call.admin)),
        counters: object(counters(&call.admin)),
    })
}

/// Converts the value of a metric to JSON. Integers get no decimal point.
fn metric_value_to_json(value: f64) -> Value {
    if value.fract() == 0.0 {
        (value as u64).into()
    } else {
        value.into()
    }
}
