//! Topic names, and validation shared by topic names and filters.

use std::fmt;

/// Maximum length of a topic name or filter in bytes, which is the limit for MQTT strings \[MQTT-4.7.3-3\].
pub const MAX_TOPIC_BYTES: usize = 65_535;

/// Default limit on topic levels, used by [`TopicName::new`] and [`TopicFilter::new`](crate::TopicFilter::new).
///
/// MQTT defines no limit. This one keeps recursion and matching costs low, and real topics rarely have more than ten
/// levels. Use `new_bounded` for another limit of up to [`LEVELS_CEILING`].
pub const MAX_LEVELS: usize = 128;

/// Hard limit on topic levels, which applies to `new_bounded`, too, because the subscription index recurses once per
/// level.
pub const LEVELS_CEILING: usize = 1_000;

/// Reason why a topic name, topic filter or subscription is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
pub enum TopicError {
    /// The text is empty \[MQTT-4.7.3-1\].
    #[error("the topic is empty")]
    Empty,
    /// The text contains U+0000 \[MQTT-4.7.3-2\].
    #[error("the topic contains U+0000")]
    Nul,
    /// The text is longer than [`MAX_TOPIC_BYTES`] \[MQTT-4.7.3-3\].
    #[error("the topic is longer than 65535 bytes")]
    TooLong,
    /// The text has more levels than allowed.
    #[error("the topic has too many levels")]
    TooDeep,
    /// A topic name contains `+` or `#` \[MQTT-3.3.2-2\].
    #[error("a topic name may not contain + or #")]
    WildcardInName,
    /// `#` is not a whole level, or is not the last one \[MQTT-4.7.1-1\].
    #[error("# must be the entire last level")]
    MisplacedMultiLevelWildcard,
    /// `+` is not a whole level \[MQTT-4.7.1-2\].
    #[error("+ must be an entire level")]
    MisplacedSingleLevelWildcard,
    /// The share name after `$share/` is empty or contains a wildcard \[MQTT-4.8.2-1\].
    #[error("the share name is empty or contains a wildcard")]
    InvalidShareName,
    /// The share name is not followed by `/` and a topic filter \[MQTT-4.8.2-2\].
    #[error("the share name is not followed by a topic filter")]
    ShareWithoutFilter,
}

/// Topic name of a message. Consists of levels separated by `/`, without wildcards.
///
/// Every value is valid: not empty, at most [`MAX_TOPIC_BYTES`] long, without U+0000, `+` and `#`, and within the level
/// limit.
///
/// ```
/// use dunlin_topic::{TopicError, TopicName};
///
/// let name = TopicName::new("home//door")?;
/// assert_eq!(name.levels().collect::<Vec<_>>(), ["home", "", "door"]);
/// assert_eq!(TopicName::new("home/+"), Err(TopicError::WildcardInName));
/// # Ok::<(), TopicError>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicName<'a>(&'a str);

impl<'a> TopicName<'a> {
    /// Creates a topic name of at most [`MAX_LEVELS`] levels.
    pub fn new(name: &'a str) -> Result<Self, TopicError> {
        Self::new_bounded(name, MAX_LEVELS)
    }

    /// Creates a topic name of at most `max_levels` levels. The limit can't exceed [`LEVELS_CEILING`].
    pub fn new_bounded(name: &'a str, max_levels: usize) -> Result<Self, TopicError> {
        match check_text(name, max_levels)? {
            Wildcards::None => Ok(Self(name)),
            Wildcards::Some => Err(TopicError::WildcardInName),
        }
    }

    /// Returns the topic name as text.
    pub fn as_str(self) -> &'a str {
        self.0
    }

    /// Returns whether both names refer to the same memory. This is cheaper than comparing their text.
    pub fn ptr_eq(self, other: TopicName<'_>) -> bool {
        std::ptr::eq(self.0, other.0)
    }

    /// Returns the levels of the topic name. There is at least one, and levels may be empty.
    pub fn levels(self) -> impl Iterator<Item = &'a str> + Clone {
        self.0.split('/')
    }

    /// Returns whether the name starts with `$`. Leading wildcards don't match such a topic \[MQTT-4.7.2-1\].
    pub fn is_system(self) -> bool {
        self.0.starts_with('$')
    }
}

impl fmt::Display for TopicName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

/// Whether text validated by [`check_text`] contains a wildcard.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wildcards {
    None,
    Some,
}

/// Checks the rules of MQTT 5 section 4.7.3, which apply to topic names and filters, and the limit on topic levels.
pub(crate) fn check_text(text: &str, max_levels: usize) -> Result<Wildcards, TopicError> {
    if text.is_empty() {
        return Err(TopicError::Empty);
    }
    if text.len() > MAX_TOPIC_BYTES {
        return Err(TopicError::TooLong);
    }
    // A single pass without early exit compiles to vector instructions.
    let (mut separators, mut nul, mut wildcard) = (0, false, false);
    for byte in text.bytes() {
        separators += usize::from(byte == b'/');
        nul |= byte == 0;
        wildcard |= byte == b'+' || byte == b'#';
    }
    if nul {
        return Err(TopicError::Nul);
    }
    if separators >= max_levels.min(LEVELS_CEILING) {
        return Err(TopicError::TooDeep);
    }
    Ok(if wildcard {
        Wildcards::Some
    } else {
        Wildcards::None
    })
}

pub(crate) fn has_wildcards(text: &str) -> bool {
    text.bytes().any(|byte| byte == b'+' || byte == b'#')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mqtt5_4_7_3_1_a_name_is_not_empty() {
        assert_eq!(TopicName::new(""), Err(TopicError::Empty));
        assert!(TopicName::new("/").is_ok());
        assert!(TopicName::new(" ").is_ok());
    }

    #[test]
    fn mqtt5_4_7_3_2_a_name_has_no_nul() {
        assert_eq!(TopicName::new("a\0b"), Err(TopicError::Nul));
        assert!(TopicName::new("a\u{1}b").is_ok());
    }

    #[test]
    fn mqtt5_4_7_3_3_a_name_has_at_most_65535_bytes() {
        assert!(TopicName::new(&"é".repeat(32_767)).is_ok());
        assert!(TopicName::new(&"a".repeat(65_535)).is_ok());
        assert_eq!(
            TopicName::new(&"a".repeat(65_536)),
            Err(TopicError::TooLong)
        );
        assert_eq!(
            TopicName::new(&"é".repeat(32_768)),
            Err(TopicError::TooLong)
        );
    }

    #[test]
    fn mqtt5_3_3_2_2_a_name_has_no_wildcard() {
        for name in ["#", "+", "a/#", "a/+/b", "a+b", "a#"] {
            assert_eq!(
                TopicName::new(name),
                Err(TopicError::WildcardInName),
                "{name}"
            );
        }
    }

    #[test]
    fn ptr_eq_compares_identity() {
        let (text, elsewhere) = (String::from("a/b"), String::from("a/b"));
        let name = |text| TopicName::new(text).unwrap();
        assert!(name(&text).ptr_eq(name(&text)));
        assert!(!name(&text).ptr_eq(name(&elsewhere)));
        assert_eq!(name(&text), name(&elsewhere));
        assert_eq!(name(&text).to_string(), "a/b");
    }

    #[test]
    fn errors_say_what_is_wrong() {
        let error_text = |name| TopicName::new(name).unwrap_err().to_string();
        assert_eq!(error_text(""), "the topic is empty");
        assert_eq!(error_text("+"), "a topic name may not contain + or #");
        assert_eq!(error_text("a\0"), "the topic contains U+0000");
        let long = "a".repeat(MAX_TOPIC_BYTES + 1);
        assert_eq!(error_text(&long), "the topic is longer than 65535 bytes");
        let deep = "/".repeat(MAX_LEVELS);
        assert_eq!(error_text(&deep), "the topic has too many levels");
    }

    #[test]
    fn levels_are_bounded() {
        let levels = |count: usize| vec!["a"; count].join("/");
        assert!(TopicName::new(&levels(MAX_LEVELS)).is_ok());
        assert_eq!(
            TopicName::new(&levels(MAX_LEVELS + 1)),
            Err(TopicError::TooDeep)
        );
        assert!(TopicName::new_bounded("a/b", 2).is_ok());
        assert_eq!(TopicName::new_bounded("a/b/c", 2), Err(TopicError::TooDeep));
    }

    #[test]
    fn leading_dollar_marks_system_topics() {
        assert!(TopicName::new("$SYS/uptime").is_ok_and(TopicName::is_system));
        assert!(!TopicName::new("a/$SYS").is_ok_and(TopicName::is_system));
    }
}
