//! ACL rules as operators write and read them.

use crate::rules::{AccessMode, InvalidFilter, Rule, RuleKind};

/// Rule of an ACL file, or a rule that is managed through the admin API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AclRule {
    /// Clients to which the rule applies.
    pub clients: RuleClients,
    /// Access that the rule gives.
    pub access: RuleAccess,
    /// Topic filter. In rules for all clients, `%u` and `%c` stand for the user name and client ID.
    pub topic: String,
}

/// Clients to which a rule applies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuleClients {
    /// All clients, like a `pattern` line.
    All,
    /// Clients without a user name.
    Anonymous,
    /// Clients with this user name.
    User(String),
}

/// Access that a rule gives to matching topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuleAccess {
    /// Clients may receive messages.
    Read,
    /// Clients may publish messages.
    Write,
    /// Clients may receive and publish messages.
    ReadWrite,
    /// Clients may neither receive nor publish messages.
    Deny,
    /// Clients may not receive messages. Only in ACL files.
    DenyRead,
    /// Clients may not publish messages. Only in ACL files.
    DenyWrite,
}

impl RuleAccess {
    /// Parses the access type of a rule that is managed through the admin API, such as `read` or `deny`.
    pub fn from_word(word: &str) -> Option<Self> {
        let all = [Self::Read, Self::Write, Self::ReadWrite, Self::Deny];
        all.into_iter().find(|access| access.as_str() == word)
    }

    /// Returns the keyword for this access type in ACL files, such as `readwrite`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::ReadWrite => "readwrite",
            Self::Deny => "deny",
            Self::DenyRead => "deny-read",
            Self::DenyWrite => "deny-write",
        }
    }
}

impl AclRule {
    /// Checks that the topic is a valid filter.
    ///
    /// # Errors
    /// The topic is not a valid topic filter.
    pub fn check(&self) -> Result<(), InvalidFilter> {
        self.compile().map(drop)
    }

    pub(crate) fn compile(&self) -> Result<Rule, InvalidFilter> {
        let access = match self.access {
            RuleAccess::Read => AccessMode::READ,
            RuleAccess::Write => AccessMode::WRITE,
            RuleAccess::ReadWrite => AccessMode::READ_WRITE,
            RuleAccess::Deny => AccessMode::DENY,
            RuleAccess::DenyRead => AccessMode::DENY_READ,
            RuleAccess::DenyWrite => AccessMode::DENY_WRITE,
        };
        match self.clients {
            RuleClients::All => Rule::pattern(access, &self.topic),
            RuleClients::Anonymous | RuleClients::User(_) => Rule::topic(access, &self.topic),
        }
    }

    pub(crate) fn from_parsed_rule(clients: RuleClients, rule: &Rule) -> Self {
        let access = match (rule.is(RuleKind::Read), rule.is(RuleKind::Write)) {
            (true, true) => RuleAccess::ReadWrite,
            (true, false) => RuleAccess::Read,
            (false, true) => RuleAccess::Write,
            (false, false) if !rule.is(RuleKind::DenyWrite) => RuleAccess::DenyRead,
            (false, false) if !rule.is(RuleKind::DenyRead) => RuleAccess::DenyWrite,
            (false, false) => RuleAccess::Deny,
        };
        AclRule {
            clients,
            access,
            topic: rule.filter(),
        }
    }
}
