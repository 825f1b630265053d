//! Lookup of paths in valid JSON.

use std::{cell::RefCell, collections::BTreeMap, ops::Range};

use super::syntax::Step;
use crate::{document::Index, scan};

/// Positions of the paths that have been looked up in one document. Has at most one entry for each
/// placeholder in the configuration.
#[derive(Default)]
pub struct PathCache(RefCell<BTreeMap<Vec<Step>, Option<Range<usize>>>>);

impl PathCache {
    /// Like [`find`], but scans only once for each path. `json` must be the same in all calls.
    pub fn find<'a>(&self, json: &'a str, path: &[Step]) -> Option<&'a str> {
        let mut spans = self.0.borrow_mut();
        if let Some(known) = spans.get(path) {
            return known.clone().map(|span| &json[span]);
        }
        let found = find(json, path);
        let span = found.map(|value| {
            let start = value.as_ptr().addr() - json.as_ptr().addr();
            start..start + value.len()
        });
        spans.insert(path.to_vec(), span);
        found
    }
}

/// Returns the JSON at a path.
pub fn find<'a>(json: &'a str, path: &[Step]) -> Option<&'a str> {
    path.iter().try_fold(json, child)
}

/// Like [`find`], but skips other values with the index of `json`.
pub fn find_indexed<'a>(json: &'a str, index: &Index, path: &[Step]) -> Option<&'a str> {
    let found = path
        .iter()
        .try_fold(index.root(json), |node, step| match step {
            Step::Member(name) => node.member(name),
            Step::Element(index) => node.element(*index),
        });
    Some(&json[found?.span()])
}

/// Returns a member of an object or an element of an array.
///
/// The last of several members with the same name counts, as in most parsers. Otherwise, a filter
/// plugin could validate one value while a template uses another.
fn child<'a>(mut json: &'a str, step: &Step) -> Option<&'a str> {
    match step {
        Step::Member(name) if json.starts_with('{') => {
            let mut found = None;
            while let Some(key) = scan::next_item(&mut json) {
                let value = scan::next_item(&mut json);
                // Skips decoding a key that is too short to match: quotes and escape sequences only
                // make it longer than the name.
                if key.len() >= name.len() + 2 && scan::unquote(key) == name.as_str() {
                    found = value;
                }
            }
            found
        }
        Step::Element(index) if json.starts_with('[') => {
            std::iter::from_fn(|| scan::next_item(&mut json)).nth(*index)
        }
        _ => None,
    }
}
