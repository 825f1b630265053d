//! Explanations of the decisions of an access policy, for logs and `dunlin explain`.

use dunlin_topic::TopicFilter;

use super::{AccessPolicy, tenant_boundary, tenant_view};
use crate::{AccessRequest, Decision, Explanation, Principal, RequestedSubscription};

impl AccessPolicy {
    /// Explains the decision of [`authorize`](Self::authorize) in human-readable form, with the file and line of the
    /// deciding rule if it comes from a file. Evaluates the rules again, so that normal decisions don't have to carry
    /// an explanation.
    pub fn explain(&self, principal: &Principal, request: &AccessRequest<'_>) -> Explanation {
        if self.needs_tenant_grant(principal, request.topic.as_str().as_bytes())
            && self.ask_rules(principal, request).decision == Decision::Allow
            && self.authorize(principal, request).decision == Decision::Deny
        {
            return tenant_boundary::REFUSAL.into();
        }
        let principal = &*tenant_view::client_with_full_user_name(&self.tenancy, principal);
        let request = &tenant_view::request_without_tenant_prefix(principal, request);

        let granted = principal.granted_rules();
        // The text holds for any QoS and RETAIN flag, because many callers know only the topic.
        let conditions =
            granted.and_then(|rules| rules.describe_conditions(principal.names(), request));
        let about_granted = |verdict: &str| {
            Explanation::from(format!("{} {verdict}", self.granted_rules_name()).as_str())
        };
        if let Some(rules) = granted
            && conditions.is_none()
            && rules.authorize(principal.names(), request).decision == Decision::Deny
        {
            return about_granted("do not allow it");
        }
        let responses = self
            .authorizers_for(principal, request.topic.as_str())
            .iter();
        let responses =
            responses.map(|rules| (rules, rules.authorize(principal, request).decision));
        // `max_by_key` returns the last maximum, so `rev` selects the first authorizer whose decision has the highest
        // precedence.
        let deciding = responses.rev().max_by_key(|(_, decision)| *decision);
        match (deciding, conditions) {
            (Some((_, Decision::Next)), _) if granted.is_none() => {
                self.no_decision_reason().as_str().into()
            }
            (Some((rules, Decision::Deny | Decision::Unavailable)), _)
            | (Some((rules, Decision::Allow)), None) => rules.explain(principal, request),
            (_, Some(conditions)) => about_granted(&format!("allow it only {conditions}")),
            _ if granted.is_some() => about_granted("allow it"),
            _ if principal.is_superuser() => "the client has logged in as a superuser".into(),
            _ => "no topic rules are configured, so everything is allowed".into(),
        }
    }

    /// Explains why [`decide_subscription`](Self::decide_subscription) denies a subscription. Only valid for denials that
    /// don't come from a plugin.
    pub fn explain_subscription(
        &self,
        principal: &Principal,
        subscription: &RequestedSubscription<'_>,
        feed: Option<TopicFilter<'_>>,
    ) -> Explanation {
        if self.needs_tenant_grant(principal, subscription.filter.as_str().as_bytes())
            && tenant_boundary::subscribe(&self.authorizers, principal, subscription)
                == Decision::Deny
        {
            return tenant_boundary::REFUSAL.into();
        }
        let principal = &*tenant_view::client_with_full_user_name(&self.tenancy, principal);
        let subscription =
            &tenant_view::subscription_without_tenant_prefix(principal, subscription);
        let granted = principal.granted_rules();
        if granted
            .is_some_and(|rules| rules.refuse_subscription(principal.names(), subscription, feed))
        {
            let (name, qos) = (self.granted_rules_name(), subscription.qos as u8);
            let text = format!("{name} do not allow the whole filter with QoS {qos}");
            return text.as_str().into();
        }
        let rule = self
            .acl_file()
            .and_then(|file| file.explain_refusal(principal, subscription));
        rule.unwrap_or_else(|| self.no_decision_reason().as_str().into())
    }
}
