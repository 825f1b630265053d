//! Keeps clients outside the tenants away from `$tenant/`, unless a rule names this prefix.
//!
//! The broker's own rules never match `$` with a wildcard or placeholder. The rules of a plugin are unknown, so the plugin gets two
//! more questions. Its grant is deliberate if it
//!
//! 1. still allows the topic when the client has no name that contains the prefix, and
//! 2. doesn't allow the same topic below a meaningless root.

use std::sync::Arc;

use dunlin_topic::{TopicFilter, TopicName};

use super::combination::combine;
use crate::{
    AccessRequest, AccessResponse, Action, Authorizer, Decision, Principal, PrincipalDetails,
    RequestedSubscription,
};

/// Explanation for denying a topic below `$tenant/` to a client that belongs to no tenant.
pub(super) const REFUSAL: &str = "topics below $tenant/ belong to tenants, so other clients need an access rule that names $tenant/; \
    wildcards, placeholders and plugins that allow everything do not count";

/// First level of the topics of tenants.
const ROOT: &str = "$tenant";
/// Meaningless first topic level for a control test: a plugin that allows this level as well as `$tenant` has no
/// explicit rule for `$tenant`, and so must not grant access to tenants. Only the last character differs, so that
/// prefix rules match both levels, such as "topics that start with the client ID" for a client named `$t`.
const CONTROL_TEST_LEVEL: &str = "$tenan_";
/// Text with which both `$tenant` and the control level `$tenan_` ([`CONTROL_TEST_LEVEL`]) begin. A client with this
/// text in its name could make a plugin's rule match one of the two levels but not the other.
const TENANT_AND_CONTROL_LEVEL_COMMON_PREFIX: &str = "$tenan";
/// Text that replaces a client ID, user name or attribute containing [`TENANT_AND_CONTROL_LEVEL_COMMON_PREFIX`] when
/// plugins are asked about a topic below `$tenant/`.
const MASKED_NAME: &str = "(masked)";

/// Returns whether a topic or topic filter is reserved for tenants. This includes the topic `$tenant` itself, because a
/// decision about it may be cached for all of `$tenant/#`.
#[inline]
pub(super) fn is_reserved_for_tenants(topic: &[u8]) -> bool {
    matches!(topic.strip_prefix(ROOT.as_bytes()), Some([] | [b'/', ..]))
}

/// Returns whether the broker's own rules (ACL file, managed or granted at login) apply to the client. These rules
/// allow topics below `$tenant/` only if they name this prefix literally.
pub(super) fn has_rules_needing_explicit_tenant_prefix(
    authorizers: &[Arc<dyn Authorizer>],
    client: &Principal,
) -> bool {
    // Ignore the rules granted at login if the client ID, user name or an attribute contains `$tenan`. The
    // authentication plugin may have built a rule such as `USER/#` from it, so a user named `$tenant` would get access
    // to all tenants.
    let has_granted_rules = client.granted_rules().is_some() && !has_tenant_like_name(client);
    has_granted_rules
        || authorizers
            .iter()
            .any(|rules| rules.decides_by_client_id_and_user_name_only())
}

/// Turns the `allowed` response for a topic below `$tenant/` into a denial, unless a rule or plugin allows this prefix
/// explicitly, and not just through a wildcard or placeholder.
pub(super) fn restrict(
    authorizers: &[Arc<dyn Authorizer>],
    client: &Principal,
    request: &AccessRequest<'_>,
    allowed: AccessResponse,
) -> AccessResponse {
    if has_rules_needing_explicit_tenant_prefix(authorizers, client) {
        return allowed;
    }
    let decision = ask_plugins(authorizers, client, |plugin, client| {
        ask_if_tenant_message_is_explicitly_allowed(plugin, client, request)
    });
    if decision == Decision::Allow && !has_tenant_like_name(client) {
        return allowed;
    }
    // The plugin may have asked to cache its response for a whole topic filter. `combine` discards that filter, so the
    // result is cached for this topic only.
    combine(allowed, decision.into())
}

/// Decides whether a client without a tenant may subscribe to a filter below `$tenant/`. Each message of the
/// subscription is authorized again at delivery.
pub(super) fn subscribe(
    authorizers: &[Arc<dyn Authorizer>],
    client: &Principal,
    subscription: &RequestedSubscription<'_>,
) -> Decision {
    if has_rules_needing_explicit_tenant_prefix(authorizers, client) {
        return Decision::Allow;
    }
    ask_plugins(authorizers, client, |plugin, client| {
        match subscription.share {
            None => plugin.subscribe(client, subscription),
            // Shared subscriptions need a stricter check: other nodes would route messages of the tenant's group to
            // this member even if it may read none of them.
            Some(_) => {
                ask_if_tenant_subscription_is_explicitly_allowed(plugin, client, subscription)
            }
        }
    })
}

/// Returns `Allow` if `ask` does so for any plugin. The plugins see [`MASKED_NAME`] instead of each name of the client
/// that resembles `$tenant`.
fn ask_plugins(
    plugins: &[Arc<dyn Authorizer>],
    client: &Principal,
    ask: impl Fn(&dyn Authorizer, &Principal) -> Decision,
) -> Decision {
    let masked = has_tenant_like_name(client).then(|| with_masked_names(client));
    let mut total = Decision::Deny;
    for plugin in plugins {
        match ask(&**plugin, masked.as_ref().unwrap_or(client)) {
            Decision::Allow => {
                total = Decision::Allow;
                break;
            }
            Decision::Unavailable => total = Decision::Unavailable,
            Decision::Deny | Decision::Next => {}
        }
    }
    if let Some(masked) = masked {
        client.add_plugin_time(masked.take_plugin_time());
    }
    total
}

fn ask_if_tenant_message_is_explicitly_allowed(
    plugin: &dyn Authorizer,
    client: &Principal,
    request: &AccessRequest<'_>,
) -> Decision {
    ask_if_tenant_topic_is_explicitly_allowed(request.topic.as_str(), |text| {
        let topic = TopicName::new_bounded(text, usize::MAX).ok()?;
        let request = AccessRequest { topic, ..*request };
        Some(plugin.authorize(client, &request).decision)
    })
}

fn ask_if_tenant_subscription_is_explicitly_allowed(
    plugin: &dyn Authorizer,
    client: &Principal,
    subscription: &RequestedSubscription<'_>,
) -> Decision {
    let decision =
        ask_if_tenant_topic_is_explicitly_allowed(subscription.filter.as_str(), |text| {
            let filter = TopicFilter::new_bounded(text, usize::MAX).ok()?;
            let subscription = RequestedSubscription {
                filter,
                ..*subscription
            };
            Some(plugin.subscribe(client, &subscription))
        });
    if decision != Decision::Deny {
        return decision;
    }
    // Some plugins accept all subscriptions, and only have rules for messages. So also ask about a message on an
    // example topic that matches the filter, made by replacing the wildcards with `_`.
    let example = subscription.filter.as_str().replace(['+', '#'], "_");
    match TopicName::new_bounded(&example, usize::MAX) {
        Ok(topic) => ask_if_tenant_message_is_explicitly_allowed(
            plugin,
            client,
            &AccessRequest::new(Action::Receive, topic),
        ),
        Err(_) => Decision::Deny,
    }
}

/// Returns `Allow` if `ask` allows `topic` below `$tenant`, but doesn't allow the same topic below the meaningless
/// level [`CONTROL_TEST_LEVEL`]. This excludes plugins that allow everything.
fn ask_if_tenant_topic_is_explicitly_allowed(
    topic: &str,
    ask: impl Fn(&str) -> Option<Decision>,
) -> Decision {
    let decision = ask(topic).unwrap_or(Decision::Deny);
    if decision != Decision::Allow {
        return decision;
    }
    match ask(&topic.replacen(ROOT, CONTROL_TEST_LEVEL, 1)) {
        Some(Decision::Deny | Decision::Next) => Decision::Allow,
        Some(Decision::Unavailable) => Decision::Unavailable,
        Some(Decision::Allow) | None => Decision::Deny,
    }
}

/// Returns whether the client ID, the user name or an attribute contains `$tenan`, so that a rule with a placeholder
/// could match `$tenant` by accident.
fn has_tenant_like_name(client: &Principal) -> bool {
    let mut attributes = client
        .details()
        .into_iter()
        .flat_map(|details| &details.attributes);
    resembles_tenant_level(client.client_id())
        || client.username().is_some_and(resembles_tenant_level)
        || attributes.any(|(_, value)| resembles_tenant_level(value))
}

/// Returns whether `name` contains [`TENANT_AND_CONTROL_LEVEL_COMMON_PREFIX`] at any position, ignoring case, because
/// plugins may split, trim or convert names.
fn resembles_tenant_level(name: &str) -> bool {
    let mut parts = name
        .as_bytes()
        .windows(TENANT_AND_CONTROL_LEVEL_COMMON_PREFIX.len());
    parts.any(|part| part.eq_ignore_ascii_case(TENANT_AND_CONTROL_LEVEL_COMMON_PREFIX.as_bytes()))
}

fn replace_name_if_tenant_like(name: &str) -> &str {
    if resembles_tenant_level(name) {
        MASKED_NAME
    } else {
        name
    }
}

fn with_masked_names(client: &Principal) -> Principal {
    let user = client
        .username()
        .map(replace_name_if_tenant_like)
        .map(Arc::from);
    let masked = Principal::new(replace_name_if_tenant_like(client.client_id()), user);
    let Some(details) = client.details() else {
        return masked;
    };
    let attributes = details.attributes.iter();
    let attributes = attributes
        .map(|(name, value)| (name.clone(), replace_name_if_tenant_like(value).to_owned()));
    masked.with_client_details(PrincipalDetails {
        attributes: attributes.collect(),
        rules: None,
        address: details.address,
        listener: details.listener.clone(),
    })
}
