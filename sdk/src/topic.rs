//! Topic names and filters (MQTT 5, 4.7).

/// Returns whether a name can be used as one topic level, because it doesn't contain `/`, `+` or
/// `#`.
///
/// Check names of clients before you add them to a topic filter. Otherwise, a client could choose a
/// name that matches the topics of others. At the start of a filter, use [`is_first_level`].
pub fn is_level(name: &str) -> bool {
    !name.contains(['/', '+', '#', '\0'])
}

/// Returns whether a name can be used as the first level of a topic: it [is a level](is_level), and
/// doesn't start with `$` like the broker's own topics, such as `$SYS/#` and `$tenant/#`.
pub fn is_first_level(name: &str) -> bool {
    is_level(name) && !name.starts_with('$')
}

/// Returns whether a topic filter is valid: each wildcard occupies a complete level, and `#` is
/// only used in the last level.
pub fn is_filter(filter: &str) -> bool {
    if filter.is_empty() || filter.len() > 65_535 || filter.contains('\0') {
        return false;
    }
    let mut levels = filter.split('/').peekable();
    while let Some(level) = levels.next() {
        let wildcard = level.contains(['+', '#']);
        if wildcard && level.len() > 1 || level == "#" && levels.peek().is_some() {
            return false;
        }
    }
    true
}

/// Returns whether a topic name matches a filter.
///
/// A wildcard in the first level doesn't match names that start with `$` [MQTT-4.7.2-1]. If `topic` is the filter of a
/// subscription, all of its topics must match.
pub fn matches(filter: &str, topic: &str) -> bool {
    if topic.starts_with('$') && filter.starts_with(['+', '#']) {
        return false;
    }
    // Splitting a `str` costs more for levels of the usual length.
    let is_slash = |byte: &u8| *byte == b'/';
    let mut names = topic.as_bytes().split(is_slash);
    for level in filter.as_bytes().split(is_slash) {
        if level == b"#" {
            return true;
        }
        match names.next() {
            Some(name) if level == b"+" && name != b"#" || level == name => {}
            _ => return false,
        }
    }
    names.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_match_as_in_the_mqtt_standard() {
        for (filter, topic, expected) in [
            ("a/b", "a/b", true),
            ("a/+", "a/+", true),
            ("a/+", "a/#", false),
            ("a/b", "a/b/c", false),
            ("a/b", "a", false),
            ("a/+", "a/b", true),
            ("a/+", "a", false),
            ("a/+", "a/", true),
            ("+/+", "/a", true),
            ("+", "/a", false),
            ("a/#", "a", true),
            ("a/#", "a/b/c", true),
            ("a/#", "ab", false),
            ("#", "a/b", true),
            ("#", "$SYS/a", false),
            ("+/a", "$SYS/a", false),
            ("$SYS/#", "$SYS/a", true),
        ] {
            assert_eq!(matches(filter, topic), expected, "{filter} {topic}");
        }
    }

    #[test]
    fn wildcards_must_occupy_a_level() {
        for filter in ["a", "/", "a/+/b", "#", "a/#", "+", "%c/#"] {
            assert!(is_filter(filter), "{filter}");
        }
        for filter in ["", "a+", "a/#/b", "#/", "a/b#", "++", "a\0"] {
            assert!(!is_filter(filter), "{filter}");
        }
    }

    #[test]
    fn names_with_separators_or_wildcards_are_no_level() {
        assert!(is_level("pump 7") && is_level(""));
        for name in ["a/b", "+", "a#", "\0"] {
            assert!(!is_level(name), "{name}");
        }
    }
}
