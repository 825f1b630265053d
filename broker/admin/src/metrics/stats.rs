//! `stats`: current counters and gauges of a node.

use dunlin_subsystems::version;
use serde_json::{Map, Value, json};

use super::broker::{counters, gauges};
use super::sample::MetricSample;
use crate::context::Admin;
use crate::http::reply::{self, Reply};
use crate::route::Route;

pub const ROUTES: &[Route] = &[Route::get(
    "stats",
    "Counters and gauges of this node",
    |call| Box::pin(async move { current(&call.admin) }),
)];

fn current(admin: &Admin) -> Reply {
    let object = |figures: Vec<MetricSample>| {
        let entries = figures.into_iter();
        let entries = entries.map(|figure| (figure.name.to_owned(), number(figure.value)));
        entries.collect::<Map<String, Value>>()
    };
    reply::json(&json!({
        "version": version::NUMBER,
        "commit": version::commit(),
        "ready": admin.unready_reason().is_none(),
        "gauges": object(gauges(admin)),
        "counters": object(counters(admin)),
    }))
}

/// Converts the value of a metric to JSON. Integers get no decimal point.
fn number(value: f64) -> Value {
    if value.fract() == 0.0 {
        (value as u64).into()
    } else {
        value.into()
    }
}
