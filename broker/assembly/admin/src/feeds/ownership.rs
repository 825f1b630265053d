//! Queues and streams of a tenant: those that are named `TENANT.NAME` and take only its topics.
//!
//! The topics alone don't decide, because the operator may collect a tenant's messages for its own purposes. The name
//! alone doesn't, because it may be older than the tenant.

use dunlin_catalog::Catalog;
use dunlin_catalog::edit::{Edit, MAX_FEEDS};
use dunlin_queues::{Definition, FeedId};
use serde_json::json;

use crate::access::change;
use crate::call::Call;
use crate::http::guard::Caller;
use crate::http::reply::{self, Answer};
use crate::tenant_scope::{self, shares};

/// Maximum size of the settings of a tenant's queue or stream as JSON, which also limits the number of its topics.
const MAX_SETTINGS_BYTES: usize = 4096;

/// Refuses a name that cannot belong to the caller's tenant.
pub fn check_name(caller: &Caller, name: &str) -> Answer<()> {
    match &caller.tenant {
        Some(own) if !tenant_scope::owns_feed_name(caller, name) => {
            let what = format!("its queues and streams are named {own}.NAME, unlike {name:?}");
            Err(tenant_scope::refusal(own, &what))
        }
        _ => Ok(()),
    }
}

/// Returns whether the caller may use a queue, stream or partition. Messages without a definition belong to no tenant.
pub fn is_visible(call: &Call, id: &FeedId) -> bool {
    let catalog = call.admin.feeds.feeds.catalog();
    let definition = catalog.get(&id.whole());
    call.caller.tenant.is_none() || definition.is_some_and(|feed| owns(&call.caller, feed))
}

/// Checks whether the caller may apply an edit that declares or changes `id`. `stored` is the number of its stored
/// messages, if it is known.
pub fn check_change(
    caller: &Caller,
    base: &Catalog,
    id: &FeedId,
    edit: &Edit,
    stored: Option<u64>,
) -> Answer<()> {
    let Some(tenant) = &caller.tenant else {
        return Ok(());
    };
    let old = base.feed(id);
    // This comes first, because the errors of an edit quote the old settings.
    if !old
        .as_ref()
        .map_or(stored == Some(0), |old| owns(caller, old))
    {
        return Err(reply::conflict(&format!(
            "the name of {id} is not available: choose another one"
        )));
    }
    let next = change::prepare(base, edit)?;
    let new = next.feed(id);
    for topic in new.iter().flat_map(|new| &new.topics) {
        tenant_scope::check_name(caller, topic.as_str())?;
    }
    let partitions = |feed: Option<&Definition>| feed.map_or(1, |feed| feed.partitioning.count());
    if partitions(new.as_ref()) > partitions(old.as_ref()) {
        return Err(tenant_scope::refusal(
            tenant,
            "only the broker's operator can add partitions",
        ));
    }
    if json!(next.feed_settings(id)).to_string().len() > MAX_SETTINGS_BYTES {
        let what = format!(
            "the settings exceed {MAX_SETTINGS_BYTES} bytes: combine topics with wildcards"
        );
        return Err(reply::bad_request(&what));
    }
    if old.is_none() {
        check_count(caller, &next).map_err(|what| reply::conflict(&what))?;
    }
    Ok(())
}

fn check_count(caller: &Caller, next: &Catalog) -> Result<(), String> {
    let ids = Vec::from_iter(next.feed_ids().chain(next.pending_deletions().into_keys()));
    let own = ids
        .iter()
        .filter(|id| tenant_scope::owns_feed_name(caller, id.name()));
    shares::check_objects("queues and streams", own.count(), ids.len(), MAX_FEEDS)
}

fn owns(caller: &Caller, feed: &Definition) -> bool {
    let mut topics = feed.topics.iter();
    tenant_scope::owns_feed_name(caller, feed.id.name())
        && topics.all(|topic| tenant_scope::owns(caller, topic.as_str()))
}
