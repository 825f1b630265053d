//! `plugins`: state of loaded plugins.

use dunlin_subsystems::plugins::PluginStats;
use serde_json::{Map, Value, json};

use crate::call::Call;
use crate::http::parameter::NODE;
use crate::http::reply::{self, Reply};
use crate::peers::replies::NodeReplies;
use crate::route::Route;

pub const ROUTES: &[Route] = &[
    Route::get("plugins", "Loaded plugins and their state", |call| {
        Box::pin(async move {
            let plugins = call.admin.listeners.borrow().plugins().stats();
            list(&call.admin.name, &plugins)
        })
    })
    .with_parameters(&[NODE])
    .on_all_nodes(|answers| answers.merge_lists("plugins", None)),
    Route::post("plugins/{name}/reload", "Reload a plugin", |call| {
        Box::pin(reload(call))
    })
    .with_parameters(&[NODE])
    .on_all_nodes(NodeReplies::first_success),
];

async fn reload(call: Call) -> Reply {
    let name = call.text("name").unwrap_or_default();
    if !call
        .admin
        .listeners
        .borrow()
        .plugins()
        .mark_for_reload(name)
    {
        return reply::not_found(&format!("no plugin is called {name}"));
    }
    match call.admin.config.reload().await {
        Ok(_) => reply::no_content(),
        Err(refusal) => refusal,
    }
}

fn list(node: &str, plugins: &[PluginStats]) -> Reply {
    let plugins = plugins.iter().map(|plugin| {
        let faults = plugin.faults.iter();
        let faults = faults.map(|(kind, count)| ((*kind).to_owned(), (*count).into()));
        let values = plugin.custom_metrics.iter();
        let values = values.map(|(name, value)| (name.clone(), (*value).into()));
        json!({
            "name": plugin.name,
            "node": node,
            "class": plugin.class,
            "version": plugin.version,
            "sha256": plugin.sha256,
            "breaker": plugin.breaker,
            "calls": plugin.calls,
            "faults": faults.collect::<Map<String, Value>>(),
            "busy_seconds": plugin.busy_seconds,
            "instances": plugin.instances,
            "memory_bytes": plugin.memory_bytes,
            "values": values.collect::<Map<String, Value>>(),
        })
    });
    reply::json(&json!({ "plugins": plugins.collect::<Vec<_>>(), "missing": [] }))
}
