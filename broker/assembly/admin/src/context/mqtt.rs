//! MQTT over WebSocket at `/mqtt` on the admin address, for the dashboard and other tools.
//!
//! Browsers can't send an `Authorization` header with WebSocket connections, so clients send the admin token as the
//! password of CONNECT. The token's role defines their permissions. After the upgrade, a worker handles the connection
//! like any other. The server assigns the client ID and the session ends with the connection, so these clients can't
//! take over other sessions.

use std::net::SocketAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use dunlin_audit::AuditTrail;
use dunlin_auth::{AccessPolicy, AllowAnonymous};
use dunlin_codec::ReasonCode;
use dunlin_config::{Config, ListenerConfig, wiring};
use dunlin_connection::{
    Admissions, ConnectionLimits, ListenerAdmissions, ListenerContext, NewConnection,
};
use dunlin_net::{AcceptedConnection, Transport};
use dunlin_process::workers::Workers;
use dunlin_router::{Router, Session};
use dunlin_session::ServerOptions;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;

use super::mqtt_login::{TenantLogins, TokenAuthenticator, revoked_users};
use crate::http::client_stream::{self, ClientStream};
use crate::http::credentials::Credentials;

/// Maximum number of MQTT connections through the admin address.
const MAX_CONNECTIONS: u32 = 128;
/// Listener name that the log shows for MQTT connections through the admin address.
const NAME: &str = "admin";
/// Prefix of the client IDs that the broker assigns to MQTT clients on the admin address.
const CLIENT_ID_PREFIX: &str = "admin-";

/// MQTT endpoint of the admin address.
pub struct MqttEndpoint {
    workers: Workers,
    connections: Arc<ListenerAdmissions>,
    context: Arc<ListenerContext>,
    tenant_logins: Arc<TenantLogins>,
}

impl MqttEndpoint {
    /// Listener name of the sessions of this endpoint.
    pub(crate) const LISTENER_NAME: &str = NAME;

    /// Creates an endpoint that passes its MQTT connections to the worker threads.
    pub fn new(workers: Workers, admissions: &Arc<Admissions>, config: &Config) -> Self {
        let connections = admissions.for_listener(Some(MAX_CONNECTIONS));
        let (terms, limits) = options_and_limits(config);
        let context = ListenerContext {
            name: NAME.into(),
            key: NAME.into(),
            transport: Transport::plain(),
            options: ArcSwap::from_pointee(terms),
            access: ArcSwap::from_pointee(AccessPolicy::new(AllowAnonymous::No)),
            limits: ArcSwap::from_pointee(limits),
        };
        MqttEndpoint {
            workers,
            connections,
            context: Arc::new(context),
            tenant_logins: Arc::default(),
        }
    }

    /// Applies the limits of a reloaded configuration.
    /// Open connections read them after the next call of [`set_tokens`](Self::set_tokens), which creates a new policy.
    pub fn set_limits(&self, config: &Config) {
        let (terms, limits) = options_and_limits(config);
        self.context.options.store(Arc::new(terms));
        self.context.limits.store(Arc::new(limits));
    }

    /// Accepts only MQTT clients that log in with one of these tokens.
    pub(super) fn set_tokens(
        &self,
        tokens: &Arc<Credentials>,
        audit: &AuditTrail,
        router: &Arc<Router>,
    ) {
        let tokens = Arc::new(TokenAuthenticator {
            tokens: tokens.clone(),
            audit: audit.clone(),
            router: Arc::downgrade(router),
            tenant_logins: self.tenant_logins.clone(),
        });
        let access = AccessPolicy::new(AllowAnonymous::No).with_authenticator(tokens);
        self.context.access.store(Arc::new(access));
    }

    /// Returns whether a session's client has connected through this endpoint. A listener can have the same name.
    pub(crate) fn serves(&self, session: &Session) -> bool {
        let listener = session.client_info().listener;
        listener.is_some_and(|name| Arc::ptr_eq(&name, &self.context.name))
    }

    /// Disconnects the MQTT clients whose token was valid `before`, but no longer is.
    pub(super) fn disconnect_revoked(
        &self,
        before: &Credentials,
        now: &Credentials,
        router: &Router,
    ) {
        let revoked = revoked_users(before, now);
        if revoked.is_empty() || self.connections.connections() == 0 {
            return;
        }
        let is_valid = |user: Option<&str>| user.is_some_and(|user| !revoked.contains(user));
        for session in router.list_sessions(usize::MAX) {
            if self.serves(&session) && !is_valid(session.client_info().user.as_deref()) {
                dunlin_router::revoke(
                    router,
                    &session,
                    ReasonCode::NotAuthorized,
                    "the admin token was revoked",
                );
            }
        }
    }

    /// Passes an upgraded HTTP connection to a worker thread, which serves MQTT on it.
    ///
    /// # Errors
    /// A connection limit is reached.
    pub(crate) fn accept(&self, upgraded: Upgraded, address: SocketAddr) -> Result<(), String> {
        let parts = upgraded.downcast::<TokioIo<ClientStream>>();
        // This never fails, because all connections to the admin address have this type.
        let parts = parts.map_err(|_| "not a connection to the admin address")?;
        let stream = client_stream::into_inner(parts.io.into_inner());
        let received = [&parts.read_buf[..], stream.buffer()].concat();
        let accepted = AcceptedConnection::from_websocket(stream.into_inner(), address, &received);
        let admission = self.connections.admit(Some(address.ip()));
        let connection = NewConnection {
            listener: self.context.clone(),
            accepted,
            admission: admission.map_err(|refused| refused.to_string())?,
            pre_authenticated: None,
        };
        let worker = self.connections.connections() as usize;
        self.workers.assign_to(worker, connection);
        Ok(())
    }
}

fn options_and_limits(config: &Config) -> (ServerOptions, ConnectionLimits) {
    let listener = ListenerConfig::default();
    let terms = ServerOptions {
        assign_client_ids: true,
        maximum_session_expiry: 0,
        // A read-only client in a shared subscription would take messages away from other members.
        shared_subscriptions: false,
        ..wiring::server_options(config, &listener)
    };
    let configured = wiring::connection_limits(config, &listener);
    let limits = ConnectionLimits {
        messages: configured.messages,
        bytes: configured.bytes,
        client_id_prefix: CLIENT_ID_PREFIX.into(),
        always_assign_client_id: true,
        ..ConnectionLimits::default()
    };
    (terms, limits)
}
