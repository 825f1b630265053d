//! Topic filters with placeholders.
//!
//! A placeholder replaces exactly one topic level. Names that contain `/`, `+` or `#` match no allow rule, because they
//! could give access to topics of other clients. In a deny rule, a name with `/` stands for several levels.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_sdk::{Client, topic};

/// Lists and tables that patterns can refer to.
///
/// A list is stored as a table with a single column, whose name is empty.
pub struct Lists<'a>(BTreeMap<&'a str, Vec<BTreeMap<&'a str, &'a str>>>);

impl<'a> Lists<'a> {
    /// Creates the collection from lists of values and tables of rows.
    ///
    /// # Errors
    /// If a list and a table have the same name, or a name contains a dot.
    pub fn new(
        lists: &'a BTreeMap<String, Vec<String>>,
        tables: &'a BTreeMap<String, Vec<BTreeMap<String, String>>>,
    ) -> Result<Self, String> {
        let mut all = BTreeMap::new();
        for (name, values) in lists {
            let rows = values
                .iter()
                .map(|value| BTreeMap::from([("", value.as_str())]));
            all.insert(name.as_str(), rows.collect());
        }
        for (name, rows) in tables {
            let rows = rows.iter().map(|row| {
                let cells = row.iter();
                cells
                    .map(|(column, value)| (column.as_str(), value.as_str()))
                    .collect()
            });
            if all.insert(name.as_str(), rows.collect()).is_some() {
                return Err(format!("{name} is both a list and a table"));
            }
        }
        match all.keys().find(|name| name.contains('.')) {
            Some(name) => Err(format!("the name {name} must not contain a dot")),
            None => Ok(Lists(all)),
        }
    }
}

/// Topic filter with placeholders.
#[derive(Default)]
pub struct Pattern {
    levels: Vec<Level>,
    choices: Vec<TableConstraint>,
}

enum Level {
    Literal(String),
    /// Single-level wildcard `+`.
    Any,
    /// Multi-level wildcard `#`.
    Rest,
    Username,
    ClientId,
    Attribute(String),
    /// Level whose value comes from a list or table, see [`TableConstraint`].
    FromTable,
}

/// Pattern levels whose placeholders, such as `%{table.column}`, name the same configured table or list. A topic only
/// matches if its values at these levels all come from one row of that table.
struct TableConstraint {
    table: String,
    columns: Vec<String>,
    at: Vec<usize>,
    /// Values of the columns in each row, separated by `/`. The values themselves can't contain `/`.
    rows: BTreeSet<String>,
}

impl Pattern {
    /// Parses a pattern.
    ///
    /// # Errors
    /// If the pattern is not a valid topic filter, or a placeholder is unknown or not a whole level.
    pub fn parse(filter: &str, lists: &Lists) -> Result<Self, String> {
        if !topic::is_filter(filter) {
            return Err("not a topic filter".into());
        }
        let mut pattern = Pattern::default();
        for (at, text) in filter.split('/').enumerate() {
            let level = pattern.parse_level(at, text, lists)?;
            pattern.levels.push(level);
        }
        for choice in &mut pattern.choices {
            choice.load_rows(lists)?;
        }
        Ok(pattern)
    }

    fn parse_level(&mut self, at: usize, text: &str, lists: &Lists) -> Result<Level, String> {
        Ok(match text {
            "+" => Level::Any,
            "#" => Level::Rest,
            "%u" => Level::Username,
            "%c" => Level::ClientId,
            _ => match text
                .strip_prefix("%{")
                .and_then(|rest| rest.strip_suffix('}'))
            {
                Some(name) => self.placeholder(at, name, lists)?,
                None if text.contains("%{") || text.contains("%u") || text.contains("%c") => {
                    return Err(format!("{text:?}: a placeholder must be a whole level"));
                }
                None => Level::Literal(text.to_owned()),
            },
        })
    }

    fn placeholder(&mut self, at: usize, name: &str, lists: &Lists) -> Result<Level, String> {
        let (table, column) = name.split_once('.').unwrap_or((name, ""));
        if !lists.0.contains_key(table) {
            return match column {
                "" => Ok(Level::Attribute(name.to_owned())),
                _ => Err(format!("the table {table} does not exist")),
            };
        }
        let index = self.choices.iter().position(|choice| choice.table == table);
        let choice = match index {
            Some(index) => &mut self.choices[index],
            None => self.choices.push_mut(TableConstraint {
                table: table.to_owned(),
                columns: Vec::new(),
                at: Vec::new(),
                rows: BTreeSet::new(),
            }),
        };
        choice.columns.push(column.to_owned());
        choice.at.push(at);
        Ok(Level::FromTable)
    }

    /// Returns whether the first level is a name or an attribute of the client.
    pub fn starts_with_client_value(&self) -> bool {
        matches!(
            self.levels[0],
            Level::Username | Level::ClientId | Level::Attribute(_)
        )
    }

    /// Returns the topic filter that results from replacing the placeholders for this client and topic. Returns `None`
    /// if the topic doesn't match.
    pub fn expanded_filter_if_matching(&self, client: &Client, name: &str) -> Option<String> {
        if self.is_disjoint(name) {
            return None;
        }
        let mut names = name.split('/');
        let mut scope = String::with_capacity(name.len());
        for (at, level) in self.levels.iter().enumerate() {
            if at > 0 {
                scope.push('/');
            }
            let name = match level {
                Level::Rest => {
                    scope.push('#');
                    names = "".split('/');
                    names.next();
                    break;
                }
                _ => names.next()?,
            };
            if !level.matches(client, name) {
                return None;
            }
            scope.push_str(if matches!(level, Level::Any) {
                "+"
            } else {
                name
            });
        }
        let fits =
            names.next().is_none() && self.choices.iter().all(|choice| choice.contains(name));
        fits.then_some(scope)
    }

    /// Returns whether a placeholder stands for a name or attribute with `/`.
    pub fn inserts_slashes(&self, client: &Client) -> bool {
        let mut values = self
            .levels
            .iter()
            .flat_map(|level| level.client_values(client));
        values.any(|value| value.contains('/'))
    }

    /// Returns whether a topic may match if the client's values with `/` stand for several levels. Lists and tables match
    /// any level here.
    pub fn matches_with_slashes(&self, client: &Client, name: &str) -> bool {
        if !self.inserts_slashes(client) || self.is_disjoint(name) {
            return false;
        }
        let name = format!("{name}/");
        // What is left of the name for each way to match the levels so far.
        let mut rests = BTreeSet::from([name.as_str()]);
        for level in &self.levels {
            if matches!(level, Level::Rest) {
                return !rests.is_empty();
            }
            let mut next = BTreeSet::new();
            for rest in rests {
                let single = rest
                    .split_once('/')
                    .filter(|(first, _)| level.matches(client, first));
                next.extend(single.map(|(_, after)| after));
                let values = level.client_values(client);
                next.extend(values.filter_map(|value| rest.strip_prefix(value)?.strip_prefix('/')));
            }
            rests = next;
        }
        rests.contains("")
    }

    /// Returns whether the pattern matches all topics of `filter` for this client. Returns `false` if this is
    /// uncertain.
    pub fn covers(&self, client: &Client, filter: &str) -> bool {
        if self.is_disjoint(filter) {
            return false;
        }
        let mut levels = filter.split('/');
        for level in &self.levels {
            match (level, levels.next()) {
                (Level::Rest, _) => {
                    return self.choices.iter().all(|choice| choice.contains(filter));
                }
                (_, None | Some("#")) => return false,
                (Level::Any, Some(_)) => {}
                (_, Some("+")) => return false,
                (level, Some(name)) if level.matches(client, name) => {}
                _ => return false,
            }
        }
        levels.next().is_none() && self.choices.iter().all(|choice| choice.contains(filter))
    }

    /// Returns whether the pattern may match any topic of `filter` for this client. Returns `true` if this is
    /// uncertain.
    pub fn overlaps(&self, client: &Client, filter: &str) -> bool {
        if self.is_disjoint(filter) {
            return false;
        }
        let mut levels = filter.split('/');
        for level in &self.levels {
            match (level, levels.next()) {
                (Level::Rest, _) | (_, Some("#")) => return true,
                (_, None) => return false,
                (Level::Any, Some(_)) => {}
                (level, Some("+")) if level.matches_some_level(client) => {}
                (level, Some(name)) if level.matches(client, name) => {}
                _ => return false,
            }
        }
        // `a/#` also matches `a`.
        matches!(levels.next(), None | Some("#"))
    }

    /// Returns whether either filter starts with `$` and the other one with a wildcard. They have no topics in common
    /// [MQTT-4.7.2-1].
    fn is_disjoint(&self, filter: &str) -> bool {
        match &self.levels[0] {
            Level::Any | Level::Rest => filter.starts_with('$'),
            Level::Literal(literal) => literal.starts_with('$') && filter.starts_with(['+', '#']),
            _ => false,
        }
    }
}

impl Level {
    /// Returns whether the pattern level matches this topic level.
    fn matches(&self, client: &Client, name: &str) -> bool {
        match self {
            Level::Literal(literal) => literal == name,
            Level::Any | Level::Rest => true,
            // A `%{list}` or `%{table.column}` placeholder accepts any level except the wildcards `+` and `#` here.
            // `TableConstraint::contains` checks later that the value is in the configured list or table.
            Level::FromTable => topic::is_level(name),
            names => names
                .client_values(client)
                .any(|value| value == name && topic::is_level(value)),
        }
    }

    /// Returns whether at least one topic level exists that this pattern level matches for this client.
    fn matches_some_level(&self, client: &Client) -> bool {
        match self {
            Level::Literal(_) | Level::Any | Level::Rest | Level::FromTable => true,
            names => names.client_values(client).any(topic::is_level),
        }
    }

    /// Returns the client's names or attribute values that can replace the placeholder.
    fn client_values<'a>(&'a self, client: &'a Client) -> impl Iterator<Item = &'a str> {
        let (name, attribute) = match self {
            Level::Username => (client.username.as_deref(), None),
            Level::ClientId => (Some(client.client_id.as_str()), None),
            Level::Attribute(name) => (None, Some(client.attributes(name))),
            _ => (None, None),
        };
        name.into_iter().chain(attribute.into_iter().flatten())
    }
}

impl TableConstraint {
    /// Fills `rows` from the list or table, with only the columns that the pattern uses.
    fn load_rows(&mut self, lists: &Lists) -> Result<(), String> {
        for row in lists.0.get(self.table.as_str()).into_iter().flatten() {
            let mut values = Vec::new();
            for column in &self.columns {
                match row.get(column.as_str()) {
                    Some(value) if topic::is_level(value) => values.push(*value),
                    Some(value) => {
                        return Err(format!(
                            "{value:?} in {} is not a valid topic level",
                            self.table
                        ));
                    }
                    None => {
                        return Err(format!("a row of {} has no column {column:?}", self.table));
                    }
                }
            }
            self.rows.insert(values.join("/"));
        }
        Ok(())
    }

    /// Takes the levels of the topic `name` at which the pattern has placeholders for this table, and returns whether
    /// one row of the table contains all of these values.
    fn contains(&self, name: &str) -> bool {
        let levels: Vec<&str> = name.split('/').collect();
        let values: Option<Vec<&str>> = self.at.iter().map(|at| levels.get(*at).copied()).collect();
        values.is_some_and(|values| self.rows.contains(&values.join("/")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pattern(filter: &str) -> Pattern {
        let lists = BTreeMap::new();
        let tables = BTreeMap::new();
        Pattern::parse(filter, &Lists::new(&lists, &tables).unwrap()).unwrap()
    }

    #[test]
    fn match_returns_equivalent_filter() {
        let client = Client::new("c1").username("alice").attribute("site", "x");
        for (filter, name, expected) in [
            ("a/%u/#", "a/alice/b/c", Some("a/alice/#")),
            ("a/%u/#", "a/alice", Some("a/alice/#")),
            ("a/%u/#", "a/bob/b", None),
            ("+/%c", "a/c1", Some("+/c1")),
            ("+/%c", "a/c1/b", None),
            ("+/%c", "a", None),
            ("%{site}/a", "x/a", Some("x/a")),
            ("%{none}/a", "x/a", None),
            ("#", "a/b", Some("#")),
            ("#", "$SYS/a", None),
            ("+/a", "$SYS/a", None),
            ("$SYS/#", "$SYS/a", Some("$SYS/#")),
        ] {
            let value = pattern(filter).expanded_filter_if_matching(&client, name);
            assert_eq!(value.as_deref(), expected, "{filter} {name}");
        }
    }

    #[test]
    fn name_with_wildcards_matches_nothing() {
        for name in ["+", "#", "a/b", "a+"] {
            let client = Client::new(name).username(name).attribute("site", name);
            for placeholder in ["%u", "%c", "%{site}"] {
                let pattern = pattern(&format!("d/{placeholder}/x"));
                let topic = format!("d/{name}/x");
                assert_eq!(
                    pattern.expanded_filter_if_matching(&client, &topic),
                    None,
                    "{topic}"
                );
                assert!(!pattern.covers(&client, &topic), "{topic}");
                let overlaps = topic::is_filter(&topic) && pattern.overlaps(&client, &topic);
                assert!(!overlaps, "{topic}");
                assert!(!pattern.overlaps(&client, "d/+/x"), "{name}");
            }
        }
    }

    #[test]
    fn filters_cover_and_overlap() {
        let client = Client::new("c1");
        for (filter, other, covers, overlaps) in [
            ("a/#", "a/b", true, true),
            ("a/#", "a/+/c", true, true),
            ("a/#", "a/#", true, true),
            ("a/#", "#", false, true),
            ("a/+", "a/+", true, true),
            ("a/+", "a/b", true, true),
            ("a/+", "a/#", false, true),
            ("a/b", "a/+", false, true),
            ("a/b", "a/c", false, false),
            ("a/b", "a/b/c", false, false),
            ("a/b/c", "a/b", false, false),
            ("a", "a/#", false, true),
            ("#", "$SYS/#", false, false),
            ("$SYS/a", "+/a", false, false),
            ("$SYS/#", "$SYS/a", true, true),
            ("a/%c", "a/c1", true, true),
            ("a/%c", "a/+", false, true),
            ("a/%c", "a/c2", false, false),
        ] {
            assert_eq!(
                pattern(filter).covers(&client, other),
                covers,
                "{filter} {other}"
            );
            assert_eq!(
                pattern(filter).overlaps(&client, other),
                overlaps,
                "{filter} {other}"
            );
        }
    }

    #[test]
    fn invalid_patterns_are_rejected() {
        let lists = BTreeMap::from([("keys".to_owned(), vec!["a/b".to_owned()])]);
        let tables = BTreeMap::from([("things".to_owned(), vec![BTreeMap::new()])]);
        let lists = Lists::new(&lists, &tables).unwrap();
        for (filter, expected) in [
            ("a/#/b", "not a topic filter"),
            ("a/x%u", "a whole level"),
            ("a/%{b", "a whole level"),
            ("%{table.column}", "table table does not exist"),
            ("%{things.key}", "has no column \"key\""),
            ("%{keys}", "not a valid topic level"),
        ] {
            let Err(error) = Pattern::parse(filter, &lists) else {
                panic!("{filter} is a pattern");
            };
            assert!(error.contains(expected), "{filter}: {error}");
        }
    }
}
