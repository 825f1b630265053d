//! ACL plugins, which authorize publishing, subscribing and receiving.

use std::{sync::atomic::Ordering, time::Duration};

use dunlin_auth::{
    AccessRequest, AccessResponse, Action, Authorizer, Coverage, Decision, Explanation, Principal,
    RequestedSubscription, Validity,
};
use dunlin_topic::{TopicFilter, TopicName};

use crate::{
    bindings::exports::dunlin::plugin::acl::{
        self, Action as ContractAction, Answer as ContractAnswer, Effect,
    },
    fault::{Fault, FaultKind},
    instance::world,
    plugin::breakers::Caller,
    plugin::client::{ClientView, MAX_USER_PROPERTIES, user_properties},
    plugin::plugin_core::{GuestError, PluginCore, TimeLimit},
    qos::contract_qos,
};

/// Plugin that decides what clients may publish, subscribe to and receive (WIT world `acl-plugin`).
///
/// Runs inline on the calling worker thread. The time is charged to the client, except for messages
/// that the client receives.
pub struct AclPlugin {
    pub(crate) core: PluginCore<AclWorld>,
}

world!(AclWorld, Acl, acl);

const UNAVAILABLE: AccessResponse = AccessResponse {
    decision: Decision::Unavailable,
    validity: Validity::Once,
};

/// CPU time charged to a client for a request that is too large to pass to the plugin. It accounts
/// for checking the size.
const CPU_TIME_CHARGED_FOR_OVERSIZED_REQUEST: Duration = Duration::from_micros(10);

impl AclPlugin {
    pub(crate) fn new(core: PluginCore<AclWorld>) -> Self {
        AclPlugin { core }
    }

    fn ask(&self, principal: &Principal, question: &acl::Question<'_>) -> Option<ContractAnswer> {
        if let Some(fault) = oversized(question, self.core.limits.memory_bytes) {
            self.core.record_fault(&fault, Some(principal.client_id()));
            principal.add_plugin_time(CPU_TIME_CHARGED_FOR_OVERSIZED_REQUEST);
            return None;
        }
        let client = ClientView::new(principal);
        let result = self.core.call(
            Caller::of(principal),
            TimeLimit::Deadlines(1),
            |store, guest| {
                let questions = std::slice::from_ref(question);
                single_answer(guest.call_authorize(store, client.client(), questions)?)
            },
        );
        if question.action != ContractAction::Receive {
            principal.add_plugin_time(result.cpu_time);
        }
        // Ignores the error, because `PluginCore::call` has already recorded the fault, if any.
        result.answer.ok()
    }
}

impl Authorizer for AclPlugin {
    fn authorize(&self, principal: &Principal, question: &AccessRequest<'_>) -> AccessResponse {
        let wit_question = acl::Question {
            action: match question.action {
                Action::Publish => ContractAction::Publish,
                Action::Receive => ContractAction::Receive,
            },
            topic: question.topic.as_str(),
            qos: contract_qos(question.qos),
            retain: question.retain,
            user_properties: &user_properties(question.properties),
        };
        match self.ask(principal, &wit_question) {
            Some(answer) => convert_answer(principal, question.topic, answer),
            None => UNAVAILABLE,
        }
    }

    fn explain(&self, principal: &Principal, question: &AccessRequest<'_>) -> Explanation {
        let decision = match self.authorize(principal, question).decision {
            Decision::Allow => "allows it",
            Decision::Deny => "denies it",
            Decision::Next => "does not decide",
            Decision::Unavailable => "fails, so access is denied",
        };
        let text = format!("plugin {} {decision}", self.core.context.name);
        Explanation {
            location: None,
            text,
        }
    }

    fn subscribe(
        &self,
        principal: &Principal,
        subscribing: &RequestedSubscription<'_>,
    ) -> Decision {
        let wit_question = acl::Question {
            action: ContractAction::Subscribe,
            topic: subscribing.filter.as_str(),
            qos: contract_qos(subscribing.qos),
            retain: false,
            user_properties: &user_properties(subscribing.properties),
        };
        match self.ask(principal, &wit_question) {
            Some(answer) => decision(answer.effect),
            None => Decision::Unavailable,
        }
    }

    fn topic_filter_coverage(&self, _who: &Principal, _filter: TopicFilter<'_>) -> Coverage {
        Coverage::Mixed
    }

    fn plugin_name(&self) -> Option<&str> {
        Some(&self.core.context.name)
    }

    fn decision_cache_epoch(&self) -> u64 {
        self.core
            .context
            .decision_cache_epoch
            .load(Ordering::Relaxed)
    }
}

/// Returns the only element of the plugin's answer list, or an error if the list has another
/// length.
pub(crate) fn single_answer(answers: Vec<ContractAnswer>) -> Result<ContractAnswer, GuestError> {
    let [answer] = <[ContractAnswer; 1]>::try_from(answers).map_err(|answers| {
        GuestError::InvalidAnswer(format!("expected 1 answer, got {}", answers.len()))
    })?;
    Ok(answer)
}

/// Returns a fault if the user properties of a request are too many or too large for the plugin.
///
/// Without this check, a client could make a plugin fail by sending large requests.
fn oversized(question: &acl::Question<'_>, memory_bytes: usize) -> Option<Fault> {
    let properties = question.user_properties.iter();
    let bytes: usize = properties
        .map(|(name, value)| name.len() + value.len() + 16)
        .sum();
    let count = question.user_properties.len();
    (count > MAX_USER_PROPERTIES || bytes > memory_bytes / 4).then(|| {
        let description =
            format!("request too large for the plugin: {count} user properties with {bytes} bytes, but at most \
             {MAX_USER_PROPERTIES} and a quarter of limits.memory are allowed");
        Fault::new(FaultKind::Oversized, description)
    })
}

fn decision(effect: Effect) -> Decision {
    match effect {
        Effect::Allow => Decision::Allow,
        Effect::Deny => Decision::Deny,
        Effect::Next => Decision::Next,
    }
}

fn convert_answer(
    principal: &Principal,
    topic: TopicName<'_>,
    answer: ContractAnswer,
) -> AccessResponse {
    let validity = match answer.ttl_ms {
        0 => Validity::Once,
        ms => Validity::For {
            duration: Duration::from_millis(ms.into()),
            scope: answer
                .scope
                .filter(|scope| is_valid_scope(scope, principal, topic))
                .map(Into::into),
        },
    };
    AccessResponse {
        decision: decision(answer.effect),
        validity,
    }
}

/// Returns whether the broker may apply a plugin's answer to all topics that match the filter
/// `scope`.
///
/// The scope must match the requested topic, and no client ID or user name with wildcards or
/// slashes may be part of it. Otherwise, a plugin that returns `home/{username}/#` would give the
/// user `+` access to everybody's topics.
fn is_valid_scope(scope: &str, principal: &Principal, topic: TopicName<'_>) -> bool {
    let widens = |is_level: bool, name: &str| !is_level && scope.contains(name);
    let (client_id, username) = principal.client_id_and_user_without_tenant();
    let username = username.unwrap_or_default();
    TopicFilter::new(scope).is_ok_and(|filter| filter.matches(topic))
        && !widens(principal.client_id_is_valid_topic_level(), client_id)
        && !widens(
            principal.username_is_valid_topic_level() || principal.username().is_none(),
            username,
        )
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn validity(principal: &Principal, topic: &str, ttl_ms: u32, scope: Option<&str>) -> Validity {
        let topic = TopicName::new(topic).expect("a valid name");
        let answer = ContractAnswer {
            effect: Effect::Allow,
            ttl_ms,
            scope: scope.map(Into::into),
        };
        let answer = convert_answer(principal, topic, answer);
        assert_eq!(answer.decision, Decision::Allow);
        answer.validity
    }

    fn for_a_second(scope: Option<&str>) -> Validity {
        Validity::For {
            duration: Duration::from_secs(1),
            scope: scope.map(Into::into),
        }
    }

    #[test]
    fn answers_are_cached_for_their_ttl() {
        let principal = Principal::new("c", None);
        assert_eq!(validity(&principal, "a/b", 0, Some("a/#")), Validity::Once);
        assert_eq!(validity(&principal, "a/b", 1_000, None), for_a_second(None));
        let scoped = for_a_second(Some("a/#"));
        assert_eq!(validity(&principal, "a/b", 1_000, Some("a/#")), scoped);
    }

    #[test]
    fn invalid_scopes_are_ignored() {
        let principal = Principal::new("c", None);
        for scope in ["a#", "", "b/#", "a", "a/+/c", "$share/g/a/b"] {
            let actual = validity(&principal, "a/b", 1_000, Some(scope));
            assert_eq!(actual, for_a_second(None), "{scope}");
        }
    }

    #[test]
    fn names_with_wildcards_never_widen_a_scope() {
        for name in ["+", "#", "bob/#", "bob/+"] {
            let scope = format!("home/{name}");
            for principal in [
                Principal::new(name, None),
                Principal::new(name, Some(Arc::from("bob"))),
                Principal::new("c", Some(Arc::from(name))),
            ] {
                let topic = "home/bob/lamp";
                let actual = validity(&principal, topic, 1_000, Some(&scope));
                assert_eq!(actual, for_a_second(None), "{principal:?}");
                // A scope that doesn't contain the client's name stays valid.
                let actual = validity(&principal, topic, 1_000, Some("home/bob/lamp"));
                assert_eq!(actual, for_a_second(Some("home/bob/lamp")), "{principal:?}");
            }
        }
        let bob = Principal::new("bob", Some(Arc::from("bob")));
        let actual = validity(&bob, "home/bob/lamp", 1_000, Some("home/bob/#"));
        assert_eq!(actual, for_a_second(Some("home/bob/#")));
    }
}
