//! Topic filters.

use std::fmt;

use crate::name::{MAX_LEVELS, TopicError, TopicName, check_text, has_wildcards};

/// Wildcard that matches exactly one level (MQTT 5 section 4.7.1.3).
pub(crate) const SINGLE_LEVEL: &str = "+";
/// Wildcard that matches its parent level and all levels below it (MQTT 5 section 4.7.1.2).
pub(crate) const MULTI_LEVEL: &str = "#";

/// Topic filter of a subscription. Consists of levels separated by `/`, which may be wildcards.
///
/// Every value is valid. The rules of [`TopicName`] apply, except that `+` may replace any whole level and `#` the last
/// one.
///
/// A filter that starts with `$share/` has no special meaning here. Use [`Subscription`](crate::Subscription) to parse
/// shared subscriptions.
///
/// ```
/// use dunlin_topic::{TopicError, TopicFilter, TopicName};
///
/// let filter = TopicFilter::new("home/+/temperature")?;
/// assert!(filter.matches(TopicName::new("home/attic/temperature")?));
/// assert!(TopicFilter::new("home/#")?.covers(filter));
/// # Ok::<(), TopicError>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicFilter<'a>(&'a str);

impl<'a> TopicFilter<'a> {
    /// Creates a filter of at most [`MAX_LEVELS`] levels.
    pub fn new(filter: &'a str) -> Result<Self, TopicError> {
        Self::new_bounded(filter, MAX_LEVELS)
    }

    /// Creates a filter of at most `max_levels` levels. The limit can't exceed
    /// [`LEVELS_CEILING`](crate::LEVELS_CEILING).
    pub fn new_bounded(filter: &'a str, max_levels: usize) -> Result<Self, TopicError> {
        check_text(filter, max_levels)?;
        if has_wildcards(filter) {
            check_wildcards(filter)?;
        }
        Ok(Self(filter))
    }

    /// Creates a filter from text that has already been validated.
    pub(crate) fn from_valid(filter: &'a str) -> Self {
        Self(filter)
    }

    /// Returns the filter as text.
    pub fn as_str(self) -> &'a str {
        self.0
    }

    /// Returns the levels of the filter, which are separated by `/`. There is at least one, and levels may be empty.
    pub fn levels(self) -> impl Iterator<Item = &'a str> + Clone {
        self.0.split('/')
    }

    /// Returns whether the filter starts with `$` and therefore matches only system topics.
    pub fn is_system(self) -> bool {
        self.0.starts_with('$')
    }

    /// Returns whether the filter contains a wildcard.
    pub fn has_wildcards(self) -> bool {
        has_wildcards(self.0)
    }

    /// Returns whether the filter matches the topic `name` (MQTT 5 section 4.7).
    pub fn matches(self, name: TopicName<'_>) -> bool {
        if self.starts_with_wildcard() && name.is_system() {
            return false; // [MQTT-4.7.2-1]
        }
        let mut expected = self.levels();
        let mut actual = name.levels();
        loop {
            match (expected.next(), actual.next()) {
                (Some(MULTI_LEVEL), _) | (None, None) => return true,
                (Some(SINGLE_LEVEL), Some(_)) => {}
                (Some(expected), Some(actual)) if expected == actual => {}
                _ => return false,
            }
        }
    }

    /// Returns whether this filter matches every topic that `other` matches.
    pub fn covers(self, other: TopicFilter<'_>) -> bool {
        if self.starts_with_wildcard() && other.is_system() {
            return false;
        }
        let mut wide = self.levels();
        let mut narrow = other.with_bare_hash_expanded().split('/');
        loop {
            match (wide.next(), narrow.next()) {
                (Some(MULTI_LEVEL), _) | (None, None) => return true,
                (_, Some(MULTI_LEVEL)) => return false,
                (Some(SINGLE_LEVEL), Some(_)) => {}
                (Some(wide), Some(narrow)) if wide == narrow => {}
                _ => return false,
            }
        }
    }

    /// Returns whether any topic matches both filters.
    pub fn overlaps(self, other: TopicFilter<'_>) -> bool {
        if self.starts_with_wildcard() && other.is_system()
            || other.starts_with_wildcard() && self.is_system()
        {
            return false;
        }
        let mut left = self.with_bare_hash_expanded().split('/');
        let mut right = other.with_bare_hash_expanded().split('/');
        loop {
            match (left.next(), right.next()) {
                (Some(MULTI_LEVEL), _) | (_, Some(MULTI_LEVEL)) | (None, None) => return true,
                (Some(SINGLE_LEVEL), Some(_)) | (Some(_), Some(SINGLE_LEVEL)) => {}
                (Some(left), Some(right)) if left == right => {}
                _ => return false,
            }
        }
    }

    /// Rewrites `#` as `+/#` and `/#` as `/+/#`, and returns other filters unchanged. The rewritten filters match the
    /// same topics, because no topic name is empty. Code that compares filters can then assume that a trailing `#`
    /// always matches its parent level as well, as `a/#` matches `a`.
    fn with_bare_hash_expanded(self) -> &'a str {
        match self.0 {
            MULTI_LEVEL => "+/#",
            "/#" => "/+/#",
            other => other,
        }
    }

    pub(crate) fn starts_with_wildcard(self) -> bool {
        self.0.starts_with(['+', '#'])
    }
}

impl fmt::Display for TopicFilter<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl<'a> From<TopicName<'a>> for TopicFilter<'a> {
    /// Creates a filter that matches only this topic.
    fn from(name: TopicName<'a>) -> Self {
        Self(name.as_str())
    }
}

/// Checks that each wildcard is a whole level, and that `#` is the last one \[MQTT-4.7.1-1\] \[MQTT-4.7.1-2\].
fn check_wildcards(filter: &str) -> Result<(), TopicError> {
    let mut levels = filter.split('/').peekable();
    while let Some(level) = levels.next() {
        let is_last = levels.peek().is_none();
        if level.contains('#') && !(level == MULTI_LEVEL && is_last) {
            return Err(TopicError::MisplacedMultiLevelWildcard);
        }
        if level.contains('+') && level != SINGLE_LEVEL {
            return Err(TopicError::MisplacedSingleLevelWildcard);
        }
    }
    Ok(())
}

/// Owned [`TopicFilter`], which is not validated again when it is used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicFilterBuf(Box<str>);

impl TopicFilterBuf {
    /// Validates a filter like [`TopicFilter::new`].
    pub fn new(filter: Box<str>) -> Result<Self, TopicError> {
        TopicFilter::new(&filter)?;
        Ok(Self(filter))
    }

    /// Borrows the filter.
    pub fn as_filter(&self) -> TopicFilter<'_> {
        TopicFilter(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(text: &str) -> TopicFilter<'_> {
        TopicFilter::new(text).expect("a valid filter")
    }

    fn matches(expected: &str, name: &str) -> bool {
        filter(expected).matches(TopicName::new(name).expect("a valid name"))
    }

    #[test]
    fn mqtt5_4_7_1_1_multi_level_wildcard_is_the_whole_last_level() {
        for text in ["#", "sport/#", "/#", "+/#", "sport/tennis/player1/#"] {
            assert!(TopicFilter::new(text).is_ok(), "{text}");
        }
        for text in [
            "sport/tennis#",
            "sport/#/ranking",
            "#/",
            "#a",
            "a#",
            "##",
            "#+",
            "sport/#a",
        ] {
            assert_eq!(
                TopicFilter::new(text),
                Err(TopicError::MisplacedMultiLevelWildcard),
                "{text}"
            );
        }
    }

    #[test]
    fn mqtt5_4_7_1_2_single_level_wildcard_is_a_whole_level() {
        for text in ["+", "+/tennis/#", "sport/+/player1", "/+", "+/+", "+/"] {
            assert!(TopicFilter::new(text).is_ok(), "{text}");
        }
        for text in ["sport+", "+sport", "a/b+/c", "++", "a/+b"] {
            assert_eq!(
                TopicFilter::new(text),
                Err(TopicError::MisplacedSingleLevelWildcard),
                "{text}"
            );
        }
    }

    #[test]
    fn mqtt5_4_7_1_2_multi_level_wildcard_matches_its_parent_and_all_below() {
        for name in [
            "sport/tennis/player1",
            "sport/tennis/player1/ranking",
            "sport/tennis/player1/score/wimbledon",
            "sport/tennis/player1/",
        ] {
            assert!(matches("sport/tennis/player1/#", name), "{name}");
        }
        assert!(!matches("sport/tennis/player1/#", "sport/tennis/player2"));
        assert!(!matches("sport/tennis/player1/#", "sport/tennis"));
        assert!(matches("sport/#", "sport"));
        assert!(matches("#", "a") && matches("#", "/") && matches("#", "a/b/c"));
        assert!(!matches("sport/#", "sports"));
    }

    #[test]
    fn mqtt5_4_7_1_3_single_level_wildcard_matches_one_level() {
        assert!(matches("sport/tennis/+", "sport/tennis/player1"));
        assert!(!matches("sport/tennis/+", "sport/tennis/player1/ranking"));
        assert!(!matches("sport/+", "sport"));
        assert!(matches("sport/+", "sport/"));
        assert!(matches("+/+", "/finance") && matches("/+", "/finance"));
        assert!(!matches("+", "/finance"));
        assert!(matches("+/b/#", "a/b") && matches("+/+/#", "a/b/c"));
    }

    #[test]
    fn mqtt5_4_7_2_1_leading_wildcard_does_not_match_dollar() {
        for expected in ["#", "+/monitor/Clients", "+/#", "+"] {
            assert!(!matches(expected, "$SYS/monitor/Clients"), "{expected}");
        }
        assert!(!matches("+", "$SYS") && !matches("#", "$"));
        for expected in [
            "$SYS/#",
            "$SYS/monitor/+",
            "$SYS/+/Clients",
            "$SYS/monitor/Clients",
        ] {
            assert!(matches(expected, "$SYS/monitor/Clients"), "{expected}");
        }
        assert!(matches("a/+", "a/$b") && matches("a/#", "a/$b"));
    }

    #[test]
    fn mqtt5_4_7_3_1_a_filter_is_not_empty() {
        assert_eq!(TopicFilter::new(""), Err(TopicError::Empty));
    }

    #[test]
    fn mqtt5_4_7_3_2_a_filter_has_no_nul() {
        assert_eq!(TopicFilter::new("a/\0/#"), Err(TopicError::Nul));
    }

    #[test]
    fn mqtt5_4_7_3_3_a_filter_has_at_most_65535_bytes() {
        assert!(TopicFilter::new(&"a".repeat(65_535)).is_ok());
        assert_eq!(
            TopicFilter::new(&"a".repeat(65_536)),
            Err(TopicError::TooLong)
        );
    }

    #[test]
    fn mqtt5_4_7_3_4_levels_and_characters_are_compared_exactly() {
        assert!(matches("ACCOUNTS", "ACCOUNTS") && !matches("ACCOUNTS", "Accounts"));
        assert!(matches("Accounts payable", "Accounts payable"));
        assert!(!matches("/finance", "finance") && !matches("a/", "a") && !matches("a", "a/"));
        // Composed and decomposed forms of the same letter are different, since topics are not normalized.
        assert!(!matches("caf\u{e9}", "cafe\u{301}"));
    }

    #[test]
    fn levels_are_bounded() {
        assert!(TopicFilter::new_bounded("+/#", 2).is_ok());
        assert_eq!(
            TopicFilter::new_bounded("+/+/#", 2),
            Err(TopicError::TooDeep)
        );
    }

    #[test]
    fn wildcard_errors_explain_valid_positions() {
        let error_text = |text| TopicFilter::new(text).unwrap_err().to_string();
        assert_eq!(error_text("a/#/b"), "# must be the entire last level");
        assert_eq!(error_text("a+"), "+ must be an entire level");
    }

    #[test]
    fn name_is_a_filter_that_matches_only_itself() {
        let name = TopicName::new("a/b").expect("a valid name");
        assert_eq!(TopicFilter::from(name), filter("a/b"));
    }

    #[test]
    fn a_filter_is_displayed_as_its_text() {
        assert_eq!(filter("a/+").to_string(), "a/+");
    }

    #[test]
    fn covers_handles_edge_cases() {
        let covering = [
            ("#", "a"),
            ("#", "#"),
            ("#", "+/#"),
            ("+/#", "#"),
            ("a/#", "a"),
            ("a/#", "a/#"),
            ("a/#", "a/+/b"),
            ("+/b", "a/b"),
            ("+/b", "+/b"),
            ("$SYS/#", "$SYS/a"),
            ("+/+/#", "+/+"),
            ("a", "a"),
            ("$SYS/+", "$SYS/$x"),
        ];
        for (wide, narrow) in covering {
            assert!(
                filter(wide).covers(filter(narrow)),
                "{wide} covers {narrow}"
            );
        }
        let others = [
            ("#", "$SYS/a"),
            ("+/a", "$SYS/a"),
            ("a/+/#", "a/#"),
            ("+", "#"),
            ("+/+/#", "#"),
            ("a", "+"),
            ("a/+", "a"),
            ("a/+", "a/#"),
            ("a/b", "a"),
            ("$SYS/#", "#"),
            ("a/#", "#"),
        ];
        for (wide, narrow) in others {
            assert!(
                !filter(wide).covers(filter(narrow)),
                "{wide} does not cover {narrow}"
            );
        }
    }

    #[test]
    fn overlaps_handles_edge_cases() {
        let overlapping = [
            ("+/b", "a/+"),
            ("a/#", "a"),
            ("#", "+/x"),
            ("a/+/c", "a/b/#"),
            ("+/+", "/"),
            ("$a/+", "$a/#"),
        ];
        let disjoint = [
            ("a", "b"),
            ("a/+", "a"),
            ("#", "$SYS/#"),
            ("+/a", "$SYS/a"),
            ("a/b", "a/b/c"),
            ("a/+/c", "a/b/d"),
        ];
        for (left, right) in overlapping {
            assert!(filter(left).overlaps(filter(right)), "{left} {right}");
            assert!(filter(right).overlaps(filter(left)), "{right} {left}");
        }
        for (left, right) in disjoint {
            assert!(!filter(left).overlaps(filter(right)), "{left} {right}");
            assert!(!filter(right).overlaps(filter(left)), "{right} {left}");
        }
    }
}
