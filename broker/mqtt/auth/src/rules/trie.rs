//! Radix tree of rule keys, which finds the few rules that can apply to a topic or a topic filter.
//!
//! A key is the topic filter of a rule, with a `/` after each level, and with tokens for wildcards and placeholders:
//!
//! ```text
//!   a/+/id-%c   ->   a / SINGLE_LEVEL / i d - CLIENT_ID / END_OF_FILTER_TOKEN
//!   a/#         ->   a / MULTI_LEVEL
//! ```
//!
//! The tree branches on bytes instead of levels, so it also tells rules apart that have a placeholder inside a level.

use std::ops::Range;

// Tokens in trie keys, which stand for the end of a filter, wildcards and placeholders. These bytes never occur in
// UTF-8, and sort after all text.
pub(super) const END_OF_FILTER_TOKEN: u8 = 0xFB;
pub(super) const MULTI_LEVEL: u8 = 0xFC;
pub(super) const SINGLE_LEVEL: u8 = 0xFD;
pub(super) const CLIENT_ID: u8 = 0xFE;
pub(super) const USERNAME: u8 = 0xFF;

/// Immutable map from keys to the position of the first rule with that key.
#[derive(Debug, Default)]
pub(super) struct Trie {
    /// Nodes, starting with the root, whose label is empty. The children of a node are adjacent and sorted.
    nodes: Box<[Node]>,
    /// First byte of each node's label, for the search among siblings.
    initials: Box<[u8]>,
    labels: Box<[u8]>,
}

#[derive(Debug, Default)]
struct Node {
    label: Range<u32>,
    /// Positions of the children in `nodes`. In a leaf, the range is empty and starts at the position of the rule.
    children: Range<u32>,
}

/// Topic or topic filter to look up, and the names that replace placeholders.
#[derive(Clone, Copy)]
pub(super) struct Query<'a> {
    pub text: &'a str,
    /// Replacement of `%c`. With `None`, rules with this placeholder are skipped.
    pub client_id: Option<&'a str>,
    /// Replacement of `%u`. With `None`, rules with this placeholder are skipped.
    pub username: Option<&'a str>,
    /// Whether a `+` or `#` in `text` matches any level of a rule. If `false`, it only matches a wildcard of a rule.
    pub expands_wildcards: bool,
    /// Whether to skip a rule that starts with `%c` or `%u` if that client ID or user name starts with `$`. Otherwise,
    /// a client named `$SYS` could gain access to system topics.
    pub skips_system_names: bool,
}

impl Trie {
    /// Builds the tree from pairs of key and rule position.
    pub fn new(mut keys: Vec<(&[u8], u32)>) -> Self {
        if keys.is_empty() {
            return Self::default();
        }
        keys.sort_unstable();
        keys.dedup_by_key(|(key, _)| *key);
        let (mut nodes, mut initials, mut labels) = (vec![Node::default()], vec![0], Vec::new());
        // Nodes that need children, each with the keys below it and the length of their common prefix.
        let mut unfinished = vec![(0, &keys[..], 0)];
        while let Some((parent, below, depth)) = unfinished.pop() {
            let first_child = nodes.len() as u32;
            // No key is a prefix of another, because each one ends with its only `END_OF_FILTER_TOKEN` or
            // `MULTI_LEVEL`.
            for group in below.chunk_by(|one, other| one.0[depth] == other.0[depth]) {
                let ((first, rule), (last, _)) = (group[0], group[group.len() - 1]);
                let common = first[depth..].iter().zip(&last[depth..]);
                let end = depth + common.take_while(|(one, other)| one == other).count();
                if group.len() > 1 {
                    unfinished.push((nodes.len(), group, end));
                }
                let start = labels.len() as u32;
                labels.extend_from_slice(&first[depth..end]);
                initials.push(first[depth]);
                nodes.push(Node {
                    label: start..labels.len() as u32,
                    children: rule..rule,
                });
            }
            nodes[parent].children = first_child..nodes.len() as u32;
        }
        Trie {
            nodes: nodes.into(),
            initials: initials.into(),
            labels: labels.into(),
        }
    }

    /// Returns the positions of the rules that may apply to the query, in no particular order. The caller must verify
    /// each of them.
    pub fn candidates<'a>(&'a self, query: Query<'a>) -> Candidates<'a> {
        let mut candidates = Candidates {
            trie: self,
            query,
            next: None,
            postponed: Vec::new(),
            #[cfg(test)]
            visited: 0,
        };
        if let Some(root) = self.nodes.first() {
            candidates.add_children(root, 0, |token| query.may_start_with(token));
        }
        candidates
    }
}

/// Depth-first search of a [`Trie`].
pub(super) struct Candidates<'a> {
    trie: &'a Trie,
    query: Query<'a>,
    /// Next node to visit, and the offset in the query's text at which its label starts.
    next: Option<(usize, usize)>,
    /// Further nodes to visit. Allocates only if several children of a node match.
    postponed: Vec<(usize, usize)>,
    #[cfg(test)]
    pub visited: usize,
}

impl Candidates<'_> {
    fn add_children(&mut self, node: &Node, offset: usize, is_wanted: impl Fn(u8) -> bool) {
        let children = indices(&node.children);
        let initials = &self.trie.initials[children.clone()];
        let tokens = initials.partition_point(|initial| *initial < END_OF_FILTER_TOKEN);
        let literals = match self.query.byte_at(offset) {
            Some(b'+' | b'#') if self.query.expands_wildcards => 0..tokens,
            Some(byte) => initials.binary_search(&byte).map_or(0..0, |at| at..at + 1),
            None => 0..0,
        };
        for child in literals.chain(tokens..initials.len()) {
            if is_wanted(initials[child]) && self.query.advance(offset, initials[child]).is_some() {
                let earlier = self.next.replace((children.start + child, offset));
                self.postponed.extend(earlier);
            }
        }
    }
}

impl Iterator for Candidates<'_> {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        let (trie, query) = (self.trie, self.query);
        loop {
            let (node, offset) = self.next.take().or_else(|| self.postponed.pop())?;
            #[cfg(test)]
            {
                self.visited += 1;
            }
            let node = &trie.nodes[node];
            let mut label = trie.labels[indices(&node.label)].iter();
            match label.try_fold(offset, |offset, token| query.advance(offset, *token)) {
                Some(_) if node.children.is_empty() => return Some(node.children.start as usize),
                Some(offset) => self.add_children(node, offset, |_| true),
                None => {}
            }
        }
    }
}

impl Query<'_> {
    /// Returns the byte of the query's text at `offset`. The text is treated as if it ended with `/`, like the keys of
    /// the trie.
    fn byte_at(&self, offset: usize) -> Option<u8> {
        let byte = self.text.as_bytes().get(offset).copied();
        byte.or((offset == self.text.len()).then_some(b'/'))
    }

    fn placeholder_replacement(&self, placeholder: u8) -> Option<&str> {
        if placeholder == CLIENT_ID {
            self.client_id
        } else {
            self.username
        }
    }

    /// Matches one byte of a key with the text at `offset`. Returns the offset of the remaining text.
    fn advance(&self, offset: usize, token: u8) -> Option<usize> {
        let Some(byte) = self.byte_at(offset) else {
            return matches!(token, END_OF_FILTER_TOKEN | MULTI_LEVEL).then_some(offset);
        };
        let is_wildcard = self.expands_wildcards && matches!(byte, b'+' | b'#');
        let rest = &self.text.as_bytes()[offset..];
        match token {
            MULTI_LEVEL => Some(offset),
            END_OF_FILTER_TOKEN => (is_wildcard && byte == b'#').then_some(offset),
            CLIENT_ID | USERNAME => {
                let name = self.placeholder_replacement(token)?.as_bytes();
                if is_wildcard {
                    return Some(offset);
                }
                rest.starts_with(name).then_some(offset + name.len())
            }
            b'/' if is_wildcard && byte == b'+' => Some(offset + "+/".len()),
            _ if is_wildcard => Some(offset),
            SINGLE_LEVEL => Some(offset + rest.iter().take_while(|byte| **byte != b'/').count()),
            literal => (literal == byte).then_some(offset + 1),
        }
    }

    /// Returns whether rules whose key starts with `token` can apply. A leading wildcard doesn't match a leading `$`
    /// [MQTT-4.7.2-1].
    fn may_start_with(&self, token: u8) -> bool {
        let starts_with_wildcard = self.text.starts_with(['+', '#']);
        match token {
            SINGLE_LEVEL | MULTI_LEVEL => !self.text.starts_with('$'),
            CLIENT_ID | USERNAME
                if self
                    .placeholder_replacement(token)
                    .is_some_and(|it| it.starts_with('$')) =>
            {
                !starts_with_wildcard && !self.skips_system_names
            }
            b'$' => !starts_with_wildcard,
            _ => true,
        }
    }
}

fn indices(range: &Range<u32>) -> Range<usize> {
    range.start as usize..range.end as usize
}
