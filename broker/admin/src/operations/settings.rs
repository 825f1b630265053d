//! `config` and `reload`: shows the configuration with the origin of each value, and reloads it.

use dunlin_config::ConfigSource;
use dunlin_config::effective::{EffectiveSetting, effective_settings};
use dunlin_config::schema::tree::Origin;
use serde_json::{Value, json};

use crate::call::Call;
use crate::context::Admin;
use crate::http::parameter::NODE;
use crate::http::reply::{self, Reply};
use crate::peers::replies::{NodeReplies, NodeReply};
use crate::route::Route;

pub const ROUTES: &[Route] = &[
    Route::get(
        "config",
        "Configuration of a node: values, their origin and pending changes",
        |call| Box::pin(async move { list(&call.admin) }),
    )
    .with_parameters(&[NODE]),
    Route::post("reload", "Reload the configuration", |call| {
        Box::pin(async move { reload(&call).await })
    })
    .with_parameters(&[NODE])
    .on_all_nodes(merge_changes),
];

fn list(admin: &Admin) -> Reply {
    let in_force = admin.config.running();
    let request = &admin.config.request;
    let next = dunlin_config::load(request);
    let settings = effective_settings(&in_force, next.as_ref().ok().map(|loaded| &loaded.config));
    let file = match &request.source {
        ConfigSource::Defaults => None,
        ConfigSource::Toml(path) | ConfigSource::Mosquitto(path) => {
            Some(path.display().to_string())
        }
    };
    reply::json(&json!({
        "node": admin.name,
        "file": file,
        "options": request.to_arguments(&in_force.current.config),
        "start": request.start_command(&in_force.current.config),
        "settings": settings.iter().map(setting).collect::<Vec<_>>(),
        "error": next.err().map(|invalid| invalid.to_string()),
    }))
}

fn setting(setting: &EffectiveSetting) -> Value {
    let origin = match &setting.origin {
        Origin::Variable(name) => name.clone(),
        origin => origin.to_string(),
    };
    json!({
        "key": setting.key,
        "value": setting.value,
        "origin": origin,
        "meaning": setting.meaning,
        "next": setting.pending,
        "when": if setting.needs_restart { "at the next start" } else { "at once" },
    })
}

/// Reloads the configuration of this node. The response lists the changed keys.
async fn reload(call: &Call) -> Reply {
    match call.admin.config.reload().await {
        Ok(reloaded) => reply::json(&json!({
            "changed": reloaded.live,
            "changes_at_restart": reloaded.restart,
            "node": call.admin.name,
        })),
        Err(refusal) => refusal,
    }
}

/// Merges the responses of all nodes to a reload of the configuration. If a node rejects its configuration, returns the
/// error of that node.
fn merge_changes(answers: NodeReplies) -> Reply {
    let mut given = answers.replies.iter();
    if let Some(refused) = given.find(|answer| !answer.status.is_success()) {
        let what = refused.value["error"].as_str().unwrap_or("refused");
        return reply::error(refused.status, &format!("{}: {what}", refused.node));
    }
    let changes = |name: &str| {
        let all = answers.replies.iter();
        let all = all.filter_map(|NodeReply { value, .. }| value[name].as_array());
        let mut all: Vec<_> = all.flatten().cloned().collect();
        // Most nodes have the same configuration file and report the same changes, so duplicates are removed.
        all.sort_by_key(Value::to_string);
        all.dedup();
        all
    };
    reply::json(&json!({
        "changed": changes("changed"),
        "changes_at_restart": changes("changes_at_restart"),
        "nodes": answers.replies.iter().map(|answer| &answer.value).collect::<Vec<_>>(),
        "missing": answers.missing,
    }))
}
