//! `dunlin report`: collects the state of all nodes in one file for a bug report.

mod allowlist;

use std::env::consts::{ARCH, OS};
use std::fs;
use std::path::Path;
use std::time::SystemTime;

use dunlin_api::ApiRequest;
use dunlin_api::cluster::{NODES, STATUS};
use dunlin_api::operations::{CONFIG, STATS};
use dunlin_process::version;
use dunlin_text::timestamps::{format_utc, unix_millis};
use serde::Serialize;
use serde_json::{Map, Value, json};

use self::allowlist::{STATS_FIELDS, allowed_fields, allowed_settings, requests};
use crate::arguments::ApiOptions;
use crate::commands::api_client::ApiClient;
use crate::commands::output::{missing_nodes, parse, print, print_and_continue};
use crate::error::{Context, Result};

/// Content of the file.
#[derive(Default, Serialize)]
struct Report {
    created_at: String,
    /// Version and platform of this command, which may differ from those of the nodes.
    created_by: String,
    /// Nodes that didn't reply.
    missing: Vec<String>,
    /// HTTP status of each request that has failed. The error itself may quote the configuration.
    failed: Map<String, Value>,
    /// Settings of each node, without defaults.
    settings: Map<String, Value>,
    /// Counters and gauges of each node and failover instance.
    stats: Map<String, Value>,
    /// Responses by route.
    api: Map<String, Value>,
}

/// Runs `dunlin report`.
///
/// # Errors
/// The file cannot be written, or the broker cannot be reached. In the second case, the file has what was collected.
pub fn bug_report(options: &ApiOptions, file: &Path) -> Result<()> {
    let mut report = Report {
        created_at: format!("{} UTC", format_utc(unix_millis(SystemTime::now()))),
        created_by: format!("dunlin {} on {OS} {ARCH}", version::TEXT),
        ..Report::default()
    };
    let collected = report.collect(options);
    let text = serde_json::to_string_pretty(&report)? + "\n";
    if file == Path::new("-") {
        print_and_continue(&text)?;
        return collected.context("the report is incomplete");
    }
    let name = file.display().to_string();
    if collected.is_err() && report.api.is_empty() && file.exists() {
        return collected.with_context(|| format!("{name} is unchanged"));
    }
    fs::write(file, text).context(&name)?;
    collected.with_context(|| format!("{name} is incomplete"))?;
    if options.json {
        let summary = json!({ "file": name, "missing": report.missing });
        return print(&format!("{summary}\n"));
    }
    print(&format!(
        "{}Saved {name}. Read it before you share it: it has the names of nodes, tenants, queues, bridges and plugins.\n",
        missing_nodes("response", &report.missing)
    ))
}

impl Report {
    fn collect(&mut self, options: &ApiOptions) -> Result<()> {
        let api = ApiClient::new_ignoring_invalid_config(options)?;
        let nodes = api.call(NODES)?;
        self.missing = nodes.missing;
        for (request, fields) in requests() {
            if request.contract.is(STATUS) && nodes.cluster.is_none() {
                continue;
            }
            let route = request.contract.path;
            if let Some(answer) = self.get(&api, request)? {
                self.api
                    .insert(route.into(), allowed_fields(answer, fields));
            }
        }
        for node in nodes.nodes {
            if self.missing.contains(&node.name) {
                continue;
            }
            let request = STATS.request().with("node", &node.name);
            if let Some(answer) = self.get(&api, request)? {
                self.stats
                    .insert(node.name.clone(), allowed_fields(answer, STATS_FIELDS));
            }
            if node.failover_instance == Some(true) {
                continue;
            }
            let request = CONFIG.request().with("node", &node.name);
            if let Some(answer) = self.get(&api, request)? {
                self.settings
                    .insert(node.name, allowed_settings(parse(&answer)?));
            }
        }
        Ok(())
    }

    /// Returns a successful response. Only records an error response, because other routes may still work.
    fn get<R>(&mut self, api: &ApiClient, request: ApiRequest<(), R>) -> Result<Option<Value>> {
        let target = request.target().to_owned();
        let (status, answer) = api.attempt(request)?;
        if status.is_success() {
            return Ok(Some(answer.json));
        }
        self.failed.insert(target, status.to_string().into());
        Ok(None)
    }
}
