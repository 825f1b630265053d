//! Requests as the rules see them: the topics of a tenant's client lack the prefix, so one set of rules serves all tenants.

use std::borrow::Cow;

use dunlin_topic::{TopicFilter, TopicName, tenant};

use crate::principal::Principal;
use crate::request::{AccessRequest, AccessResponse, RequestedSubscription, Validity};
use crate::tenancy::Tenancy;

/// Returns the client with its user name replaced by the [full name](Tenancy::full_name) `USER@TENANT`, by which access
/// rules are looked up.
#[inline]
pub(super) fn client_with_full_user_name<'a>(
    tenancy: &Tenancy,
    client: &'a Principal,
) -> Cow<'a, Principal> {
    match tenancy.user_of(client) {
        Some(Cow::Owned(name)) => Cow::Owned(client.with_username(name.into())),
        _ => Cow::Borrowed(client),
    }
}

pub(super) fn request_without_tenant_prefix<'a>(
    client: &Principal,
    request: &AccessRequest<'a>,
) -> AccessRequest<'a> {
    let topic = strip_tenant_prefix(client, request.topic.as_str())
        .and_then(|it| TopicName::new_bounded(it, usize::MAX).ok());
    AccessRequest {
        topic: topic.unwrap_or(request.topic),
        ..*request
    }
}

pub(super) fn filter<'a>(client: &Principal, filter: TopicFilter<'a>) -> TopicFilter<'a> {
    let local = strip_tenant_prefix(client, filter.as_str())
        .and_then(|it| TopicFilter::new_bounded(it, usize::MAX).ok());
    local.unwrap_or(filter)
}

pub(super) fn subscription_without_tenant_prefix<'a>(
    client: &Principal,
    requested: &RequestedSubscription<'a>,
) -> RequestedSubscription<'a> {
    RequestedSubscription {
        filter: filter(client, requested.filter),
        ..*requested
    }
}

/// Prepends the topic prefix of the client's tenant to the topic filter for which a response may be cached.
pub(super) fn add_tenant_prefix_to_cache_scope(
    client: &Principal,
    mut response: AccessResponse,
) -> AccessResponse {
    if let Validity::For {
        scope: Some(scope), ..
    } = &mut response.validity
        && let Some(name) = client.tenant()
    {
        *scope = tenant::topic(name, scope).into();
    }
    response
}

fn strip_tenant_prefix<'t>(client: &Principal, topic: &'t str) -> Option<&'t str> {
    let (owner, local) = tenant::split(topic)?;
    (client.tenant() == Some(owner)).then_some(local)
}
