//! `plugins`: state of loaded plugins.

pub mod shadows;

use dunlin_api::operations::{Plugin, Plugins};

use crate::call::Call;
use crate::context::ReloadRequest;
use crate::http::reply::{self, Answer};
use crate::peers::replies::NodeReplies;
use crate::route::NoContent;

pub async fn reload(call: &Call) -> Answer<NoContent> {
    let (admin, name) = (&call.admin, call.text("name").unwrap_or_default());
    if !admin.listeners.borrow().plugins().mark_for_reload(name) {
        return Err(reply::not_found(&format!("no plugin is called {name}")));
    }
    let request = |reply| ReloadRequest::Plugin(name.to_owned(), reply);
    admin.config.reload(request).await?;
    Ok(NoContent)
}

pub async fn list(call: &Call) -> Answer<Plugins> {
    let plugins = call.admin.listeners.borrow().plugins().stats();
    let plugins = plugins.into_iter().map(|plugin| {
        let (faults, values) = (plugin.faults.into_iter(), plugin.custom_metrics.into_iter());
        Plugin {
            name: plugin.name,
            node: call.admin.name.clone(),
            class: plugin.class.into(),
            version: plugin.version,
            sha256: plugin.sha256,
            breaker: plugin.breaker.into(),
            calls: plugin.calls,
            faults: faults.map(|(kind, count)| (kind.into(), count)).collect(),
            busy_seconds: plugin.busy_seconds,
            instances: plugin.instances,
            memory_bytes: plugin.memory_bytes,
            values: values.map(|(name, value)| (name, value.into())).collect(),
        }
    });
    let (plugins, missing) = (plugins.collect(), Vec::new());
    Ok(Plugins { plugins, missing })
}

pub fn merge(answers: NodeReplies) -> Answer<Plugins> {
    let (plugins, missing) = answers.join(|part: Plugins| part.plugins)?;
    Ok(Plugins { plugins, missing })
}
