//! Single ACL rule and its topic matching.

use std::borrow::Cow;

use dunlin_topic::{TopicError, TopicFilter, TopicName};
use strum::{EnumString, IntoStaticStr};
use tracing::debug;

use super::kind::RuleKind;
use crate::client_names::ClientNames;
use crate::{Coverage, file::quote};

/// Error for a rule whose topic is not a topic filter.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} is not a topic filter: {error}", quote(.filter))]
pub struct InvalidFilter {
    filter: String,
    error: TopicError,
}

/// Access that a rule gives to matching topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumString, IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum RuleAccess {
    /// Clients may receive messages.
    Read,
    /// Clients may publish messages.
    Write,
    /// Clients may receive and publish messages.
    #[strum(serialize = "readwrite")]
    ReadWrite,
    /// Clients may neither receive nor publish messages.
    Deny,
    /// Clients may not receive messages. Only in ACL files.
    DenyRead,
    /// Clients may not publish messages. Only in ACL files.
    DenyWrite,
}

impl RuleAccess {
    /// Parses the access type of a rule that is managed through the admin API, such as `read` or `deny`.
    pub fn from_word(word: &str) -> Option<Self> {
        let all = [Self::Read, Self::Write, Self::ReadWrite, Self::Deny];
        all.into_iter().find(|access| access.as_str() == word)
    }

    /// Returns the keyword for this access type in ACL files, such as `readwrite`.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    pub(crate) fn denies(self) -> bool {
        matches!(self, Self::Deny | Self::DenyRead | Self::DenyWrite)
    }
}

/// Topic filter with optional placeholders `%c` and `%u`, and the access that it gives.
#[derive(Clone, Debug)]
pub(crate) struct Rule {
    access: RuleAccess,
    /// Whether an operator has created the rule through the API.
    is_managed: bool,
    /// Line number in the ACL file, ID of a managed rule, or position among the rules granted to a client. Starts at 1.
    line: u32,
    /// Levels of the topic filter. Consecutive literal levels are one part.
    parts: Box<[Part]>,
}

/// One level of a topic filter, or several consecutive literal levels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Text(Box<str>),
    /// Placeholder `%c`, which stands for the client ID.
    ClientId,
    /// Placeholder `%u`, which stands for the user name.
    Username,
    /// Level that contains `%c` or `%u` next to other text.
    Mixed(Box<str>),
    /// Wildcard `+`.
    SingleLevel,
    /// Wildcard `#`.
    MultiLevel,
}

/// Part of a topic filter after its placeholders were replaced for one client.
enum ResolvedPart<'a> {
    Text(Cow<'a, str>),
    SingleLevel,
    MultiLevel,
}

impl Rule {
    /// Creates a rule from a `topic` line, in which `%c` and `%u` are literal text.
    pub(crate) fn topic(access: RuleAccess, filter: &str) -> Result<Self, InvalidFilter> {
        Self::new(access, filter, |level| Part::Text(level.into()))
    }

    /// Creates a rule from a `pattern` or `topic-pattern` line, in which `%c` and `%u` are placeholders.
    pub(crate) fn pattern(access: RuleAccess, filter: &str) -> Result<Self, InvalidFilter> {
        Self::new(access, filter, |level| match level {
            "%c" => Part::ClientId,
            "%u" => Part::Username,
            text if text.contains("%c") || text.contains("%u") => Part::Mixed(text.into()),
            text => Part::Text(text.into()),
        })
    }

    fn new(
        access: RuleAccess,
        filter: &str,
        part: impl Fn(&str) -> Part,
    ) -> Result<Self, InvalidFilter> {
        TopicFilter::new(filter).map_err(|error| InvalidFilter {
            filter: filter.into(),
            error,
        })?;
        let mut parts = Vec::new();
        for level in filter.split('/') {
            let part = match level {
                "+" => Part::SingleLevel,
                "#" => Part::MultiLevel,
                level => part(level),
            };
            match (parts.last_mut(), part) {
                // Merges consecutive literal levels, so that one string comparison checks all of them.
                (Some(Part::Text(text)), Part::Text(more)) => {
                    *text = format!("{text}/{more}").into()
                }
                (_, part) => parts.push(part),
            }
        }
        Ok(Self {
            access,
            is_managed: false,
            line: 0,
            parts: parts.into(),
        })
    }

    pub(crate) fn with_line(self, line: usize) -> Self {
        // The line number fits into 32 bits, because an ACL file is at most 16 MiB.
        let line = u32::try_from(line).unwrap_or(u32::MAX);
        Self { line, ..self }
    }

    pub(crate) fn line(&self) -> u32 {
        self.line
    }

    pub(crate) fn into_managed(self) -> Self {
        Self {
            is_managed: true,
            ..self
        }
    }

    pub(crate) fn is_managed(&self) -> bool {
        self.is_managed
    }

    /// Returns the topic filter as it was written.
    pub(crate) fn filter(&self) -> String {
        let levels = self.parts.iter().map(|part| match part {
            Part::Text(text) | Part::Mixed(text) => &**text,
            Part::ClientId => "%c",
            Part::Username => "%u",
            Part::SingleLevel => "+",
            Part::MultiLevel => "#",
        });
        levels.collect::<Vec<_>>().join("/")
    }

    pub(crate) fn access(&self) -> RuleAccess {
        self.access
    }

    pub(crate) fn denies(&self) -> bool {
        self.access.denies()
    }

    #[inline]
    pub(crate) fn is(&self, kind: RuleKind) -> bool {
        match kind {
            RuleKind::DenyRead => matches!(self.access, RuleAccess::DenyRead | RuleAccess::Deny),
            RuleKind::DenyWrite => matches!(self.access, RuleAccess::DenyWrite | RuleAccess::Deny),
            RuleKind::Read => matches!(self.access, RuleAccess::Read | RuleAccess::ReadWrite),
            RuleKind::Write => matches!(self.access, RuleAccess::Write | RuleAccess::ReadWrite),
        }
    }

    pub(super) fn parts(&self) -> &[Part] {
        &self.parts
    }

    /// Returns whether the rule applies to `topic` for `client`.
    pub(crate) fn matches(&self, client: &ClientNames, topic: TopicName<'_>) -> bool {
        let mut left = Some(topic.as_str());
        for (index, part) in self.parts.iter().enumerate() {
            // A leading wildcard doesn't match topics that start with `$` [MQTT-4.7.2-1].
            let may_be_wildcard = index > 0 || !topic.is_system();
            let after = match self.resolve(index, part, client) {
                // `#` also matches its parent level, so it matches even if no topic levels are left.
                Some(ResolvedPart::MultiLevel) => return may_be_wildcard,
                Some(ResolvedPart::SingleLevel) if may_be_wildcard => left.map(after_level),
                Some(ResolvedPart::Text(text)) => {
                    left.and_then(|left| strip_leading_topic_levels(left, &text))
                }
                _ => None,
            };
            match after {
                Some(after) => left = after,
                None => return false,
            }
        }
        left.is_none()
    }

    /// Returns whether the rule misses `topic` only because the client ID or user name contains `/`, `+` or `#`. That
    /// is the case if the rule has a placeholder for such a name, and matches `topic` when the name is inserted as
    /// plain text, as in Mosquitto.
    pub(crate) fn is_excluded_by_name(&self, client: &ClientNames, topic: TopicName<'_>) -> bool {
        let (mut filter, mut fits) = (String::new(), true);
        for (index, part) in self.parts.iter().enumerate() {
            if index > 0 {
                filter.push('/');
            }
            let (text, is_level) = match part {
                Part::Text(text) => (Cow::Borrowed(&**text), true),
                Part::SingleLevel => ("+".into(), true),
                Part::MultiLevel => ("#".into(), true),
                Part::ClientId => (
                    client.client_id().into(),
                    client.client_id_is_valid_topic_level(),
                ),
                Part::Username => match client.username() {
                    Some(name) => (name.into(), client.username_is_valid_topic_level()),
                    None => return false,
                },
                Part::Mixed(text) => match expand_level(text, client) {
                    Some((level, is_level)) => (level.into(), is_level),
                    None => return false,
                },
            };
            filter.push_str(&text);
            fits &= is_level;
        }
        // `fits` is `false` if an inserted client ID or user name isn't a single topic level. Such a name may make the
        // filter invalid. That counts as a match, so that a client can't evade a deny rule through its name.
        !fits && TopicFilter::new(&filter).map_or(true, |filter| filter.matches(topic))
    }

    /// Returns whether the topic filter contains the placeholder `%u` for the user name.
    pub(crate) fn uses_username(&self) -> bool {
        self.parts.iter().any(|part| match part {
            Part::Username => true,
            Part::Mixed(text) => text.contains("%u"),
            _ => false,
        })
    }

    /// Returns whether the rule matches all, some or none of the topics that match `filter`. `Mixed` can also mean
    /// unknown.
    pub(crate) fn topic_filter_coverage(
        &self,
        client: &ClientNames,
        filter: TopicFilter<'_>,
    ) -> Coverage {
        let Some(text) = self.expand(client) else {
            return Coverage::None;
        };
        match TopicFilter::new(&text) {
            Ok(rule) if rule.covers(filter) => Coverage::All,
            Ok(rule) if rule.overlaps(filter) => Coverage::Mixed,
            Ok(_) => Coverage::None,
            // Inserting a long client ID or user name can exceed the maximum length of a topic filter.
            Err(_) => Coverage::Mixed,
        }
    }

    /// Replaces `%c` and `%u` with the client ID and user name. Returns `None` if the rule can't match any topic for
    /// this client.
    fn expand(&self, client: &ClientNames) -> Option<String> {
        let mut text = String::new();
        for (index, part) in self.parts.iter().enumerate() {
            if index > 0 {
                text.push('/');
            }
            match self.resolve(index, part, client)? {
                ResolvedPart::Text(level) => text.push_str(&level),
                ResolvedPart::SingleLevel => text.push('+'),
                ResolvedPart::MultiLevel => text.push('#'),
            }
        }
        // A filter that consists only of an empty user name or client ID is not valid, and matches no topic.
        (!text.is_empty()).then_some(text)
    }

    fn resolve<'a>(
        &self,
        index: usize,
        part: &'a Part,
        client: &'a ClientNames,
    ) -> Option<ResolvedPart<'a>> {
        match part {
            Part::Text(text) => Some(ResolvedPart::Text(Cow::Borrowed(text))),
            Part::SingleLevel => Some(ResolvedPart::SingleLevel),
            Part::MultiLevel => Some(ResolvedPart::MultiLevel),
            Part::ClientId => self.insert(
                index,
                client.client_id().into(),
                client.client_id_is_valid_topic_level(),
            ),
            Part::Username => self.insert(
                index,
                client.username()?.into(),
                client.username_is_valid_topic_level(),
            ),
            Part::Mixed(text) => {
                let (level, is_level) = expand_level(text, client)?;
                self.insert(index, level.into(), is_level)
            }
        }
    }

    /// Returns the replacement for a `%c` or `%u` placeholder at position `index` of the rule's topic filter: normally
    /// `name`, the client ID or user name. If `name` isn't a single topic level, a deny rule gets `+`, and an allow
    /// rule `None`, because it could match the topics of other clients. An allow rule also gets `None` if `name` would
    /// make the filter start with `$`.
    fn insert<'a>(
        &self,
        index: usize,
        name: Cow<'a, str>,
        is_level: bool,
    ) -> Option<ResolvedPart<'a>> {
        if self.denies() {
            return Some(if is_level {
                ResolvedPart::Text(name)
            } else {
                ResolvedPart::SingleLevel
            });
        }
        let fits = is_level && !(index == 0 && name.starts_with('$'));
        if !fits {
            debug!(
                name = &*name,
                "ignored an ACL pattern, because the name cannot replace its placeholder"
            );
        }
        fits.then_some(ResolvedPart::Text(name))
    }
}

/// Replaces `%c` and `%u` within a topic level, and returns whether the result is still a single level. Returns `None`
/// if the pattern needs a user name and the client has none.
fn expand_level(text: &str, client: &ClientNames) -> Option<(String, bool)> {
    let (mut level, mut is_level) = (String::new(), true);
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('%') {
        level.push_str(before);
        let (name, fits) = match after.as_bytes().first() {
            Some(b'c') => (client.client_id(), client.client_id_is_valid_topic_level()),
            Some(b'u') => (client.username()?, client.username_is_valid_topic_level()),
            _ => {
                level.push('%');
                rest = after;
                continue;
            }
        };
        level.push_str(name);
        is_level &= fits;
        rest = &after[1..];
    }
    level.push_str(rest);
    Some((level, is_level))
}

/// Returns the levels after the first one, or `None` if `topic` has only one level.
fn after_level(topic: &str) -> Option<&str> {
    let separator = topic.bytes().position(|byte| byte == b'/')?;
    Some(&topic[separator + 1..])
}

/// Removes the levels `text` from the start of `topic`. The outer `None` means that `topic` doesn't start with them,
/// and the inner one that no levels remain.
fn strip_leading_topic_levels<'a>(topic: &'a str, text: &str) -> Option<Option<&'a str>> {
    let left = topic.strip_prefix(text)?;
    if left.is_empty() {
        return Some(None);
    }
    left.strip_prefix('/').map(Some)
}
