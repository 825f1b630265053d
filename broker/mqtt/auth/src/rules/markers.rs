//! Markers, the encoding of the order and the conditions of granted rules. The SDKs write them, and `Reader` decodes them.
//!
//! | Denied filter | Meaning |
//! |---|---|
//! | `$ordered/write`, `$ordered/read` | Starts a section, whose denials only cover this direction. As the first rule, it makes the first match decide |
//! | `$ordered/deny/qos=1,2` | The following denials only apply to these levels |
//! | `$ordered/allow/qos=0,1/retain=false` | The following denials are allow rules for these levels and this RETAIN flag |
//!
//! A condition ends at the next denial below `$ordered/`. Markers and rules with a condition are denials, so that they fit
//! the formats of plugins, the store and other nodes, and so that a version that doesn't know a marker never allows more.

use dunlin_codec::Qos;

use super::rule::RuleAccess;

/// Start of all markers.
pub(super) const PREFIX: &str = "$ordered/";

/// Actions that a granted rule permits on matching topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// Neither publishing nor receiving.
    Deny,
    /// Receiving only.
    Read,
    /// Publishing only.
    Write,
    /// Publishing and receiving.
    ReadWrite,
}

/// Messages or subscriptions to which a rule applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Condition {
    /// Whether the rule applies to QoS 0, 1 and 2.
    levels: [bool; 3],
    /// Required RETAIN flag. Only rules for publishing have one.
    retain: Option<bool>,
}

/// Meaning of a granted rule that is no marker.
#[derive(Clone, Copy, Debug)]
pub(super) struct Meaning {
    pub(super) access: RuleAccess,
    pub(super) condition: Option<Condition>,
}

/// Reads the rules of a grant one after the other.
#[derive(Default)]
pub(super) struct Reader {
    has_started: bool,
    /// `None` if the rules are unordered.
    section: Option<Section>,
    /// Meaning of the denials that follow the marker of a condition.
    conditional: Option<Meaning>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Section {
    Read,
    Write,
}

impl Condition {
    pub(super) fn holds(self, qos: Qos, retain: bool) -> bool {
        self.levels[qos as usize] && self.retain.is_none_or(|required| required == retain)
    }
}

impl Reader {
    /// Returns the meaning of the next rule, or `None` if it is a marker.
    pub(super) fn read(&mut self, permission: Permission, filter: &str) -> Option<Meaning> {
        let may_be_marker = !self.has_started || self.is_ordered();
        self.has_started = true;
        if permission == Permission::Deny
            && may_be_marker
            && let Some(name) = filter.strip_prefix(PREFIX)
            && self.read_marker(name)
        {
            return None;
        }
        let access = match (permission, self.section) {
            (Permission::Deny, _) if self.conditional.is_some() => return self.conditional,
            (Permission::Deny, None) => RuleAccess::Deny,
            (Permission::Deny, Some(Section::Read)) => RuleAccess::DenyRead,
            (Permission::Deny, Some(Section::Write)) => RuleAccess::DenyWrite,
            (Permission::Read, _) => RuleAccess::Read,
            (Permission::Write, _) => RuleAccess::Write,
            (Permission::ReadWrite, _) => RuleAccess::ReadWrite,
        };
        Some(Meaning {
            access,
            condition: None,
        })
    }

    /// Returns whether the first rule has started a section.
    pub(super) fn is_ordered(&self) -> bool {
        self.section.is_some()
    }

    /// Applies a marker without its prefix. Returns `false` if it is unknown.
    fn read_marker(&mut self, name: &str) -> bool {
        self.conditional = None;
        match name {
            "read" => self.section = Some(Section::Read),
            "write" => self.section = Some(Section::Write),
            _ => {
                self.conditional = self
                    .section
                    .and_then(|section| parse_condition(name, section));
                return self.conditional.is_some();
            }
        }
        true
    }
}

/// Parses the marker of a condition without its prefix, such as `allow/qos=0,1/retain=false`.
fn parse_condition(name: &str, section: Section) -> Option<Meaning> {
    let (effect, rest) = name.split_once("/qos=")?;
    let access = match (effect, section) {
        ("allow", Section::Read) => RuleAccess::Read,
        ("allow", Section::Write) => RuleAccess::Write,
        ("deny", Section::Read) => RuleAccess::DenyRead,
        ("deny", Section::Write) => RuleAccess::DenyWrite,
        _ => return None,
    };
    let (list, retain) = match rest.split_once("/retain=") {
        Some((list, flag)) if section == Section::Write => (list, Some(flag.parse().ok()?)),
        _ => (rest, None),
    };
    let mut levels = [false; 3];
    for level in list.split(',') {
        *levels.get_mut(level.parse::<usize>().ok()?)? = true;
    }
    let condition = Some(Condition { levels, retain });
    Some(Meaning { access, condition })
}
