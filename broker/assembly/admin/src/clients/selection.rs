//! Clients that the filter of a request selects, and the preview of bulk actions.

use std::sync::Arc;

use dunlin_api::ErrorCode;
use dunlin_api::clients::{Clients, LIST, Preview, STATE, USES_OLD_PASSWORD};
use dunlin_api::parameter::{LIMIT, NODE};
use dunlin_connection::{ClientFilter, FilterScan};
use dunlin_router::{Listing, ScannedSession, Session};

use super::labels;
use super::users::Users;
use crate::call::Call;
use crate::context::Admin;
use crate::http::guard::Caller;
use crate::http::reply::{self, Answer};
use crate::peers::replies::NodeReplies;
use crate::peers::request::NodeRequest;
use crate::tenant_scope;

/// Number of users that a scan is assumed to read in the time of one search in the catalog.
const USERS_PER_SEARCH: usize = 50;

/// Filter, with the conditions that only apply to existing sessions.
#[derive(Clone, Copy)]
pub struct Selection<'s> {
    filter: &'s ClientFilter,
    has_filter: bool,
    /// Caller whose tenant the clients must belong to.
    caller: &'s Caller,
    state: Option<&'s str>,
    uses_old_password: Option<bool>,
}

impl<'s> Selection<'s> {
    /// Selects the clients that the caller may see, and that match `filter` and the call's other conditions.
    pub fn new(call: &'s Call, filter: &'s ClientFilter) -> Self {
        Selection {
            filter,
            has_filter: !filter.is_empty(),
            caller: &call.caller,
            state: call.text(STATE.name),
            uses_old_password: call.flag(USES_OLD_PASSWORD.name),
        }
    }

    /// Returns whether there is no condition, apart from the caller's tenant.
    pub fn is_empty(&self) -> bool {
        !self.has_filter && self.state.is_none() && self.uses_old_password.is_none()
    }

    /// Returns whether the client of a session was connected when it was selected, or else is now.
    pub fn is_connected(&self, session: &Session) -> bool {
        match self.state {
            Some("connected") => true,
            Some("away") => false,
            _ => session.is_connected(),
        }
    }

    /// Calls `visit` for each selected session of this node. First loads the remaining stored sessions. If
    /// `needs_queue` is set, `visit` can use [`ScannedSession::pending_messages`].
    pub async fn for_each(
        &self,
        admin: &Admin,
        needs_queue: bool,
        mut visit: impl FnMut(&ScannedSession),
    ) {
        admin.router.load_all_sessions().await;
        let listing = Listing::of(&admin.router);
        let mut users = Users::of(admin);
        // Reading all users once is faster than a search for each session, unless few of them have a session here.
        if listing.sessions() >= admin.catalog.current().user_count() / USERS_PER_SEARCH {
            if !self.filter.attributes().is_empty() {
                users.index_attributes(self.filter.attributes()).await;
            }
            if self.uses_old_password.is_some() {
                users.index_old_passwords().await;
            }
        }
        let mut scan = self.filter.scan();
        let needs_queue = needs_queue || self.state == Some("queued");
        let visit_selected = |scanned: &ScannedSession| {
            let queued = || scanned.pending_messages();
            if self.matches(&users, &mut scan, &scanned.session, queued) {
                visit(scanned);
            }
        };
        listing.for_each_loaded(needs_queue, visit_selected).await;
    }

    /// Returns those of `sessions` that exist and are selected now.
    pub fn still_selected<'a>(
        &self,
        admin: &Admin,
        sessions: &'a [Arc<Session>],
    ) -> Vec<&'a Arc<Session>> {
        let router = &admin.router;
        let users = Users::of(admin);
        let mut scan = self.filter.scan();
        let selected = sessions.iter().filter(|&session| {
            let current = router.session(&session.client_id);
            let queued = || router.pending_messages(&session.client_id);
            current.is_some_and(|current| Arc::ptr_eq(&current, session))
                && self.matches(&users, &mut scan, session, queued)
        });
        selected.collect()
    }

    fn matches(
        &self,
        users: &Users,
        scan: &mut FilterScan<'_>,
        session: &Session,
        queued: impl FnOnce() -> usize,
    ) -> bool {
        if !tenant_scope::owns(self.caller, &session.client_id) {
            return false;
        }
        let is_in_state = match self.state {
            None => true,
            Some("connected") => session.is_connected(),
            Some("away") => !session.is_connected(),
            Some(_) => queued() > 0,
        };
        if !is_in_state || (!self.has_filter && self.uses_old_password.is_none()) {
            return is_in_state;
        }
        users.with_client(session, |client, view| {
            let has_password = |is_old: bool| users.uses_old_password(view) == is_old;
            scan.matches(client) && self.uses_old_password.is_none_or(has_password)
        })
    }
}

/// Returns the filter in the [parameters](dunlin_api::clients::FILTER) of a call.
pub fn filter_of(call: &Call) -> Answer<ClientFilter> {
    let names = ClientFilter::PARAMETERS.into_iter();
    let parameters = names.flat_map(|name| call.texts(name).map(move |value| (name, value)));
    ClientFilter::new(parameters).map_err(|error| reply::bad_request(&error.to_string()))
}

/// Refuses a request for a list that some node would not filter as asked.
pub fn check_for_list(call: &Call) -> Answer<()> {
    let filter = filter_of(call)?;
    // A node of release 0.5.0 ignores unknown parameters, and would list all its clients.
    if !filter.is_known_to_release_0_5() || call.text(USES_OLD_PASSWORD.name).is_some() {
        check_all_nodes_updated(call)?;
    }
    labels::check(&call.admin, &filter)
}

/// Refuses a filter for a bulk action or a ban if it can't work, apart from its [`labels`]. The filter may be empty.
pub fn check_for_action(call: &Call, filter: &ClientFilter) -> Answer<()> {
    if filter.address().is_some_and(|address| !address.is_valid()) {
        return Err(reply::bad_request(
            "address: must be an IP address, its beginning up to a dot or colon, or a range such as 10.0.0.0/8",
        ));
    }
    check_all_nodes_updated(call)
}

/// Returns whether a call only concerns the node that handles it.
fn is_for_this_node(call: &Call) -> bool {
    call.caller.is_node || call.text(NODE.name).is_some()
}

/// Counts the clients of all stores that [`Selection::new`] selects. Call [`check_for_action`] first.
pub async fn preview(call: &Call, filter: &ClientFilter) -> Preview {
    let selection = Selection::new(call, filter);
    let mut preview = Preview::default();
    let own = selection.for_each(&call.admin, false, |scanned| {
        preview.matched += 1;
        preview.connected += usize::from(selection.is_connected(&scanned.session));
    });
    let request = LIST
        .request()
        .with_all(filter.parameters())
        .with_optional(STATE.name, selection.state)
        .with_optional(USES_OLD_PASSWORD.name, selection.uses_old_password)
        .with(LIMIT.name, 1);
    let others = ask_other_stores(call, NodeRequest::on_behalf_of(&call.caller, request));
    let ((), others) = tokio::join!(own, others);
    let (parts, missing) = others.parts_or_missing::<Clients>();
    preview.warnings = labels::warnings(&call.admin, filter);
    for part in parts {
        preview.warnings = preview.warnings.or(part.warnings);
        preview.matched += part.total;
        preview.connected += part.connected;
    }
    let error = format!(
        "nothing was changed: send the request again with confirm=true (matching clients: {}, connected: {})",
        preview.matched, preview.connected
    );
    Preview {
        error,
        missing,
        code: Some(ErrorCode::ConfirmationRequired),
        ..preview
    }
}

/// Sends a request to all other stores, unless the call only concerns this node.
pub async fn ask_other_stores(call: &Call, request: NodeRequest) -> NodeReplies {
    let (replies, missing) = if is_for_this_node(call) {
        Default::default()
    } else {
        request.send_to_all_stores(&call.admin.cluster).await
    };
    NodeReplies {
        replies,
        missing,
        limit: 0,
    }
}

fn check_all_nodes_updated(call: &Call) -> Answer<()> {
    // The node that has received the request has checked it, and may know the cluster's version earlier.
    if call.caller.is_node || call.admin.catalog.supports_version_7() {
        return Ok(());
    }
    let what = "nodes of release 0.5.0 cannot apply this filter: update all nodes first";
    Err(reply::error(ErrorCode::Unavailable, what))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_api_declares_the_parameters_of_a_filter() {
        let declared = dunlin_api::clients::FILTER.map(|parameter| parameter.name);
        assert_eq!(declared, ClientFilter::PARAMETERS);
    }
}
