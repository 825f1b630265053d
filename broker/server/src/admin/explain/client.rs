//! Finds the client of an explanation.

use std::sync::Arc;
use std::time::Duration;

use dunlin_auth::Principal;
use dunlin_connection::{ListenerContext, session_principal};
use dunlin_metrics::Incident;
use dunlin_router::Session;
use tokio::time::timeout;

use super::step::Step;
use crate::admin::context::Admin;

/// Time limit for a client's connection to return the client's user name, groups and attributes.
const DETAILS_TIMEOUT: Duration = Duration::from_secs(1);
/// Name of incidents in which the broker refused a client, as in [`Incident::event`].
const REFUSED: &str = "client refused";

/// Publisher or subscriber whose messages are checked. The client has a session, but may be offline.
pub struct Client {
    pub session: Arc<Session>,
    pub principal: Principal,
    /// Listener of the client's last connection; `None` if this listener is closed or unknown.
    pub listener: Option<Arc<ListenerContext>>,
}

impl Client {
    /// Adds the mount point of the client's listener to a topic. The result is the topic by which messages are routed.
    pub fn mounted(&self, topic: &str) -> String {
        match &self.listener {
            Some(listener) => listener.options.load().mount_point.add_prefix(topic).into(),
            None => topic.to_owned(),
        }
    }
}

/// Finds a client's session. The returned [`Step`] describes the client, or explains why it has no session.
pub async fn find(admin: &Admin, client_id: &str) -> Result<(Client, Step), Step> {
    const TITLE: &str = "Client";
    let Some(session) = admin.router.session(client_id) else {
        let text = match refusal(admin, client_id) {
            Some(cause) => {
                format!("Not connected. The last connection attempt was refused: {cause}.")
            }
            None => "No client with this ID has a session.".to_owned(),
        };
        return Err(Step::new(TITLE, false, text));
    };
    let info = session.client_info();
    let listener = info.listener.as_deref();
    let listener = listener.and_then(|name| admin.listeners.borrow().find_context(name));
    let as_whom = match &info.user {
        Some(user) => format!("as user {user}"),
        None => "without a user name".to_owned(),
    };
    let from = match (info.address(), &info.listener) {
        (Some(address), Some(name)) => format!("from {} on listener {name}, ", address.ip()),
        (None, Some(name)) => format!("on listener {name}, "),
        _ => String::new(),
    };
    let text = match (session.is_connected(), &info.listener) {
        (true, _) => format!("Connected {from}{as_whom}."),
        (false, Some(_)) => format!("Offline. Last connected {from}{as_whom}."),
        (false, None) => "Offline since this broker started.".to_owned(),
    };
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
        session,
        principal,
        listener,
    };
    Ok((client, Step::new(TITLE, true, text)))
}

/// Returns why the broker recently refused a client's connection, or `None` if it didn't refuse any.
fn refusal(admin: &Admin, client_id: &str) -> Option<String> {
    let entries = admin.router.metrics().incidents().recent(0).into_iter();
    let mut entries = entries.map(|entry| entry.incident);
    let is_its = |incident: &Arc<Incident>| {
        incident.event == REFUSED && incident.client_id.as_deref() == Some(client_id)
    };
    Some(entries.find(is_its)?.cause.clone())
}
