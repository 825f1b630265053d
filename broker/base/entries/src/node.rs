//! Immutable nodes of the B+ tree. A change creates new nodes along the paths to its leaves.
//!
//! Nodes are split but never merged. Each takes only the memory that its content needs, so sparse ones waste little.

use std::sync::Arc;

/// Size of the keys and values at which a leaf is split.
const LEAF_BYTES: usize = if cfg!(test) { 32 } else { 4_096 };
/// Maximum number of children of a branch.
const MAX_CHILDREN: usize = if cfg!(test) { 3 } else { 64 };

/// Key and value.
pub(crate) type Row<'a> = (&'a str, &'a str);

/// Subtree with at least one row.
pub(crate) struct Node {
    /// Number of rows in the subtree.
    pub len: usize,
    /// Size of the keys and values in the subtree.
    pub bytes: usize,
    pub content: Content,
}

pub(crate) enum Content {
    Leaf(Leaf),
    /// Subtrees of equal height, in the order of their keys.
    Branch(Box<[Arc<Node>]>),
}

/// Rows in the order of their keys, packed into one allocation.
pub(crate) struct Leaf {
    text: Box<str>,
    /// Offsets in `text` at which the key and the value of each row end.
    ends: Box<[[u32; 2]]>,
}

impl Node {
    /// Returns leaves of similar sizes with these rows.
    pub fn leaves(rows: &[Row<'_>]) -> Vec<Arc<Node>> {
        let size = |(key, value): &Row<'_>| key.len() + value.len();
        let total: usize = rows.iter().map(size).sum();
        let wanted = total.div_ceil(total.div_ceil(LEAF_BYTES).max(1));
        let mut bytes = 0;
        let groups = rows.split_inclusive(|row| {
            bytes += size(row);
            let is_full = bytes >= wanted;
            if is_full {
                bytes = 0;
            }
            is_full
        });
        groups.map(Node::leaf).collect()
    }

    /// Returns branches of similar sizes with these children.
    pub fn branches(children: &[Arc<Node>]) -> Vec<Arc<Node>> {
        let count = children.len().div_ceil(MAX_CHILDREN).max(1);
        let groups = children.chunks(children.len().div_ceil(count).max(1));
        groups.map(Node::branch).collect()
    }

    pub fn first_key(&self) -> &str {
        match &self.content {
            Content::Leaf(leaf) => leaf.row(0).0,
            Content::Branch(children) => children[0].first_key(),
        }
    }

    pub fn get(&self, key: &str) -> Option<&str> {
        match &self.content {
            Content::Leaf(leaf) => {
                let (found, value) = leaf.get(leaf.count_below(key))?;
                (found == key).then_some(value)
            }
            Content::Branch(children) => children[child_for(children, key)].get(key),
        }
    }

    /// Returns the number of rows whose keys sort before `key`.
    pub fn count_below(&self, key: &str) -> usize {
        match &self.content {
            Content::Leaf(leaf) => leaf.count_below(key),
            Content::Branch(children) => {
                let index = child_for(children, key);
                let earlier: usize = children[..index].iter().map(|child| child.len).sum();
                earlier + children[index].count_below(key)
            }
        }
    }

    /// Returns the nodes that replace this one after `changes`, which are sorted. An empty value deletes a row.
    pub fn with_changes(&self, mut changes: &[Row<'_>]) -> Vec<Arc<Node>> {
        let children = match &self.content {
            Content::Leaf(leaf) => return Node::leaves(&merge(leaf.rows(), changes)),
            Content::Branch(children) => children,
        };
        let mut replaced = Vec::with_capacity(children.len() + 1);
        let mut kept_from = 0;
        while let Some((key, _)) = changes.first() {
            let index = child_for(children, key);
            let count = match children.get(index + 1) {
                Some(next) => changes.partition_point(|(key, _)| *key < next.first_key()),
                None => changes.len(),
            };
            replaced.extend_from_slice(&children[kept_from..index]);
            replaced.extend(children[index].with_changes(&changes[..count]));
            changes = &changes[count..];
            kept_from = index + 1;
        }
        replaced.extend_from_slice(&children[kept_from..]);
        Node::branches(&replaced)
    }

    fn leaf(rows: &[Row<'_>]) -> Arc<Node> {
        let bytes = rows
            .iter()
            .map(|(key, value)| key.len() + value.len())
            .sum();
        let mut text = String::with_capacity(bytes);
        let mut append = |part: &str| {
            text.push_str(part);
            u32::try_from(text.len()).expect("no file or proposal has a value of 4 GiB")
        };
        let ends = rows.iter().map(|(key, value)| [append(key), append(value)]);
        let ends = ends.collect();
        let text = text.into();
        Arc::new(Node {
            len: rows.len(),
            bytes,
            content: Content::Leaf(Leaf { text, ends }),
        })
    }

    fn branch(children: &[Arc<Node>]) -> Arc<Node> {
        Arc::new(Node {
            len: children.iter().map(|child| child.len).sum(),
            bytes: children.iter().map(|child| child.bytes).sum(),
            content: Content::Branch(children.into()),
        })
    }
}

impl Leaf {
    pub fn get(&self, index: usize) -> Option<Row<'_>> {
        (index < self.ends.len()).then(|| self.row(index))
    }

    fn row(&self, index: usize) -> Row<'_> {
        let start = index.checked_sub(1).map_or(0, |last| self.ends[last][1]) as usize;
        let [middle, end] = self.ends[index].map(|end| end as usize);
        (&self.text[start..middle], &self.text[middle..end])
    }

    fn rows(&self) -> impl Iterator<Item = Row<'_>> {
        (0..self.ends.len()).map(|index| self.row(index))
    }

    fn count_below(&self, key: &str) -> usize {
        let mut range = 0..self.ends.len();
        while !range.is_empty() {
            let middle = range.start.midpoint(range.end);
            if self.row(middle).0 < key {
                range.start = middle + 1;
            } else {
                range.end = middle;
            }
        }
        range.start
    }
}

/// Applies sorted changes to sorted rows.
pub(crate) fn merge<'a>(rows: impl Iterator<Item = Row<'a>>, changes: &[Row<'a>]) -> Vec<Row<'a>> {
    let mut rows = rows.peekable();
    let mut merged = Vec::new();
    for &(key, value) in changes {
        while let Some(row) = rows.next_if(|row| row.0 < key) {
            merged.push(row);
        }
        rows.next_if(|row| row.0 == key);
        if !value.is_empty() {
            merged.push((key, value));
        }
    }
    merged.extend(rows);
    merged
}

/// Returns the index of the child that has `key`, or would get it.
fn child_for(children: &[Arc<Node>], key: &str) -> usize {
    let later = children.partition_point(|child| child.first_key() <= key);
    later.saturating_sub(1)
}
