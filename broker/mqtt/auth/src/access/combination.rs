//! Combination of the responses of several authorizers.

use crate::{AccessResponse, Validity};

/// Combines the responses of two authorizers. The result is valid for the shorter of their durations, and only for the
/// requested topic, because the topic filter for which one response is valid says nothing about the other response.
pub(super) fn combine(one: AccessResponse, other: AccessResponse) -> AccessResponse {
    let validity = match (one.validity, other.validity) {
        (Validity::Once, _) | (_, Validity::Once) => Validity::Once,
        (Validity::UntilEpoch, Validity::UntilEpoch) => Validity::UntilEpoch,
        (Validity::For { duration, .. }, Validity::UntilEpoch)
        | (Validity::UntilEpoch, Validity::For { duration, .. }) => Validity::For {
            duration,
            scope: None,
        },
        (
            Validity::For { duration: one, .. },
            Validity::For {
                duration: other, ..
            },
        ) => Validity::For {
            duration: one.min(other),
            scope: None,
        },
    };
    let decision = one.decision.max(other.decision);
    AccessResponse { decision, validity }
}
