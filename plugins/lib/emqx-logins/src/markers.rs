//! Attributes and rules of a grant that have a special meaning for the broker. The crate `dunlin-auth` reads them, and the
//! tests check with its code that both sides agree.

use dunlin_sdk::{Permission, Rule};

/// Attribute that makes the broker apply a grant's rules below the client's mount point, as EMQX does.
pub const RELATIVE_RULES: &str = "$relative-rules";

/// Attribute whose value `true` exempts a client from the broker's own rules.
pub const SUPERUSER: &str = "$superuser";

/// Start of the filters of the deny rules that give other rules an order or a condition.
pub(crate) const RULE_PREFIX: &str = "$ordered/";

/// Returns whether the broker may take a rule for a marker. No value of a client may result in such a rule.
pub fn is_marker(rule: &Rule) -> bool {
    rule.permission == Permission::Deny && rule.filter.starts_with(RULE_PREFIX)
}
