//! Translation of EMQX's `acl` into the access rules of a grant.

mod condition;
mod entry;
mod order;
mod placeholders;

use dunlin_sdk::Rule;
use serde::Deserialize;
use serde_json::Value;

use entry::{Entries, Entry};
pub(crate) use placeholders::PlaceholderValues;

/// Decision about topics that no rule of a list matches. EMQX asks its other authorizers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum NoMatch {
    Deny,
    /// Leaves the decision to the broker's own rules.
    Allow,
}

/// Translates a list of rules, or an object with the lists `pub`, `sub` and `all`.
pub(crate) fn translate(
    acl: &Value,
    values: &PlaceholderValues<'_>,
    no_match: NoMatch,
) -> Result<Vec<Rule>, String> {
    let entries = match acl {
        Value::Array(rules) => {
            let mut entries = Entries::from_list(rules, values)?;
            if no_match == NoMatch::Allow {
                entries.push(Entry::allow_everything());
            }
            entries
        }
        // With this form, EMQX denies all other topics without asking its authorizers.
        Value::Object(lists) => Entries::from_object(lists, values)?,
        _ => return Err("expected a list of rules: send one, or omit the field".into()),
    };
    order::to_rules(&entries)
}

#[cfg(test)]
mod tests;
