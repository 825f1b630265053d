//! Attributes that describe a managed user. Rules, tenancy and plugins never see them, so they can't widen access.

use std::collections::BTreeMap;

/// Attributes of a managed user, borrowed in their stored form: a tab and `NAME=VALUE` for each, sorted by name.
/// Reading them allocates nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UserAttributes<'a>(&'a str);

impl<'a> UserAttributes<'a> {
    /// Wraps the stored form.
    pub fn new(stored: &'a str) -> Self {
        Self(stored)
    }

    /// Returns the stored form of attributes that have no tabs, and no `=` in their names.
    pub fn encode(attributes: &BTreeMap<&str, &str>) -> String {
        let pairs = attributes.iter();
        let parts = pairs.flat_map(|(name, value)| ["\t", *name, "=", *value]);
        parts.collect()
    }

    /// Returns the stored form.
    pub fn as_str(self) -> &'a str {
        self.0
    }

    /// Returns whether the user has no attributes.
    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// Returns the names and values, sorted by name.
    pub fn iter(self) -> impl Iterator<Item = (&'a str, &'a str)> + Clone {
        self.0.split('\t').filter_map(|pair| pair.split_once('='))
    }

    /// Returns the value of an attribute.
    pub fn get(self, name: &str) -> Option<&'a str> {
        let mut pairs = self.0.split('\t');
        pairs.find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
    }

    /// Returns a copy of the values by name.
    pub fn to_map(self) -> BTreeMap<String, String> {
        let pairs = self.iter();
        let owned = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
        owned.collect()
    }
}
