//! Attributes and CONNECT properties by which operators find clients.

use std::sync::{Arc, LazyLock};

use super::shared_values::SharedValues;
use crate::presence::details::EventDetails;

/// Maximum size of a client's attributes, and of its properties, with 3 more bytes for each. Those that don't fit are
/// left out.
pub const MAX_LABEL_BYTES: usize = 1024;

const ATTRIBUTE: char = 'a';
const PROPERTY: char = 'p';
/// Character after each name and value.
const END: char = '\0';

/// Length from which a credential is searched within values. A shorter one would be found in many by chance.
const MIN_SEARCHED_CREDENTIAL_BYTES: usize = 4;

static SHARED: LazyLock<SharedValues<str>> = LazyLock::new(SharedValues::default);

/// Attributes of a client's login, and selected properties of its CONNECT. Clients with equal labels share them, and
/// empty labels allocate nothing.
// Each label is `ATTRIBUTE` or `PROPERTY`, the name, `END`, the value and `END`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Labels(Option<Arc<str>>);

impl Labels {
    /// Returns empty labels.
    pub fn none() -> &'static Self {
        static NONE: Labels = Labels(None);
        &NONE
    }

    /// Creates labels from names and values. If a name occurs several times, its first value counts.
    pub fn new<'t>(
        attributes: impl IntoIterator<Item = (&'t str, &'t str)>,
        properties: impl IntoIterator<Item = (&'t str, &'t str)>,
    ) -> Self {
        let mut text = String::new();
        append(&mut text, ATTRIBUTE, attributes);
        append(&mut text, PROPERTY, properties);
        Self::decode(&text)
    }

    /// Returns the labels of a client that has logged in with `credentials`: its password and Authentication Data.
    /// [Keeps](Self::keeps) only named attributes and properties, and no attribute that is reserved or has a credential.
    pub fn of_login(
        attributes: &[(String, String)],
        public_names: &[String],
        credentials: &[&[u8]],
        properties: Option<&EventDetails>,
        public_properties: &[String],
    ) -> Self {
        let all = properties.into_iter().flat_map(EventDetails::properties);
        let properties =
            Vec::from_iter(all.filter(|(name, _)| Self::keeps(public_properties, name)));
        let properties = properties.iter().map(|(name, value)| (*name, &**value));
        Self::new(public(attributes, public_names, credentials), properties)
    }

    /// Returns these properties with the attributes of a re-authentication, filtered as in [`Labels::of_login`].
    #[must_use]
    pub fn with_attributes(
        &self,
        attributes: &[(String, String)],
        public_names: &[String],
        credentials: &[&[u8]],
    ) -> Self {
        Self::new(
            public(attributes, public_names, credentials),
            self.properties(),
        )
    }

    /// Returns whether sessions keep the attribute or property `name`, if its setting has the value `public_names`. Any
    /// name can be that of a secret, so `*` doesn't count.
    pub fn keeps(public_names: &[String], name: &str) -> bool {
        public_names.iter().any(|public| public == name)
    }

    /// Reads the result of [`Labels::encoded`]. A text that is too long has no labels.
    pub fn decode(text: &str) -> Self {
        let is_valid = (1..=2 * MAX_LABEL_BYTES).contains(&text.len());
        Labels(is_valid.then(|| SHARED.share(text, || text.into())))
    }

    /// Returns the text that is stored with a session. It is empty if there are no labels.
    pub fn encoded(&self) -> &str {
        self.0.as_deref().unwrap_or_default()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Returns a number that is equal for labels with the same allocation, and unique among those that exist.
    pub fn allocation_id(&self) -> usize {
        self.0.as_ref().map_or(0, |text| text.as_ptr().addr())
    }

    /// Returns the names and values of the attributes.
    pub fn attributes(&self) -> impl Iterator<Item = (&str, &str)> {
        pairs(self.encoded(), ATTRIBUTE)
    }

    /// Returns the names and values of the properties.
    pub fn properties(&self) -> impl Iterator<Item = (&str, &str)> {
        pairs(self.encoded(), PROPERTY)
    }

    /// Returns the value of an attribute.
    pub fn attribute(&self, name: &str) -> Option<&str> {
        let found = self.attributes().find(|(known, _)| *known == name);
        found.map(|(_, value)| value)
    }

    /// Returns the value of a property.
    pub fn property(&self, name: &str) -> Option<&str> {
        let found = self.properties().find(|(known, _)| *known == name);
        found.map(|(_, value)| value)
    }
}

fn pairs(text: &str, kind: char) -> impl Iterator<Item = (&str, &str)> {
    let mut parts = text.split(END);
    let all = std::iter::from_fn(move || Some((parts.next()?, parts.next()?)));
    all.filter_map(move |(name, value)| Some((name.strip_prefix(kind)?, value)))
}

fn append<'t>(text: &mut String, kind: char, labels: impl IntoIterator<Item = (&'t str, &'t str)>) {
    let start = text.len();
    for (name, value) in labels {
        let fits = text.len() - start + name.len() + value.len() + 3 <= MAX_LABEL_BYTES;
        if fits
            && !name.contains(END)
            && !value.contains(END)
            && pairs(&text[start..], kind).all(|(known, _)| known != name)
        {
            text.push(kind);
            text.push_str(name);
            text.push(END);
            text.push_str(value);
            text.push(END);
        }
    }
}

/// Returns the attributes that the operator has named, unless they are reserved or contain a credential.
fn public<'t>(
    attributes: &'t [(String, String)],
    public_names: &[String],
    credentials: &[&[u8]],
) -> impl Iterator<Item = (&'t str, &'t str)> {
    let attributes = attributes.iter().filter(move |(name, value)| {
        !name.starts_with('$')
            && Labels::keeps(public_names, name)
            && !credentials.iter().any(|secret| reveals(value, secret))
    });
    attributes.map(|(name, value)| (name.as_str(), value.as_str()))
}

fn reveals(value: &str, credential: &[u8]) -> bool {
    match str::from_utf8(credential) {
        Ok("") | Err(_) => false,
        Ok(short) if short.len() < MIN_SEARCHED_CREDENTIAL_BYTES => value == short,
        Ok(credential) => value.contains(credential),
    }
}

#[cfg(test)]
mod tests {
    use dunlin_codec::{PropertiesBuf, Property};

    use super::*;

    fn owned(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        let pairs = pairs.iter();
        Vec::from_iter(pairs.map(|(name, value)| ((*name).into(), (*value).into())))
    }

    #[test]
    fn labels_have_a_fixed_encoding() {
        let labels = Labels::new([("site", "n"), ("site", "s"), ("x", "")], [("site", "é")]);
        assert_eq!(labels.encoded(), "asite\0n\0ax\0\0psite\0é\0");
        assert_eq!(Labels::decode(labels.encoded()), labels);
        assert_eq!(labels.attribute("site"), Some("n"));
        assert_eq!(labels.attribute("x"), Some(""));
        assert_eq!(labels.property("site"), Some("é"));
        assert_eq!(labels.property("x"), None);
        assert!(Labels::new([], []).is_empty());
    }

    #[test]
    fn only_named_attributes_are_kept_and_never_reserved_ones_or_credentials() {
        let attributes = owned(&[
            ("$superuser", "true"),
            ("aes256Key", "k"),
            ("site", "north"),
            ("url", "https://ada:hunter2@example.com"),
            ("fw", "1.2"),
            ("token_type", "id"),
        ]);
        let named = ["*", "url", "$superuser", "fw", "token_type"].map(String::from);
        let labels = Labels::of_login(&attributes, &named, &[b"hunter2", b"1", b""], None, &[]);
        let kept = Vec::from_iter(labels.attributes());
        assert_eq!(kept, [("fw", "1.2"), ("token_type", "id")]);
    }

    #[test]
    fn only_named_properties_are_kept() {
        let mut sent = PropertiesBuf::new();
        sent.push(Property::UserProperty("fw", "1.2")).unwrap();
        sent.push(Property::UserProperty("SIMPin", "1234")).unwrap();
        let named = ["*", "fw"].map(String::from);
        let details = EventDetails::from_properties(sent.as_properties(), &named);
        let labels = Labels::of_login(&[], &[], &[], details.as_ref(), &named);
        assert_eq!(Vec::from_iter(labels.properties()), [("fw", "1.2")]);
    }

    #[test]
    fn a_value_that_does_not_fit_displaces_no_other() {
        let large = "x".repeat(MAX_LABEL_BYTES);
        let labels = Labels::new([("large", &*large), ("bad", "\0"), ("fw", "1")], []);
        assert_eq!(Vec::from_iter(labels.attributes()), [("fw", "1")]);
    }

    #[test]
    fn a_reauthentication_keeps_the_properties() {
        let labels = Labels::new([("role", "old")], [("fw", "1")]);
        let renewed = labels.with_attributes(&owned(&[("site", "n")]), &["site".into()], &[]);
        assert_eq!(renewed, Labels::new([("site", "n")], [("fw", "1")]));
    }
}
