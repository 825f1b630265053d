//! `dunlin alarms` and `dunlin history`: past problems and statistics of a running broker.

use std::time::SystemTime;

use dunlin_api::history::{ALARMS, Alarm, Alarms, History, SHOW};
use dunlin_text::timestamps::{format_utc, unix_millis};

use crate::arguments::ApiOptions;
use crate::commands::api_client::calls::call_and_show;
use crate::commands::output::{cell, describe_long_delay, missing_nodes, names};
use crate::commands::table::format_table;
use crate::error::Result;

/// Runs `dunlin alarms`. Lists active alarms, followed by cleared ones unless `is_active_only` is set.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn alarms(options: &ApiOptions, is_active_only: bool, limit: u16) -> Result<()> {
    let request = ALARMS
        .request()
        .with_optional("state", is_active_only.then_some("active"))
        .with("limit", limit);
    call_and_show(options, request, describe_alarms)
}

fn describe_alarms(answer: Alarms) -> String {
    let now = unix_millis(SystemTime::now());
    let row = |Alarm { summary: alarm, .. }| {
        let (start, end) = (alarm.raised_at, alarm.cleared_at);
        [
            if end.is_some() { "cleared" } else { "active" }.to_owned(),
            format_utc(start),
            format_duration(end.unwrap_or(now).saturating_sub(start) / 1000),
            names(&alarm.nodes),
            cell(alarm.title),
        ]
    };
    let mut details = String::new();
    for alarm in answer
        .alarms
        .iter()
        .filter(|alarm| alarm.summary.cleared_at.is_none())
    {
        details += &format!(
            "\n{}\n  {}\n",
            cell(&alarm.summary.title),
            cell(&alarm.text)
        );
    }
    let rows: Vec<_> = answer.alarms.into_iter().map(row).collect();
    let mut output = if rows.is_empty() {
        "No alarms.\n".to_owned()
    } else {
        format_table(
            ["STATE", "RAISED (UTC)", "DURATION", "REPORTED BY", "ALARM"],
            &rows,
        )
    };
    if answer.total != rows.len() {
        let (shown, total) = (rows.len(), answer.total);
        output += &format!("{shown} of {total} shown; use --limit to show more\n");
    }
    output + &details + &missing_nodes("current data", &answer.missing)
}

/// Runs `dunlin history`. Prints one line for each step of the range that has data, followed by the outages of nodes.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn history(options: &ApiOptions, range: &str) -> Result<()> {
    let request = SHOW.request().with("range", range);
    call_and_show(options, request, describe_history)
}

fn describe_history(answer: History) -> String {
    let steps = (0..answer.clients.len()).filter(|step| answer.clients[*step].is_some());
    let rows = steps.map(|step| {
        let value = |column: &[Option<f64>]| column.get(step).copied().flatten();
        let count = |column| cell(value(column).map(|count| format!("{count:.0}")));
        let milliseconds = |ms| describe_long_delay(ms).unwrap_or_else(|| format!("{ms:.2}"));
        [
            format_utc(answer.from_at + step as u64 * answer.step_seconds * 1000),
            count(&answer.r#in),
            count(&answer.out),
            count(&answer.clients),
            cell(value(&answer.p50_ms).map(milliseconds)),
            cell(value(&answer.p99_ms).map(milliseconds)),
        ]
    });
    let titles = ["TIME (UTC)", "IN/S", "OUT/S", "CLIENTS", "P50 MS", "P99 MS"];
    let mut output = format_table(titles, &rows.collect::<Vec<_>>());
    for outage in answer.outages {
        let (node, start) = (cell(outage.node), format_utc(outage.from_at));
        output += &match outage.until_at {
            Some(end) => format!("Outage of {node} from {start} to {}.\n", format_utc(end)),
            None => format!("Outage of {node} since {start}.\n"),
        };
    }
    output + &missing_nodes("current data", &answer.missing)
}

fn format_duration(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3_600 => format!("{} min", seconds / 60),
        _ => format!("{} h {} min", seconds / 3_600, seconds / 60 % 60),
    }
}
