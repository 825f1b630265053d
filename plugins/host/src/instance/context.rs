//! State shared by all instances of a plugin.

use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize},
};

use dunlin_plugin_services::{HttpClient, KeySets, PluginMetrics, RateLimiter};

use crate::{
    PluginClass,
    instance::{effects::Broker, hashing::HashingSemaphore},
};

/// State shared by all instances of a plugin.
pub(crate) struct PluginContext {
    pub(crate) name: Arc<str>,
    pub(crate) class: PluginClass,
    pub(crate) log_limit: RateLimiter,
    /// Rate limit for requests of the plugin to the broker.
    pub(crate) broker_limit: RateLimiter,
    pub(crate) metrics: PluginMetrics,
    /// HTTP client. `None` if the plugin has no `http` grant.
    pub(crate) http: Option<HttpClient>,
    pub(crate) key_sets: KeySets,
    pub(crate) broker: Arc<dyn Broker>,
    pub(crate) hashing: Arc<HashingSemaphore>,
    /// Counter that is incremented when the plugin invalidates its cached answers.
    pub(crate) decision_cache_epoch: AtomicU64,
    /// Linear memory of all instances of the plugin, in bytes.
    pub(crate) memory_bytes: AtomicUsize,
}
