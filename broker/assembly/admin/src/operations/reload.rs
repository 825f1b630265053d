//! `reload`: reloads or checks the configuration files of all nodes.

use dunlin_api::operations::{NodeReloaded, Reloaded};
use hyper::StatusCode;

use crate::call::Call;
use crate::context::{self, ReloadError, ReloadRequest};
use crate::http::reply::{self, Answer};
use crate::peers::replies::NodeReplies;

pub async fn reload(call: &Call) -> Answer<NodeReloaded> {
    let reloaded = call
        .admin
        .config
        .reload(ReloadRequest::Configuration)
        .await?;
    Ok(describe(call, reloaded))
}

pub async fn check(call: &Call) -> Answer<NodeReloaded> {
    let admin = &call.admin;
    let running = admin.config.running();
    if running.current.is_failover {
        return Ok(describe(call, context::Reloaded::default()));
    }
    let local = dunlin_config::load(&admin.config.request)
        .map_err(|invalid| ReloadError::Refused(invalid.to_string()))?;
    if local.is_blank() && !running.current.is_blank() {
        return Err(
            ReloadError::Refused("the configuration file is empty; restore it".into()).into(),
        );
    }
    let plugins = admin
        .check_configuration(&local, &running.current.managed)
        .await
        .map_err(ReloadError::Refused)?;
    let changes = context::Reloaded::new(
        &running,
        &local.config,
        [admin.listeners.borrow().plugins(), &plugins],
    );
    Ok(describe(call, changes))
}

fn describe(call: &Call, changes: context::Reloaded) -> NodeReloaded {
    NodeReloaded {
        node: call.admin.name.clone(),
        changed: changes.live,
        changes_at_restart: changes.restart,
        error: None,
        pending_restart: Some(changes.pending_restart),
        plugins: Some(changes.plugins),
    }
}

/// Lists the result of each node. If a node refuses its configuration, the response has that node's status.
pub fn merge(answers: NodeReplies) -> Answer<Reloaded> {
    let mut merged = Reloaded {
        missing: answers.missing,
        ..Reloaded::default()
    };
    let mut errors = Vec::new();
    for reply in answers.replies {
        if let Some(node) = reply.parse::<NodeReloaded>() {
            merged.changed.extend(node.changed.clone());
            merged
                .changes_at_restart
                .extend(node.changes_at_restart.clone());
            merged.nodes.push(node);
        } else if reply.status.is_success() || reply.status == StatusCode::NOT_FOUND {
            merged.missing.push(reply.node);
        } else {
            let error = reply.error().unwrap_or_else(|| "refused".into());
            errors.push(format!("{}: {error}", reply.node));
            merged.code.get_or_insert(reply.code());
            merged.nodes.push(NodeReloaded {
                node: reply.node,
                error: Some(error),
                ..NodeReloaded::default()
            });
        }
    }
    let Some(code) = merged.code else {
        return Ok(merged);
    };
    merged.error = Some(errors.join("\n"));
    Err(reply::with_json(reply::status_of(code), &merged))
}
