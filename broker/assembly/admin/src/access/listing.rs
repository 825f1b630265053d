//! Search and paging in the lists of users and rules.

use std::sync::Arc;

use dunlin_api::access::AccessPage;
use dunlin_api::parameter::AFTER;
use dunlin_auth::AccessPolicy;
use dunlin_catalog::Catalog;
use dunlin_os::blocking::in_background;

use crate::call::Call;
use crate::http::guard::Caller;
use crate::http::reply::Answer;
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
    pub after: String,
    pub limit: usize,
}

impl Listing {
    /// Responds with the result of `list`, which runs on another thread because files can have many entries.
    pub async fn respond<T: Send + 'static>(call: &Call, list: fn(&Listing) -> T) -> Answer<T> {
        let listing = Listing {
            catalog: call.admin.catalog.current(),
            caller: call.caller.clone(),
            own_users: OwnUsers::of(call),
            policies: call.admin.listeners.borrow().policies(),
            search: call.text("search").unwrap_or_default().to_lowercase(),
            after: call.text(AFTER.name).unwrap_or_default().to_owned(),
            limit: call.limit(),
        };
        Ok(in_background(move || list(&listing)).await)
    }

    /// Returns the access policies of the listeners. A tenant's caller gets none, because their files are the operator's.
    pub fn policies(&self) -> impl Iterator<Item = &AccessPolicy> {
        let visible = self
            .policies
            .iter()
            .filter(|_| !self.own_users.is_limited());
        visible.map(|(_, policy)| &**policy)
    }

    /// Returns whether the search or the caller's tenant leave out entries.
    pub fn is_filtered(&self) -> bool {
        !self.search.is_empty() || self.own_users.is_limited()
    }

    /// Returns whether a text contains the search text.
    pub fn matches(&self, text: &str) -> bool {
        self.search.is_empty() || text.to_lowercase().contains(&self.search)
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
