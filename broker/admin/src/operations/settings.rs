//! `config` and `reload`: shows the configuration with the origin of each value, and reloads it.

use dunlin_api::operations::{Configuration, NodeReloaded, Reloaded, Setting};
use dunlin_config::ConfigSource;
use dunlin_config::effective::{EffectiveSetting, effective_settings};
use dunlin_config::schema::tree::Origin;

use crate::call::Call;
use crate::http::parameter::NODE;
use crate::http::reply::{self, Answer};
use crate::peers::replies::NodeReplies;
use crate::route::Route;

pub fn routes() -> Vec<Route> {
    let about = "Configuration of a node: values, their origin and pending changes";
    vec![
        Route::get("config", about, list).with_parameters(&[NODE]),
        Route::post("reload", "Reload the configuration", reload)
            .with_parameters(&[NODE])
            .on_all_nodes(merge_changes),
    ]
}

async fn list(call: &Call) -> Answer<Configuration> {
    let in_force = call.admin.config.running();
    let request = &call.admin.config.request;
    let next = dunlin_config::load(request);
    let settings = effective_settings(&in_force, next.as_ref().ok().map(|loaded| &loaded.config));
    let file = match &request.source {
        ConfigSource::Defaults | ConfigSource::Embedded(_) => None,
        ConfigSource::Toml(path) | ConfigSource::Mosquitto(path) => {
            Some(path.display().to_string())
        }
    };
    Ok(Configuration {
        node: call.admin.name.clone(),
        file,
        options: request.to_arguments(&in_force.current.config),
        start: request.start_command(&in_force.current.config),
        settings: settings.into_iter().map(setting).collect(),
        error: next.err().map(|invalid| invalid.to_string()),
    })
}

fn setting(setting: EffectiveSetting) -> Setting {
    let when = if setting.needs_restart {
        "at the next start"
    } else {
        "at once"
    };
    Setting {
        key: setting.key,
        value: setting.value,
        origin: match setting.origin {
            Origin::Variable(name) => name,
            origin => origin.to_string(),
        },
        meaning: setting.meaning,
        next: setting.pending,
        when: when.into(),
    }
}

/// Reloads the configuration of this node. The response lists the changed keys.
async fn reload(call: &Call) -> Answer<NodeReloaded> {
    let reloaded = call.admin.config.reload().await?;
    Ok(NodeReloaded {
        node: call.admin.name.clone(),
        changed: reloaded.live,
        changes_at_restart: reloaded.restart,
    })
}

/// Merges the responses of all nodes to a reload of the configuration. If a node rejects its configuration, returns the
/// error of that node.
fn merge_changes(answers: NodeReplies) -> Answer<Reloaded> {
    if let Some(refused) = answers.replies.iter().find(|it| !it.status.is_success()) {
        let what = refused.error().unwrap_or_else(|| "refused".into());
        let what = format!("{}: {what}", refused.node);
        return Err(reply::error(refused.status, &what));
    }
    let (nodes, missing) = answers.parts_or_missing::<NodeReloaded>();
    // Most nodes have the same configuration file and report the same changes, so these are sets.
    let all = |list: fn(&NodeReloaded) -> Vec<String>| nodes.iter().flat_map(list).collect();
    Ok(Reloaded {
        changed: all(|node| node.changed.clone()),
        changes_at_restart: all(|node| node.changes_at_restart.clone()),
        nodes,
        missing,
    })
}
