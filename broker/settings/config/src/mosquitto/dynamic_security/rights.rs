//! Converts an ordered list of rules, where the first match decides, to lines of an ACL file, where
//! deny rules take precedence.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_topic::TopicFilter;

/// Level of a filter that stands for the client ID, which is not known before the client connects.
pub const CLIENT_ID: &str = "%c";

/// Rule that allows or denies access to the topics that match a filter.
pub struct Rule {
    pub filter: String,
    pub allow: bool,
}

impl Rule {
    /// Creates a rule. `filter` must be a valid topic filter.
    pub fn new(filter: &str, allow: bool) -> Self {
        Rule {
            filter: filter.into(),
            allow,
        }
    }
}

/// Set of topics that a client may read or write.
#[derive(Debug, Default, PartialEq)]
pub struct Rights(Vec<Right>);

/// Topics that match `filter`, but none of the filters in `except`.
#[derive(Clone, Debug, PartialEq)]
struct Right {
    filter: String,
    except: BTreeSet<String>,
}

impl Rights {
    /// Converts an ordered list of rules to the set of allowed topics. The first rule that matches
    /// a topic decides. Topics that match no rule are denied.
    pub fn new(rules: &[Rule]) -> Self {
        let mut denied = BTreeSet::new();
        let mut rights = Rights::default();
        for Rule { filter, allow } in rules {
            if *allow {
                rights.add(filter.clone(), &denied);
            } else {
                denied.insert(filter.clone());
            }
        }
        rights
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the topics that both sets allow. Adds a note to `lost_access_warnings` for topics that both sets allow
    /// only for certain client IDs.
    pub fn intersection(
        &self,
        other: &Rights,
        lost_access_warnings: &mut BTreeSet<String>,
    ) -> Rights {
        let mut both = Rights::default();
        let mut conditional = Vec::new();
        for left in &self.0 {
            for right in &other.0 {
                if let Some(filter) = intersect_filters(&left.filter, &right.filter) {
                    both.add(filter, &(&left.except | &right.except));
                } else if may_overlap(&left.filter, &right.filter) {
                    conditional.push((&left.filter, &right.filter));
                }
            }
        }
        for (left, right) in conditional {
            let is_kept = |it: &Right| covers(&it.filter, left) || covers(&it.filter, right);
            if !both.0.iter().any(is_kept) {
                lost_access_warnings.insert(format!(
                    "can no longer read topics that match both {left} and {right} for certain client IDs"
                ));
            }
        }
        both
    }

    fn add(&mut self, filter: String, denied: &BTreeSet<String>) {
        if denied.iter().any(|denied| covers(denied, &filter)) {
            return;
        }
        let except = denied.iter().filter(|denied| may_overlap(denied, &filter));
        let right = Right {
            except: except.cloned().collect(),
            filter,
        };
        let is_known = |known: &Right| {
            covers(&known.filter, &right.filter) && known.except.is_subset(&right.except)
        };
        if !self.0.iter().any(is_known) {
            self.0.push(right);
        }
    }

    /// Returns filters for the allowed topics that match `filter`.
    fn allowed_filters_within(&self, filter: &str) -> impl Iterator<Item = String> {
        self.0.iter().filter_map(move |right| {
            if right.except.contains(filter) || !may_overlap(&right.filter, filter) {
                return None;
            }
            let part = intersect_filters(&right.filter, filter);
            let part = part.unwrap_or_else(|| format!("parts of {}", right.filter));
            let denied = right.except.iter().any(|denied| covers(denied, &part));
            (!denied).then_some(part)
        })
    }
}

/// Returns the lines of an ACL file. Adds a warning for each permission that gets lost, because deny lines
/// override all allow lines.
pub fn to_acl(
    read: &Rights,
    write: &Rights,
    lost_access_warnings: &mut BTreeSet<String>,
) -> String {
    // Whether each filter applies to reading and to writing.
    let mut denied = BTreeMap::<&str, [bool; 2]>::new();
    let mut allowed = denied.clone();
    for (direction, (rights, action)) in [(read, "read"), (write, "write")].into_iter().enumerate()
    {
        for right in &rights.0 {
            allowed.entry(&right.filter).or_default()[direction] = true;
        }
        let filters: BTreeSet<_> = rights.0.iter().flat_map(|right| &right.except).collect();
        for filter in filters {
            denied.entry(filter).or_default()[direction] = true;
            let note = |part| format!("can no longer {action} {part}, because {filter} is denied");
            lost_access_warnings.extend(rights.allowed_filters_within(filter).map(note));
        }
    }
    let line = |(filter, directions): (&str, [bool; 2]), [both, read, write]: [&str; 3]| {
        let access = match directions {
            [true, true] => both,
            [true, false] => read,
            [false, _] => write,
        };
        let has_placeholder = filter.contains(CLIENT_ID);
        let keyword = if has_placeholder {
            "topic-pattern"
        } else {
            "topic"
        };
        format!("{keyword} {access} {filter}\n")
    };
    let denied = denied.into_iter();
    let denied = denied.map(|rule| line(rule, ["deny", "deny-read", "deny-write"]));
    let allowed = allowed.into_iter();
    let allowed = allowed.map(|rule| line(rule, ["readwrite", "read", "write"]));
    denied.chain(allowed).collect()
}

pub fn covers(wide: &str, narrow: &str) -> bool {
    match (TopicFilter::new(wide), TopicFilter::new(narrow)) {
        (Ok(wide), Ok(narrow)) => wide.covers(narrow),
        _ => false,
    }
}

/// Returns whether a topic matches both filters for some client ID.
fn may_overlap(left: &str, right: &str) -> bool {
    let [left, right] = [left, right].map(|filter| filter.replace(CLIENT_ID, "+"));
    intersect_filters(&left, &right).is_some()
}

/// Returns a filter for the topics that match both filters.
fn intersect_filters(left: &str, right: &str) -> Option<String> {
    if !TopicFilter::new(left)
        .ok()?
        .overlaps(TopicFilter::new(right).ok()?)
    {
        return None;
    }
    let (mut left, mut right) = (left.split('/'), right.split('/'));
    let mut levels = Vec::new();
    loop {
        match (left.next(), right.next()) {
            (Some("#"), rest) => {
                levels.extend(rest.into_iter().chain(right));
                break;
            }
            (rest, Some("#")) => {
                levels.extend(rest.into_iter().chain(left));
                break;
            }
            (Some("+"), Some(level)) | (Some(level), _) => levels.push(level),
            (None, _) => break,
        }
    }
    Some(levels.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rights(rules: &[(&str, bool)]) -> Rights {
        let rules = rules
            .iter()
            .map(|(filter, allow)| Rule::new(filter, *allow));
        Rights::new(&rules.collect::<Vec<_>>())
    }

    #[test]
    fn common_part_of_two_filters() {
        for (left, right, both) in [
            ("a/+/c", "+/b/+", Some("a/b/c")),
            ("a/#", "+/b", Some("a/b")),
            ("a/#", "a", Some("a")),
            ("#", "+/#", Some("+/#")),
            ("#", "$SYS/#", None),
            ("a/b", "a/c", None),
        ] {
            assert_eq!(
                intersect_filters(left, right).as_deref(),
                both,
                "{left} {right}"
            );
            assert_eq!(
                intersect_filters(right, left).as_deref(),
                both,
                "{right} {left}"
            );
        }
    }

    #[test]
    fn first_matching_rule_decides() {
        let everything = rights(&[("#", true)]);
        let nothing = Rights::default();
        let lines_of = |read: &Rights, write: &Rights| to_acl(read, write, &mut BTreeSet::new());
        assert_eq!(
            lines_of(&rights(&[("#", false), ("a", true)]), &nothing),
            ""
        );
        let but_one = rights(&[("a/b", false), ("a/#", true)]);
        assert_eq!(
            lines_of(&but_one, &nothing),
            "topic deny-read a/b\ntopic read a/#\n"
        );
        assert_eq!(
            lines_of(
                &but_one.intersection(&everything, &mut BTreeSet::new()),
                &nothing
            ),
            lines_of(&but_one, &nothing)
        );
        // The deny rule has no effect, because it follows the allow rule.
        assert_eq!(
            lines_of(&everything, &rights(&[("a", true), ("a", false)])),
            "topic read #\ntopic write a\n"
        );
    }

    #[test]
    fn lost_permissions_are_reported() {
        let mut lost = BTreeSet::new();
        let write = rights(&[("a/b", true), ("a/#", false), ("#", true)]);
        let lines = to_acl(&rights(&[("#", true)]), &write, &mut lost);
        assert_eq!(
            lines,
            "topic deny-write a/#\ntopic readwrite #\ntopic write a/b\n"
        );
        rights(&[("a/%c", true)]).intersection(&rights(&[("a/7", true)]), &mut lost);
        let expected = [
            "can no longer read topics that match both a/%c and a/7 for certain client IDs",
            "can no longer write a/b, because a/# is denied",
        ];
        assert_eq!(Vec::from_iter(lost), expected);
    }
}
