//! Startup of the broker, during which the admin server already answers health checks.

use std::cell::{Cell, OnceCell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};

use dunlin_cluster_runtime::{Cluster, CopierRequests, StartupWaitReason, WaitAnswer, WaitRequest};
use dunlin_config::{AdminToken, Config};
use dunlin_data_dir::storage::RestoreProgress;
use dunlin_process::{local_token, node_identity};
use dunlin_router::Router;
use hyper::{HeaderMap, Method};
use tokio::task::spawn_local;

use super::health;
use super::probes::{Health, Probes};
use super::waiting_tokens::WaitingTokens;
use crate::clients::bans;
use crate::context::tokens::created_admin_token;
use crate::context::{Admin, AdminTls, open_metrics};
use crate::http::budget::Budget;
use crate::http::credentials::Credentials;
use crate::http::guard;
use crate::http::reply::Reply;
use crate::metrics::exposition;
use crate::operations::backup_schedule;
use crate::overview::{alarm_checks, sampling};
use crate::{audit, exchange, settings};

/// State of the broker's startup. The admin server uses it to answer requests until the broker is ready.
pub struct Startup {
    /// Progress of reading the store.
    pub progress: Arc<RestoreProgress>,
    /// Name of this node.
    name: String,
    stage: RefCell<StartupStage>,
    /// Source of the cluster's metrics, once this process has joined the cluster.
    member: OnceCell<(Cluster, Arc<Router>)>,
    /// Requests to the child process that acts as the cluster member while this node's store is restored from a
    /// replica.
    pub store_copier_requests: CopierRequests,
    /// Tokens that are valid for metrics during the startup.
    tokens: Credentials,
    /// Whether callers on this machine may read metrics without a token during the startup.
    has_open_metrics: bool,
    waiting_tokens: RefCell<WaitingTokens>,
    /// The admin address, once the server listens on it.
    pub(super) address: Cell<Option<SocketAddr>>,
    /// TLS configuration of the admin address.
    pub tls: AdminTls,
    pub(super) probes: Arc<Probes>,
    /// Budget that tells how many connections may wait to be served, once the broker has started.
    pub(super) budget: Arc<OnceLock<Arc<Budget>>>,
    admin: OnceCell<Rc<Admin>>,
}

/// Current activity of a starting broker.
pub enum StartupStage {
    ReadingStore,
    /// Joining a cluster, or opening the metadata log.
    Connecting,
    /// Loading plugins, users and access rules, and starting bridges.
    Configuring,
    Waiting(StartupWaitReason),
}

impl Startup {
    /// Creates the state of a broker that has just been started with this configuration.
    pub fn new(config: &Config) -> Self {
        let mut tokens = config.admin.all_tokens();
        // A configured admin token replaces the created one.
        if !tokens.iter().any(AdminToken::has_full_access) {
            let saved = local_token::read_saved_admin_token(&config.data_dir);
            tokens.push(created_admin_token(saved));
        }
        Startup {
            progress: Arc::default(),
            name: node_identity::node_name(config),
            stage: RefCell::new(StartupStage::ReadingStore),
            member: OnceCell::new(),
            store_copier_requests: CopierRequests::default(),
            // Without tenants, the tokens that are limited to one are refused.
            tokens: Credentials::new(tokens, [].into()),
            has_open_metrics: open_metrics::is_open_during_start(config),
            waiting_tokens: RefCell::new(WaitingTokens::new(config)),
            address: Cell::default(),
            tls: AdminTls::default(),
            probes: Arc::default(),
            budget: Arc::default(),
            admin: OnceCell::new(),
        }
    }

    /// Sets the activity that health checks and other requests report.
    pub fn set_stage(&self, stage: StartupStage) {
        self.stage.replace(stage);
        let mut tokens = self.waiting_tokens.borrow_mut();
        match self.address.get() {
            Some(address) if self.awaits_copy() => tokens.create_local_admin_token(address),
            _ => tokens.release_local_admin_token(),
        }
    }

    /// Sets the source of the cluster's metrics.
    pub fn set_cluster(&self, cluster: &Cluster, router: &Arc<Router>) {
        self.member
            .get_or_init(|| (cluster.clone(), router.clone()));
    }

    /// Marks the broker as started, and accepts MQTT on the admin address. Starts to sample statistics for the
    /// dashboard, to check for alarms, to make backups, and to synchronize history and the audit trail with other nodes. Must be called once.
    pub fn finish(&self, admin: Rc<Admin>) {
        spawn_local(bans::run(admin.clone()));
        spawn_local(audit::run(admin.clone()));
        spawn_local(sampling::run(admin.clone()));
        spawn_local(exchange::history::run(admin.clone()));
        spawn_local(alarm_checks::run(admin.clone()));
        spawn_local(backup_schedule::run(admin.clone()));
        spawn_local(settings::tokens::run(admin.clone()));
        let budget = &admin.waiting_requests.budget;
        self.budget.get_or_init(|| budget.clone());
        let is_first = self.admin.set(admin).is_ok();
        debug_assert!(is_first, "the broker starts only once");
        self.probes.update(self.health());
    }

    /// Runs all health checks.
    pub(super) fn health(&self) -> Health {
        health::check(self.admin().map(Rc::as_ref))
    }

    /// Returns the running broker, or a message with the progress of its startup.
    pub(crate) fn admin(&self) -> Result<&Rc<Admin>, String> {
        self.admin.get().ok_or_else(|| match &*self.stage.borrow() {
            StartupStage::ReadingStore => {
                format!("starting: {} % of data_dir read", self.progress.percent())
            }
            StartupStage::Connecting => {
                "starting: connecting to the cluster; the log shows failed attempts".into()
            }
            StartupStage::Configuring => {
                "starting: loading plugins, access rules and bridges".into()
            }
            StartupStage::Waiting(wait) => format!("starting: {}", wait.text),
        })
    }

    pub(super) fn tokens_accepted_during_startup(&self) -> Credentials {
        Credentials::new(self.waiting_tokens.borrow().accepted(), [].into())
    }

    /// Returns whether this node may be unable to start until another node with a copy of a store returns, or is removed.
    pub(super) fn awaits_copy(&self) -> bool {
        matches!(&*self.stage.borrow(), StartupStage::Waiting(wait) if wait.awaits_copy)
    }

    /// Passes a request to the process that currently acts as the cluster member: this process, or its child that
    /// restores the store. Returns `None` if neither does.
    pub(super) async fn ask_member(&self, request: WaitRequest) -> Option<WaitAnswer> {
        let Some((cluster, _)) = self.member.get() else {
            return self.store_copier_requests.ask(request).await;
        };
        let status = cluster.status().await;
        Some(
            request
                .answer(status, async |command| cluster.command(command).await)
                .await,
        )
    }

    /// Returns the metrics of a starting node that waits for its cluster, if the request may read them. In all other
    /// stages of the startup, returns `None`, so that the scrape fails: no other node may know that this one is stuck.
    pub async fn metrics(&self, headers: &HeaderMap) -> Option<Reply> {
        let has_leader = match &*self.stage.borrow() {
            StartupStage::Waiting(wait) => wait.has_leader,
            _ => return None,
        };
        let may_read = self.has_open_metrics && guard::is_local(headers)
            || guard::check(&Method::GET, headers, &self.tokens)
                .is_ok_and(|caller| caller.may_read_metrics());
        if !may_read {
            return None;
        }
        let member = self.member.get();
        let member = member.map(|(cluster, router)| (cluster, &**router));
        Some(exposition::handle_during_startup(&self.name, member, has_leader).await)
    }
}
