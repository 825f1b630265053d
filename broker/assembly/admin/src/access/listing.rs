//! Search and paging in the lists of users and rules.

use std::sync::Arc;

use dunlin_api::access::{APPLIES_TO, ATTRIBUTE, AccessPage, USES_OLD_PASSWORD};
use dunlin_api::parameter::AFTER;
use dunlin_auth::AccessPolicy;
use dunlin_catalog::Catalog;
use dunlin_catalog::profiles::ScannedUser;
use dunlin_connection::{LabelCondition, contains_ignoring_case};
use dunlin_os::blocking::in_background;

use crate::call::Call;
use crate::http::guard::Caller;
use crate::http::reply::{self, Answer};
use crate::peers::replies::sort_and_take_page;
use crate::tenant_scope::OwnUsers;

/// Request for a page, and the users and rules to list.
pub struct Listing {
    pub catalog: Catalog,
    pub caller: Caller,
    pub own_users: OwnUsers,
    policies: Vec<(String, Arc<AccessPolicy>)>,
    /// Search text in lower case.
    search: String,
    attributes: Vec<LabelCondition>,
    pub uses_old_password: Option<bool>,
    /// Full name of the user whose rules to list.
    pub applies_to: Option<String>,
    pub after: String,
    pub limit: usize,
}

impl Listing {
    /// Reads the parameters of a request.
    pub fn of(call: &Call) -> Answer<Self> {
        let attributes = call.texts(ATTRIBUTE.name).map(LabelCondition::new);
        let attributes = attributes
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| reply::bad_request(&format!("attribute: {error}")))?;
        Ok(Listing {
            catalog: call.admin.catalog.current(),
            caller: call.caller.clone(),
            own_users: OwnUsers::of(call),
            policies: call.admin.listeners.borrow().policies(),
            search: call.text("search").unwrap_or_default().to_lowercase(),
            attributes,
            uses_old_password: call.flag(USES_OLD_PASSWORD.name),
            applies_to: call.text(APPLIES_TO.name).map(Into::into),
            after: call.text(AFTER.name).unwrap_or_default().to_owned(),
            limit: call.limit(),
        })
    }

    /// Responds with the result of `list`, which runs on another thread because files can have many entries.
    pub async fn respond<T: Send + 'static>(call: &Call, list: fn(&Listing) -> T) -> Answer<T> {
        let listing = Listing::of(call)?;
        Ok(in_background(move || list(&listing)).await)
    }

    /// Returns the access policies of the listeners. A tenant's caller and the role `users` get none, because their
    /// files are the operator's.
    pub fn policies(&self) -> impl Iterator<Item = &AccessPolicy> {
        let is_limited = self.caller.is_limited();
        let visible = self.policies.iter().filter(move |_| !is_limited);
        visible.map(|(_, policy)| &**policy)
    }

    /// Returns whether the parameters or the caller's tenant leave out entries.
    pub fn is_filtered(&self) -> bool {
        !self.search.is_empty() || self.filters_profiles() || self.own_users.is_limited()
    }

    /// Returns whether the request has a condition that only managed users can meet.
    pub fn filters_profiles(&self) -> bool {
        !self.attributes.is_empty() || self.uses_old_password.is_some()
    }

    /// Returns whether a managed user belongs in the list.
    pub fn has_user(&self, user: &ScannedUser<'_>) -> bool {
        let is_met =
            |condition: &LabelCondition| condition.matches(user.attributes().get(&condition.name));
        self.uses_old_password
            .is_none_or(|wanted| wanted == user.uses_old_password)
            && self.own_users.contains(user.name)
            && self.attributes.iter().all(is_met)
            && self.matches(user.name)
    }

    /// Returns whether a text contains the search text.
    pub fn matches(&self, text: &str) -> bool {
        self.search.is_empty() || contains_ignoring_case(text, &self.search)
    }

    /// Returns the entries on the requested page. Each entry has a unique key, which orders the list and serves as
    /// cursor.
    pub fn page<T>(&self, mut entries: Vec<(String, T)>) -> (impl Iterator<Item = T>, AccessPage) {
        let (version, total) = (self.catalog.version, entries.len());
        entries.retain(|(key, _)| *key > self.after);
        let (entries, next) = sort_and_take_page(entries, self.limit, false);
        (
            entries.into_iter(),
            AccessPage {
                version,
                total,
                next,
            },
        )
    }
}
