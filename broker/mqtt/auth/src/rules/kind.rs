//! Categories by which rules are looked up.

use crate::Action;
use crate::client_names::ClientNames;

/// Effect of a rule. A `readwrite` rule counts as both `Read` and `Write`, and a `deny` rule as both `DenyRead` and
/// `DenyWrite`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RuleKind {
    DenyRead,
    DenyWrite,
    Read,
    Write,
}

impl RuleKind {
    pub(super) const ALL: [Self; 4] = [Self::DenyRead, Self::DenyWrite, Self::Read, Self::Write];

    /// Returns `DenyRead` for the kinds about reading, and `DenyWrite` for the kinds about writing.
    #[inline]
    pub(super) fn to_deny_kind(self) -> Self {
        match self {
            Self::DenyRead | Self::Read => Self::DenyRead,
            Self::DenyWrite | Self::Write => Self::DenyWrite,
        }
    }

    #[inline]
    pub(super) fn denies(self) -> bool {
        self == self.to_deny_kind()
    }

    /// Returns the kind of the rules that allow an action.
    #[inline]
    pub(crate) fn allow_kind_for_action(action: Action) -> Self {
        match action {
            Action::Publish => Self::Write,
            Action::Receive => Self::Read,
        }
    }
}

/// Names of a client that aren't valid topic levels. In a deny rule, a level with such a name acts as `+`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InvalidNames {
    /// The client is anonymous (has no user name), and its client ID contains `/`, `+` or `#`.
    AnonymousClientId,
    ClientId,
    Username,
    Both,
}

impl InvalidNames {
    pub(super) const ALL: [Self; 4] = [
        Self::AnonymousClientId,
        Self::ClientId,
        Self::Username,
        Self::Both,
    ];

    /// Returns which of client ID and user name are not valid topic levels, or `None` if neither is invalid.
    pub(super) fn of(client: &ClientNames) -> Option<Self> {
        let username = client
            .username()
            .map(|_| client.username_is_valid_topic_level());
        match (client.client_id_is_valid_topic_level(), username) {
            (true, None | Some(true)) => None,
            (true, Some(false)) => Some(Self::Username),
            (false, None) => Some(Self::AnonymousClientId),
            (false, Some(true)) => Some(Self::ClientId),
            (false, Some(false)) => Some(Self::Both),
        }
    }

    pub(super) fn has_client_id(self) -> bool {
        self != Self::Username
    }

    pub(super) fn has_username(self) -> bool {
        matches!(self, Self::Username | Self::Both)
    }
}
