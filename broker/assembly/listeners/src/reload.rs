//! Applies a configuration to the listeners.
//!
//! Startup and each reload have two steps, so that a failure changes nothing. [`Listeners::prepare_listeners`] checks all files and
//! binds the new sockets whose ports are free. [`Listeners::apply`] replaces the running listeners. If a new listener
//! needs the port of an old one, call [`Listeners::release_ports`] in between.

use std::sync::Arc;

use arc_swap::ArcSwap;
use dunlin_auth::AccessPolicy;
use dunlin_config::{Config, ListenerConfig, wiring};
use dunlin_connection::{
    ConnectEventNodeAndPort, ConnectionLimits, EventFilters, ListenerContext, WillRules,
};
use dunlin_net::{ListenAddress, RevocationLists};
use dunlin_plugin_loader::plugins::Plugins;
use dunlin_process::node_identity::node_name;
use dunlin_reconciler::SessionTerms;
use dunlin_router::Presence;
use tokio::task::JoinHandle;

use crate::Listeners;
use crate::acceptor::AcceptLimits;
use crate::access::load_access_policy;
use crate::access_files::AccessFiles;
use crate::access_files::AccessPaths;
use crate::error::ListenerError;
use crate::open_listener::OpenListener;
use crate::running::{BoundListener, RunningListener, SocketPlan};
use crate::sockets::load_transport;
use crate::sockets::socket_settings;
use crate::staged::{StagedListener, StagedListeners, match_listeners};

impl Listeners {
    /// Reads the password and ACL files of a new configuration on another thread.
    pub fn read_files(
        &self,
        config: &Config,
    ) -> impl Future<Output = Result<AccessFiles, ListenerError>> + use<> {
        // Include the running listeners: one that the new configuration removes is kept as a closed listener.
        let closed: Vec<_> = self
            .running
            .iter()
            .chain(&self.closed)
            .map(|it| &it.listener)
            .collect();
        self.files.clone().reload(AccessPaths::new(config, &closed))
    }

    /// Checks the listeners of a new configuration, and binds new sockets unless a running listener uses their port.
    /// Reads certificates again, even if the configuration is unchanged. The running listeners are not affected. At
    /// startup, also starts to give restored sessions their read permissions: see
    /// [`access_change_completion`](Listeners::access_change_completion).
    ///
    /// # Errors
    /// A file is invalid, or a socket cannot be bound.
    pub fn prepare_listeners(
        &self,
        config: &Config,
        plugins: &Plugins,
        files: &AccessFiles,
    ) -> Result<StagedListeners, ListenerError> {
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
            BoundListener::bind(listener, socket_plans, &self.shared).map(StagedListener::Bound)
        };
        let next = config.listeners.iter().zip(&kept).map(stage);
        let staged = StagedListeners {
            next: next.collect::<Result<_, ListenerError>>()?,
            limits: AcceptLimits::from_config(config),
        };
        if self.generation == 0 {
            Presence(&self.shared.router).set_enabled(config.presence.enabled);
            Presence(&self.shared.router).set_lifetime(config.presence.lifetime);
            let event_filters = EventFilters::new(&self.shared.router, &staged.contexts());
            Presence(&self.shared.router).set_rules(Arc::new(event_filters));
            self.review.apply_to_all_sessions(SessionTerms {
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
    /// starts to apply them to all sessions: see [`access_change_completion`](Listeners::access_change_completion).
    ///
    /// # Errors
    /// A listener could not be bound to a released port. The previous listeners are then reopened, if possible.
    pub fn apply(
        &mut self,
        config: &Config,
        staged: StagedListeners,
        mut plugins: Plugins,
        files: AccessFiles,
    ) -> Result<(), ListenerError> {
        let contexts = staged.contexts();
        self.closed.retain(|closed| closed.connections() > 0);
        let needs_review = self.generation > 0 && !self.has_same_access(&staged);
        let opened = self.replace_running(staged)?;
        plugins.keep_counts_of(&self.plugins);
        (self.plugins, self.files) = (plugins, files);
        self.update_revocation_lists();
        Presence(&self.shared.router).set_enabled(config.presence.enabled);
        Presence(&self.shared.router).set_lifetime(config.presence.lifetime);
        self.enforce_access(config, contexts, needs_review);
        opened.iter().for_each(OpenListener::log);
        let is_used =
            |address: &ListenAddress| self.running.iter().any(|it| it.has_address(address));
        self.shared.inherited.warn_unused(is_used);
        Ok(())
    }

    /// Replaces the plugins in the access policies of all listeners, and reads no files. `config` must be in effect.
    ///
    /// # Errors
    /// A policy cannot be built. Nothing has changed then.
    pub fn replace_plugins(
        &mut self,
        config: &Config,
        mut plugins: Plugins,
    ) -> Result<(), ListenerError> {
        let generation = self.generation + 1;
        let mut policies = Vec::new();
        for RunningListener { listener, .. } in &self.running {
            let access = load_access_policy(
                config,
                listener,
                &plugins,
                &self.files,
                &self.logins,
                generation,
            )?;
            policies.push(access.with_managed(&self.managed.managed));
        }
        self.closed.retain(|closed| closed.connections() > 0);
        let mut needs_review = !self.closed.is_empty();
        let mut contexts = Vec::new();
        for (running, access) in self.running.iter_mut().zip(policies) {
            let Some(context) = running.context() else {
                continue;
            };
            if !access.is_equivalent(&context.access.load()) {
                needs_review = true;
            }
            let limits = ConnectionLimits::clone(&context.limits.load());
            running.update_rules(access, limits);
            contexts.push(context);
        }
        plugins.keep_counts_of(&self.plugins);
        self.plugins = plugins;
        self.generation = generation;
        self.enforce_access(config, contexts, needs_review);
        Ok(())
    }

    /// Applies the policies of the running listeners, whose `contexts` are given, to everything except their own connections.
    fn enforce_access(
        &mut self,
        config: &Config,
        contexts: Vec<Arc<ListenerContext>>,
        needs_review: bool,
    ) {
        self.update_access_of_removed_listeners(config);
        let event_filters = EventFilters::new(&self.shared.router, &contexts);
        if !event_filters.is_empty() && !config.presence.enabled {
            tracing::warn!(
                "filter plugins that handle client events (connects and disconnects) have no effect, because these \
                 events are disabled: set `presence.enabled = true`"
            );
        }
        Presence(&self.shared.router).set_rules(Arc::new(event_filters));
        self.shared.router.set_will_access(Arc::new(WillRules {
            listeners: contexts.clone(),
            is_clustered: self.shared.router.cluster().is_some(),
            admissions: self.shared.admissions.clone(),
        }));
        if needs_review {
            self.review.apply_to_all_sessions(SessionTerms {
                listeners: Some(contexts),
                policies: self.connection_policies(),
                revocation_lists: self.connection_revocation_lists(),
                ..SessionTerms::default()
            });
        }
        self.hide_retained_of_unauthorized_publishers();
    }

    /// Applies the access rules and limits of a new configuration to clients that are still connected through a
    /// listener that a reload has removed. They keep the old policy if the new one is invalid, or has fewer authorizers
    /// (such as ACL files and plugins) or fewer publish filters.
    fn update_access_of_removed_listeners(&mut self, config: &Config) {
        self.closed.retain(|closed| closed.connections() > 0);
        for closed in &mut self.closed {
            let listener = &closed.listener;
            let (plugins, logins) = (&self.plugins, &self.logins);
            let access = load_access_policy(
                config,
                listener,
                plugins,
                &self.files,
                logins,
                self.generation,
            );
            let access = access.map(|access| access.with_managed(&self.managed.managed));
            let before = closed.access();
            // Clients stay connected when a reload removes their listener. The same reload may also remove the ACL file
            // or the plugins of that listener. The clients must not gain rights that way, so they keep the old policy.
            let is_less = |access: &AccessPolicy| {
                before.is_some_and(|before| access.has_fewer_checks_than(&before))
            };
            let access = match access {
                Ok(access) if is_less(&access) => {
                    Err("the new configuration has fewer rules for them".into())
                }
                access => access.map_err(|error| error.to_string()),
            };
            match access {
                Ok(access) => {
                    closed.update_rules(access, wiring::connection_limits(config, listener))
                }
                Err(error) => tracing::warn!(
                    listener = listener.label(),
                    error,
                    "cannot apply new access rules to clients that are still connected through a listener that was \
                     removed from the configuration, keeping the old ones; disconnect these clients, or restore the \
                     ACL files and plugins that the listener used"
                ),
            }
        }
    }

    /// Passes the new revocation lists to connections from earlier configurations, including those that are still in
    /// their handshake. A removed listener has no `tls.crl` any more, so its clients get the lists of all listeners.
    fn update_revocation_lists(&self) {
        let mut all = RevocationLists::default();
        for running in &self.running {
            if let Some(context) = running.context() {
                let lists = context.revocation_lists();
                running.set_revocation_lists(&lists);
                all.add(&lists);
            }
        }
        let all = Arc::new(all);
        for closed in &self.closed {
            closed.set_revocation_lists(&all);
        }
    }

    /// Returns the revocation lists of all connections, each with the name of its listener. Empty if there are none.
    fn connection_revocation_lists(&self) -> Vec<(Arc<str>, Arc<RevocationLists>)> {
        let listeners = self.running.iter().chain(&self.closed);
        let all: Vec<_> = listeners
            .flat_map(RunningListener::contexts)
            .map(|context| (context.name.clone(), context.revocation_lists()))
            .collect();
        if all.iter().all(|(_, lists)| lists.is_empty()) {
            return Vec::new();
        }
        all
    }

    /// Returns whether a new configuration has the same listeners, users, access rules and revocation lists as the
    /// current one.
    fn has_same_access(&self, staged: &StagedListeners) -> bool {
        let is_same = |(running, next): (&RunningListener, &Arc<ListenerContext>)| {
            running.context().is_some_and(|current| {
                (&current.name, &current.key) == (&next.name, &next.key)
                    && next.access.load().is_equivalent(&current.access.load())
                    && next.revocation_lists() == current.revocation_lists()
            })
        };
        let is_kept = |(index, next): (usize, &StagedListener)| matches!(next, StagedListener::Keep(its, ..) if *its == index);
        self.closed.is_empty()
            && self.running.len() == staged.next.len()
            && staged.next.iter().enumerate().all(is_kept)
            && self.running.iter().zip(&staged.contexts()).all(is_same)
    }

    /// Replaces the running listeners by those of a new configuration, and returns the listeners that were opened.
    fn replace_running(
        &mut self,
        mut staged: StagedListeners,
    ) -> Result<Vec<OpenListener>, ListenerError> {
        if let Err(error) = staged.bind_deferred(&self.shared) {
            return Err(self.reopen_previous_listeners(&staged, error));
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
    fn reopen_previous_listeners(
        &mut self,
        staged: &StagedListeners,
        mut error: ListenerError,
    ) -> ListenerError {
        for (index, running) in self.running.iter_mut().enumerate() {
            if staged.must_release_port(index, running)
                && let Err(lost) = running.reopen(&self.shared)
            {
                error = ListenerError::Reopen(error.into(), lost.into());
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
    ) -> Result<Vec<SocketPlan>, ListenerError> {
        let mut plans = Vec::new();
        for settings in socket_settings(config, listener)? {
            let transport = load_transport(listener, &settings)?;
            let (logins, generation) = (&self.logins, self.generation + 1);
            let access = load_access_policy(config, listener, plugins, files, logins, generation)?;
            let access = access.with_managed(&self.managed.managed);
            let context = Arc::new(ListenerContext {
                name: listener.label().into(),
                key: listener_key(config, listener),
                transport,
                options: ArcSwap::from_pointee(wiring::server_options(config, listener)),
                access: ArcSwap::from_pointee(access),
                limits: ArcSwap::from_pointee(ConnectionLimits {
                    presence: config.presence.enabled.then(|| ConnectEventNodeAndPort {
                        node: node_name(config),
                        port: listener.address.port(),
                    }),
                    ..wiring::connection_limits(config, listener)
                }),
            });
            self.managed.register(&context);
            plans.push((settings, context));
        }
        Ok(plans)
    }
}

fn listener_key(config: &Config, listener: &ListenerConfig) -> Arc<str> {
    let is_it = |other: &ListenerConfig| std::ptr::eq(other, listener);
    match listener.name.as_str() {
        "" => format!("#{}", config.listeners.iter().position(is_it).unwrap_or(0)).into(),
        name => name.into(),
    }
}
