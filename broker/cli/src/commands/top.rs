//! `dunlin top`: live view of the traffic, nodes, busiest clients and problems of a broker.

use std::time::{Duration, Instant};

use serde_json::Value;

use super::api_client::ApiClient;
use super::live::follow;
use super::output::{cell, node_state_cell, rate_cell, unmeasured_delay};
use super::screen::{Screen, wrap};
use super::table::{format_table, shorten};
use crate::arguments::ApiOptions;

/// Minimum time between the response to one request for the nodes and the next request. A response takes seconds while
/// a node hangs, and the events that arrive meanwhile must not each wait for another one.
const NODES_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum length of client IDs in characters, so that their rates fit into [`PAGE_WIDTH`].
const CLIENT_ID_WIDTH: usize = 36;
/// Number of columns at which the descriptions of problems are wrapped.
const PAGE_WIDTH: usize = 80;
/// Maximum number of problems whose descriptions are wrapped. If there are more, each gets one line, so that all fit.
const MAX_WRAPPED_PROBLEMS: usize = 3;

/// Runs `dunlin top`. Updates a page every second on a terminal, or else prints one line per second.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn top(options: &ApiOptions) -> Result<(), String> {
    let api = ApiClient::new(options)?;
    let screen = if options.json { None } else { Screen::open() };
    let (mut overview, mut nodes) = (Value::Null, Value::Null);
    let mut next_request = Instant::now();
    follow(&api, "events", options.json, |event| {
        match (event.name.as_str(), &screen) {
            ("overview", _) => overview = event.data,
            ("figures", Some(screen)) => {
                if Instant::now() >= next_request {
                    nodes = api.get("nodes")?;
                    next_request = Instant::now() + NODES_INTERVAL;
                }
                screen.show(&page(&event.data, &nodes, &overview))?;
            }
            ("figures", None) => return Ok(Some(line(&event.data, &overview))),
            _ => {}
        }
        Ok(None)
    })
}

fn page(figures: &Value, nodes: &Value, overview: &Value) -> String {
    let mut page = traffic(figures) + "\n";
    if let Some(latency) = latency(figures) {
        page += &(latency + "\n");
    }
    let sections = [
        node_table(nodes),
        busiest_table(overview),
        problems(overview),
    ];
    for section in sections.iter().filter(|section| !section.is_empty()) {
        page += &format!("\n{section}");
    }
    page
}

fn line(figures: &Value, overview: &Value) -> String {
    let busiest = entries(&overview["busiest_clients"]).next().map(|client| {
        let rate = rate_cell(&client["received_per_second"]);
        format!(
            "busiest client {} with {rate} messages/s",
            client_id(client)
        )
    });
    let parts = [Some(traffic(figures)), latency(figures), busiest];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ") + "\n"
}

fn traffic(figures: &Value) -> String {
    let (received, sent) = (rate_cell(&figures["in"]), rate_cell(&figures["out"]));
    let clients = cell(&figures["clients"]);
    format!("{received} messages/s in, {sent} out, {clients} clients")
}

fn latency(figures: &Value) -> Option<String> {
    let (median, p99) = (figures["p50_ms"].as_f64()?, figures["p99_ms"].as_f64()?);
    let [median, p99] =
        [median, p99].map(|ms| unmeasured_delay(ms).unwrap_or_else(|| format!("{ms} ms")));
    Some(format!(
        "{median} median latency, {p99} at the 99th percentile"
    ))
}

fn node_table(answer: &Value) -> String {
    let row = |node: &Value| {
        let (cpu, memory) = (node["cpu_percent"].as_f64(), node["memory_bytes"].as_f64());
        [
            cell(&node["name"]),
            node_state_cell(node),
            cell(&node["role"]),
            cpu.map_or("-".into(), |cpu| format!("{cpu:.0} %")),
            memory.map_or("-".into(), |bytes| {
                format!("{:.0} MiB", bytes / 1_048_576.0)
            }),
            cell(&node["clients"]),
            cell(&node["queued_messages"]),
        ]
    };
    let rows: Vec<_> = entries(&answer["nodes"]).map(row).collect();
    let titles = [
        "NODE", "STATE", "ROLE", "CPU", "MEMORY", "CLIENTS", "QUEUED",
    ];
    format_table(titles, &rows)
}

/// Returns a table of the clients that publish the most, or an empty string if no client publishes.
fn busiest_table(overview: &Value) -> String {
    let row = |client: &Value| {
        [
            client_id(client),
            rate_cell(&client["received_per_second"]),
            rate_cell(&client["received_bytes_per_second"]),
            cell(&client["node"]),
        ]
    };
    let rows: Vec<_> = entries(&overview["busiest_clients"]).map(row).collect();
    if rows.is_empty() {
        return String::new();
    }
    format_table(["BUSIEST CLIENT", "IN/S", "BYTES-IN/S", "NODE"], &rows)
}

fn problems(overview: &Value) -> String {
    let problems = &overview["attention"];
    let wraps = entries(problems).count() <= MAX_WRAPPED_PROBLEMS;
    let lines = entries(problems).map(|problem| {
        let title = shorten(cell(&problem["title"]), PAGE_WIDTH - "! :".len());
        let text = format!("! {title}: {}", cell(&problem["text"]));
        let text = if wraps {
            wrap(&text, PAGE_WIDTH, 2)
        } else {
            text
        };
        text + "\n"
    });
    lines.collect()
}

fn client_id(client: &Value) -> String {
    shorten(cell(&client["client_id"]), CLIENT_ID_WIDTH)
}

fn entries(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_last_latency_bucket_has_no_upper_bound() {
        let text = latency(&json!({ "p50_ms": 26_000.0, "p99_ms": 26_214.4 }));
        assert_eq!(
            text.as_deref(),
            Some("26000 ms median latency, over 26 s at the 99th percentile")
        );
    }

    #[test]
    fn the_busiest_clients_and_problems_fit_the_page() {
        let figures =
            json!({ "in": 600.0, "out": 20.0, "clients": 35, "p50_ms": 0.25, "p99_ms": 1.5 });
        let client = |id: String, rate: f64| json!({ "client_id": id, "node": "one", "received_per_second": rate, "received_bytes_per_second": rate * 900.0 });
        let overview = json!({
            "busiest_clients": [client("camera".into(), 570.2), client("x".repeat(60_000), 0.5)],
            "attention": [{ "title": "x".repeat(60_000), "text": "Free some space. ".repeat(10) + "End." }],
        });
        let page = page(&figures, &Value::Null, &overview);
        assert!(page.lines().all(|line| line.len() <= PAGE_WIDTH), "{page}");
        let camera = page.lines().find(|line| line.starts_with("camera"));
        let camera: Vec<_> = camera.expect("a row").split_whitespace().collect();
        assert_eq!(camera, ["camera", "570", "513180", "one"]);
        assert!(page.ends_with("End.\n"), "{page}");
        assert_eq!(
            line(&figures, &overview),
            "600 messages/s in, 20 out, 35 clients, 0.25 ms median latency, 1.5 ms at the 99th percentile, \
             busiest client camera with 570 messages/s\n"
        );
    }
}
