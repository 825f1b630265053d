//! Shadow plugins, which get the requests of an active plugin without deciding them.
//!
//! ```text
//!   worker:         request -> wrapper -> active plugin -> answer
//!                                 | copy of request and answer, if the queue has room
//!   shadow thread:              queue -> shadow plugin -> comparison -> results
//! ```
//!
//! An access policy only sees the wrapper, which behaves like the active plugin. So a shadow is no login method, and
//! cannot invalidate cached decisions.

mod acl;
mod auth;
mod grants;
mod queue;
mod results;

use std::sync::Arc;

use dunlin_api::operations::shadows::Shadow as ShadowReport;
use dunlin_auth::{Authenticator, Authorizer};
use dunlin_plugins::{Plugin, PluginClass};

use self::acl::ShadowedAuthorizer;
use self::auth::ShadowedAuthenticator;
use self::queue::ComparisonQueue;
use super::error::PluginError;

/// Running comparison of a shadow plugin with an active plugin. Clones share the results.
#[derive(Clone)]
pub struct Shadow {
    plugin: Plugin,
    active: Plugin,
    queue: Arc<ComparisonQueue>,
}

impl Shadow {
    /// Starts to compare `plugin` with `active`.
    ///
    /// # Errors
    /// The classes of the plugins don't fit, or the system refuses a thread.
    pub fn start(plugin: &Plugin, active: &Plugin) -> Result<Self, PluginError> {
        let class = plugin.class();
        if class != active.class() || !matches!(class, PluginClass::Auth | PluginClass::Acl) {
            return Err(PluginError::ShadowClass {
                class: class.as_str(),
                active: active.name().into(),
                active_class: active.class().as_str(),
            });
        }
        let queue = ComparisonQueue::start().map_err(PluginError::ShadowThread)?;
        Ok(Shadow {
            plugin: plugin.clone(),
            active: active.clone(),
            queue: Arc::new(queue),
        })
    }

    /// Returns whether `plugin` is the active plugin of the comparison, and hasn't been loaded again since.
    pub fn is_shadow_of(&self, plugin: &Plugin) -> bool {
        match (&self.active, plugin) {
            (Plugin::Auth(active), Plugin::Auth(plugin)) => Arc::ptr_eq(active, plugin),
            (Plugin::Acl(active), Plugin::Acl(plugin)) => Arc::ptr_eq(active, plugin),
            _ => false,
        }
    }

    /// Makes an authenticator pass its requests on to a shadow plugin.
    pub fn wrap_authenticator(
        active: Arc<dyn Authenticator>,
        shadow: &Self,
    ) -> Arc<dyn Authenticator> {
        let Plugin::Auth(plugin) = &shadow.plugin else {
            return active;
        };
        Arc::new(ShadowedAuthenticator {
            active,
            shadow: plugin.clone(),
            queue: shadow.queue.clone(),
        })
    }

    /// Makes an authorizer pass its requests on to a shadow plugin.
    pub fn wrap_authorizer(active: Arc<dyn Authorizer>, shadow: &Self) -> Arc<dyn Authorizer> {
        let Plugin::Acl(plugin) = &shadow.plugin else {
            return active;
        };
        Arc::new(ShadowedAuthorizer {
            active,
            shadow: plugin.clone(),
            queue: shadow.queue.clone(),
        })
    }

    /// Returns the results so far. `node` is the name of this node.
    pub fn report(&self, node: &str) -> ShadowReport {
        ShadowReport {
            name: self.plugin.name().into(),
            shadows: self.active.name().into(),
            class: self.plugin.class().as_str().into(),
            nodes: vec![node.into()],
            ..self.queue.results().report()
        }
    }
}
