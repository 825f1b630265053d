//! The steps of the deletion of a tenant in a simulated process.

use dunlin_api::tenants::TenantDeleted;
use dunlin_reconciler::{EraseError, TenantData};
use dunlin_topic::{TopicFilter, tenant};

use super::broker::Broker;
use super::feeds::leftovers_id;
use crate::features::LEAVING_TENANT;

pub fn data(broker: &Broker) -> TenantData<'_> {
    TenantData {
        name: LEAVING_TENANT,
        router: &broker.router,
        dispatch: &broker.dispatch,
        feeds: &broker.feeds,
    }
}

/// Runs one node's part of a pass.
pub async fn erase(broker: &Broker) -> Result<TenantDeleted, EraseError> {
    let data = data(broker);
    let deleted = data.erase_on_this_node().await?;
    data.commit().await?;
    Ok(deleted)
}

/// Describes data of the tenant that the broker can still reach, if there is any.
///
/// # Errors
/// The queue is unavailable.
pub async fn find_leftover(broker: &Broker) -> Result<Option<String>, String> {
    let sessions = broker.router.list_sessions(usize::MAX);
    let is_leaving = |client_id: &str| tenant::of(client_id) == Some(LEAVING_TENANT);
    let unloaded = broker.router.unloaded_client_ids();
    let has_unloaded = unloaded.iter().any(|client_id| is_leaving(client_id));
    if has_unloaded
        || sessions
            .iter()
            .any(|session| is_leaving(&session.client_id))
    {
        return Ok(Some("a session".into()));
    }
    let filter = TopicFilter::new("$tenant/+/leftover/#").expect("the filter is valid");
    if !broker.router.scan_retained(filter, None).matches.is_empty() {
        return Ok(Some("a retained message".into()));
    }
    let status = broker.feeds.status(&leftovers_id()).await;
    let messages = status.map_err(|error| error.to_string())?.messages;
    Ok((messages > 0).then(|| format!("{messages} messages in a queue")))
}
