//! Check for `access.check_retain_source`.

use std::sync::Arc;

use dunlin_auth::{AccessPolicy, Principal};
use dunlin_router::WithholdCheck;
use dunlin_topic::TopicName;

/// Builds the function that decides whether a retained message is hidden from new subscribers, because its publisher
/// has lost write access to the topic. Returns `None` if no listener has `check_retain_source`.
///
/// A message stays visible in each of these cases:
///
/// - A listener with `check_retain_source` still lets the publisher write the topic.
/// - The message was published on a listener without access rules, and a listener without rules still exists.
/// - The message has no recorded publisher.
pub fn build_withhold_check(
    policies: impl Iterator<Item = Arc<AccessPolicy>>,
) -> Option<WithholdCheck> {
    let recording = policies.filter(|policy| policy.stores_publisher_of_retained_messages());
    let (checking, open): (Vec<_>, Vec<_>) =
        recording.partition(|it| it.checks_publisher_of_retained_messages());
    let has_open_listener = !open.is_empty();
    let rules: Vec<_> = checking
        .iter()
        .map(|it| it.policy_for_checking_retained_publishers())
        .collect();
    if rules.is_empty() {
        return None;
    }
    Some(Box::new(move |message| {
        if has_open_listener && message.was_published_without_access_rules() {
            return false;
        }
        let topic = TopicName::new_bounded(message.topic(), usize::MAX);
        let (Some((client_id, username)), Ok(topic)) =
            (message.publisher_client_id_and_user(), topic)
        else {
            return false;
        };
        let publisher = Principal::new(client_id, username.map(Arc::from));
        !rules
            .iter()
            .any(|it| it.publisher_of_retained_message_is_permitted(&publisher, topic))
    }))
}
