//! The running broker, as API handlers see it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dunlin_api::alarm_kind::AlarmKind;
use dunlin_api::overview::Problem;
use dunlin_bridge_runner::Bridges;
use dunlin_catalog::CatalogStore;
use dunlin_cluster_runtime::{Cluster, OtherNodesCapacity};
use dunlin_config::LoadedConfig;
use dunlin_connection::topic_history::TopicHistory;
use dunlin_connection::{Admissions, Traces, stored_tenants};
use dunlin_data_dir::disk_watch::DiskWatch;
use dunlin_data_dir::scrub::Scrubber;
use dunlin_data_dir::storage::Storage;
use dunlin_data_dir::storage::damaged::LossNotice;
use dunlin_listeners::{Listeners, configured_tenants};
use dunlin_managed::bans::store::BanStore;
use dunlin_managed::feeds::Declarations;
use dunlin_managed::uploads::Uploads;
use dunlin_net::Validity;
use dunlin_process::usage::CpuUsage;
use dunlin_router::{Dispatch, MemoryPressure, Router, ServiceState};

use super::{
    ActiveConfig, AdminTls, AdminTokens, LiveStats, MqttEndpoint, ReaderCounts, WaitingRequests,
};
use dunlin_audit::AuditTrail;

/// State and handles that the admin server needs from the broker.
pub struct Admin {
    /// Name of this node.
    pub name: String,
    /// Configuration of the broker, and a way to reload it.
    pub config: ActiveConfig,
    /// Tokens that are accepted on the admin address.
    pub tokens: AdminTokens,
    /// Changes, exports and refused requests of the whole cluster.
    pub audit: AuditTrail,
    /// Certificate and key of the admin address.
    pub tls: AdminTls,
    /// Accepts MQTT over WebSocket on the admin address.
    pub mqtt_endpoint: MqttEndpoint,
    /// Requests of `publish` that wait for replies.
    pub waiting_requests: WaitingRequests,
    /// CPU usage of this process.
    pub cpu: CpuUsage,
    /// Router with all sessions, subscriptions and retained messages.
    pub router: Arc<Router>,
    /// The main thread's handle for publishing through the router.
    pub dispatch: Rc<RefCell<Dispatch>>,
    /// Counts of the subscribers of messages that the API publishes.
    pub reader_counts: ReaderCounts,
    /// Open connections, connection limits and bans.
    pub admissions: Arc<Admissions>,
    /// Changes and stores bans.
    pub bans: Rc<BanStore>,
    /// Storage of messages and sessions.
    pub storage: Storage,
    /// Time spent reading the store at startup.
    pub recovery_time: Duration,
    /// Speed of the disk of `data_dir`.
    pub disk: DiskWatch,
    /// Background checks of the stored files.
    pub scrubber: Scrubber,
    /// Total number of queued messages that were dropped because of damage, and the time at which this total was last
    /// seen to increase. `None` if none were dropped.
    pub last_loss: Cell<Option<(u64, Instant)>>,
    /// Notice that the broker has started without data that it had acknowledged.
    pub loss_notice: LossNotice,
    /// Open MQTT listeners.
    pub listeners: Rc<RefCell<Listeners>>,
    /// Bridges to other brokers, and webhooks.
    pub bridges: Rc<RefCell<Bridges>>,
    /// Managed users and access rules.
    pub catalog: Rc<CatalogStore>,
    /// The cluster that this node belongs to.
    pub cluster: Cluster,
    /// Running traces of MQTT packets, which operators have started.
    pub traces: Arc<Traces>,
    /// Declared queues and streams.
    pub feeds: Rc<Declarations>,
    /// Rates and recent values of the topics that clients of this node publish to.
    pub topic_history: Rc<TopicHistory>,
    /// Statistics for the dashboard, sampled every second.
    pub live_stats: LiveStats,
    /// Whether the broker is stopping. In that case, `/livez` still succeeds, but `/readyz` fails.
    pub is_stopping: Cell<bool>,
    /// Short descriptions of the cluster's problems for health checks, updated every second.
    pub cluster_problems: RefCell<Vec<String>>,
    /// Whether other nodes could accept the clients that this node would turn away by reporting itself unready. Updated
    /// every second.
    pub other_nodes_capacity: Cell<OtherNodesCapacity>,
}

impl Admin {
    /// Returns whether `text` is this node's name or ID.
    pub fn has_name_or_id(&self, text: &str) -> bool {
        self.name == text || self.cluster.has_id(text)
    }

    /// Returns the directory with the files that managed settings name.
    pub fn uploads(&self) -> Uploads {
        Uploads::new(&self.config.running().at_start.config.data_dir)
    }

    /// Returns the server certificates, each with the name of its listener, its file and the dates of its chain. The
    /// admin address counts as a listener.
    pub fn certificates(&self) -> Vec<(String, PathBuf, Vec<Validity>)> {
        let mut certificates = self.listeners.borrow().certificates();
        if let Some(settings) = &self.config.running().current.config.admin.tls
            && let Some(tls) = self.tls.get()
        {
            let chain = tls.validities().to_vec();
            certificates.push(("admin".into(), settings.certificate.clone(), chain));
        }
        certificates
    }

    /// Stores a reloaded configuration and updates the accepted tokens.
    pub fn set_configuration(&self, loaded: &LoadedConfig) {
        self.mqtt_endpoint.set_limits(&loaded.config);
        self.tokens.forget_files();
        self.update_tokens(loaded);
        let history_bytes = loaded.config.admin.topic_history_bytes;
        self.topic_history.set_budget(history_bytes.0);
        self.feeds.set_configured(&loaded.config);
        self.scrubber.configure(&loaded.config.scrub);
        self.audit.configure(&loaded.config);
        self.config.replace(loaded);
        self.update_tenants();
    }

    /// Stores the configured tenants in the catalog. Logs tenants that have users or data but are not
    /// configured.
    pub fn update_tenants(&self) {
        self.catalog
            .set_tenants(configured_tenants(&self.config.running().current.config));
        self.warn_of_user_names_without_tenant();
        let tenants = self.unconfigured_tenants();
        if !tenants.is_empty() {
            tracing::warn!(
                ?tenants,
                "tenants have users or data but are not configured, refusing their clients; add them to [[tenants]]"
            );
        }
    }

    /// Logs the rules and bans that don't apply because they name a user as `USER` instead of `USER@TENANT`. Checks the
    /// users in the password files of tenants' listeners.
    fn warn_of_user_names_without_tenant(&self) {
        let now = self.router.now().wall;
        for (_, policy) in self.listeners.borrow().policies() {
            let tenancy = policy.tenancy();
            if let Some(tenant) = &tenancy.listener
                && tenancy.has_own_users
                && let Some((_, passwords)) = policy.password_file()
            {
                for user in passwords.file().users() {
                    self.admissions
                        .warn_if_rule_or_ban_omits_tenant(&policy, tenant, user, now);
                }
            }
        }
    }

    /// Returns a warning for a new rule or ban if `user` doesn't exist, but `USER@TENANT` does.
    pub fn short_name_warning(&self, user: &str) -> Option<String> {
        let policies = self.listeners.borrow().policies();
        let catalog = self.catalog.current();
        let exists = |name: &str| {
            catalog.has_user(name)
                || policies
                    .iter()
                    .any(|(_, policy)| policy.has_file_user(name))
        };
        if exists(user) {
            return None;
        }
        let running = self.config.running();
        let tenants = running.current.config.tenants.iter();
        let mut full_names = tenants.map(|tenant| format!("{user}@{}", tenant.name));
        let full_name = full_names.find(|name| exists(name))?;
        Some(format!(
            "{user:?} does not apply to the users of tenants. Use a full name, such as {full_name:?}."
        ))
    }

    /// Returns the tenants that have users or data, but are missing from the configuration.
    pub fn unconfigured_tenants(&self) -> BTreeSet<String> {
        let mut names = stored_tenants(&self.router, &self.feeds.feeds);
        names.extend(self.catalog.current().tenants().names);
        for tenant in &self.config.running().current.config.tenants {
            names.remove(&tenant.name);
        }
        names
    }

    /// Creates a problem of this node that links to the dashboard's settings.
    pub(crate) fn problem(&self, kind: AlarmKind, title: &str, text: impl Into<String>) -> Problem {
        Problem::new(kind, &self.name, title, text, &["settings"])
    }

    /// Returns whether clients should connect to other nodes, because this broker is stopping or an operator drained
    /// it.
    pub fn is_draining(&self) -> bool {
        self.is_stopping.get() || self.listeners.borrow().is_draining()
    }

    /// Returns why this node is not ready, so that clients should connect to other nodes; `None` if it is ready.
    pub fn unready_reason(&self) -> Option<&'static str> {
        // If no other node can accept clients, this one stays ready, so that clients can connect and empty queues.
        let other_nodes_capacity = self.other_nodes_capacity.get();
        let has_alternative = !other_nodes_capacity.is_last_resort;
        let pressure = self.router.memory_pressure();
        let is_short_of_memory = match pressure {
            MemoryPressure::Exhausted => has_alternative,
            // Above its memory limit, this node only reports itself unready if another node has memory left. That node
            // can then serve all clients: it accepts new sessions, and relays the clients whose session is here.
            MemoryPressure::Over => other_nodes_capacity.has_node_with_memory,
            _ => false,
        };
        if self.is_stopping.get() {
            Some("stopping")
        } else if self.listeners.borrow().is_draining() {
            Some("drained by an operator")
        } else if self.catalog.settings.is_outdated() && !self.config.running().at_start.is_failover
        {
            Some("the newest managed settings are not applied yet")
        } else if is_short_of_memory {
            Some(pressure.as_str())
        } else if has_alternative && self.storage.full_reason().is_some() {
            Some("the disk of data_dir is full")
        } else if has_alternative && self.disk.is_stalled() {
            Some("the disk of data_dir is stalled")
        } else if self.router.service_state(self.router.now().monotonic) == ServiceState::Paused {
            Some("paused until the lease is renewed")
        } else {
            self.cluster.not_ready_reason()
        }
    }
}
