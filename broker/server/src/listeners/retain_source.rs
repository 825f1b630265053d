//! Check for `access.check_retain_source`.

use std::sync::Arc;

use dunlin_auth::{AccessPolicy, Principal};
use dunlin_router::WithholdCheck;
use dunlin_topic::TopicName;

/// Returns a check that withholds retained messages from new subscribers if their publisher may no longer write their
/// topic on any listener that checks this. Messages that were published without an access check are not affected.
/// Returns `None` if no listener checks this.
pub fn check(policies: impl Iterator<Item = Arc<AccessPolicy>>) -> Option<WithholdCheck> {
    let policies = policies.filter(|policy| policy.checks_retain_source());
    let rules: Vec<_> = policies.map(|it| it.retain_source_rules()).collect();
    if rules.is_empty() {
        return None;
    }
    Some(Box::new(move |message| {
        let topic = TopicName::new_bounded(message.topic(), usize::MAX);
        let (Some((client_id, username)), Ok(topic)) = (message.source(), topic) else {
            return false;
        };
        let publisher = Principal::new(client_id, username.map(Arc::from));
        !rules
            .iter()
            .any(|it| it.permits_retain_source(&publisher, topic))
    }))
}
