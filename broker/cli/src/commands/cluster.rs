//! `dunlin cluster`: creates and manages clusters.

mod remove;

use std::fmt::Write as _;
use std::time::SystemTime;

use dunlin_config::{Config, ConfigSource};
use dunlin_subsystems::cluster::{init, recover};
use dunlin_text::percent::encode;
use dunlin_text::timestamps::unix_seconds;
use serde_json::Value;

use crate::arguments::{ClusterCommand, ServeOptions};
use crate::commands::api_client::{ApiClient, installed_config};
use crate::commands::output::print;
use crate::commands::owner::become_owner;
use crate::commands::table::format_table;

/// Runs `dunlin cluster`.
///
/// # Errors
/// The data directory cannot be used, or the broker returned an error.
pub fn cluster(command: ClusterCommand) -> Result<(), String> {
    let text = match command {
        ClusterCommand::Init {
            token_options,
            options,
        } => {
            let (config, start) = config_of_stopped_broker(options)?;
            become_owner(&config.data_dir)?;
            init(&config, &start, token_options.nodes).map_err(|error| error.to_string())?
        }
        ClusterCommand::Recover {
            yes,
            token_options,
            options,
        } => {
            let (config, start) = config_of_stopped_broker(options)?;
            become_owner(&config.data_dir)?;
            recover(&config, &start, yes, token_options.nodes).map_err(|error| error.to_string())?
        }
        ClusterCommand::Status(api) => {
            let status = ApiClient::despite_invalid_config(&api)?.get("cluster")?;
            if api.json {
                format!("{status}\n")
            } else {
                describe(&status)
            }
        }
        ClusterCommand::Token { token_options, api } => {
            // Nodes of version 0.1.0 do not support the parameter `nodes`.
            let path = match token_options.nodes {
                1 => "cluster/token".into(),
                nodes => format!("cluster/token?nodes={nodes}"),
            };
            let answer = ApiClient::new(&api)?.post(&path)?;
            format!("{}\n", answer["token"].as_str().unwrap_or_default())
        }
        ClusterCommand::Remove {
            nodes,
            with_sessions,
            if_member,
            api,
        } => {
            remove::remove(&ApiClient::new(&api)?, &nodes, with_sessions, if_member)?;
            String::new()
        }
        ClusterCommand::TransferLeader(api) => {
            ApiClient::new(&api)?.post("cluster/transfer-leader")?;
            "Requested a new leader. `dunlin cluster status` shows the result.\n".into()
        }
        ClusterCommand::RotateCa { overlap, api } => {
            ApiClient::new(&api)?.post(&format!("cluster/rotate-ca/{}", encode(&overlap)))?;
            format!(
                "All nodes get certificates from a new authority, offline nodes after they return. \
                 The old authority remains trusted for {overlap}. Nodes that return later must \
                 join the cluster again.\n"
            )
        }
        ClusterCommand::Rebalance(api) => rebalance(&ApiClient::new(&api)?)?,
        ClusterCommand::Voters { count, api } => {
            if ![1, 3, 5].contains(&count) {
                return Err("voters must be 1, 3 or 5".into());
            }
            ApiClient::new(&api)?.post(&format!("cluster/voters/{count}"))?;
            format!(
                "Number of voters set to {count}. The cluster adds or removes voters one at a time, as far as it \
                 has enough nodes. `dunlin cluster status` shows the result.\n"
            )
        }
    };
    print(&text)
}

/// Returns the configuration of a stopped broker and the command that starts it. Without options
/// that select a configuration, this is the broker of the installed service, if there is one.
fn config_of_stopped_broker(options: ServeOptions) -> Result<(Config, String), String> {
    let mut request = options.into_request(std::env::vars_os());
    if request.source == ConfigSource::Defaults && request.key_options.is_empty() {
        request.source = installed_config().map_or(ConfigSource::Defaults, ConfigSource::Toml);
    }
    let loaded =
        dunlin_config::load_without_file_checks(&request).map_err(|invalid| invalid.to_string())?;
    let start = request.start_command(&loaded.config);
    Ok((loaded.config, start))
}

/// Makes each node with more clients than average redirect the surplus to other nodes.
fn rebalance(api: &ApiClient) -> Result<String, String> {
    let status = api.get("nodes")?;
    let nodes = status["nodes"].as_array().into_iter().flatten();
    let ready: Vec<_> = nodes.filter(|node| node["state"] == "ready").collect();
    let clients = |node: &Value| node["clients"].as_u64().unwrap_or(0);
    let all: u64 = ready.iter().map(|node| clients(node)).sum();
    let average = all.div_ceil(ready.len().max(1) as u64);
    let mut output = String::new();
    for node in ready.iter().filter(|node| clients(node) > average) {
        let (name, surplus) = (
            node["name"].as_str().unwrap_or_default(),
            clients(node) - average,
        );
        let path = format!("nodes/{}/shed/{surplus}", encode(name));
        api.post(&path)?;
        // Writing to a String cannot fail.
        let _ = writeln!(output, "{name} redirects {surplus} clients to other nodes");
    }
    Ok(if output.is_empty() {
        "All nodes have a similar number of clients.\n".into()
    } else {
        output
    })
}

fn describe(status: &Value) -> String {
    let node = |node: &Value| {
        let text = |key: &str| node[key].as_str().unwrap_or_default().to_owned();
        let number = |key: &str| node[key].as_u64().map_or("-".into(), |n| n.to_string());
        let role = match node["leader"].as_bool() {
            Some(true) => "leader".into(),
            _ => text("role"),
        };
        let trip = node["round_trip_us"].as_u64();
        let address = node["addresses"][0].as_str().unwrap_or_default();
        let version = match (node["version"].as_str(), node["commit"].as_str()) {
            (Some(number), Some(commit)) => format!("{number} ({commit})"),
            (number, _) => number.unwrap_or("unknown").into(),
        };
        [
            text("name"),
            text("status"),
            role,
            number("applied"),
            number("filters"),
            trip.map_or("-".into(), |us| format!("{us} us")),
            node["copy"].as_str().unwrap_or("-").into(),
            address.into(),
            version,
        ]
    };
    let nodes = status["nodes"].as_array().into_iter().flatten();
    let rows: Vec<_> = nodes.map(node).collect();
    let titles = [
        "NODE",
        "STATUS",
        "ROLE",
        "APPLIED",
        "FILTERS",
        "ROUND TRIP",
        "COPY AT",
        "ADDRESS",
        "VERSION",
    ];
    let (voters, term) = (&status["voters"], &status["term"]);
    let plural = if *voters == 1 { "" } else { "s" };
    let mut output = format!(
        "{}{voters} voter{plural}, term {term}\n",
        format_table(titles, &rows)
    );
    if rows.iter().all(|row| row[2] != "leader") {
        output += "No leader: clients cannot connect until a majority of the voters is online\n";
    }
    if let Some(end) = status["overlap_ends_at"].as_u64() {
        let now = unix_seconds(SystemTime::now()) as u64;
        let hours = end.saturating_sub(now).div_ceil(3_600);
        // Writing to a String cannot fail.
        let _ = writeln!(
            output,
            "Certificate authority rotation in progress: offline nodes must return within {hours} h"
        );
    }
    let nodes = status["nodes"].as_array().into_iter().flatten();
    for node in nodes.filter(|node| node["error"].is_string()) {
        let (name, error) = (&node["name"], &node["error"]);
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let _ = writeln!(output, "No link to {}: {}", text(name), text(error));
    }
    let nodes = status["nodes"].as_array().into_iter().flatten();
    for node in nodes.filter(|node| node["status"] == "unready") {
        let text = |key: &str| node[key].as_str().unwrap_or_default();
        let _ = writeln!(
            output,
            "{} is not ready: {}",
            text("name"),
            text("unready_reason")
        );
    }
    if status["on_one_host"] == true {
        output +=
            "Note: all nodes run on one machine, so replicas do not protect against its loss\n";
    }
    let problems = status["troubles"].as_array().into_iter().flatten();
    for problem in problems.filter_map(Value::as_str) {
        let _ = writeln!(output, "Problem: {problem}");
    }
    output
}
