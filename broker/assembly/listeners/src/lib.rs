//! The listeners of a running broker, with their certificates, password files and access rules.
//!
//! ```text
//!  reload  staged                opens listeners, and replaces them without closing connections
//!  running  acceptor  inherited  accepts connections, also on sockets of the service manager
//!  access  access_files          builds the access policy of each listener
//!  sockets  admin_tls            loads the settings of sockets and TLS
//! ```
//!
//! An accepted connection belongs to `dunlin-connection`. Start reading at [`Listeners`].
#![forbid(unsafe_code)]

mod acceptor;
mod access;
mod access_files;
mod admin_tls;
mod error;
mod inherited;
mod logins;
mod open_listener;
mod reload;
mod retain_source;
mod running;
mod sockets;
mod staged;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use access::LoginState;
use dunlin_auth::{AccessPolicy, HashingPool, ManagedAccess};
use dunlin_catalog::{Kind, Kinds};
use dunlin_config::Config;
use dunlin_connection::{ListenerContext, PreAuthenticated};
use dunlin_net::{AcceptedConnection, QuicPort, Validity};
use dunlin_plugin_loader::plugins::Plugins;
use dunlin_reconciler::{ManagedPolicies, ReviewCompletion, SessionReview, SessionTerms};
use dunlin_topic::tenant;

pub use acceptor::{AcceptError, AcceptLimits, AcceptorState, HandshakeLimiter};
pub use access::{check_listeners, configured_tenants, listeners_with_acl_file};
pub use access_files::{AccessFiles, AccessPaths};
pub use admin_tls::{AdminTlsError, load_admin_tls};
pub use error::ListenerError;
pub use inherited::InheritedSockets;
use logins::AnonymousNotice;
pub use open_listener::OpenListener;
use running::RunningListener;
pub use staged::StagedListeners;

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

    /// Returns the password and ACL files that are in effect.
    pub fn files(&self) -> &AccessFiles {
        &self.files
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

    /// Returns the certificates of all listeners with TLS: the listener's name, the certificate file, and the dates
    /// of its chain.
    pub fn certificates(&self) -> Vec<(String, PathBuf, Vec<Validity>)> {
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

    /// Applies the read permissions of the open listeners to a session that comes from another node.
    pub fn apply_read_permissions(
        &self,
        router: &dunlin_router::Router,
        session: &dunlin_router::Session,
    ) {
        let contexts: Vec<_> = self
            .running
            .iter()
            .filter_map(RunningListener::context)
            .collect();
        dunlin_connection::apply_read_permissions(router, session, &contexts);
        self.review.note_arrival(session);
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
    pub fn set_managed(&mut self, managed: &ManagedAccess, changed: &Kinds) {
        self.managed.replace(managed);
        let running = self.running.iter().filter_map(RunningListener::context);
        let mut contexts: Vec<_> = running.collect();
        if self.generation == 0 {
            // The listeners of a starting broker are only staged, but its restored sessions use their rules already.
            contexts = self.managed.contexts();
            contexts.dedup_by_key(|context| context.key.clone());
        }
        let terms = SessionTerms {
            listeners: Some(contexts).filter(|contexts| !contexts.is_empty()),
            policies: self.connection_policies(),
            ..SessionTerms::default()
        };
        self.review.apply_change(terms, changed);
        if changed.contains(Kind::Rule) {
            self.hide_retained_of_unauthorized_publishers();
        }
    }

    /// Checks the restored sessions against the current users, because a session's user may have been deleted while the
    /// broker was stopped. Call it at startup, once the managed users are current.
    pub fn review_restored_logins(&mut self) {
        self.has_current_users = true;
        self.review.apply_to_all_sessions(SessionTerms {
            listeners: None,
            policies: self.connection_policies(),
            ..SessionTerms::default()
        });
    }

    /// Returns the full names of the users that are in the password files in effect, but no longer in `files`.
    pub fn deleted_users(&self, files: &AccessFiles) -> BTreeSet<String> {
        let mut deleted = BTreeSet::new();
        let listeners = self.running.iter().chain(&self.closed);
        for policy in listeners.filter_map(RunningListener::access) {
            let Some((path, _)) = policy.password_file() else {
                continue;
            };
            for user in files.deleted_users(&self.files, path) {
                deleted.insert(policy.tenancy().name_of_file_user(&user).into_owned());
            }
        }
        deleted
    }

    /// Returns the [full name](dunlin_auth::Tenancy::full_name) of a session's user, which is the same on all listeners.
    pub fn user_of(&self, session: &dunlin_router::Session) -> Option<Arc<str>> {
        let user = session.client_info().user?;
        if let Some(tenant) = tenant::of(&session.client_id)
            && let Some(policy) = self.any_policy()
        {
            return Some(policy.tenancy().full_name(Some(tenant), &user).into());
        }
        Some(user)
    }

    /// Returns the access policy of any listener, for settings that all have in common.
    pub fn any_policy(&self) -> Option<Arc<AccessPolicy>> {
        self.running.iter().find_map(RunningListener::access)
    }

    /// Returns a value that tells when all changes of users and access rules so far have reached all sessions.
    pub fn access_change_completion(&self) -> ReviewCompletion {
        self.review.completion()
    }

    /// Whether any listener lets clients authenticate, or requires it.
    pub fn has_logins(&self) -> bool {
        let mut rules = self.running.iter().filter_map(RunningListener::access);
        rules.any(|rules| access::has_logins(&rules))
    }

    /// Logs which clients may connect without a user name, if that has changed since the last call.
    pub fn log_anonymous(&mut self, config: &Config) {
        let anonymous = AnonymousNotice::for_listeners(&self.running, config);
        if anonymous != self.anonymous {
            self.anonymous = anonymous;
            anonymous.inspect(AnonymousNotice::log_anonymous_access);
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
    ) -> Result<(), AcceptError> {
        let key = &pre_authenticated.listener;
        let mut running = self.running.iter();
        let running = running
            .find(|running| running.has_key(key))
            .ok_or_else(|| AcceptError::NoListener(key.clone()))?;
        running.accept_forwarded(accepted, pre_authenticated, &self.shared)
    }

    /// Returns all access policies that connections may still use. Each is paired with a listener name, by which a
    /// session finds the policy under which its client has logged in.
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

    fn hide_retained_of_unauthorized_publishers(&self) {
        let policies = self.running.iter().filter_map(RunningListener::access);
        self.shared
            .router
            .withhold_retained(retain_source::build_withhold_check(policies));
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
}
