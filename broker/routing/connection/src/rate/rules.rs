//! Rate limits for some of a listener's clients.

use super::RateLimit;

/// Rate limits for the clients of a user, or for all clients of the listeners that have this rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RateRule {
    /// Position in the configuration. It identifies the rule on all listeners.
    pub number: usize,
    /// User to which the rule applies, or `None` for all clients.
    pub user: Option<Box<str>>,
    pub scope: RateScope,
    /// Limits for messages and for bytes. With `None`, later rules decide the limit. `Some(None)` means unlimited.
    pub limits: [Option<Option<RateLimit>>; 2],
}

/// Group of clients that share one rate limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RateScope {
    Client,
    User,
    /// All clients that the rule applies to.
    Total,
}

/// Quantity that a rate limit counts. Indexes [`RateRule::limits`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Unit {
    Messages,
    Bytes,
}

/// Returns the number and limit of the first rule that sets a limit of this scope and unit for a user.
pub(crate) fn first_match(
    rules: &[RateRule],
    user: Option<&str>,
    scope: RateScope,
    unit: Unit,
) -> Option<(usize, Option<RateLimit>)> {
    let mut matching = rules
        .iter()
        .filter(|it| it.scope == scope && (it.user.is_none() || it.user.as_deref() == user));
    matching.find_map(|rule| Some((rule.number, rule.limits[unit as usize]?)))
}
