//! Conditions of a rule: the fields `qos` and `retain`.

use dunlin_sdk::{OrderedRule, Qos};
use serde_json::Value;

use crate::number::integer;

/// Requests of one direction to which a rule applies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Condition {
    /// Whether the rule applies to QoS 0, 1 and 2.
    levels: [bool; 3],
    /// Required RETAIN flag of a published message.
    retain: Option<bool>,
}

impl Condition {
    pub(super) const ALWAYS: Self = Self::for_levels([true; 3]);
    pub(super) const NEVER: Self = Self::for_levels([false; 3]);

    /// Parses a level, a list of levels, or a string with levels between commas.
    pub(super) fn from_qos(qos: &Value) -> Result<Self, &'static str> {
        let listed: Option<Vec<u64>> = match qos {
            Value::Null => return Ok(Self::ALWAYS),
            Value::Array(levels) => levels.iter().map(integer).collect(),
            Value::String(text) => text.split(',').map(|level| level.parse().ok()).collect(),
            level => level.as_u64().map(|level| vec![level]),
        };
        let listed = listed.filter(|levels| levels.iter().all(|level| *level <= 2));
        let listed = listed.ok_or("`qos` must be 0, 1, 2 or a list of them")?;
        Ok(Self::for_levels(
            [0, 1, 2].map(|level| listed.contains(&level)),
        ))
    }

    /// Adds the field `retain`.
    pub(super) fn with_retain(self, retain: &Value) -> Result<Self, &'static str> {
        let retain = match (retain, retain.as_str(), integer(retain)) {
            (Value::Null, ..) | (_, Some("all"), _) => None,
            (Value::Bool(true), ..) | (_, Some("true"), _) | (.., Some(1)) => Some(true),
            (Value::Bool(false), ..) | (_, Some("false"), _) | (.., Some(0)) => Some(false),
            _ => return Err("`retain` must be true, false or all"),
        };
        Ok(Condition { retain, ..self })
    }

    /// Returns whether some request meets both conditions.
    pub(super) fn overlaps(self, other: Self) -> bool {
        let has_common_level = (0..3).any(|level| self.levels[level] && other.levels[level]);
        let flags = self.retain.zip(other.retain);
        has_common_level && flags.is_none_or(|(own, other)| own == other)
    }

    /// Creates a rule with this condition.
    pub(super) fn to_rule(self, allows: bool, filter: String) -> OrderedRule {
        let mut qos = vec![Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce];
        qos.retain(|level| self.levels[*level as usize]);
        OrderedRule {
            allows,
            filter,
            qos,
            retain: self.retain,
        }
    }

    const fn for_levels(levels: [bool; 3]) -> Self {
        Condition {
            levels,
            retain: None,
        }
    }
}
