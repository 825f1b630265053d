//! The listeners of a simulated process.

use std::rc::Rc;
use std::sync::Arc;

use dunlin_auth::{AccessPolicy, Tenancy};
use dunlin_connection::{
    AdmissionLimits, Admissions, ConnectEventNodeAndPort, ConnectionLimits, ListenerAdmissions,
    ListenerContext, NewConnection, PreAuthenticated, Worker,
};
use dunlin_net::{AcceptedConnection, ByteStream};
use dunlin_node::{NODE_LISTENER, PEER_RECEIVE_MAXIMUM};
use dunlin_session::ServerOptions;

use crate::bug::Bug;
use crate::features::{LEAVING_TENANT, MANAGED_LISTENER, TENANTS};
use crate::machine::Machine;

/// Number of bytes that a connection to the simulated broker buffers in each direction.
pub const PIPE_BYTES: usize = 64 * 1024;

/// Accepts connections from clients and from other nodes.
pub struct Server {
    pub worker: Rc<Worker>,
    pub admissions: Arc<ListenerAdmissions>,
    clients: Arc<ListenerContext>,
    tenants: [Arc<ListenerContext>; TENANTS.len()],
    managed: Arc<ListenerContext>,
    leaving: Arc<ListenerContext>,
    nodes: Arc<ListenerContext>,
}

impl Server {
    pub fn new(worker: Rc<Worker>, machine: &Machine) -> Self {
        Server {
            worker,
            admissions: Admissions::new(AdmissionLimits::default()).for_listener(None),
            clients: clients_listener(machine, None),
            tenants: TENANTS.map(|name| clients_listener(machine, Some(name))),
            managed: managed_listener(machine),
            leaving: leaving_listener(),
            nodes: nodes_listener(),
        }
    }

    /// Returns the listeners for clients.
    pub fn listeners(&self) -> impl Iterator<Item = &Arc<ListenerContext>> {
        self.tenants
            .iter()
            .chain([&self.clients, &self.managed, &self.leaving])
    }

    /// Creates a client connection. `pre_authenticated` is set if another node relays the connection.
    pub fn connection(
        &self,
        stream: Box<dyn ByteStream>,
        pre_authenticated: Option<Box<PreAuthenticated>>,
    ) -> NewConnection {
        let name = pre_authenticated.as_ref().map(|client| &*client.listener);
        NewConnection {
            listener: self.listener_of(name),
            accepted: AcceptedConnection::from_stream(stream),
            admission: self.admissions.admit_unchecked(),
            pre_authenticated,
        }
    }

    pub fn connection_of_tenant(
        &self,
        stream: Box<dyn ByteStream>,
        tenant: Option<&str>,
    ) -> NewConnection {
        NewConnection {
            listener: self.listener_of(tenant),
            ..self.connection(stream, None)
        }
    }

    pub fn new_connection_from_peer_node(&self, stream: Box<dyn ByteStream>) -> NewConnection {
        NewConnection {
            listener: self.nodes.clone(),
            ..self.connection(stream, None)
        }
    }

    fn listener_of(&self, tenant: Option<&str>) -> Arc<ListenerContext> {
        let own = self
            .listeners()
            .find(|listener| Some(&*listener.name) == tenant);
        own.unwrap_or(&self.clients).clone()
    }
}

fn clients_listener(machine: &Machine, tenant: Option<&str>) -> Arc<ListenerContext> {
    let features = machine.environment.settings.features;
    let bug = machine.environment.bug;
    let mut access = AccessPolicy::allow_all();
    if features.uses_tenants() {
        let assigned = match bug {
            Some(Bug::TenantsMerged) => tenant.and(Some(TENANTS[0])),
            _ => tenant,
        };
        access = access.with_tenancy(Tenancy {
            tenants: TENANTS.map(String::from).into(),
            listener: assigned.map(String::from),
            ..Tenancy::default()
        });
    }
    listener(
        tenant.unwrap_or("simulated"),
        client_limits(machine),
        ServerOptions::default(),
        access,
    )
}

/// Returns a listener that admits everybody until it has managed users, and allows everything until it has managed rules.
fn managed_listener(machine: &Machine) -> Arc<ListenerContext> {
    let access = AccessPolicy::allow_all()
        .with_managed_users_enabled(true)
        .accepting_managed_rules();
    let limits = ConnectionLimits {
        binds_sessions_to_users: true,
        ..client_limits(machine)
    };
    listener(MANAGED_LISTENER, limits, ServerOptions::default(), access)
}

fn client_limits(machine: &Machine) -> ConnectionLimits {
    let environment = &machine.environment;
    let is_silent = environment.bug == Some(Bug::EventsNotPublished) && machine.index == 1;
    let has_presence = environment.settings.features.has_presence && !is_silent;
    ConnectionLimits {
        presence: has_presence.then(|| ConnectEventNodeAndPort {
            node: format!("node-{}", machine.index),
            port: None,
        }),
        ..ConnectionLimits::default()
    }
}

fn leaving_listener() -> Arc<ListenerContext> {
    let access = AccessPolicy::allow_all().with_tenancy(Tenancy {
        tenants: [LEAVING_TENANT.to_owned()].into(),
        listener: Some(LEAVING_TENANT.into()),
        ..Tenancy::default()
    });
    listener(
        LEAVING_TENANT,
        ConnectionLimits::default(),
        ServerOptions::default(),
        access,
    )
}

fn nodes_listener() -> Arc<ListenerContext> {
    let options = ServerOptions {
        receive_maximum: PEER_RECEIVE_MAXIMUM.get(),
        maximum_inflight: PEER_RECEIVE_MAXIMUM.get(),
        allow_subscription_identifiers: true,
        allow_provenance: true,
        ..ServerOptions::default()
    };
    let limits = ConnectionLimits {
        is_bridge: true,
        is_node: true,
        ..ConnectionLimits::default()
    };
    listener(NODE_LISTENER, limits, options, AccessPolicy::allow_all())
}

fn listener(
    name: &str,
    limits: ConnectionLimits,
    options: ServerOptions,
    access: AccessPolicy,
) -> Arc<ListenerContext> {
    let limits = ConnectionLimits {
        log_connections: false,
        ..limits
    };
    Arc::new(ListenerContext {
        name: name.into(),
        key: name.into(),
        transport: dunlin_net::Transport::plain(),
        options: Arc::new(options).into(),
        access: Arc::new(access).into(),
        limits: Arc::new(limits).into(),
    })
}
