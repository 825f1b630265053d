//! Advice for access rules that are valid, but can't work as their author has intended.

/// Names that other systems use in placeholders, and the placeholders that replace them.
const FOREIGN_NAMES: [(&str, &str); 2] = [("username", "%u"), ("clientid", "%c")];

/// Returns advice if a topic filter contains something that looks like a placeholder, but is compared as text.
/// `has_placeholders` says whether the rule replaces `%c` and `%u`.
pub fn placeholder_advice(filter: &str, has_placeholders: bool) -> Option<String> {
    const WHERE: &str = "a rule for all clients, or a `topic-pattern` line";
    if let Some((found, name)) = foreign_placeholder(filter).or_else(|| foreign_level(filter)) {
        let own = FOREIGN_NAMES.iter().find(|(foreign, _)| name == *foreign);
        let fix = match own {
            Some((_, own)) if has_placeholders => format!("write `{own}`"),
            Some((_, own)) => format!("write `{own}` in {WHERE}"),
            None => "rules only have `%u` for the user name and `%c` for the client ID, and the plugin acl-pattern \
                     has `%{NAME}` for attributes"
                .into(),
        };
        return Some(format!("`{found:.64}` is compared as text: {fix}"));
    }
    let mut levels = filter.split('/').filter(|_| !has_placeholders);
    let found = levels.find(|level| matches!(*level, "%u" | "%c"))?;
    Some(format!("`{found}` is compared as text: use it in {WHERE}"))
}

/// Returns whether a user name in a rule seems to be meant for all clients.
pub fn looks_like_all_users(name: &str) -> bool {
    matches!(
        name,
        "*" | "#" | "+" | "all" | "$all" | "%u" | "${username}"
    )
}

/// Returns advice if a rule lacks the mount point of the clients that it seems to be written for.
///
/// `mount_points` are those of all listeners that use the rule, including empty ones. `exists` returns whether the same
/// rule exists with another filter.
pub fn mount_point_advice(
    filter: &str,
    denies: bool,
    mount_points: &[&str],
    exists: impl Fn(&str) -> bool,
) -> Option<String> {
    // An allow rule may be meant for only the listeners without a mount point. A denial that misses clients is a gap.
    if !denies && mount_points.contains(&"") {
        return None;
    }
    let mut mount_points = mount_points.iter().filter(|prefix| !prefix.is_empty());
    // Such a denial would only apply to a client that is named like the mount point.
    let misses_clients = denies && (filter.starts_with("%u/") || filter.starts_with("%c/"));
    if !misses_clients && mount_points.clone().any(|prefix| can_match(filter, prefix)) {
        return None;
    }
    let prefix = mount_points.find(|prefix| !exists(&format!("{prefix}{filter}")))?;
    Some(format!(
        "`{filter:.200}` matches no topic behind the mount point `{prefix}`, because rules see topics with that prefix: \
         write `{prefix}{filter:.200}`"
    ))
}

/// Finds a placeholder in braces, such as `${username}`, `%{client_id}` or `{{name}}`. Returns it together with its name
/// in lower case, without underscores and namespaces.
fn foreign_placeholder(filter: &str) -> Option<(&str, String)> {
    filter.match_indices('{').find_map(|(open, _)| {
        let (inner, after) = filter[open..].split_once('}')?;
        let name = inner.trim_start_matches('{').rsplit(':').next()?;
        let name = name.trim().replace(['_', '-'], "").to_ascii_lowercase();
        let has_sign = filter[..open].ends_with(['$', '%']);
        // Devices put UUIDs into braces, so plain braces only count with a known name.
        let is_known = FOREIGN_NAMES.iter().any(|(foreign, _)| name == *foreign);
        let start = open - usize::from(has_sign);
        let end = filter.len() - after.trim_start_matches('}').len();
        (has_sign || is_known).then(|| (&filter[start..end], name))
    })
}

/// Like [`foreign_placeholder`], for a whole level without braces.
fn foreign_level(filter: &str) -> Option<(&str, String)> {
    filter.split('/').find_map(|level| match level {
        "$username" | "%U" => Some((level, "username".into())),
        "$clientid" | "%C" => Some((level, "clientid".into())),
        _ => None,
    })
}

/// Returns whether a filter can match something for a client behind a mount point.
pub(crate) fn can_match(filter: &str, mount_point: &str) -> bool {
    // The names of queues and streams have no mount point.
    if filter.starts_with('$') {
        return true;
    }
    let mut levels = filter.split('/');
    let mut prefixes = mount_point.split('/').peekable();
    while let Some(prefix) = prefixes.next() {
        let is_last = prefixes.peek().is_none();
        match levels.next() {
            Some("#") => return true,
            Some("+" | "%u" | "%c") => {}
            Some(level) if level == prefix || is_last && level.starts_with(prefix) => {}
            _ => return false,
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_of_other_systems_get_their_right_form() {
        for (filter, found, fix) in [
            ("home/${username}/keys", "${username}", "write `%u`"),
            ("up/dev-${clientid}", "${clientid}", "write `%c`"),
            ("up/${{clientid}}/#", "${{clientid}}", "write `%c`"),
            ("up/${iot:ClientId}", "${iot:ClientId}", "write `%c`"),
            ("up/%{client_id}", "%{client_id}", "write `%c`"),
            ("{a1}/{username}", "{username}", "write `%u`"),
            ("${client_attrs.site}/#", "${client_attrs.site}", "%{NAME}"),
        ] {
            let advice = placeholder_advice(filter, true).expect(filter);
            assert!(advice.starts_with(&format!("`{found}` is")), "{advice}");
            assert!(advice.contains(fix), "{advice}");
        }
        for filter in ["up/%c", "{3f2a-77}/#", "$SYS/#", "a/${", "a/}{", "ä{ö}"] {
            assert_eq!(placeholder_advice(filter, true), None, "{filter}");
        }
    }

    #[test]
    fn rules_without_placeholders_name_those_that_have_them() {
        for filter in ["up/%c", "home/%u/#", "home/${username}"] {
            let advice = placeholder_advice(filter, false).expect(filter);
            assert!(advice.contains("`topic-pattern`"), "{advice}");
        }
        assert_eq!(placeholder_advice("caf%c3%a9", false), None);
    }

    #[test]
    fn rules_that_miss_the_mount_point_get_its_prefix() {
        let cases: [(&str, bool, &[&str], Option<&str>); 11] = [
            ("cmd/#", true, &["site/"], Some("site/cmd/#")),
            ("cmd/#", true, &["", "site/"], Some("site/cmd/#")),
            ("up/%c", false, &["site/"], Some("site/up/%c")),
            ("site", true, &["site/"], Some("site/site")),
            ("up/%c", false, &["", "site/"], None),
            ("cmd/#", true, &[""], None),
            ("site/cmd/#", true, &["", "site/", "other/"], None),
            ("site2/cmd", true, &["site"], None),
            ("+/cmd", true, &["site/"], None),
            ("a/#", true, &["a/b/"], None),
            ("$queue/jobs", false, &["site/"], None),
        ];
        for (filter, denies, mount_points, expected) in cases {
            let advice = mount_point_advice(filter, denies, mount_points, |_| false);
            let fix = advice.as_deref().and_then(|text| text.rsplit('`').nth(1));
            assert_eq!(fix, expected, "{filter} behind {mount_points:?}");
        }
        let exists = |filter: &str| filter == "site/cmd/#";
        assert_eq!(
            mount_point_advice("cmd/#", true, &["", "site/"], exists),
            None
        );
    }
}
