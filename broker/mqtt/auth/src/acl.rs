//! ACL files in Mosquitto's format.

mod line;
mod rule;
mod subscriptions;
mod table;
mod warnings;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use dunlin_topic::TopicFilter;
use sha2::{Digest, Sha256};

use self::line::{Directive, parse_line};
pub use self::rule::{AclRule, RuleClients};
use self::subscriptions::{SubscribeRule, SubscribeRules};
pub(crate) use self::table::{RuleTable, RuleTableBuilder};
use self::warnings::LineWarnings;
use crate::rules::InvalidFilter;
use crate::{
    AccessRequest, AccessResponse, Action, Authorizer, Coverage, Decision, Explanation, FileError,
    Principal, RequestedSubscription,
    client_names::is_valid_topic_level,
    file::{meaningful_lines, read_text},
    rules::{Rule, RuleKind, RuleSet, decision, matching_rule, read_access_coverage_of_filter},
};

/// Rules of an ACL file, grouped by user.
///
/// ```text
/// # Rules before the first `user` are for anonymous clients.
/// topic read news/#
///
/// user alice
/// topic deny plant/secret
/// topic plant/#
///
/// # Patterns apply to all clients, wherever they are in the file.
/// pattern readwrite home/%u/#
/// pattern write status/%c
/// ```
///
/// A client's own rules are evaluated before the patterns. Within each group, deny rules come before allow rules, and
/// the first match decides. A user's own rule can therefore allow what a pattern denies. Topics without a matching rule
/// are denied. Mosquitto 2.0 uses the same order, although its manual documents only part of it.
///
/// `%u` and `%c` stand for the user name and client ID, and can be a whole topic level or part of one. If the inserted
/// name contains `/`, `+` or `#`, an allow pattern matches no topic, and a deny pattern matches any name at that level
/// as well as the levels of the name. As in Mosquitto, no pattern of the file allows anything to a client with `+` or
/// `#` in one of its names.
/// An allow pattern with a placeholder in its first level never matches topics that start with `$`.
///
/// Subscriptions are accepted unless a `subscribe` line refuses them. `read` rules apply when messages are delivered.
///
/// `subscribe` and `topic-pattern` lines and the access types `deny-read` and `deny-write` extend Mosquitto's format, to
/// express the rights of its dynamic security plugin. `all` lines are patterns and `subscribe` lines for all clients,
/// whatever their names.
///
/// Large sets of rules are indexed, so the cost of a check doesn't depend on their number. Clones share the rules.
#[derive(Clone, Debug, Default)]
pub struct AclFile {
    /// Path of the file. `None` if there are only managed rules.
    file: Option<PathBuf>,
    /// SHA-256 of the file's text.
    digest: [u8; 32],
    table: Arc<RuleTable>,
    subscriptions: Arc<SubscribeRules>,
    line_warnings: Arc<LineWarnings>,
    /// Rules that are managed through the admin API. They are evaluated like rules at the end of the file.
    managed: Option<Arc<RuleTable>>,
}

impl AclFile {
    /// Maximum size of an ACL file.
    pub const MAX_FILE_BYTES: u64 = 16 << 20;

    /// Reads and parses an ACL file.
    ///
    /// # Errors
    /// If the file cannot be read, is larger than 16 MiB or contains an invalid line.
    pub fn load(file: &Path) -> Result<Self, FileError> {
        Self::parse(file, &read_text(file, Self::MAX_FILE_BYTES)?)
    }

    /// Reads the file again. Skips parsing if its text is unchanged.
    ///
    /// # Errors
    /// If the file cannot be read, is larger than 16 MiB or contains an invalid line.
    pub fn reload(&self, file: &Path) -> Result<Self, FileError> {
        let text = read_text(file, Self::MAX_FILE_BYTES)?;
        if self.path() == Some(file) && Sha256::digest(&text)[..] == self.digest {
            return Ok(self.clone());
        }
        Self::parse(file, &text)
    }

    /// Returns whether `self` and `other` were parsed from identical file contents.
    pub(crate) fn has_same_text(&self, other: &Self) -> bool {
        self.digest == other.digest
    }

    /// Parses the contents of an ACL file. `file` appears in error messages.
    ///
    /// # Errors
    /// Returns an error for the first invalid line.
    pub fn parse(file: &Path, text: &str) -> Result<Self, FileError> {
        let mut table = RuleTableBuilder::default();
        let mut subscriptions = SubscribeRules::default();
        let mut line_warnings = LineWarnings::default();
        let mut user: Option<&str> = None;
        for (number, line) in meaningful_lines(text) {
            let at = |problem| FileError::at_line(file, number, problem);
            let invalid = |error: InvalidFilter| at(error.to_string());
            let directive = parse_line(line).map_err(at)?;
            line_warnings.check(number, &directive, user.is_none());
            match directive {
                Directive::User(name) => user = Some(name),
                Directive::Topic(access, topic) => {
                    let rule = Rule::topic(access, topic).map_err(invalid)?;
                    table.add_own(user, rule.with_line(number));
                }
                Directive::Pattern(access, topic) => {
                    let rule = Rule::pattern(access, topic).map_err(invalid)?;
                    table.add_pattern(rule.with_line(number));
                }
                Directive::TopicPattern(access, topic) => {
                    let rule = Rule::pattern(access, topic).map_err(invalid)?;
                    table.add_own(user, rule.with_line(number));
                }
                Directive::Subscribe(word, filter) => {
                    let rule = SubscribeRule::parse(word, filter, number).map_err(at)?;
                    subscriptions.add(user, rule);
                }
                Directive::All(access, topic) => {
                    let rule = Rule::pattern(access, topic).map_err(invalid)?;
                    table.add_for_all(rule.with_line(number));
                }
                Directive::AllSubscribe(word, filter) => {
                    let rule = SubscribeRule::parse(word, filter, number).map_err(at)?;
                    subscriptions.add_for_all(rule);
                }
            }
        }
        Ok(Self {
            file: Some(file.to_owned()),
            digest: Sha256::digest(text).into(),
            table: Arc::new(table.build()),
            subscriptions: Arc::new(subscriptions),
            line_warnings: Arc::new(line_warnings),
            managed: None,
        })
    }

    /// Returns the path of the file.
    pub fn path(&self) -> Option<&Path> {
        self.file.as_deref()
    }

    /// Returns all rules for topics with their line numbers, in no particular order.
    pub fn rules(&self) -> impl Iterator<Item = (u32, AclRule)> {
        self.table.sets().flat_map(|(clients, rules)| {
            let rules = rules.iter();
            rules.map(move |rule| {
                (
                    rule.line(),
                    AclRule::from_parsed_rule(clients.clone(), rule),
                )
            })
        })
    }

    /// Returns the file's rules for topics that name these clients.
    pub fn rules_for(&self, clients: &RuleClients) -> Vec<AclRule> {
        let sets = match clients {
            RuleClients::All => [Some(self.table.patterns()), self.table.all()],
            RuleClients::Anonymous => [self.table.own_rules(None), None],
            RuleClients::User(name) => [self.table.own_rules(Some(name)), None],
        };
        let rules = sets.into_iter().flatten().flat_map(RuleSet::iter);
        rules
            .map(|rule| AclRule::from_parsed_rule(clients.clone(), rule))
            .collect()
    }

    /// Returns the lines that can't work on the listeners that use this file. `mount_points` has an entry for each
    /// listener, and `admits_anonymous` says whether any of them accepts clients without a user name.
    pub fn warnings(&self, mount_points: &[&str], admits_anonymous: bool) -> Vec<FileError> {
        let Some(file) = &self.file else {
            return Vec::new();
        };
        let warnings =
            self.line_warnings
                .for_listeners(&self.table, mount_points, admits_anonymous);
        let located = |(line, advice)| FileError::at_line(file, line, advice);
        warnings.into_iter().map(located).collect()
    }

    /// Explains which `subscribe` line refuses a subscription. Returns `None` if none does.
    pub fn explain_refusal(
        &self,
        principal: &Principal,
        subscription: &RequestedSubscription<'_>,
    ) -> Option<Explanation> {
        let line = self
            .subscriptions
            .line_number_refusing_subscription(principal, subscription)?;
        Some(Explanation {
            location: self.file.clone().map(|file| (file, Some(line))),
            text: "this rule denies the subscription".into(),
        })
    }

    /// Returns whether the file has `topic` rules for this user.
    pub fn has_rules_for(&self, user: &str) -> bool {
        self.table.own_rules(Some(user)).is_some()
    }

    /// Returns whether the file or the managed rules have `topic` rules for this user.
    pub(crate) fn names_user(&self, user: &str) -> bool {
        let mut managed = self.managed.iter();
        self.has_rules_for(user) || managed.any(|table| table.own_rules(Some(user)).is_some())
    }

    /// Appends the rules that are managed through the admin API to the rules of this file.
    pub(crate) fn with_managed(self, managed: Arc<RuleTable>) -> Self {
        let managed = Some(managed);
        Self { managed, ..self }
    }

    /// Creates an explanation that refers to a rule, or to the whole file.
    fn explanation(&self, rule: Option<&Rule>, text: &str) -> Explanation {
        let file = self.file.clone();
        let file = file.filter(|_| !rule.is_some_and(Rule::is_managed));
        Explanation {
            location: file.map(|file| (file, rule.map(Rule::line))),
            text: text.into(),
        }
    }

    /// Returns the rules of a client's user, from the file and from the managed rules.
    #[inline]
    fn own_rules(&self, principal: &Principal) -> [Option<&RuleSet>; 2] {
        let (username, managed) = (principal.username(), self.managed.as_deref());
        let managed = managed.and_then(|table| table.own_rules(username));
        [self.table.own_rules(username), managed]
    }

    /// Returns the rules for all clients: the file's `pattern` lines, its `all` lines, and the managed rules.
    #[inline]
    fn file_and_managed_pattern_rules(&self) -> [Option<&RuleSet>; 3] {
        let managed = self.managed.as_deref().map(RuleTable::patterns);
        [Some(self.table.patterns()), self.table.all(), managed]
    }

    /// Returns the users to whom allow patterns with `%u` don't apply, because a name with `/`, `+` or `#` can't be a
    /// topic level. Returns no users if the file has no allow pattern with `%u`.
    pub fn users_with_names_invalid_in_patterns<'u>(
        &self,
        users: impl Iterator<Item = &'u str>,
    ) -> Vec<&'u str> {
        let mut patterns = self
            .file_and_managed_pattern_rules()
            .into_iter()
            .flatten()
            .flat_map(RuleSet::iter);
        if patterns.any(|rule| !rule.denies() && rule.uses_username()) {
            users.filter(|name| !is_valid_topic_level(name)).collect()
        } else {
            Vec::new()
        }
    }

    /// Returns the pattern that would allow the request if a client ID or user name with `/`, `+` or `#` could replace
    /// its placeholder.
    fn pattern_excluded_by_name(
        &self,
        principal: &Principal,
        request: &AccessRequest<'_>,
    ) -> Option<&Rule> {
        if principal.client_id_is_valid_topic_level()
            && (principal.username().is_none() || principal.username_is_valid_topic_level())
        {
            return None;
        }
        let needed = RuleKind::allow_kind_for_action(request.action);
        let mut patterns = self.file_and_managed_pattern_rules().into_iter().flatten();
        patterns.find_map(|rules| {
            rules.first_rule_matching_with_raw_client_name(needed, principal.names(), request.topic)
        })
    }

    /// Returns the rule that decides the request, or `None` if no rule matches.
    fn matching_rule(&self, principal: &Principal, request: &AccessRequest<'_>) -> Option<&Rule> {
        let (client, needed) = (
            principal.names(),
            RuleKind::allow_kind_for_action(request.action),
        );
        let first = |sets: &[_]| matching_rule(sets, client, needed, request.topic);
        first(&self.own_rules(principal)).or_else(|| {
            match first(&self.file_and_managed_pattern_rules()) {
                Some(rule) if client.has_wildcard() && !rule.denies() => {
                    first(&self.file_and_managed_pattern_rules()[1..])
                }
                rule => rule,
            }
        })
    }
}

impl Authorizer for AclFile {
    fn authorize(&self, principal: &Principal, request: &AccessRequest<'_>) -> AccessResponse {
        decision(self.matching_rule(principal, request)).into()
    }

    fn explain(&self, principal: &Principal, request: &AccessRequest<'_>) -> Explanation {
        let action = match request.action {
            Action::Publish => "write",
            Action::Receive => "read",
        };
        let matching_rule = self.matching_rule(principal, request);
        if matching_rule.is_none()
            && let Some(excluded) = self.pattern_excluded_by_name(principal, request)
        {
            let text = format!(
                "{} does not apply, since a user name or client id with \"/\", \"+\" or \"#\" cannot stand for %u or \
                 %c: write a topic rule for this user",
                name_of(excluded, "this pattern")
            );
            return self.explanation(Some(excluded), &text);
        }
        let (patterns, needed) = (
            self.table.patterns(),
            RuleKind::allow_kind_for_action(request.action),
        );
        if matching_rule.is_none()
            && let Some(excluded) = patterns.first_match(needed, principal.names(), request.topic)
        {
            let text = "this pattern does not apply, since the user name or client ID contains \"+\" or \"#\": write a \
                        topic rule for this user, or `all` instead of `pattern`";
            return self.explanation(Some(excluded), text);
        }
        let has_file = self.file.is_some();
        let text = match (matching_rule, principal.username()) {
            (Some(rule), _) if rule.denies() => format!("{} denies it", name_of(rule, "this rule")),
            (Some(rule), _) => format!("{} allows it", name_of(rule, "this rule")),
            (None, Some(_)) if has_file => format!("no rule allows this user to {action} it"),
            (None, Some(_)) => format!("no managed rule allows this user to {action} it"),
            (None, None) if has_file => format!(
                "no rule allows clients without a user name to {action} it; put such rules before the \
                 first `user`"
            ),
            (None, None) => {
                format!("no managed rule allows clients without a user name to {action} it")
            }
        };
        self.explanation(matching_rule, &text)
    }

    fn subscribe(
        &self,
        principal: &Principal,
        subscription: &RequestedSubscription<'_>,
    ) -> Decision {
        match self
            .subscriptions
            .line_number_refusing_subscription(principal, subscription)
        {
            Some(_) => Decision::Deny,
            None => Decision::Allow,
        }
    }

    fn topic_filter_coverage(&self, principal: &Principal, filter: TopicFilter<'_>) -> Coverage {
        let (own, patterns, client) = (
            self.own_rules(principal),
            self.file_and_managed_pattern_rules(),
            principal.names(),
        );
        let all = read_access_coverage_of_filter(&[&own, &patterns], client, filter);
        if !client.has_wildcard() {
            return all;
        }
        // The client ID or user name contains `+` or `#`. The ACL file's `pattern` lines allow nothing to such a
        // client, but can still deny. So also evaluate only its own rules, the `all` lines and the managed rules
        // (`patterns[1..]`), and require both results to allow a topic.
        match (
            all,
            read_access_coverage_of_filter(&[&own, &patterns[1..]], client, filter),
        ) {
            (Coverage::None, _) | (_, Coverage::None) => Coverage::None,
            (Coverage::All, Coverage::All) => Coverage::All,
            _ => Coverage::Mixed,
        }
    }

    fn decides_by_client_id_and_user_name_only(&self) -> bool {
        true
    }
}

/// Returns how explanations refer to a rule: by its ID if it is managed through the admin API, and by the text
/// `in_file` if it comes from the ACL file.
fn name_of(rule: &Rule, in_file: &str) -> String {
    if rule.is_managed() {
        format!("managed rule {}", rule.line())
    } else {
        in_file.into()
    }
}

#[cfg(test)]
mod tests;
