//! Index that finds the few filters that may match a client.
//!
//! Each condition implies that a field of the client contains certain texts. Each filter is indexed by the one of these
//! keys that the fewest filters share, and an Aho-Corasick automaton finds all keys of a field in one pass. Values are
//! framed by two bytes that UTF-8 doesn't have, so prefixes, suffixes and whole values are keys too. Addresses are
//! searched as hexadecimal digits, so a range is a prefix. Only [`ClientFilter::matches`] decides.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

use aho_corasick::{AhoCorasick, AhoCorasickKind};
use dunlin_auth::UserAttributes;

use super::filter::BanFilter;
use crate::client_filter::{ClientFilter, FilteredClient, Pattern};

const START: u8 = 0xFE;
const END: u8 = 0xFF;
/// Maximum length of a key, which bounds the memory of a filter. A longer text is split into several keys.
const MAX_KEY_BYTES: usize = 40;
/// Maximum number of bytes that the filters of one index may read to check one client. It takes a few milliseconds.
/// Without it, crafted filters and a client ID of 64 KiB could stall the other clients of a worker.
const MAX_WORK_BYTES: usize = 2 << 20;
/// Work that each occurrence of a key counts as.
const OCCURRENCE_BYTES: usize = 16;

/// Immutable set of filters.
#[derive(Debug, Default)]
pub(super) struct FilterIndex {
    filters: Vec<Arc<BanFilter>>,
    /// Keys by [`Field`], and by the name of the attribute or property. Other fields have an empty name.
    fields: [HashMap<Box<str>, Keys>; FIELD_COUNT],
}

/// Search for a filter that matches a client.
pub(super) struct Search<'s> {
    client: &'s FilteredClient<'s>,
    user_attributes: UserAttributes<'s>,
    /// Returns whether a matching filter ends the search.
    accept: &'s mut dyn FnMut(&Arc<BanFilter>) -> bool,
    left_bytes: usize,
}

/// Reason why a [`Search`] has ended early.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Stop {
    Accepted,
    /// The check needs more than [`MAX_WORK_BYTES`].
    TooCostly,
}

/// Keys of one field.
#[derive(Debug)]
struct Keys {
    automaton: AhoCorasick,
    /// Filters that are indexed by each key of `automaton`.
    filters: Vec<Vec<Arc<BanFilter>>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Field {
    ClientId,
    User,
    /// Client ID and user name in lower case.
    LowerCase,
    AddressDigits,
    AddressText,
    Attribute,
    Property,
}

const FIELD_COUNT: usize = Field::Property as usize + 1;

/// Text that a field of each matching client contains.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Key<'f> {
    field: Field,
    name: &'f str,
    text: Vec<u8>,
}

impl FilterIndex {
    /// Builds the index, which takes milliseconds for a thousand filters.
    pub fn new(filters: Vec<Arc<BanFilter>>) -> Self {
        let mut counts = HashMap::<_, usize>::new();
        for key in filters.iter().flat_map(|it| keys_of(it.conditions())) {
            *counts.entry(key).or_default() += 1;
        }
        let mut by_field = BTreeMap::<_, BTreeMap<_, Vec<_>>>::new();
        for filter in &filters {
            let keys = keys_of(filter.conditions()).into_iter();
            let rarest = keys.min_by_key(|key| (counts[key], Reverse(key.text.len())));
            let Key { field, name, text } = rarest.expect("the filter of a ban has a condition");
            let of_field = by_field.entry((field, name)).or_default();
            of_field.entry(text).or_default().push(filter.clone());
        }
        let mut fields: [HashMap<Box<str>, Keys>; FIELD_COUNT] = Default::default();
        for ((field, name), by_text) in by_field {
            fields[field as usize].insert(name.into(), Keys::new(by_text));
        }
        FilterIndex { filters, fields }
    }

    pub fn filters(&self) -> &[Arc<BanFilter>] {
        &self.filters
    }

    /// Offers each filter that matches the client to the search.
    pub fn search(&self, search: &mut Search<'_>) -> Result<(), Stop> {
        let client = search.client;
        let keys = |field: Field, name: &str| self.fields[field as usize].get(name);
        for (field, value) in [
            (Field::ClientId, Some(client.client_id)),
            (Field::User, client.user),
        ] {
            let Some(value) = value else { continue };
            if let Some(keys) = keys(field, "") {
                keys.search(value, search)?;
            }
            if let Some(keys) = keys(Field::LowerCase, "") {
                keys.search(&value.to_lowercase(), search)?;
            }
        }
        if let Some(address) = client.address {
            if let Some(keys) = keys(Field::AddressDigits, "") {
                keys.search(&digits_of(address.to_canonical()), search)?;
            }
            if let Some(keys) = keys(Field::AddressText, "") {
                keys.search(&address.to_string(), search)?;
            }
        }
        let of_user = search.user_attributes.iter();
        let attributes = client.labels.attributes().chain(of_user);
        let attributes = attributes.map(|label| (Field::Attribute, label));
        let properties = client
            .labels
            .properties()
            .map(|label| (Field::Property, label));
        for (field, (name, value)) in attributes.chain(properties) {
            if let Some(keys) = keys(field, name) {
                keys.search(value, search)?;
            }
        }
        Ok(())
    }
}

impl<'s> Search<'s> {
    /// Begins a search. `user_attributes` are those that [`FilteredClient::user_meets`] examines.
    pub fn new(
        client: &'s FilteredClient<'s>,
        user_attributes: UserAttributes<'s>,
        accept: &'s mut dyn FnMut(&Arc<BanFilter>) -> bool,
    ) -> Self {
        Search {
            client,
            user_attributes,
            accept,
            left_bytes: MAX_WORK_BYTES,
        }
    }

    /// Checks one filter, if the search can afford it.
    pub fn check(&mut self, filter: &Arc<BanFilter>) -> Result<(), Stop> {
        self.charge(self.work_bytes(filter.conditions()))?;
        self.check_without_charge(filter)
    }

    /// Checks one filter, whatever it costs.
    pub fn check_without_charge(&mut self, filter: &Arc<BanFilter>) -> Result<(), Stop> {
        if filter.conditions().matches(self.client) && (self.accept)(filter) {
            return Err(Stop::Accepted);
        }
        Ok(())
    }

    fn charge(&mut self, bytes: usize) -> Result<(), Stop> {
        self.left_bytes = self.left_bytes.checked_sub(bytes).ok_or(Stop::TooCostly)?;
        Ok(())
    }

    /// Returns how many bytes of the client a filter reads at most.
    fn work_bytes(&self, filter: &ClientFilter) -> usize {
        let client = self.client;
        let id_bytes = client.client_id.len();
        let user_bytes = client.user.map_or(0, str::len);
        let label_bytes = client.labels.encoded().len();
        let attribute_bytes = label_bytes + self.user_attributes.as_str().len();
        filter.client_id().map_or(0, |_| id_bytes)
            + filter.user_pattern().map_or(0, |_| user_bytes)
            + filter.search().map_or(0, |_| id_bytes + user_bytes)
            + filter.attributes().len() * attribute_bytes
            + filter.properties().len() * label_bytes
    }
}

impl Keys {
    fn new(by_text: BTreeMap<Vec<u8>, Vec<Arc<BanFilter>>>) -> Self {
        // A DFA or more dense states would take up to 1 KiB for each byte of a key.
        let automaton = AhoCorasick::builder()
            .kind(Some(AhoCorasickKind::ContiguousNFA))
            .dense_depth(1)
            .prefilter(false)
            .build(by_text.keys());
        Keys {
            automaton: automaton.expect("the limits of bans keep it far below 2^31 states"),
            filters: by_text.into_values().collect(),
        }
    }

    /// Checks the filters whose keys occur in `value`.
    fn search(&self, value: &str, search: &mut Search<'_>) -> Result<(), Stop> {
        let framed = [&[START][..], value.as_bytes(), &[END]].concat();
        let mut seen = HashSet::new();
        for occurrence in self.automaton.find_overlapping_iter(&framed) {
            search.charge(OCCURRENCE_BYTES)?;
            let key = occurrence.pattern().as_usize();
            if seen.insert(key) {
                for filter in &self.filters[key] {
                    search.check(filter)?;
                }
            }
        }
        Ok(())
    }
}

/// Returns the keys of a filter, at least one for each condition.
fn keys_of<'f>(filter: &'f ClientFilter) -> Vec<Key<'f>> {
    let mut keys = Vec::new();
    let mut add = |field: Field, name: &'f str, texts: Vec<Vec<u8>>| {
        let pieces = texts.iter().flat_map(|text| text.chunks(MAX_KEY_BYTES));
        keys.extend(pieces.map(|piece| Key {
            field,
            name,
            text: piece.to_vec(),
        }));
    };
    if let Some(part) = filter.search() {
        add(Field::LowerCase, "", vec![part.into()]);
    }
    if let Some(pattern) = filter.client_id() {
        add(Field::ClientId, "", texts_of(pattern));
    }
    if let Some(user) = filter.user() {
        add(Field::User, "", framed([user]));
    }
    if let Some(pattern) = filter.user_pattern() {
        add(Field::User, "", texts_of(pattern));
    }
    if let Some(address) = filter.address() {
        if let Some(range) = address.range() {
            // The key has the whole digits of the prefix, which at most 15 ranges share.
            let digits = digits_of(range.address());
            let prefix = &digits[..=range.prefix_bits() as usize / 4];
            add(Field::AddressDigits, "", framed([prefix, ""]));
        } else {
            add(Field::AddressText, "", framed([address.as_str(), ""]));
        }
    }
    for (field, conditions) in [
        (Field::Attribute, filter.attributes()),
        (Field::Property, filter.properties()),
    ] {
        for condition in conditions {
            let texts = condition.pattern.as_ref().map(texts_of);
            add(
                field,
                &condition.name,
                texts.unwrap_or_else(|| framed(["", ""])),
            );
        }
    }
    keys
}

fn texts_of(pattern: &Pattern) -> Vec<Vec<u8>> {
    framed(pattern.literal_parts())
}

/// Returns the texts in a framed value that starts with the first of `parts`, and ends with the last.
fn framed<'p>(parts: impl IntoIterator<Item = &'p str>) -> Vec<Vec<u8>> {
    let mut texts = Vec::from_iter(parts.into_iter().map(|part| part.as_bytes().to_vec()));
    if let Some(first) = texts.first_mut() {
        first.insert(0, START);
    }
    if let Some(last) = texts.last_mut() {
        last.push(END);
    }
    texts
}

/// Returns the IP version of an address, followed by all its hexadecimal digits.
fn digits_of(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => format!("4{:08x}", address.to_bits()),
        IpAddr::V6(address) => format!("6{:032x}", address.to_bits()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use dunlin_router::Labels;
    use proptest::collection::vec;
    use proptest::option;
    use proptest::prelude::*;
    use proptest::sample::select;
    use proptest::test_runner::{Config, RngSeed};

    use super::*;
    use crate::client_filter::LabelCondition;

    #[derive(Debug, Default)]
    struct Client {
        id: String,
        user: Option<String>,
        address: Option<IpAddr>,
        labels: Labels,
        user_attributes: String,
    }

    struct Outcome {
        found: BTreeSet<String>,
        end: Result<(), Stop>,
        work_bytes: usize,
    }

    impl Client {
        /// Runs a search that accepts no filter.
        fn run(&self, visit: impl FnOnce(&mut Search<'_>) -> Result<(), Stop>) -> Outcome {
            let attributes = UserAttributes::new(&self.user_attributes);
            let client = FilteredClient {
                client_id: &self.id,
                user: self.user.as_deref(),
                address: self.address,
                labels: &self.labels,
                user_meets: &|it: &LabelCondition| it.matches(attributes.get(&it.name)),
            };
            let mut found = BTreeSet::new();
            let mut accept = |filter: &Arc<BanFilter>| {
                found.insert(filter.as_str().to_owned());
                false
            };
            let mut search = Search::new(&client, attributes, &mut accept);
            let end = visit(&mut search);
            let work_bytes = MAX_WORK_BYTES - search.left_bytes;
            Outcome {
                found,
                end,
                work_bytes,
            }
        }
    }

    fn index_of(queries: impl IntoIterator<Item = String>) -> FilterIndex {
        let filters = queries.into_iter().map(|query| BanFilter::parse(&query));
        // Random conditions can repeat a parameter.
        FilterIndex::new(filters.flatten().map(Arc::new).collect())
    }

    fn text(pieces: &'static [&'static str]) -> impl Strategy<Value = String> {
        vec(select(pieces), 1..4).prop_map(|pieces| pieces.concat())
    }

    /// Text that needs two keys together with any other.
    const LONG: &str = "0123456789012345678901234567890123456789";

    fn value() -> impl Strategy<Value = String> {
        text(&["a", "a", "b", "É", "*", LONG])
    }

    fn condition() -> impl Strategy<Value = String> {
        const WITH_PATTERN: &[&str] = &[
            "search=",
            "client_id=",
            "user=",
            "user_pattern=",
            "attribute=x=",
            "attribute=y=",
            "property=x=",
        ];
        const OTHERS: &[&str] = &[
            "attribute=x",
            "attribute=y",
            "property=x",
            "property=x=",
            "address=10.",
            "address=10.1.2.3",
            "address=2001:db8:",
            "address=::ffff:",
        ];
        let pattern = text(&["a", "b", "É", "*", "*", "?", r"\*", LONG]);
        prop_oneof![
            6 => (select(WITH_PATTERN), pattern).prop_map(|(name, text)| format!("{name}{text}")),
            1 => select(OTHERS).prop_map(String::from),
            1 => (0..=32_u32).prop_map(|bits| format!("address=10.1.2.3/{bits}")),
            1 => (0..=128_u32).prop_map(|bits| format!("address=2001:db8::7/{bits}")),
        ]
    }

    fn client() -> impl Strategy<Value = Client> {
        const ADDRESSES: &[&str] = &[
            "10.1.2.3",
            "10.1.2.9",
            "10.129.0.1",
            "::ffff:10.1.2.3",
            "2001:db8::7",
            "2001:db9::",
            "none",
        ];
        let optional = || option::of(value());
        let labels = (optional(), optional(), optional(), optional());
        let all = (value(), optional(), select(ADDRESSES), labels);
        all.prop_map(|(id, user, address, (attribute, property, x, y))| {
            let of_user = [("x", x), ("y", y)].into_iter();
            let of_user = of_user.filter_map(|(name, value)| Some(format!("\t{name}={}", value?)));
            Client {
                id,
                user,
                address: address.parse().ok(),
                labels: Labels::new(
                    attribute.as_deref().map(|value| ("x", value)),
                    property.as_deref().map(|value| ("x", value)),
                ),
                user_attributes: of_user.collect(),
            }
        })
    }

    proptest! {
        #![proptest_config(Config { cases: 64, rng_seed: RngSeed::Fixed(1), ..Config::default() })]

        #[test]
        fn the_index_finds_the_same_filters_as_a_loop(
            filters in vec(vec(condition(), 1..3), 0..60),
            clients in vec(client(), 20),
        ) {
            let index = index_of(filters.iter().map(|conditions| conditions.join("&")));
            for client in clients {
                let indexed = client.run(|search| index.search(search));
                let looped = client.run(|search| {
                    index.filters().iter().try_for_each(|filter| search.check(filter))
                });
                prop_assert_eq!((indexed.found, indexed.end), (looped.found, Ok(())));
            }
        }
    }

    #[test]
    fn a_thousand_filters_of_any_shape_cost_as_much_as_one() {
        let client = Client {
            id: "charger-north-000007-a".into(),
            user: Some("charger-000007".into()),
            address: Some([10, 0, 7, 1].into()),
            labels: Labels::new([("site", "000007")], [("fw", "1.000007"), ("model", "x")]),
            user_attributes: "\tbatch=000007".into(),
        };
        for shape in [
            "client_id=charger-north-N-*",
            "client_id=*N-a",
            "client_id=*N*",
            "client_id=charger-north*N?a",
            "search=N",
            "user=charger-N",
            "user_pattern=*-N",
            "attribute=site=N",
            "attribute=batch=N*",
            "client_id=charger-north-*&property=model=x&property=fw=1.N",
            "address=10.R.0/24",
        ] {
            let index = index_of((0..1_000).map(|number| {
                let range = format!("{}.{}", number / 256, number % 256);
                let query = shape.replace('N', &format!("{number:06}"));
                query.replace('R', &range)
            }));
            assert_eq!(index.filters().len(), 1_000);
            let outcome = client.run(|search| index.search(search));
            assert_eq!((outcome.found.len(), outcome.end), (1, Ok(())), "{shape}");
            assert!(outcome.work_bytes < 200, "{shape}: {}", outcome.work_bytes);
        }
    }

    #[test]
    fn the_work_for_one_client_is_bounded() {
        let index = index_of((0..100).map(|number| format!("client_id=*<{number}>*!*")));
        let keys = String::from_iter((0..100).map(|number| format!("<{number}>")));
        let end = |padding: usize| {
            let client = Client {
                id: "x".repeat(padding) + &keys,
                ..Client::default()
            };
            client.run(|search| index.search(search)).end
        };
        assert_eq!(end(1_000), Ok(()));
        assert_eq!(end(60_000), Err(Stop::TooCostly));
    }
}
