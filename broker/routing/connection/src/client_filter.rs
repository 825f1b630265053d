//! Filters that select clients for lists, bulk actions and bans.

mod address;
mod pattern;

use std::fmt::{self, Write};
use std::net::IpAddr;
use std::str::FromStr;

use dunlin_router::Labels;
use dunlin_text::percent;

pub use address::AddressFilter;
pub use pattern::{Pattern, PatternTooLong};

/// Maximum number of conditions on attributes, and of those on properties.
pub const MAX_LABEL_CONDITIONS: usize = 32;
/// Number of label sets whose result a [`FilterScan`] remembers. Prime, because addresses advance in even steps.
const REMEMBERED_LABELS: usize = 509;

/// Conditions that a client must all meet. `Display` writes a canonical query string, which `FromStr` reads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientFilter {
    /// Part of the client ID or user name, in lower case and not empty.
    search: Option<String>,
    client_id: Option<Pattern>,
    user: Option<String>,
    user_pattern: Option<Pattern>,
    address: Option<AddressFilter>,
    attributes: Vec<LabelCondition>,
    properties: Vec<LabelCondition>,
}

/// Condition on an attribute or property: `NAME=PATTERN`, or `NAME` for any value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LabelCondition {
    pub name: String,
    pub pattern: Option<Pattern>,
}

/// Client as a [`ClientFilter`] sees it.
#[derive(Clone, Copy)]
pub struct FilteredClient<'c> {
    /// Client ID, with the prefix of its tenant.
    pub client_id: &'c str,
    /// [Full name](dunlin_auth::Tenancy::full_name) of the user.
    pub user: Option<&'c str>,
    pub address: Option<IpAddr>,
    pub labels: &'c Labels,
    /// Returns whether the client has logged in as a managed user that meets a condition on an attribute. It is only
    /// called for attributes that `labels` lacks, and after all other conditions are met.
    pub user_meets: &'c dyn Fn(&LabelCondition) -> bool,
}

/// Filter that is applied to many clients, and evaluates labels that they share only once.
pub struct FilterScan<'f> {
    filter: &'f ClientFilter,
    /// Results of [`ClientFilter::open_attributes`]. The labels are kept, so that their address isn't reused.
    results: Vec<(Labels, Option<u32>)>,
}

/// Reason why parameters are no valid [`ClientFilter`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidFilter {
    #[error("{0:?} is not a condition on clients")]
    Unknown(String),
    #[error("{0} occurs twice")]
    Repeated(String),
    #[error("{0}: must be non-empty, percent-encoded text")]
    Malformed(String),
    #[error("{0}: the name must not be empty, and that of an attribute must not start with $")]
    Name(String),
    #[error("{0}: {1}")]
    Pattern(String, PatternTooLong),
    #[error("{0} occurs more than {MAX_LABEL_CONDITIONS} times")]
    TooMany(String),
}

impl ClientFilter {
    /// Names of the parameters of a filter.
    pub const PARAMETERS: [&str; 7] = [
        "search",
        "client_id",
        "user",
        "user_pattern",
        "address",
        "attribute",
        "property",
    ];

    /// Creates a filter from the names and decoded values of its [parameters](Self::PARAMETERS).
    ///
    /// # Errors
    /// A parameter is unknown, invalid or occurs too often.
    pub fn new<'p>(
        parameters: impl IntoIterator<Item = (&'p str, &'p str)>,
    ) -> Result<Self, InvalidFilter> {
        let mut filter = ClientFilter::default();
        for (name, value) in parameters {
            filter.add(name, value)?;
        }
        Ok(filter)
    }

    /// Returns the names and values of the parameters, in their canonical order.
    pub fn parameters(&self) -> Vec<(&'static str, String)> {
        let single = [
            self.search.as_deref(),
            self.client_id.as_ref().map(Pattern::as_str),
            self.user.as_deref(),
            self.user_pattern.as_ref().map(Pattern::as_str),
            self.address.as_ref().map(AddressFilter::as_str),
        ];
        let single = Self::PARAMETERS.into_iter().zip(single);
        let single = single.filter_map(|(name, value)| Some((name, value?.to_owned())));
        let mut all = Vec::from_iter(single);
        all.extend(
            self.attributes
                .iter()
                .map(|it| ("attribute", it.to_string())),
        );
        all.extend(
            self.properties
                .iter()
                .map(|it| ("property", it.to_string())),
        );
        all
    }

    /// Returns whether the filter has no condition, so that every client matches.
    pub fn is_empty(&self) -> bool {
        *self == ClientFilter::default()
    }

    /// Returns whether a node of release 0.5.0 would apply all conditions to its list of clients.
    pub fn is_known_to_release_0_5(&self) -> bool {
        self.client_id.is_none()
            && self.user_pattern.is_none()
            && self.attributes.is_empty()
            && self.properties.is_empty()
            && self.address().is_none_or(|it| !it.as_str().contains('/'))
    }

    /// Returns the searched part of the client ID or user name, in lower case.
    pub fn search(&self) -> Option<&str> {
        self.search.as_deref()
    }

    pub fn client_id(&self) -> Option<&Pattern> {
        self.client_id.as_ref()
    }

    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    pub fn user_pattern(&self) -> Option<&Pattern> {
        self.user_pattern.as_ref()
    }

    pub fn address(&self) -> Option<&AddressFilter> {
        self.address.as_ref()
    }

    pub fn attributes(&self) -> &[LabelCondition] {
        &self.attributes
    }

    pub fn properties(&self) -> &[LabelCondition] {
        &self.properties
    }

    /// Returns whether a client meets all conditions.
    pub fn matches(&self, client: &FilteredClient<'_>) -> bool {
        self.matches_with(client, self.open_attributes(client.labels))
    }

    /// Prepares [`ClientFilter::matches`] for many clients.
    pub fn scan(&self) -> FilterScan<'_> {
        let without_labels = (Labels::default(), self.open_attributes(&Labels::default()));
        let has_conditions = !self.attributes.is_empty() || !self.properties.is_empty();
        let count = if has_conditions { REMEMBERED_LABELS } else { 0 };
        FilterScan {
            filter: self,
            results: vec![without_labels; count],
        }
    }

    /// Returns `None` if labels fail a condition. Otherwise, returns a bit for each condition on an attribute that
    /// they lack, which the managed user must meet.
    fn open_attributes(&self, labels: &Labels) -> Option<u32> {
        let mut open = 0;
        for (index, condition) in self.attributes.iter().enumerate() {
            match labels.attribute(&condition.name) {
                None => open |= 1 << index,
                value if !condition.matches(value) => return None,
                Some(_) => {}
            }
        }
        let mut properties = self.properties.iter();
        let has_properties = properties.all(|it| it.matches(labels.property(&it.name)));
        has_properties.then_some(open)
    }

    fn matches_with(&self, client: &FilteredClient<'_>, open_attributes: Option<u32>) -> bool {
        let Some(open) = open_attributes else {
            return false;
        };
        let FilteredClient {
            client_id,
            user,
            address,
            user_meets,
            ..
        } = *client;
        let is_found = |part: &str| {
            contains_ignoring_case(client_id, part)
                || user.is_some_and(|user| contains_ignoring_case(user, part))
        };
        let is_user_like = |pattern: &Pattern| user.is_some_and(|user| pattern.matches(user));
        let is_from = |filter: &AddressFilter| address.is_some_and(|it| filter.matches(it));
        let mut attributes = self.attributes.iter().enumerate();
        self.address().is_none_or(is_from)
            && self.client_id().is_none_or(|it| it.matches(client_id))
            && self.user().is_none_or(|name| user == Some(name))
            && self.user_pattern().is_none_or(is_user_like)
            && self.search().is_none_or(is_found)
            && attributes.all(|(index, it)| open & (1 << index) == 0 || user_meets(it))
    }

    fn add(&mut self, name: &str, value: &str) -> Result<(), InvalidFilter> {
        if value.is_empty() {
            return Err(InvalidFilter::Malformed(name.into()));
        }
        let invalid = |error| InvalidFilter::Pattern(name.into(), error);
        let pattern = || Pattern::new(value).map_err(invalid);
        let is_repeated = match name {
            "search" => self.search.replace(value.to_lowercase()).is_some(),
            "client_id" => self.client_id.replace(pattern()?).is_some(),
            "user" => self.user.replace(value.into()).is_some(),
            "user_pattern" => self.user_pattern.replace(pattern()?).is_some(),
            "address" => self.address.replace(AddressFilter::new(value)).is_some(),
            "attribute" | "property" => {
                let conditions = if name == "attribute" {
                    &mut self.attributes
                } else {
                    &mut self.properties
                };
                if conditions.len() == MAX_LABEL_CONDITIONS {
                    return Err(InvalidFilter::TooMany(name.into()));
                }
                let condition = LabelCondition::new(value).map_err(invalid)?;
                let is_reserved = name == "attribute" && condition.name.starts_with('$');
                if is_reserved || condition.name.is_empty() {
                    return Err(InvalidFilter::Name(name.into()));
                }
                conditions.push(condition);
                conditions.sort_by_cached_key(LabelCondition::to_string);
                conditions.dedup();
                false
            }
            _ => return Err(InvalidFilter::Unknown(name.into())),
        };
        if is_repeated {
            return Err(InvalidFilter::Repeated(name.into()));
        }
        Ok(())
    }
}

impl fmt::Display for ClientFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (name, value)) in self.parameters().iter().enumerate() {
            let separator = if index == 0 { "" } else { "&" };
            write!(f, "{separator}{name}=")?;
            // Operators read this text, so characters that a query string may contain aren't encoded.
            for character in value.chars() {
                if "*?=/:@$,".contains(character) {
                    f.write_char(character)?;
                } else {
                    f.write_str(&percent::encode(character.encode_utf8(&mut [0; 4])))?;
                }
            }
        }
        Ok(())
    }
}

impl FromStr for ClientFilter {
    type Err = InvalidFilter;

    fn from_str(query: &str) -> Result<Self, InvalidFilter> {
        let mut filter = ClientFilter::default();
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let value = percent::decode(&value.replace('+', " "));
            filter.add(name, &value.unwrap_or_default())?;
        }
        Ok(filter)
    }
}

impl LabelCondition {
    /// Parses `NAME=PATTERN` or `NAME`, and ignores spaces around each part, unless the pattern escapes them.
    ///
    /// # Errors
    /// The pattern is too long.
    pub fn new(text: &str) -> Result<Self, PatternTooLong> {
        let (name, pattern) = match text.split_once('=') {
            Some((name, value)) => (name, Some(Pattern::new(pattern::trim(value))?)),
            None => (text, None),
        };
        let name = name.trim().into();
        Ok(LabelCondition { name, pattern })
    }

    /// Returns whether the label with this name meets the condition. `value` is `None` if there is no such label.
    pub fn matches(&self, value: Option<&str>) -> bool {
        value.is_some_and(|value| self.pattern.as_ref().is_none_or(|it| it.matches(value)))
    }
}

impl fmt::Display for LabelCondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.pattern {
            Some(pattern) => write!(f, "{}={pattern}", self.name),
            None => f.write_str(&self.name),
        }
    }
}

impl FilterScan<'_> {
    /// Returns the result of [`ClientFilter::matches`].
    pub fn matches(&mut self, client: &FilteredClient<'_>) -> bool {
        let id = client.labels.allocation_id();
        let Some((labels, open)) = self.results.get_mut(id % REMEMBERED_LABELS) else {
            return self.filter.matches_with(client, Some(0));
        };
        if labels.allocation_id() != id {
            labels.clone_from(client.labels);
            *open = self.filter.open_attributes(labels);
        }
        self.filter.matches_with(client, *open)
    }
}

/// Returns whether a text contains `part`, which is in lower case and not empty.
pub fn contains_ignoring_case(text: &str, part: &str) -> bool {
    // Comparing at each position allocates nothing, but would be slow for long texts.
    if text.len() <= 256 && text.is_ascii() {
        let mut windows = text.as_bytes().windows(part.len());
        windows.any(|window| window.eq_ignore_ascii_case(part.as_bytes()))
    } else {
        text.to_lowercase().contains(part)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_must_meet_all_conditions() {
        let labels = Labels::new([("site", "north")], [("fw", "1.2.3")]);
        let managed = Labels::new([("site", "south"), ("model", "X")], []);
        let client = FilteredClient {
            client_id: "CP-007",
            user: Some("Zoë"),
            address: Some([10, 1, 2, 3].into()),
            labels: &labels,
            user_meets: &|condition| condition.matches(managed.attribute(&condition.name)),
        };
        let unlabelled = FilteredClient {
            labels: &Labels::default(),
            ..client
        };
        for (query, expected) in [
            ("", true),
            ("search=p-0", true),
            ("search=OË", true),
            ("search=008", false),
            ("client_id=CP-00?&user_pattern=Z*&address=10.0.0.0/8", true),
            ("client_id=cp-*", false),
            ("user=Zoë", true),
            ("user=Z*", false),
            ("property=fw&property=fw=1.2.*", true),
            ("property=fw=1.2", false),
            ("property=site", false),
            ("attribute=+site+=+north+&property=fw+", true),
            ("attribute=site=north&attribute=model=X", true),
            // The attribute of the login hides that of the user.
            ("attribute=site=south", false),
            ("attribute=site&attribute=owner", false),
        ] {
            let filter: ClientFilter = query.parse().unwrap();
            assert_eq!(filter.matches(&client), expected, "{query}");
            let mut scan = filter.scan();
            for client in [&client, &unlabelled, &client] {
                assert_eq!(scan.matches(client), filter.matches(client), "{query}");
            }
        }
    }

    #[test]
    fn the_canonical_text_is_fixed_and_parses_back() {
        let filter = ClientFilter::new([
            ("property", "fw=1.*"),
            ("attribute", "site=a&b +é%"),
            ("attribute", "model"),
            ("attribute", "model"),
            ("address", "10.0.0.0/8"),
            ("user_pattern", "*@acme"),
            ("user", "ada"),
            ("client_id", r"cp-\*?"),
            ("search", "CP"),
        ]);
        let text = "search=cp&client_id=cp-%5C*?&user=ada&user_pattern=*@acme&address=10.0.0.0/8\
                    &attribute=model&attribute=site=a%26b%20%2B%C3%A9%25&property=fw=1.*";
        assert_eq!(filter.as_ref().unwrap().to_string(), text);
        assert_eq!(text.parse::<ClientFilter>(), filter);
    }

    #[test]
    fn an_escaped_space_is_part_of_the_value() {
        for (text, value) in [
            (r"fw=1\ ", "1 "),
            (r"fw= \ 1 \  ", " 1  "),
            (r"fw=1\\ ", r"1\"),
            (r"fw=1\\\ ", r"1\ "),
        ] {
            let condition = LabelCondition::new(text).unwrap();
            assert!(condition.matches(Some(value)), "{text}");
            assert_eq!(LabelCondition::new(&condition.to_string()), Ok(condition));
        }
    }

    #[test]
    fn names_that_no_label_has_are_refused() {
        for query in ["attribute=+", "property==1", "attribute=$superuser"] {
            let parsed = query.parse::<ClientFilter>();
            assert!(matches!(parsed, Err(InvalidFilter::Name(_))), "{query}");
        }
    }

    #[test]
    fn no_condition_is_ignored() {
        let many = String::from_iter((0..=MAX_LABEL_CONDITIONS).map(|n| format!("property={n}&")));
        for query in ["state=away", "user=", "user=%ff", "user=a&user=b", &many] {
            assert!(query.parse::<ClientFilter>().is_err(), "{query}");
        }
    }
}
