//! ACL rules as operators write and read them.

use crate::rules::{InvalidFilter, Rule, RuleAccess};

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

impl AclRule {
    /// Checks that the topic is a valid filter.
    ///
    /// # Errors
    /// The topic is not a valid topic filter.
    pub fn check(&self) -> Result<(), InvalidFilter> {
        self.compile().map(drop)
    }

    pub(crate) fn compile(&self) -> Result<Rule, InvalidFilter> {
        match self.clients {
            RuleClients::All => Rule::pattern(self.access, &self.topic),
            RuleClients::Anonymous | RuleClients::User(_) => Rule::topic(self.access, &self.topic),
        }
    }

    pub(crate) fn from_parsed_rule(clients: RuleClients, rule: &Rule) -> Self {
        AclRule {
            clients,
            access: rule.access(),
            topic: rule.filter(),
        }
    }
}
