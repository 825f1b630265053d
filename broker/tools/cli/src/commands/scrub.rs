//! `dunlin store scrub`: has all nodes check and repair their files, and waits for the result.

mod stopped;

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use dunlin_api::cluster::{self, Member};
use dunlin_api::scrub::{NodeScrub, START, STATUS, Scrubs};
use dunlin_text::display::format_bytes;
use serde_json::json;

use crate::arguments::ApiOptions;
use crate::commands::api_client::ApiClient;
use crate::commands::output::{cell, count, names, show};
use crate::error::{Result, bail};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// Time for which a node may fail to respond during its scrub.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

/// Scrubs the running broker or cluster, or only one `node` of it.
///
/// # Errors
/// Damage remains, some files were not checked, or the broker cannot be reached.
pub fn scrub_running_broker(options: &ApiOptions, node: Option<&str>) -> Result<()> {
    let client = ApiClient::new(options)?;
    let started = client.call(START.request().with_optional("node", node))?;
    let mut scrubs = wait_for_results(&client, node, &started)?;
    // A node that has missed the request only has the results of an earlier scrub.
    scrubs
        .nodes
        .retain(|node| !started.missing.contains(&node.node));
    scrubs.missing.extend(started.missing);
    scrubs.missing.sort();
    scrubs.missing.dedup();
    let mut members = Vec::new();
    if !scrubs.missing.is_empty() {
        members = client.call(cluster::STATUS)?.nodes;
    }
    report(
        options,
        &scrubs,
        &members,
        "check the disk, and start all nodes that are down",
    )
}

/// Checks the data directory of a stopped broker without changing it.
///
/// # Errors
/// The directory is damaged, in use, or cannot be read.
pub fn check_stopped_broker_directory(options: &ApiOptions, directory: &Path) -> Result<()> {
    let scrubs = Scrubs {
        nodes: vec![stopped::check(directory)?],
        missing: Vec::new(),
    };
    let remedy = "a node of a cluster repairs itself when it starts; for a single broker, run `dunlin store repair`";
    report(options, &scrubs, &[], remedy)
}

fn wait_for_results(client: &ApiClient, node: Option<&str>, started: &Scrubs) -> Result<Scrubs> {
    let mut printed_at = Instant::now();
    let mut all_responded_at = Instant::now();
    loop {
        sleep(POLL_INTERVAL);
        let scrubs = client.call(STATUS.request().with_optional("node", node))?;
        let have_responded = scrubs
            .missing
            .iter()
            .all(|node| started.missing.contains(node));
        if have_responded {
            all_responded_at = Instant::now();
        }
        let is_complete = have_responded || all_responded_at.elapsed() > RESPONSE_TIMEOUT;
        if is_complete && !scrubs.nodes.iter().any(is_result_pending) {
            return Ok(scrubs);
        }
        if printed_at.elapsed() >= PROGRESS_INTERVAL {
            printed_at = Instant::now();
            for node in &scrubs.nodes {
                if let Some(pass) = &node.running {
                    eprintln!("{}: {} checked", cell(&node.node), format_bytes(pass.bytes));
                }
            }
        }
    }
}

/// Returns whether the command must keep waiting for a node's scrub result: the requested scrub hasn't finished, or the
/// node has restarted, and is running its first scrub, whose result is used instead.
fn is_result_pending(node: &NodeScrub) -> bool {
    node.requested || (node.last.is_none() && node.running.is_some())
}

fn report(options: &ApiOptions, scrubs: &Scrubs, members: &[Member], remedy: &str) -> Result<()> {
    show(options, &json!(scrubs), |scrubs: Scrubs| {
        let missing = scrubs
            .missing
            .iter()
            .map(|name| describe_missing(name, members));
        scrubs.nodes.iter().map(describe).chain(missing).collect()
    })?;
    let damaged: usize = scrubs.nodes.iter().map(|node| node.damaged.len()).sum();
    if damaged > 0 {
        bail!("damage remains in {}: {remedy}", count(damaged, "file"));
    }
    let is_checked = |node: &NodeScrub| {
        node.last
            .as_ref()
            .is_some_and(|last| last.errors.is_empty())
    };
    if !scrubs.missing.is_empty() || !scrubs.nodes.iter().all(is_checked) {
        bail!(
            "some files were not checked, because a node reported an error or sent no result (see the output above); \
             fix the error or start the node, and run the command again"
        );
    }
    Ok(())
}

/// Says why a node has sent no result, as far as the state of the cluster shows it.
fn describe_missing(name: &str, members: &[Member]) -> String {
    let reason = match members.iter().find(|member| member.name == name) {
        None => "it has left the cluster".into(),
        Some(member) if member.status == "ready" => "it has not answered in time".into(),
        Some(member) => {
            let cause = member.error.as_ref().or(member.unready_reason.as_ref());
            let cause = cause.map(|cause| format!(" ({})", cell(cause)));
            format!(
                "it is {}{}",
                cell(&member.status),
                cause.unwrap_or_default()
            )
        }
    };
    format!("No result from {}: {reason}\n", cell(name))
}

fn describe(node: &NodeScrub) -> String {
    let pass = node.last.clone().unwrap_or_default();
    let mut text = format!(
        "{}: checked {} ({}), {} repaired, {} damaged\n",
        cell(&node.node),
        count(pass.files as usize, "file"),
        format_bytes(pass.bytes),
        pass.repaired.len(),
        node.damaged.len()
    );
    let lists = [
        ("repaired", &pass.repaired),
        ("damaged", &node.damaged),
        ("error", &pass.errors),
    ];
    for (label, lines) in lists {
        for line in lines {
            text += &format!("  {label:<9} {}\n", cell(line));
        }
    }
    if !node.waiting_for.is_empty() {
        text += &format!("  The repair waits for {}.\n", names(&node.waiting_for));
    }
    text
}
