//! ACL plugin with topic patterns that contain names and attributes of the client.
//!
//! The topic filter of a rule may contain the placeholders `%u`, `%c`, `%{attribute}`, `%{list}` and `%{table.column}`,
//! see [`pattern`]. If several rules match, deny rules override allow rules. If no rule matches, the option `otherwise`
//! decides.
#![forbid(unsafe_code)]

use std::{collections::BTreeMap, time::Duration};

use dunlin_sdk::{Acl, Action, Answer, Client, Effect, Manifest, Plugin, Question, log};
use serde::Deserialize;

pub mod pattern;

use pattern::{Lists, Pattern};

/// Names in the placeholders of login plugins, and the placeholders that replace them here.
const LOGIN_NAMES: [(&str, &str); 3] =
    [("username", "%u"), ("client_id", "%c"), ("clientid", "%c")];

/// Plugin with its configuration.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AclPattern {
    rules: Vec<Rule>,
    #[serde(default)]
    lists: BTreeMap<String, Vec<String>>,
    #[serde(default)]
    tables: BTreeMap<String, Vec<BTreeMap<String, String>>>,
    #[serde(default)]
    otherwise: NoMatchDecision,
    #[serde(default = "default_ttl")]
    ttl: u32,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Rule {
    topic: String,
    #[serde(default)]
    effect: RuleEffect,
    #[serde(default)]
    access: Access,
    #[serde(skip)]
    pattern: Pattern,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum RuleEffect {
    #[default]
    Allow,
    Deny,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Access {
    Read,
    Write,
    #[default]
    ReadWrite,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum NoMatchDecision {
    #[default]
    Next,
    Deny,
}

fn default_ttl() -> u32 {
    60
}

impl Plugin for AclPattern {
    fn describe() -> Manifest {
        Manifest::new("acl-pattern", env!("CARGO_PKG_VERSION"))
            .schema(include_str!("../schema.json"))
    }

    fn configure(mut self) -> Result<Self, String> {
        let lists = Lists::new(&self.lists, &self.tables)?;
        for rule in &mut self.rules {
            rule.pattern = Pattern::parse(&rule.topic, &lists)
                .map_err(|error| format!("topic {:?}: {error}", rule.topic))?;
            if rule.topic.contains("${") {
                log::warn(format!(
                    "topic {:?}: `${{` is compared as text: write `%u`, `%c` or `%{{ATTRIBUTE}}`",
                    rule.topic
                ));
            }
            for (name, placeholder) in LOGIN_NAMES {
                if rule.topic.contains(&format!("%{{{name}}}")) && !self.lists.contains_key(name) {
                    log::warn(format!(
                        "topic {:?}: `%{{{name}}}` is an attribute, which the login must set: write `{placeholder}`",
                        rule.topic
                    ));
                }
            }
        }
        // The patterns have copied the values that they need, so the configured lists can be freed.
        self.lists.clear();
        self.tables.clear();
        Ok(self)
    }
}

impl Acl for AclPattern {
    fn authorize(&mut self, client: &Client, question: &Question) -> Answer {
        let answer = match question.action {
            Action::Subscribe => self.subscribe(client, strip_share(&question.topic)),
            action => self.authorize_message(client, action, &question.topic),
        };
        answer.for_time(Duration::from_secs(self.ttl.into()))
    }
}

impl AclPattern {
    /// Decides whether the client may publish or receive a message.
    fn authorize_message(&self, client: &Client, action: Action, topic: &str) -> Answer {
        let mut allowed = None;
        for rule in self.rules.iter().filter(|rule| rule.applies(action, topic)) {
            if rule.effect == RuleEffect::Allow && allowed.is_some() {
                continue;
            }
            if rule.effect == RuleEffect::Deny && rule.pattern.matches_with_slashes(client, topic) {
                return Answer::deny();
            }
            let Some(scope) = rule.pattern.expanded_filter_if_matching(client, topic) else {
                continue;
            };
            match rule.effect {
                // No other rule overrides a denial, so the broker may cache it for all topics that match the rule.
                RuleEffect::Deny => return Answer::deny().for_scope(scope),
                RuleEffect::Allow => allowed = Some(scope),
            }
        }
        match allowed {
            Some(scope) if !self.is_denied_in_part(client, action, &scope) => {
                Answer::allow().for_scope(scope)
            }
            Some(_) => Answer::allow(),
            None => self.answer_if_no_rule_matches(),
        }
    }

    /// Decides whether the client may subscribe. Accepts the subscription if the client may receive any matching topic,
    /// because each message is authorized again.
    fn subscribe(&self, client: &Client, filter: &str) -> Answer {
        let mut allowed = false;
        for rule in self
            .rules
            .iter()
            .filter(|rule| rule.applies(Action::Receive, filter))
        {
            match rule.effect {
                RuleEffect::Deny if rule.pattern.covers(client, filter) => return Answer::deny(),
                RuleEffect::Deny => {}
                RuleEffect::Allow => allowed = allowed || rule.pattern.overlaps(client, filter),
            }
        }
        if allowed {
            Answer::allow()
        } else {
            self.answer_if_no_rule_matches()
        }
    }

    fn is_denied_in_part(&self, client: &Client, action: Action, scope: &str) -> bool {
        self.rules.iter().any(|rule| {
            rule.effect == RuleEffect::Deny
                && rule.access.covers(action)
                && (rule.pattern.overlaps(client, scope) || rule.pattern.inserts_slashes(client))
        })
    }

    fn answer_if_no_rule_matches(&self) -> Answer {
        Answer::new(match self.otherwise {
            NoMatchDecision::Next => Effect::Next,
            NoMatchDecision::Deny => Effect::Deny,
        })
    }
}

impl Rule {
    /// Returns whether the rule may decide about an action on a topic or topic filter.
    fn applies(&self, action: Action, topic: &str) -> bool {
        // A client must not reach the broker's own topics by calling itself `$SYS` or `$tenant`.
        let opens_reserved_topic = self.effect == RuleEffect::Allow
            && topic.starts_with('$')
            && self.pattern.starts_with_client_value();
        self.access.covers(action) && !opens_reserved_topic
    }
}

impl Access {
    fn covers(self, action: Action) -> bool {
        match self {
            Access::Read => action != Action::Publish,
            Access::Write => action == Action::Publish,
            Access::ReadWrite => true,
        }
    }
}

/// Removes `$share/group/` from a topic filter.
fn strip_share(filter: &str) -> &str {
    let shared = filter.strip_prefix("$share/");
    shared
        .and_then(|rest| rest.split_once('/'))
        .map_or(filter, |(_, filter)| filter)
}

dunlin_sdk::acl!(AclPattern);

#[cfg(test)]
mod tests;
