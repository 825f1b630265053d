//! Access rules with topic filters, from an ACL file or from a client's authentication.

mod granted;
mod index;
mod key;
mod kind;
mod markers;
mod rule;
mod rule_set;
mod trie;

pub use granted::{GrantedRules, RELATIVE_RULES_ATTRIBUTE};
pub(crate) use kind::RuleKind;
pub use markers::Permission;
pub(crate) use rule::Rule;
pub use rule::{InvalidFilter, RuleAccess};
pub(crate) use rule_set::{RuleSet, decision, matching_rule, read_access_coverage_of_filter};
