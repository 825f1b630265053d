//! Finds the client of an explanation.

use std::sync::Arc;
use std::time::Duration;

use dunlin_api::explain::Step;
use dunlin_auth::{Login, Principal, PrincipalDetails};
use dunlin_connection::{ListenerContext, session_listener, session_principal};
use dunlin_metrics::Incident;
use dunlin_router::Session;
use dunlin_topic::{MountPoint, tenant};
use tokio::time::timeout;

use crate::clients::bans;
use crate::context::Admin;

/// Time limit for a client's connection to return the client's user name, groups and attributes.
const DETAILS_TIMEOUT: Duration = Duration::from_secs(1);
const TITLE: &str = "Client";
/// Name of incidents in which the broker refused a client, as in [`Incident::event`].
const REFUSED: &str = "client refused";

/// Publisher or subscriber whose messages are checked. The client may be offline.
pub struct Client {
    /// Session of the client; `None` if only its client ID, user name and listener are known.
    pub session: Option<Arc<Session>>,
    pub principal: Principal,
    /// Listener of the client's last connection; `None` if this listener is closed or unknown.
    pub listener: Option<Arc<ListenerContext>>,
}

impl Client {
    /// Adds the mount point of the client's listener to a topic. The result is the topic by which messages are routed.
    pub fn mounted(&self, topic: &str) -> String {
        self.mount_point().add_prefix(topic).into()
    }

    pub fn mount_point(&self) -> MountPoint {
        match &self.listener {
            Some(listener) => listener.mount_point_of(self.principal.client_id()),
            None => MountPoint::default(),
        }
    }
}

/// Finds a client by its session, or else by its latest refused request. The returned [`Step`] describes the client, or
/// explains why it is unknown.
pub async fn find(admin: &Admin, client_id: &str) -> Result<(Client, Step), Step> {
    let Some(session) = admin.router.session(client_id) else {
        return find_in_recent_refusals(admin, client_id);
    };
    let info = session.client_info();
    let listener = listener_of(admin, &session);
    let as_whom = describe_user(admin.listeners.borrow().user_of(&session).as_deref());
    let from = match (info.address(), info.shown_listener()) {
        (Some(address), Some(name)) => format!("from {} on listener {name}, ", address.ip()),
        (None, Some(name)) => format!("on listener {name}, "),
        _ => String::new(),
    };
    let mut text = match (session.is_connected(), &info.listener) {
        (true, _) => format!("Connected {from}{as_whom}."),
        (false, Some(_)) => format!("Offline. Last connected {from}{as_whom}."),
        (false, None) => "Offline since this broker started.".to_owned(),
    };
    if !session.is_connected()
        && let Some(reason) = bans::reason_for_session(admin, &session)
    {
        text += &format!(" The same login would be refused now: {reason}.");
    }
    // The client's groups and attributes come from authentication. Its session keeps them while it is offline.
    let details = timeout(DETAILS_TIMEOUT, session.details())
        .await
        .ok()
        .flatten();
    let principal = details.and_then(|details| details.principal?.downcast_ref().cloned());
    let principal = principal.or_else(|| session_principal(&session));
    let user = info.user.clone();
    let principal = principal.unwrap_or_else(|| Principal::new(session.client_id.clone(), user));
    let client = Client {
        session: Some(session),
        principal,
        listener,
    };
    Ok((client, Step::new(TITLE, true, text)))
}

/// Returns the listener whose rules apply to a session, or `None` if it is closed or unknown.
pub fn listener_of(admin: &Admin, session: &Session) -> Option<Arc<ListenerContext>> {
    session_listener(session).or_else(|| {
        let name = session.client_info().listener?;
        admin.listeners.borrow().find_context(&name)
    })
}

/// Describes a hypothetical client with this client ID and user name on a listener, by default the first one.
pub fn hypothetical_client(
    admin: &Admin,
    client_id: &str,
    user: Option<&str>,
    listener: Option<&str>,
) -> Result<(Client, Step), Step> {
    let listeners = admin.listeners.borrow();
    let names: Vec<_> = listeners
        .policies()
        .into_iter()
        .map(|(name, _)| name)
        .collect();
    let wanted = listener
        .or(names.first().map(String::as_str))
        .unwrap_or_default();
    let Some(listener) = listeners.find_context(wanted) else {
        let text = format!(
            "No listener is named {wanted}. The listeners are: {}.",
            names.join(", ")
        );
        return Err(Step::new(TITLE, false, text));
    };
    let mut text = format!(
        "Assuming that {client_id} connects to listener {wanted} {}.",
        describe_user(user)
    );
    let access = listener.access.load_full();
    let tenancy = access.tenancy();
    let named = tenant::of(client_id);
    let is_stored = |name: &str| admin.unconfigured_tenants().contains(name);
    let configured = tenancy.check_client_tenant_is_configured(user, named, is_stored);
    let client_id = match configured.and_then(|()| tenancy.choose(Login::Unknown, user, named)) {
        Ok(Some(name)) => tenant::client_id(name, tenant::local(client_id)),
        Ok(None) => client_id.into(),
        Err(error) => {
            return Err(Step::new(
                TITLE,
                false,
                format!("{text} It is refused: {error}."),
            ));
        }
    };
    let mut principal = Principal::new(client_id, user.map(Into::into));
    if access.needs_principal_details() {
        principal = principal.with_client_details(PrincipalDetails {
            listener: listener.name.clone(),
            ..PrincipalDetails::default()
        });
    }
    if access.needs_principal_details() || access.has_plugins() {
        text += " Attributes and rules that plugins grant at login are not included.";
    }
    let client = Client {
        session: None,
        principal,
        listener: Some(listener),
    };
    Ok((client, Step::new(TITLE, true, text)))
}

/// Looks for a client without a session among the recent refusals.
fn find_in_recent_refusals(admin: &Admin, client_id: &str) -> Result<(Client, Step), Step> {
    let records = admin.router.metrics().incidents().recent(0);
    // Skip incidents about a client's queue, because they don't record its listener and user name.
    let is_its = |incident: &&Incident| {
        incident.client_id.as_deref() == Some(client_id)
            && (incident.event == REFUSED || incident.listener.is_some())
    };
    let text = match records.iter().map(|it| &*it.incident).find(is_its) {
        Some(incident) if incident.event == REFUSED => {
            format!(
                "Not connected. The last connection attempt was refused: {}.",
                incident.cause
            )
        }
        Some(incident) => {
            let (user, listener) = (incident.user.as_deref(), incident.listener.as_deref());
            let (client, mut step) = hypothetical_client(admin, client_id, user, listener)?;
            step.text
                .insert_str(0, "No session, so its last refusal provides the names. ");
            return Ok((client, step));
        }
        None => {
            "No client with this ID has a session. Give a user name to check the rules without one."
                .to_owned()
        }
    };
    Err(Step::new(TITLE, false, text))
}

fn describe_user(user: Option<&str>) -> String {
    match user {
        Some(user) => format!("as user {user}"),
        None => "without a user name".to_owned(),
    }
}
