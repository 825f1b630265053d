//! `dunlin top`: live view of the traffic, nodes, busiest clients and problems of a broker.

use std::time::{Duration, Instant};

use dunlin_api::cluster::{NODES, Node, Nodes};
use dunlin_api::overview::{BrokerEvent, BusyClient, EVENTS, Sample, Summary};

use super::api_client::ApiClient;
use super::live::follow;
use super::output::{cell, describe_long_delay, node_state_cell, print, rate_cell};
use super::screen::{Screen, wrap};
use super::table::{format_table, shorten};
use crate::arguments::ApiOptions;
use crate::error::Result;

/// Minimum pause between requests for the list of nodes. A request takes seconds while a node hangs. Without the pause,
/// each event that arrived meanwhile would trigger another slow request.
const NODES_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum length of client IDs in characters, so that their rates fit into [`PAGE_WIDTH`].
const CLIENT_ID_WIDTH: usize = 36;
/// Number of columns at which the descriptions of problems are wrapped.
const PAGE_WIDTH: usize = 80;
/// Maximum number of problems whose descriptions are wrapped. If there are more, each gets one line, so that all fit.
const MAX_PROBLEMS_WITH_MULTILINE_TEXT: usize = 3;

/// Runs `dunlin top`. Updates a page every second on a terminal, or else prints one line per second.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn top(options: &ApiOptions) -> Result<()> {
    let api = ApiClient::new(options)?;
    let screen = if options.json { None } else { Screen::open() };
    let (mut overview, mut nodes) = (Summary::default(), Nodes::default());
    let mut next_request = Instant::now();
    follow(&api, &EVENTS.request(), options.json, |event| {
        match (event, &screen) {
            (BrokerEvent::Overview(latest), _) => overview = *latest,
            (BrokerEvent::Figures(figures), Some(screen)) => {
                if Instant::now() >= next_request {
                    nodes = api.call(NODES)?;
                    next_request = Instant::now() + NODES_INTERVAL;
                }
                screen.show(&format_page(&figures, &nodes, &overview))?;
            }
            (BrokerEvent::Figures(figures), None) => print(&format_line(&figures, &overview))?,
            (BrokerEvent::Drop(_), _) => {}
        }
        Ok(())
    })
}

fn format_page(figures: &Sample, nodes: &Nodes, overview: &Summary) -> String {
    let mut page = format_traffic(figures) + "\n";
    if let Some(latency) = format_latency(figures) {
        page += &(latency + "\n");
    }
    let sections = [
        node_table(nodes),
        busiest_table(overview),
        format_problems(overview),
    ];
    for section in sections.iter().filter(|section| !section.is_empty()) {
        page += &format!("\n{section}");
    }
    page
}

fn format_line(figures: &Sample, overview: &Summary) -> String {
    let busiest = busiest_clients(overview).next().map(|client| {
        let rate = rate_cell(client.received_per_second);
        format!(
            "busiest client {} with {rate} messages/s",
            client_id(client)
        )
    });
    let parts = [
        Some(format_traffic(figures)),
        format_latency(figures),
        busiest,
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ") + "\n"
}

fn format_traffic(figures: &Sample) -> String {
    let (received, sent) = (rate_cell(figures.r#in), rate_cell(figures.out));
    let clients = figures.clients;
    format!("{received} messages/s in, {sent} out, {clients} clients")
}

fn format_latency(figures: &Sample) -> Option<String> {
    let (median, p99) = (figures.p50_ms?, figures.p99_ms?);
    let [median, p99] =
        [median, p99].map(|ms| describe_long_delay(ms).unwrap_or_else(|| format!("{ms} ms")));
    Some(format!(
        "{median} median latency, {p99} at the 99th percentile"
    ))
}

fn node_table(answer: &Nodes) -> String {
    let row = |node: &Node| {
        let (cpu, memory) = (node.cpu_percent, node.memory_bytes);
        [
            cell(&node.name),
            node_state_cell(node),
            cell(&node.role),
            cell(cpu.map(|cpu| format!("{cpu:.0} %"))),
            cell(memory.map(|bytes| format!("{:.0} MiB", bytes as f64 / 1_048_576.0))),
            cell(node.clients),
            cell(node.queued_messages),
        ]
    };
    let rows: Vec<_> = answer.nodes.iter().map(row).collect();
    let titles = [
        "NODE", "STATE", "ROLE", "CPU", "MEMORY", "CLIENTS", "QUEUED",
    ];
    format_table(titles, &rows)
}

/// Returns a table of the clients that publish the most, or an empty string if no client publishes.
fn busiest_table(overview: &Summary) -> String {
    let row = |client: &BusyClient| {
        [
            client_id(client),
            rate_cell(client.received_per_second),
            rate_cell(client.received_bytes_per_second),
            cell(&client.node),
        ]
    };
    let rows: Vec<_> = busiest_clients(overview).map(row).collect();
    if rows.is_empty() {
        return String::new();
    }
    format_table(["BUSIEST CLIENT", "IN/S", "BYTES-IN/S", "NODE"], &rows)
}

fn format_problems(overview: &Summary) -> String {
    let problems = &overview.attention;
    let wraps = problems.len() <= MAX_PROBLEMS_WITH_MULTILINE_TEXT;
    let lines = problems.iter().map(|problem| {
        let title = shorten(cell(&problem.title), PAGE_WIDTH - "! :".len());
        let text = format!("! {title}: {}", cell(&problem.text));
        let text = if wraps {
            wrap(&text, PAGE_WIDTH, 2)
        } else {
            text
        };
        text + "\n"
    });
    lines.collect()
}

fn client_id(client: &BusyClient) -> String {
    shorten(cell(&client.client_id), CLIENT_ID_WIDTH)
}

fn busiest_clients(overview: &Summary) -> impl Iterator<Item = &BusyClient> {
    overview.busiest_clients.iter().flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::commands::output::parse;

    #[test]
    fn the_last_latency_bucket_has_no_upper_bound() {
        let figures = json!({ "p50_ms": 1_140_000.0, "p99_ms": 13_421_772.8 });
        let text = format_latency(&parse(&figures).expect("figures"));
        assert_eq!(
            text.as_deref(),
            Some("19 min median latency, over 3.7 h at the 99th percentile")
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
        let figures = parse(&figures).expect("figures");
        let overview = parse(&overview).expect("an overview");
        let page = format_page(&figures, &Nodes::default(), &overview);
        assert!(page.lines().all(|line| line.len() <= PAGE_WIDTH), "{page}");
        let camera = page.lines().find(|line| line.starts_with("camera"));
        let camera: Vec<_> = camera.expect("a row").split_whitespace().collect();
        assert_eq!(camera, ["camera", "570", "513180", "one"]);
        assert!(page.ends_with("End.\n"), "{page}");
        assert_eq!(
            format_line(&figures, &overview),
            "600 messages/s in, 20 out, 35 clients, 0.25 ms median latency, 1.5 ms at the 99th percentile, \
             busiest client camera with 570 messages/s\n"
        );
    }
}
