//! Walks a tree in the order of its keys, alone or side by side with another version.

use std::cmp::Ordering;
use std::ptr;

use crate::node::{Content, Node, Row};

/// The rows of a tree that have not been visited yet.
#[derive(Clone)]
pub(crate) struct Cursor<'a> {
    /// Remaining subtrees, the next one last, each with the number of its rows that are already visited.
    stack: Vec<(&'a Node, usize)>,
}

impl<'a> Cursor<'a> {
    /// Creates a cursor that leaves out the first `skipped` rows.
    pub fn new(root: Option<&'a Node>, skipped: usize) -> Self {
        let root = root.filter(|root| skipped < root.len);
        Cursor {
            stack: Vec::from_iter(root.map(|root| (root, skipped))),
        }
    }

    /// Returns the next row that differs from `older`, with an empty value if only `older` has it.
    pub fn next_change(&mut self, older: &mut Cursor<'a>) -> Option<Row<'a>> {
        loop {
            self.skip_shared_subtrees(older);
            let order = match (self.peek(), older.peek()) {
                (Some(new), Some(old)) => new.0.cmp(old.0),
                (_, None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
            };
            match order {
                Ordering::Less => return self.next(),
                Ordering::Greater => return older.next().map(|(key, _)| (key, "")),
                Ordering::Equal => {
                    let row = self.next();
                    if row != older.next() {
                        return row;
                    }
                }
            }
        }
    }

    /// Advances both cursors until the next subtree of each is a leaf that the other one doesn't have next.
    fn skip_shared_subtrees(&mut self, other: &mut Cursor<'a>) {
        while let (Some(&(own, visited)), Some(&(others, others_visited))) =
            (self.stack.last(), other.stack.last())
        {
            if ptr::eq(own, others) && visited == others_visited {
                self.stack.pop();
                other.stack.pop();
                continue;
            }
            // The larger subtree may begin with the smaller one, so it is opened first.
            let (larger, smaller) = if own.len >= others.len {
                (&mut *self, &mut *other)
            } else {
                (&mut *other, &mut *self)
            };
            if !larger.descend() && !smaller.descend() {
                return;
            }
        }
    }

    /// Replaces the next subtree by its children. Returns `false` if it is a leaf, or if there is none.
    fn descend(&mut self) -> bool {
        let Some(&(node, visited)) = self.stack.last() else {
            return false;
        };
        let Content::Branch(children) = &node.content else {
            return false;
        };
        self.stack.pop();
        let mut start = node.len;
        for child in children.iter().rev() {
            start -= child.len;
            self.stack.push((child, visited.saturating_sub(start)));
            if start <= visited {
                break;
            }
        }
        true
    }

    fn peek(&mut self) -> Option<Row<'a>> {
        loop {
            let &(node, visited) = self.stack.last()?;
            match &node.content {
                Content::Leaf(leaf) => return leaf.get(visited),
                Content::Branch(_) => self.descend(),
            };
        }
    }
}

impl<'a> Iterator for Cursor<'a> {
    type Item = Row<'a>;

    fn next(&mut self) -> Option<Row<'a>> {
        let row = self.peek()?;
        let (leaf, visited) = self.stack.last_mut()?;
        *visited += 1;
        if *visited == leaf.len {
            self.stack.pop();
        }
        Some(row)
    }
}
