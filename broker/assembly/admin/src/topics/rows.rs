//! Merges the topic histories of all nodes and the retained topics into the rows of a list or of a tree level.

use std::collections::{HashMap, HashSet};

use dunlin_connection::topic_history::Rate;

use super::selection::Selection;

/// Topic in a list, or entry of a tree level together with all topics below it.
#[derive(Debug, Default, PartialEq)]
pub struct Row {
    pub rate: Rate,
    /// Whether the name of the row is a topic itself.
    pub is_topic: bool,
    /// Number of topics below the row's name.
    pub subtopics: usize,
}

/// One page of rows.
pub struct Page {
    pub rows: Vec<(String, Row)>,
    /// Number of rows on all pages. A row of a tree level can stand for several topics.
    pub total_rows: usize,
    pub total_topics: usize,
    /// Whether further rows follow this page.
    pub has_more: bool,
}

/// Rows of a result. Add all active topics first, and then the retained topics in the order of their levels.
pub struct Rows<'a> {
    selection: &'a Selection<'a>,
    /// Names of the topics that have recent messages on any node, so that each topic is counted only once.
    active_topics: HashSet<&'a str>,
    active_rows: HashMap<&'a str, Row>,
    /// Rows whose topics have a retained message, but no recent traffic. They all have the rate 0 and are added in the
    /// order of the result, so rows beyond the first page can't appear on it and are only counted.
    retained_rows: Vec<(String, Row)>,
    /// Number of `retained_rows` from earlier scans.
    scan_start: usize,
    /// Name of the row to which the previous retained topic without recent traffic belonged, even if that row is not on
    /// the page. Further topics of the same row must not count as a new row.
    current: Option<String>,
    total_rows: usize,
    total_topics: usize,
}

impl<'a> Rows<'a> {
    pub fn new(selection: &'a Selection<'a>) -> Self {
        Rows {
            selection,
            active_topics: HashSet::new(),
            active_rows: HashMap::new(),
            retained_rows: Vec::new(),
            scan_start: 0,
            current: None,
            total_rows: 0,
            total_topics: 0,
        }
    }

    /// Adds a topic from the history of one node.
    pub fn add_active(&mut self, topic: &'a str, rate: Rate) {
        let Some(name) = self.selection.row_name_for_topic(topic) else {
            return;
        };
        let row = self.active_rows.entry(name).or_default();
        row.rate += rate;
        if self.active_topics.insert(topic) {
            row.count_topic_or_subtopic(name, topic);
            self.total_topics += 1;
        }
        self.total_rows = self.active_rows.len();
    }

    /// Starts on the retained topics of another filter, which may sort before those that were added so far.
    pub fn start_scan(&mut self) {
        self.scan_start = self.retained_rows.len();
    }

    /// Adds a topic with a retained message.
    pub fn add_retained(&mut self, topic: &str) {
        let name = self.selection.row_name_for_topic(topic);
        let Some(name) = name.filter(|_| !self.active_topics.contains(topic)) else {
            return;
        };
        self.total_topics += 1;
        if let Some(row) = self.active_rows.get_mut(name) {
            return row.count_topic_or_subtopic(name, topic);
        }
        if self.current.as_deref() != Some(name) {
            name.clone_into(self.current.get_or_insert_default());
            self.total_rows += 1;
            let has_room = self.retained_rows.len() - self.scan_start <= self.selection.limit;
            if has_room && self.selection.is_after_cursor(name) {
                self.retained_rows.push((name.to_owned(), Row::default()));
            }
        }
        if let Some((last, row)) = self.retained_rows.last_mut()
            && last == name
        {
            row.count_topic_or_subtopic(name, topic);
        }
    }

    /// Returns the requested page.
    pub fn into_page(self) -> Page {
        let selection = self.selection;
        let active = self.active_rows.into_iter();
        let active = active.filter(|(name, _)| selection.is_after_cursor(name));
        let mut rows = self.retained_rows;
        rows.extend(active.map(|(name, row)| (name.to_owned(), row)));
        let has_more = rows.len() > selection.limit;
        selection.keep_page(&mut rows, |(name, row)| (name.as_str(), row.rate));
        Page {
            rows,
            total_rows: self.total_rows,
            total_topics: self.total_topics,
            has_more,
        }
    }
}

impl Row {
    fn count_topic_or_subtopic(&mut self, name: &str, topic: &str) {
        if name.len() == topic.len() {
            self.is_topic = true;
        } else {
            self.subtopics += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use dunlin_topic::TopicFilter;

    use super::*;

    fn level(prefix: &'static str) -> Selection<'static> {
        Selection {
            filter: TopicFilter::new("#").expect("a filter"),
            tenants_filter: None,
            search: None,
            prefix: Some(prefix),
            sort: "topic",
            after: None,
            limit: 10,
        }
    }

    /// Returns the rows as `name is_topic subtopics rate`, followed by the totals.
    fn describe(selection: &Selection<'_>) -> Vec<String> {
        let mut rows = Rows::new(selection);
        // Two nodes report `b/1`.
        for (topic, messages) in [("b/1", 1.0), ("d", 2.0), ("b/1", 4.0), ("b/3", 1.0)] {
            let bytes = 10.0 / messages;
            rows.add_active(topic, Rate { messages, bytes });
        }
        for topic in ["/x", "a", "a/1", "a/2/x", "a-z", "b", "b/1", "b/2", "c/1"] {
            rows.add_retained(topic);
        }
        let page = rows.into_page();
        let rows = page.rows.iter().map(|(name, row)| {
            let (is_topic, messages) = (row.is_topic, row.rate.messages);
            format!("{name} {is_topic} {} {messages}", row.subtopics)
        });
        let (all, topics) = (page.total_rows, page.total_topics);
        let totals = format!("{all} rows, {topics} topics, {}", page.has_more);
        rows.chain([totals]).collect()
    }

    #[test]
    fn a_level_counts_each_topic_once() {
        let expected = [
            " false 1 0",
            "a true 2 0",
            "a-z true 0 0",
            "b true 3 6",
            "c false 1 0",
            "d true 0 2",
            "6 rows, 11 topics, false",
        ];
        assert_eq!(describe(&level("")), expected);
        let expected = ["a/1 true 0 0", "a/2 false 1 0", "2 rows, 2 topics, false"];
        assert_eq!(describe(&level("a/")), expected);
        let expected = ["/x true 0 0", "1 rows, 1 topics, false"];
        assert_eq!(describe(&level("/")), expected);
    }

    #[test]
    fn pages_are_sorted_and_totals_cover_all_pages() {
        let second = Selection {
            after: Some("a"),
            limit: 1,
            ..level("")
        };
        let expected = ["a-z true 0 0", "6 rows, 11 topics, true"];
        assert_eq!(describe(&second), expected);
        let busiest = Selection {
            prefix: None,
            sort: "messages",
            limit: 2,
            ..level("")
        };
        let expected = ["b/1 true 0 5", "d true 0 2", "11 rows, 11 topics, true"];
        assert_eq!(describe(&busiest), expected);
    }
}
