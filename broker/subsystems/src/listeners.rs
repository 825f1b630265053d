//! Listeners of the broker, and how a reload changes them.
//!
//! Startup and each reload have two steps, so that a failure changes nothing. [`Listeners::stage`] checks all files and
//! binds the new sockets whose ports are free. [`Listeners::apply`] replaces the running listeners. If a new listener
//! needs the port of an old one, call [`Listeners::release_ports`] in between.

mod acceptor;
mod inherited;
mod logins;
mod managed;
mod open_listener;
mod retain_source;
mod review;
mod running;
mod session_terms;
mod staged;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::SystemTime;

use arc_swap::ArcSwap;
use dunlin_auth::{AccessPolicy, HashingPool, ManagedAccess};
use dunlin_config::{Config, ListenerConfig};
use dunlin_connection::{ListenerContext, PreAuthenticated, WillRules};
use dunlin_net::{AcceptedConnection, ListenAddress, ListenerSettings, QuicPort};
use tokio::task::JoinHandle;

use crate::plugins::Plugins;
use crate::wiring::{self, AccessFiles, AccessPaths, LoginState};
pub use acceptor::{AcceptLimits, AcceptorState, HandshakeLimiter};
pub use inherited::InheritedSockets;
use logins::AnonymousNotice;
use managed::ManagedPolicies;
pub use open_listener::OpenListener;
pub use review::ReviewCompletion;
use review::SessionReview;
use running::{BoundListener, RunningListener, SocketPlan};
use session_terms::SessionTerms;
use staged::{StagedListener, StagedListeners, match_listeners};

/// The listeners of the broker.
pub struct Listeners {
    shared: Arc<AcceptorState>,
    /// Open listeners, in the order of the configuration.
    running: Vec<RunningListener>,
    /// Listeners closed by a reload that still have connections.
    closed: Vec<RunningListener>,
    plugins: Plugins,
    logins: LoginState,
    managed: ManagedPolicies,
    /// Password and ACL files of the configuration in effect.
    files: AccessFiles,
    review: SessionReview,
    /// Whether the managed users are known to be current. Until then, a missing user may not have been deleted.
    has_current_users: bool,
    /// Last logged notice about clients without a user name.
    anonymous: Option<AnonymousNotice>,
    /// Number of configurations applied so far. Access decisions cached under an earlier configuration are invalid.
    generation: u32,
}

impl Listeners {
    /// Creates an empty set of listeners. `plugins` is used to load the plugins of later configurations.
    pub fn new(shared: Arc<AcceptorState>, plugins: Plugins) -> Self {
        Listeners {
            files: AccessFiles::default(),
            review: SessionReview::new(shared.router.clone()),
            shared,
            running: Vec::new(),
            closed: Vec::new(),
            plugins,
            logins: LoginState::default(),
            managed: ManagedPolicies::default(),
            has_current_users: false,
            anonymous: None,
            generation: 0,
        }
    }

    /// Returns the loaded plugins.
    pub fn plugins(&self) -> &Plugins {
        &self.plugins
    }

    /// Returns the number of configurations applied so far.
    pub fn generation(&self) -> u32 {
        self.generation
    }

    /// Describes the open listeners, in the order of the configuration.
    pub fn open_listeners(&self) -> Vec<OpenListener> {
        self.running
            .iter()
            .flat_map(RunningListener::describe)
            .collect()
    }

    /// Returns the number of connections of each listener, by its name.
    pub fn connection_counts(&self) -> BTreeMap<String, u32> {
        let mut connections = BTreeMap::new();
        for running in &self.running {
            *connections.entry(running.listener.label()).or_default() += running.connections();
        }
        connections
    }

    /// Returns the certificates of all listeners with TLS: the listener's name, the certificate file, and the expiry
    /// time.
    pub fn certificates(&self) -> Vec<(String, PathBuf, SystemTime)> {
        self.running
            .iter()
            .filter_map(RunningListener::certificate)
            .collect()
    }

    /// Returns the context of the listener with this name: the settings that its connections share.
    pub fn find_context(&self, name: &str) -> Option<Arc<ListenerContext>> {
        let mut contexts = self.running.iter().filter_map(RunningListener::context);
        contexts.find(|context| *context.name == *name)
    }

    /// Returns the names and access policies of the open listeners.
    pub fn policies(&self) -> Vec<(String, Arc<AccessPolicy>)> {
        let policy =
            |running: &RunningListener| Some((running.listener.label(), running.access()?));
        self.running.iter().filter_map(policy).collect()
    }

    /// Returns the pool that computes the password hashes of all logins.
    pub fn hashing_pool(&self) -> Arc<HashingPool> {
        self.logins.pool.clone()
    }

    /// Replaces the managed users and rules of all listeners, with the same effects on clients as a reload. Reads no
    /// files, so an invalid file cannot delay the deletion of a user.
    pub fn set_managed(&mut self, managed: &ManagedAccess, have_rules_changed: bool) {
        self.managed.replace(managed);
        let running = self.running.iter().filter_map(RunningListener::context);
        let mut contexts: Vec<_> = running.collect();
        if self.generation == 0 {
            // The listeners of a starting broker are only staged, but its restored sessions use their rules already.
            contexts = self.managed.contexts();
            contexts.dedup_by_key(|context| context.key.clone());
        }
        self.review.request(SessionTerms {
            listeners: Some(contexts).filter(|contexts| !contexts.is_empty()),
            policies: self.connection_policies(),
        });
        if have_rules_changed {
            self.withhold_unauthorized();
        }
    }

    /// Applies the users to the restored sessions, which may belong to users that were deleted while the broker was
    /// stopped. Call it at startup, once the managed users are current.
    pub fn review_restored_logins(&mut self) {
        self.has_current_users = true;
        self.review.request(SessionTerms {
            listeners: None,
            policies: self.connection_policies(),
        });
    }

    /// Returns the users that `files` no longer have, compared to the password files in effect.
    pub fn deleted_users(&self, files: &AccessFiles) -> BTreeSet<String> {
        files.deleted_users(&self.files)
    }

    /// Returns a value that tells when all changes of users and access rules so far have reached all sessions.
    pub fn review_completion(&self) -> ReviewCompletion {
        self.review.completion()
    }

    /// Reads the password and ACL files of a new configuration on another thread.
    pub fn read_files(
        &self,
        config: &Config,
    ) -> impl Future<Output = Result<AccessFiles, String>> + use<> {
        // A running listener that the configuration removes stays as a closed one.
        let closed: Vec<_> = self
            .running
            .iter()
            .chain(&self.closed)
            .map(|it| &it.listener)
            .collect();
        self.files.clone().reload(AccessPaths::new(config, &closed))
    }

    /// Whether any listener lets clients authenticate, or requires it.
    pub fn has_logins(&self) -> bool {
        let mut rules = self.running.iter().filter_map(RunningListener::access);
        rules.any(|rules| wiring::has_logins(&rules))
    }

    /// Logs which clients may connect without a user name, if that has changed since the last call.
    pub fn log_anonymous(&mut self, config: &Config) {
        let anonymous = AnonymousNotice::of(&self.running, config);
        if anonymous != self.anonymous {
            self.anonymous = anonymous;
            anonymous.inspect(AnonymousNotice::log);
        }
    }

    /// Accepts a client that another node has authenticated and forwarded. The listener with the same name or position
    /// in the configuration serves the client.
    ///
    /// # Errors
    /// This node has no such listener, or the listener's limits are reached.
    pub fn accept_forwarded(
        &self,
        accepted: AcceptedConnection,
        pre_authenticated: PreAuthenticated,
    ) -> Result<(), String> {
        let key = &pre_authenticated.listener;
        let mut running = self.running.iter();
        let running = running
            .find(|running| running.has_key(key))
            .ok_or_else(|| {
                format!(
                    "no listener {key} on this node; configure the same [[listeners]] entries on all nodes"
                )
            })?;
        running.accept_forwarded(accepted, pre_authenticated, &self.shared)
    }

    /// Checks the listeners of a new configuration, and binds new sockets unless a running listener uses their port.
    /// Reads certificates again, even if the configuration is unchanged. The running listeners are not affected. At
    /// startup, also starts to give restored sessions their read permissions: see
    /// [`review_completion`](Listeners::review_completion).
    ///
    /// # Errors
    /// A file is invalid, or a socket cannot be bound.
    pub fn stage(
        &self,
        config: &Config,
        plugins: &Plugins,
        files: &AccessFiles,
    ) -> Result<StagedListeners, String> {
        let before: Vec<_> = self.running.iter().map(|one| &one.listener).collect();
        let kept = match_listeners(&before, &config.listeners);
        let ends = |index: &usize| !kept.contains(&Some(*index));
        let ending: Vec<_> = (0..before.len()).filter(ends).collect();
        let stage = |(listener, kept): (&ListenerConfig, &Option<usize>)| {
            let socket_plans = self.socket_plans(config, plugins, files, listener)?;
            if let Some(index) = *kept {
                return Ok(StagedListener::Keep(index, listener.clone(), socket_plans));
            }
            let is_taken = |index: &usize| self.running[*index].has_port_of(listener);
            if ending.iter().any(is_taken) {
                return Ok(StagedListener::Deferred(listener.clone(), socket_plans));
            }
            BoundListener::bind(listener, socket_plans, &self.shared.inherited)
                .map(StagedListener::Bound)
        };
        let next = config.listeners.iter().zip(&kept).map(stage);
        let staged = StagedListeners {
            next: next.collect::<Result<_, String>>()?,
            limits: AcceptLimits::from_config(config),
        };
        if self.generation == 0 {
            self.review.request(SessionTerms {
                listeners: Some(staged.contexts()),
                ..SessionTerms::default()
            });
        }
        Ok(staged)
    }

    /// Closes the running listeners whose ports the new configuration in `staged` needs for other listeners. Wait for
    /// the returned tasks, then call [`apply`](Listeners::apply).
    pub fn release_ports(&mut self, staged: &StagedListeners) -> Vec<JoinHandle<()>> {
        let must_close = |index: &usize| staged.must_release_port(*index, &self.running[*index]);
        let close: Vec<_> = (0..self.running.len()).filter(must_close).collect();
        let close = close.into_iter();
        close
            .flat_map(|index| self.running[index].release_port())
            .collect()
    }

    /// Replaces the running listeners by those of a new configuration. If a reload has changed users or access rules,
    /// starts to apply them to all sessions: see [`review_completion`](Listeners::review_completion).
    ///
    /// # Errors
    /// A listener could not be bound to a released port. The previous listeners are then reopened, if possible.
    pub fn apply(
        &mut self,
        config: &Config,
        staged: StagedListeners,
        plugins: Plugins,
        files: AccessFiles,
    ) -> Result<(), String> {
        let contexts = staged.contexts();
        self.closed.retain(|closed| closed.connections() > 0);
        let needs_review = self.generation > 0 && !self.keeps_access(&staged);
        let opened = self.replace_running(staged)?;
        (self.plugins, self.files) = (plugins, files);
        self.update_closed(config);
        self.shared.router.set_will_access(Arc::new(WillRules {
            listeners: contexts.clone(),
            is_clustered: self.shared.router.cluster().is_some(),
            admissions: self.shared.admissions.clone(),
        }));
        if needs_review {
            self.review.request(SessionTerms {
                listeners: Some(contexts),
                policies: self.connection_policies(),
            });
        }
        self.withhold_unauthorized();
        opened.iter().for_each(OpenListener::log);
        let is_used =
            |address: &ListenAddress| self.running.iter().any(|it| it.has_address(address));
        self.shared.inherited.warn_unused(is_used);
        Ok(())
    }

    /// Applies the access rules and limits of a new configuration to connections whose listener was closed. Keeps the
    /// old ones if the new rules are invalid or contain fewer checks.
    fn update_closed(&mut self, config: &Config) {
        self.closed.retain(|closed| closed.connections() > 0);
        for closed in &mut self.closed {
            let listener = &closed.listener;
            let (plugins, logins) = (&self.plugins, &self.logins);
            let access = wiring::load_access_policy(
                config,
                listener,
                plugins,
                &self.files,
                logins,
                self.generation,
            );
            let access = access.map(|access| access.with_managed(&self.managed.managed));
            let before = closed.access();
            // The new configuration may have fewer rules and plugins for the closed listener. Its clients must not get
            // more rights that way, so keep the old rules.
            let is_less = |access: &AccessPolicy| {
                before.is_some_and(|before| access.has_fewer_checks_than(&before))
            };
            let access = match access {
                Ok(access) if is_less(&access) => {
                    Err("the new configuration has fewer rules for them".into())
                }
                access => access,
            };
            match access {
                Ok(access) => {
                    closed.update_rules(access, wiring::connection_limits(config, listener))
                }
                Err(error) => tracing::warn!(
                    listener = listener.label(),
                    error,
                    "cannot apply new access rules to clients of a closed listener, keeping the old ones; \
                     disconnect these clients or fix the configuration"
                ),
            }
        }
    }

    /// Returns whether a new configuration has the same listeners, users and access rules as the current one.
    fn keeps_access(&self, staged: &StagedListeners) -> bool {
        let is_same = |(running, next): (&RunningListener, &Arc<ListenerContext>)| {
            running.context().is_some_and(|current| {
                (&current.name, &current.key) == (&next.name, &next.key)
                    && next.access.load().is_equivalent(&current.access.load())
            })
        };
        let is_kept = |(index, next): (usize, &StagedListener)| matches!(next, StagedListener::Keep(its, ..) if *its == index);
        self.closed.is_empty()
            && self.running.len() == staged.next.len()
            && staged.next.iter().enumerate().all(is_kept)
            && self.running.iter().zip(&staged.contexts()).all(is_same)
    }

    /// Returns the access policies of all connections, each with the listener name that its connections have.
    fn connection_policies(&self) -> Vec<(Arc<str>, Arc<AccessPolicy>)> {
        if !self.has_current_users {
            return Vec::new();
        }
        if self.generation == 0 {
            let staged = self.managed.contexts().into_iter();
            return staged
                .map(|it| (it.name.clone(), it.access.load_full()))
                .collect();
        }
        let listeners = self.running.iter().chain(&self.closed);
        listeners.flat_map(RunningListener::rules).collect()
    }

    fn withhold_unauthorized(&self) {
        let policies = self.running.iter().filter_map(RunningListener::access);
        self.shared
            .router
            .withhold_retained(retain_source::check(policies));
    }

    /// Whether this node is being drained and refuses new clients.
    pub fn is_draining(&self) -> bool {
        self.shared.is_draining.load(Relaxed)
    }

    /// Starts or stops refusing new clients. Clients that other nodes forward are still accepted.
    pub fn set_draining(&self, is_draining: bool) {
        self.shared.is_draining.store(is_draining, Relaxed);
    }

    /// Closes all listening sockets. Existing connections are kept, and clients that other nodes forward are still
    /// accepted.
    pub fn close_all(&mut self) {
        for running in &mut self.running {
            running.close();
        }
    }

    /// Returns the UDP sockets of all QUIC listeners, including closed ones that may still have connections.
    pub fn quic_ports(&self) -> Vec<QuicPort> {
        let listeners = self.running.iter().chain(&self.closed);
        listeners.flat_map(RunningListener::quic_ports).collect()
    }

    /// Replaces the running listeners by those of a new configuration, and returns the listeners that were opened.
    fn replace_running(
        &mut self,
        mut staged: StagedListeners,
    ) -> Result<Vec<OpenListener>, String> {
        if let Err(error) = staged.bind_deferred(&self.shared.inherited) {
            return Err(self.restore_released(&staged, error));
        }
        debug_assert!(
            !staged.is_waiting_for_ports(),
            "all listeners are bound before they replace the running ones"
        );
        let mut opened = Vec::new();
        let mut before: Vec<_> = self.running.drain(..).map(Some).collect();
        for next in staged.next {
            match next {
                StagedListener::Keep(index, listener, socket_plans) => {
                    if let Some(mut running) = before[index].take() {
                        running.reconfigure(&listener, socket_plans);
                        self.running.push(running);
                    }
                }
                StagedListener::Bound(bound) => {
                    let running = RunningListener::start(bound, &self.shared);
                    opened.extend(running.describe());
                    self.running.push(running);
                }
                StagedListener::Deferred(..) => {}
            }
        }
        for mut closed in before.into_iter().flatten() {
            closed.close();
            tracing::info!(listener = closed.listener.label(), "listener closed");
            self.closed.push(closed);
        }
        self.shared.set_limits(staged.limits);
        self.generation += 1;
        Ok(opened)
    }

    /// Reopens the listeners that [`release_ports`](Listeners::release_ports) has closed. Returns `error`, extended by
    /// the reason if a listener can't be reopened.
    fn restore_released(&mut self, staged: &StagedListeners, mut error: String) -> String {
        for (index, running) in self.running.iter_mut().enumerate() {
            if staged.must_release_port(index, running)
                && let Err(lost) = running.reopen(&self.shared)
            {
                error +=
                    &format!("; cannot reopen the previous listener: {lost}; restart the broker");
            }
        }
        error
    }

    fn socket_plans(
        &self,
        config: &Config,
        plugins: &Plugins,
        files: &AccessFiles,
        listener: &ListenerConfig,
    ) -> Result<Vec<SocketPlan>, String> {
        let plan = |settings: ListenerSettings| {
            let context = self.context(config, plugins, files, listener, &settings)?;
            Ok((settings, context))
        };
        let sockets = wiring::socket_settings(config, listener)?;
        sockets.into_iter().map(plan).collect()
    }

    fn context(
        &self,
        config: &Config,
        plugins: &Plugins,
        files: &AccessFiles,
        listener: &ListenerConfig,
        settings: &ListenerSettings,
    ) -> Result<Arc<ListenerContext>, String> {
        let transport = wiring::load_transport(listener, settings)?;
        let (logins, generation) = (&self.logins, self.generation + 1);
        let access =
            wiring::load_access_policy(config, listener, plugins, files, logins, generation)?;
        let access = access.with_managed(&self.managed.managed);
        let context = Arc::new(ListenerContext {
            name: listener.label().into(),
            key: key(config, listener),
            transport,
            options: ArcSwap::from_pointee(wiring::server_options(config, listener)),
            access: ArcSwap::from_pointee(access),
            limits: ArcSwap::from_pointee(wiring::connection_limits(config, listener)),
        });
        self.managed.register(&context);
        Ok(context)
    }
}

fn key(config: &Config, listener: &ListenerConfig) -> Arc<str> {
    let is_it = |other: &ListenerConfig| std::ptr::eq(other, listener);
    match listener.name.as_str() {
        "" => format!("#{}", config.listeners.iter().position(is_it).unwrap_or(0)).into(),
        name => name.into(),
    }
}
