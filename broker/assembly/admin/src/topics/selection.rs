//! Topics that a request asks for, and the order of the result.

use std::cmp::Ordering;

use dunlin_connection::topic_history::Rate;
use dunlin_topic::{TopicFilter, TopicName, tenant};

/// Topics that a request asks for.
pub struct Selection<'a> {
    pub filter: TopicFilter<'a>,
    /// Filter for the topics of all tenants, if the request is for all topics. `#` doesn't match them.
    pub tenants_filter: Option<TopicFilter<'a>>,
    /// Text in lower case that the topics must contain.
    pub search: Option<String>,
    /// For a level of the topic tree: the levels above it, each followed by a slash. `None` for a flat list.
    pub prefix: Option<&'a str>,
    /// Value of the parameter `sort`.
    pub sort: &'a str,
    /// Last row of the previous page.
    pub after: Option<&'a str>,
    pub limit: usize,
}

impl Selection<'_> {
    /// Returns the name of the row that a topic belongs to, or `None` if the topic is not selected. In a list, that is
    /// the topic itself. In a level of the tree, it is the topic up to that level.
    pub fn row_name_for_topic<'t>(&self, topic: &'t str) -> Option<&'t str> {
        // Like the broker's own topics with a leading `$`, those of tenants only appear on request.
        let has_all_tenants = self.tenants_filter.is_some() || self.prefix == Some(tenant::PREFIX);
        if has_all_tenants && tenant::local(topic).starts_with('$') {
            return None;
        }
        if let Some(search) = &self.search
            && !topic.to_lowercase().contains(search)
        {
            return None;
        }
        let Some(prefix) = self.prefix else {
            return Some(topic);
        };
        let rest = topic.strip_prefix(prefix)?;
        Some(&topic[..prefix.len() + rest.find('/').unwrap_or(rest.len())])
    }

    /// Returns the topic filters. No topic matches more than one.
    pub fn filters(&self) -> impl Iterator<Item = TopicFilter<'_>> {
        [self.filter].into_iter().chain(self.tenants_filter)
    }

    /// Returns whether a topic matches one of the topic filters.
    pub fn matches_filter(&self, topic: &str) -> bool {
        TopicName::new_bounded(topic, usize::MAX)
            .is_ok_and(|topic| self.filters().any(|filter| filter.matches(topic)))
    }

    /// Returns whether a row comes after the previous page.
    pub fn is_after_cursor(&self, row: &str) -> bool {
        self.after.is_none_or(|after| by_level(row, after).is_gt())
    }

    /// Returns whether the result is sorted by name, not by a rate.
    pub fn is_sorted_by_name(&self) -> bool {
        self.sort == "topic"
    }

    /// Sorts rows and keeps one page. `key` returns the name and the rate of a row. Higher rates come first.
    pub fn keep_page<T>(&self, rows: &mut Vec<T>, key: impl Fn(&T) -> (&str, Rate)) {
        let compare = |one: &T, other: &T| {
            let ((one_name, one), (other_name, other)) = (key(one), key(other));
            let by_rate = match self.sort {
                "messages" => other.messages.total_cmp(&one.messages),
                "bytes" => other.bytes.total_cmp(&one.bytes),
                _ => Ordering::Equal,
            };
            by_rate.then_with(|| by_level(one_name, other_name))
        };
        if rows.len() > self.limit {
            rows.select_nth_unstable_by(self.limit, compare);
            rows.truncate(self.limit);
        }
        rows.sort_unstable_by(compare);
    }
}

/// Compares topics level by level, which is the order of retained messages.
fn by_level(one: &str, other: &str) -> Ordering {
    let key = |byte: u8| if byte == b'/' { 0 } else { byte };
    one.bytes().map(key).cmp(other.bytes().map(key))
}
