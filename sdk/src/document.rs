//! JSON that is read in place.
//!
//! [`Document::parse`] validates a payload in one pass, and notes where each value is. Strings and numbers are only
//! decoded on request, so reading some fields is several times as fast as building a [`serde_json::Value`].
//!
//! ```
//! use dunlin_sdk::document::Document;
//!
//! let document = Document::parse(br#"{"room": "hall", "celsius": [21.50]}"#).unwrap();
//! let first = document.root().member("celsius").and_then(|all| all.element(0)).unwrap();
//! assert_eq!(first.json(), "21.50");
//! assert_eq!(first.to_value(), 21.5);
//! ```

use std::{borrow::Cow, cmp::Ordering, iter, ops::Range};

use serde_json::{Map, Number, Value};

use crate::scan::{self, Observer};

/// Maximum nesting that `serde_json` accepts.
const MAX_DEPTH: u32 = 127;

/// Maximum number of values for which an index has room before it grows.
const MAX_INITIAL_ENTRIES: usize = 4096;

/// Valid JSON with the positions of its values, which take 20 bytes each.
pub struct Document<'a> {
    text: &'a str,
    index: Index,
}

impl<'a> Document<'a> {
    /// Parses a payload. Accepts the same payloads as `serde_json` does for a [`Value`], up to 4 GiB.
    pub fn parse(payload: &'a [u8]) -> Option<Self> {
        u32::try_from(payload.len()).ok()?;
        let text = str::from_utf8(payload).ok()?;
        let mut index = Index::for_length(text.len());
        let text = scan::document(text, &mut index).ok()?;
        if index.entries.len() > MAX_INITIAL_ENTRIES {
            index.entries.shrink_to_fit();
        }
        let is_in_range = index.depth <= MAX_DEPTH && !index.has_infinite_number;
        is_in_range.then_some(Document { text, index })
    }

    /// Returns the outermost value.
    #[inline]
    pub fn root(&self) -> Node<'_> {
        self.index.root(self.text)
    }

    /// Returns the deepest nesting of arrays and objects, which is 0 if there are none.
    pub fn depth(&self) -> u32 {
        self.index.depth
    }
}

/// Value in a [`Document`].
#[derive(Clone, Copy)]
pub struct Node<'a> {
    text: &'a str,
    /// Entry of this value, followed by those of all values within it.
    entries: &'a [Entry],
    may_have_escapes: bool,
}

impl<'a> Node<'a> {
    /// Returns the value exactly as it is written in the payload.
    #[inline]
    pub fn json(self) -> &'a str {
        &self.text[self.span()]
    }

    /// Returns whether the value is an object.
    #[inline]
    pub fn is_object(self) -> bool {
        self.first_byte() == b'{'
    }

    /// Returns whether the value is an array.
    #[inline]
    pub fn is_array(self) -> bool {
        self.first_byte() == b'['
    }

    /// Returns the text of a string. It is borrowed unless it has escape sequences.
    #[inline]
    pub fn text(self) -> Option<Cow<'a, str>> {
        (self.first_byte() == b'"').then(|| self.unquote(self.json()))
    }

    /// Returns the name of the value in its object, like a [text](Self::text). It is empty for elements and the root.
    #[inline]
    pub fn name(self) -> Cow<'a, str> {
        self.unquote(self.name_json())
    }

    /// Returns the name exactly as it is written in the payload, with quotation marks.
    #[inline]
    pub fn name_json(self) -> &'a str {
        &self.text[self.entries[0].name.range()]
    }

    /// Returns whether the value has this [name](Self::name).
    #[inline(always)]
    pub fn has_name(self, name: &str) -> bool {
        if self.may_have_escapes {
            // Escape sequences only make a name longer.
            return self.raw_name().len() >= name.len() && self.name() == name;
        }
        self.raw_name() == name.as_bytes()
    }

    /// Returns a member of an object.
    ///
    /// The last of several members with the same name counts, as in most parsers. Otherwise, a filter could check one
    /// value while a subscriber uses another.
    pub fn member(self, name: &str) -> Option<Self> {
        let members = self.is_object().then(|| self.children())?;
        members.filter(|member| member.has_name(name)).last()
    }

    /// Returns an element of an array.
    pub fn element(self, index: usize) -> Option<Self> {
        self.is_array().then(|| self.children())?.nth(index)
    }

    /// Returns the elements of an array or the members of an object in their order, including repeated names.
    #[inline]
    pub fn children(self) -> impl Iterator<Item = Node<'a>> {
        let mut rest = &self.entries[1..];
        iter::from_fn(move || {
            let entries = rest.split_off(..rest.first()?.count as usize)?;
            Some(Node { entries, ..self })
        })
    }

    /// Returns the children as a [`Value`] has them: members are sorted by name, and only the last of a name remains.
    pub fn distinct_children(self) -> Vec<Node<'a>> {
        self.distinct_children_where(|_| true)
    }

    /// Returns those of the [distinct children](Self::distinct_children) that are wanted. `is_wanted` receives all
    /// children in their order, and must answer the same for members with the same name.
    pub fn distinct_children_where(self, mut is_wanted: impl FnMut(Self) -> bool) -> Vec<Node<'a>> {
        let mut children = Vec::with_capacity(self.entries.len().min(16));
        children.extend(self.children().filter(|child| is_wanted(*child)));
        if self.is_object() && children.len() > 1 {
            sort_by_name_and_keep_last(&mut children);
        }
        children
    }

    /// Decodes the value with everything in it.
    pub fn to_value(self) -> Value {
        match self.first_byte() {
            b'{' => {
                let mut members = Map::new();
                for member in self.children() {
                    members.insert(member.name().into_owned(), member.to_value());
                }
                Value::Object(members)
            }
            b'[' => self.children().map(Node::to_value).collect(),
            b'"' => Value::String(self.unquote(self.json()).into_owned()),
            b't' => Value::Bool(true),
            b'f' => Value::Bool(false),
            b'n' => Value::Null,
            // A document has no numbers that are out of range.
            _ => self.json().parse().map_or(Value::Null, Value::Number),
        }
    }

    /// Returns the position of the value in the text.
    #[inline]
    pub(crate) fn span(self) -> Range<usize> {
        self.entries[0].value.range()
    }

    /// Returns the name without quotation marks, but with its escape sequences.
    #[inline(always)]
    fn raw_name(self) -> &'a [u8] {
        let quoted = self.entries[0].name.range();
        let inner = quoted.start + 1..quoted.end.saturating_sub(1);
        self.text.as_bytes().get(inner).unwrap_or_default()
    }

    #[inline(always)]
    fn compare_names(self, other: Self) -> Ordering {
        if self.may_have_escapes {
            return self.name().cmp(&other.name());
        }
        // Most names differ in their first byte, which saves a call.
        let (one, other) = (self.raw_name(), other.raw_name());
        one.first().cmp(&other.first()).then_with(|| one.cmp(other))
    }

    #[inline]
    fn first_byte(self) -> u8 {
        self.text.as_bytes()[self.span().start]
    }

    #[inline]
    fn unquote(self, quoted: &'a str) -> Cow<'a, str> {
        if self.may_have_escapes {
            return scan::unquote(quoted);
        }
        let inner = quoted.get(1..quoted.len().saturating_sub(1));
        Cow::Borrowed(inner.unwrap_or_default())
    }
}

fn sort_by_name_and_keep_last(members: &mut Vec<Node<'_>>) {
    members.reverse();
    members.sort_by(|one, other| one.compare_names(*other));
    members.dedup_by(|one, other| one.compare_names(*other).is_eq());
}

/// Positions of the values in a text of less than 4 GiB, which [`scan::document`] fills in.
pub(crate) struct Index {
    /// One entry for each value, in the order of the text.
    entries: Vec<Entry>,
    /// Entry of the innermost array or object that is still open.
    open: u32,
    depth: u32,
    has_escapes: bool,
    has_infinite_number: bool,
}

struct Entry {
    name: Span,
    value: Span,
    /// Number of entries for this value and those within it. While it is open, the previous [`Index::open`].
    count: u32,
}

#[derive(Clone, Copy)]
struct Span {
    start: u32,
    end: u32,
}

impl Index {
    /// Returns an empty index with room for the usual number of values in a text of this length.
    pub(crate) fn for_length(bytes: usize) -> Self {
        Index {
            entries: Vec::with_capacity((bytes / 8).clamp(4, MAX_INITIAL_ENTRIES)),
            open: 0,
            depth: 0,
            has_escapes: false,
            has_infinite_number: false,
        }
    }

    /// Returns the outermost value of the text that [`scan::document`] has returned.
    #[inline]
    pub(crate) fn root<'a>(&'a self, text: &'a str) -> Node<'a> {
        Node {
            text,
            entries: &self.entries,
            may_have_escapes: self.has_escapes,
        }
    }
}

impl Observer for Index {
    #[inline(always)]
    fn scalar(&mut self, name: Range<usize>, value: Range<usize>) {
        self.entries.push(Entry {
            name: name.into(),
            value: value.into(),
            count: 1,
        });
    }

    #[inline(always)]
    fn open(&mut self, name: Range<usize>, start: usize, depth: u32) {
        self.entries.push(Entry {
            name: name.into(),
            value: (start..start).into(),
            count: self.open,
        });
        self.open = self.entries.len() as u32 - 1;
        self.depth = self.depth.max(depth + 1);
    }

    #[inline(always)]
    fn close(&mut self, end: usize) {
        let count = self.entries.len() as u32 - self.open;
        let entry = &mut self.entries[self.open as usize];
        self.open = entry.count;
        entry.count = count;
        entry.value.end = end as u32;
    }

    fn escape_sequence(&mut self) {
        self.has_escapes = true;
    }

    fn large_number(&mut self, number: &[u8]) {
        if serde_json::from_slice::<Number>(number).is_err() {
            self.has_infinite_number = true;
        }
    }
}

impl Span {
    #[inline]
    fn range(self) -> Range<usize> {
        self.start as usize..self.end as usize
    }
}

impl From<Range<usize>> for Span {
    #[inline]
    fn from(range: Range<usize>) -> Self {
        Span {
            start: range.start as u32,
            end: range.end as u32,
        }
    }
}
