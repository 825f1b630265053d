//! `dunlin cluster`: creates and manages clusters.

mod promote;
mod rebalance;
mod remove;

use std::time::SystemTime;

use dunlin_api::cluster::{
    CREATE_TOKEN, Cluster, JoinToken, Member, ROTATE_CA, SET_VOTERS, STATUS, TRANSFER_LEADER,
};
use dunlin_cluster_runtime::{Recovery, init, recover};
use dunlin_config::{Config, ConfigSource};
use dunlin_text::timestamps::unix_seconds;

use crate::arguments::{ClusterCommand, ServeOptions};
use crate::commands::api_client::ApiClient;
use crate::commands::api_lookup::installed_config;
use crate::commands::output::{cell, print};
use crate::commands::owner::become_owner;
use crate::commands::table::{Column, format_items};
use crate::error::{Result, bail};

const COLUMNS: [Column<Member>; 9] = [
    ("NODE", |it| it.name.clone()),
    ("STATUS", |it| it.status.clone()),
    ("ROLE", |it| {
        String::from(if it.leader { "leader" } else { &it.role })
    }),
    ("APPLIED", |it| cell(it.applied)),
    ("FILTERS", |it| cell(it.filters)),
    ("ROUND TRIP", |it| {
        cell(it.round_trip_us.map(|us| format!("{us} us")))
    }),
    ("COPY AT", |it| match it.replicas.len() {
        0 => "-".into(),
        _ => it.replicas.join(","),
    }),
    ("ADDRESS", |it| {
        it.addresses.first().cloned().unwrap_or_default()
    }),
    ("VERSION", version_cell),
];

/// Runs `dunlin cluster`.
///
/// # Errors
/// The data directory cannot be used, or the broker returned an error.
pub fn cluster(command: ClusterCommand) -> Result<()> {
    let text = match command {
        ClusterCommand::Init {
            token_options,
            options,
        } => {
            let (config, start) = config_of_stopped_broker(options)?;
            become_owner(&config.data_dir)?;
            init(&config, &start, token_options.nodes)?
        }
        ClusterCommand::Recover {
            yes,
            from,
            rejoin,
            without,
            token_options,
            options,
        } => {
            let (config, start) = config_of_stopped_broker(options)?;
            become_owner(&config.data_dir)?;
            let recovery = Recovery {
                is_confirmed: yes,
                rejoins: rejoin,
                from,
                without,
                nodes: token_options.nodes,
            };
            recover(&config, &start, &recovery)?
        }
        ClusterCommand::Status(api) => {
            let status = ApiClient::new_ignoring_invalid_config(&api)?.ask(STATUS)?;
            return status.show(&api, describe);
        }
        ClusterCommand::Token { token_options, api } => {
            let request = CREATE_TOKEN.request().with("nodes", token_options.nodes);
            let JoinToken { token } = ApiClient::new(&api)?.call(request)?;
            token + "\n"
        }
        ClusterCommand::Remove {
            nodes,
            with_sessions,
            if_member,
            cancel,
            api,
        } => {
            let api = ApiClient::new(&api)?;
            if cancel {
                remove::cancel(&api, &nodes)?;
            } else {
                remove::remove(&api, &nodes, with_sessions, if_member)?;
            }
            String::new()
        }
        ClusterCommand::Promote { node, yes, api } => {
            promote::promote(&ApiClient::new(&api)?, &node, yes)?
        }
        ClusterCommand::TransferLeader(api) => {
            ApiClient::new(&api)?.ask(TRANSFER_LEADER)?;
            "Requested a new leader. `dunlin cluster status` shows the result.\n".into()
        }
        ClusterCommand::RotateCa { overlap, api } => {
            ApiClient::new(&api)?.ask(ROTATE_CA.at(&overlap))?;
            format!(
                "All nodes get certificates from a new authority, offline nodes after they return. \
                 The old authority remains trusted for {overlap}. Nodes that return later must \
                 join the cluster again.\n"
            )
        }
        ClusterCommand::Rebalance(api) => rebalance::rebalance(&ApiClient::new(&api)?)?,
        ClusterCommand::Voters { count, api } => {
            if ![1, 3, 5].contains(&count) {
                bail!("voters must be 1, 3 or 5");
            }
            ApiClient::new(&api)?.ask(SET_VOTERS.at(count))?;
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
pub fn config_of_stopped_broker(options: ServeOptions) -> Result<(Config, String)> {
    let mut request = options.into_request(std::env::vars_os());
    if request.source == ConfigSource::Defaults && request.key_options.is_empty() {
        request.source = installed_config().map_or(ConfigSource::Defaults, ConfigSource::Toml);
    }
    let loaded = dunlin_config::load_without_file_checks(&request)?;
    let start = request.start_command(&loaded.config);
    Ok((loaded.config, start))
}

fn version_cell(node: &Member) -> String {
    match (&node.version, &node.commit) {
        (Some(number), Some(commit)) => format!("{number} ({commit})"),
        (number, _) => number.as_deref().unwrap_or("unknown").into(),
    }
}

/// Says how many further failures the cluster survives.
fn describe_tolerance(nodes: usize, disks: usize) -> String {
    let service = match nodes {
        0 => "Clients may have to wait if a node fails".into(),
        1 => "Clients continue if 1 node fails".into(),
        _ => format!("Clients continue if {nodes} nodes fail"),
    };
    let data = match disks {
        0 => "may be lost with one disk".into(),
        1 => "survives the loss of 1 disk".into(),
        _ => format!("survives the loss of {disks} disks"),
    };
    format!("{service}; acknowledged data {data}\n")
}

/// Lists the persistent sessions that wait for a node or a failover instance to start.
fn describe_sessions_in_failover(status: &Cluster) -> String {
    let is_serving = |node: &Member| matches!(node.status.as_str(), "ready" | "unready");
    let mut text = String::new();
    // An instance counts the sessions of its failed node, unless that node was removed.
    for owner in status
        .nodes
        .iter()
        .filter(|node| node.failed_node_id.is_none())
    {
        let has_store =
            |node: &&Member| node.id == owner.id || node.failed_node_id.as_ref() == Some(&owner.id);
        let holders = Vec::from_iter(status.nodes.iter().filter(has_store));
        // Sessions that need an operator are listed as a problem.
        let is_listed = |node: &Member| {
            let mut stores = status.unavailable_stores.iter();
            stores.any(|store| store.owner == node.name)
        };
        let sessions = owner.sessions.unwrap_or(0);
        if sessions > 0
            && !holders
                .iter()
                .any(|node| is_serving(node) || is_listed(node))
        {
            text += &format!(
                "No reachable node serves the persistent sessions of {} yet ({sessions} in total)\n",
                owner.name
            );
        }
    }
    text
}

fn describe(status: Cluster) -> String {
    let (voters, term) = (status.voters, status.term);
    let plural = if voters == 1 { "" } else { "s" };
    let rows = Vec::from_iter(status.nodes.iter().map(|node| Member {
        name: status.label(node),
        ..node.clone()
    }));
    let mut output = format!(
        "{}{voters} voter{plural}, term {term}\n",
        format_items(COLUMNS, &rows)
    );
    if let (Some(nodes), Some(disks)) = (status.spare_nodes, status.spare_disks) {
        output += &describe_tolerance(nodes, disks);
    }
    if !status.nodes.iter().any(|node| node.leader) {
        output += "No leader: clients cannot connect until one is elected, which needs a majority of the voters\n";
    }
    if let Some(end) = status.overlap_ends_at {
        let now = unix_seconds(SystemTime::now()) as u64;
        let hours = end.saturating_sub(now).div_ceil(3_600);
        output += &format!(
            "Certificate authority rotation in progress: offline nodes must return within {hours} h\n"
        );
    }
    for node in &status.nodes {
        if let Some(error) = &node.error {
            output += &format!("No link to {}: {error}\n", status.label(node));
        }
    }
    for node in &status.nodes {
        if let Some(reason) = &node.unready_reason {
            output += &format!("{} is not ready: {reason}\n", status.label(node));
        }
    }
    output += &describe_sessions_in_failover(&status);
    for node in status.nodes.iter().filter(|node| node.replicas.is_empty()) {
        if let Some(replica) = node.outdated_replicas.first() {
            let name = status.label(node);
            let holder = &replica.node;
            let lacks = promote::describe_changes_replica_may_lack(replica);
            output += &format!(
                "Replication of {name} is degraded: the replica on {holder} may lack {lacks}\n"
            );
        }
    }
    for node in status.nodes.iter().filter(|node| node.leaving) {
        output += &remove::describe_progress(node);
    }
    if status.on_one_host {
        output +=
            "Note: all nodes run on one machine, so replicas do not protect against its loss\n";
    }
    for problem in status.troubles {
        output += &format!("Problem: {problem}\n");
    }
    output
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn sessions_are_listed_until_their_node_or_its_instance_serves_them() {
        let waiting = "No reachable node serves the persistent sessions of c yet (7 in total)\n";
        for (node, instance, expected) in [
            ("down", "down", waiting),
            ("down", "starting", waiting),
            ("starting", "ready", ""),
            ("unready", "down", ""),
        ] {
            let status = json!({ "nodes": [
                { "id": "1", "name": "b", "status": "down", "sessions": 0 },
                { "id": "2", "name": "c", "status": node, "sessions": 7 },
                { "id": "3", "name": "c beside a", "status": instance, "sessions": 7, "failed_node_id": "2" },
            ] });
            let status: Cluster = serde_json::from_value(status).expect("a status");
            assert_eq!(describe_sessions_in_failover(&status), expected);
        }
    }
}
