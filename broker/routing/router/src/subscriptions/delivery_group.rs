//! Finds the shared subscription of a stored delivery among those of its session.

use std::sync::Arc;

use dunlin_session::Delivery;

use super::groups::Group;

/// Returns the one of `groups` to which a delivery belongs. A delivery with [`Delivery::UNKNOWN_GROUP`] only belongs to a
/// shared subscription if no other one matches its topic.
pub(crate) fn group_of<'g>(
    delivery: &Delivery,
    groups: &'g [Arc<Group>],
) -> Option<&'g Arc<Group>> {
    let mut candidates = possible_groups(delivery, groups);
    let first = candidates.next()?;
    candidates.next().is_none().then_some(first)
}

/// Returns those of `groups` to which a delivery may belong.
pub(crate) fn possible_groups<'g>(
    delivery: &Delivery,
    groups: &'g [Arc<Group>],
) -> impl Iterator<Item = &'g Arc<Group>> {
    let is_unknown = has_unknown_group(delivery);
    let named = groups
        .iter()
        .filter(move |group| is_unknown || delivery.group == Some(group.identifier()));
    named.filter(|group| group.matches(delivery.message.topic()))
}

/// Replaces [`Delivery::UNKNOWN_GROUP`] where [`group_of`] finds the shared subscription. The other deliveries stay with
/// their session as long as it exists. `groups` returns the session's shared subscriptions.
pub(crate) fn resolve_unknown_groups<'d>(
    deliveries: impl IntoIterator<Item = &'d mut Delivery>,
    groups: impl Fn() -> Vec<Arc<Group>>,
) {
    let mut known = None;
    for delivery in deliveries {
        if has_unknown_group(delivery)
            && let Some(group) = group_of(delivery, known.get_or_insert_with(&groups))
        {
            delivery.group = Some(group.identifier());
        }
    }
}

fn has_unknown_group(delivery: &Delivery) -> bool {
    delivery.group == Some(Delivery::UNKNOWN_GROUP)
}
