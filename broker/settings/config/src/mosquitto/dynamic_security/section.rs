//! Converts the roles of one user to its section of an ACL file.
//!
//! In Mosquitto, a client gets a message if it may make a subscription that matches it, and may receive it. `read` rules
//! cover the topics for which both hold. `subscribe` lines repeat the rules for subscriptions where these restrict more
//! than that.

use std::collections::BTreeSet;

use dunlin_topic::TopicFilter;

use super::document::{Acl, Client, DefaultAccess, Role};
use super::rights::{self, CLIENT_ID, Rights, Rule};

const SEND: &str = "publishClientSend";
const RECEIVE: &str = "publishClientReceive";
const SUBSCRIBE_LITERAL: &str = "subscribeLiteral";
const SUBSCRIBE_PATTERN: &str = "subscribePattern";
const UNSUBSCRIBE: [&str; 2] = ["unsubscribeLiteral", "unsubscribePattern"];

/// Filter that covers all shared subscriptions.
const SHARED: &str = "$share/#";

/// User, or all anonymous clients, with the roles and defaults that determine its permissions.
pub struct Subject<'a> {
    /// `None` for anonymous clients.
    pub client: Option<&'a Client>,
    /// Roles in the order in which Mosquitto checks them.
    pub roles: &'a [&'a Role],
    pub defaults: &'a DefaultAccess,
    pub is_from_version_2_1: bool,
}

/// Rule for subscriptions. The filter of a shared subscription includes `$share/GROUP/`.
enum SubscribeRule {
    Pattern(Rule),
    Literal(Rule),
    DenyWildcards,
}

struct Conversion<'a> {
    subject: &'a Subject<'a>,
    /// Filters such as `$SYS/#` for the `$` topics that the rules mention. They are needed because `#` doesn't match
    /// these topics.
    dollar_filters: BTreeSet<String>,
    notes: BTreeSet<String>,
}

/// Returns the lines of the ACL file for a subject, and descriptions of the permissions that change.
pub fn convert(subject: &Subject<'_>) -> (String, BTreeSet<String>) {
    let mut conversion = Conversion {
        subject,
        dollar_filters: dollar_filters(subject.roles),
        notes: BTreeSet::new(),
    };
    let defaults = subject.defaults;
    let subscribe = conversion.subscribe_rules();
    let receive = conversion.collect_allowed_topics(RECEIVE, defaults.publish_client_receive);
    let write = conversion.collect_allowed_topics(SEND, defaults.publish_client_send);
    let subscribable = conversion.subscribable_topics(&subscribe);
    let read = subscribable.intersection(&receive, &mut conversion.notes);
    let mut lines = rights::to_acl(&read, &write, &mut conversion.notes);
    if !read.is_empty() {
        lines.push_str(&conversion.subscribe_lines(&subscribe));
    }
    conversion.note_unsupported(!read.is_empty());
    (lines, conversion.notes)
}

/// Returns whether a user name or topic can be written at the end of an ACL file line and be read back unchanged.
pub fn fits_into_line(text: &str) -> bool {
    text.trim() == text && !text.contains(char::is_control)
}

impl Conversion<'_> {
    /// Returns the topics that the rules of one type allow.
    fn collect_allowed_topics(&mut self, acltype: &str, by_default: bool) -> Rights {
        let roles = self.subject.roles;
        let acls = roles.iter().flat_map(|role| role.acls_of(acltype));
        let mut rules: Vec<_> = acls.filter_map(|acl| self.rule(acl)).collect();
        if by_default {
            rules.extend(self.all_topics().map(|filter| Rule::new(filter, true)));
        }
        Rights::new(&rules)
    }

    fn subscribe_rules(&mut self) -> Vec<SubscribeRule> {
        let mut rules = Vec::new();
        for role in self.subject.roles {
            if role.allowwildcardsubs == Some(false) {
                rules.push(SubscribeRule::DenyWildcards);
            }
            for acl in role.acls_of(SUBSCRIBE_LITERAL) {
                rules.extend(self.rule(acl).map(SubscribeRule::Literal));
            }
            for acl in role.acls_of(SUBSCRIBE_PATTERN) {
                if acl.topic == "#" && !self.subject.is_from_version_2_1 {
                    // In Mosquitto 2.0, the pattern `#` also covers the filters that start with `$`.
                    let all = self.all_topics().chain([SHARED]);
                    rules.extend(all.map(|it| SubscribeRule::Pattern(Rule::new(it, acl.allow))));
                } else {
                    rules.extend(self.rule(acl).map(SubscribeRule::Pattern));
                }
            }
        }
        rules
    }

    /// Returns the topics that a permitted subscription can match. The topics of a denied filter are included if a
    /// wider filter that matches them is allowed.
    fn subscribable_topics(&self, rules: &[SubscribeRule]) -> Rights {
        let (mut allowed, mut denied) = (Vec::new(), Vec::<&str>::new());
        for rule in rules {
            match rule {
                SubscribeRule::Pattern(rule) if !rule.allow => denied.push(&rule.filter),
                SubscribeRule::Pattern(rule) | SubscribeRule::Literal(rule)
                    if rule.allow && !denied.iter().any(|it| rights::covers(it, &rule.filter)) =>
                {
                    match without_share(&rule.filter) {
                        Some("#") if rule.filter != "#" => allowed.extend(self.all_topics()),
                        filter => allowed.extend(filter),
                    }
                }
                _ => {}
            }
        }
        if self.subject.defaults.subscribe {
            allowed.extend(self.all_topics());
        }
        let allowed = allowed.into_iter().map(|filter| Rule::new(filter, true));
        Rights::new(&allowed.collect::<Vec<_>>())
    }

    fn subscribe_lines(&self, rules: &[SubscribeRule]) -> String {
        let by_default = self.subject.defaults.subscribe;
        let is_shared = |rule: &Rule| rule.filter.starts_with("$share/");
        let allows = |filter: &str| {
            let mut rules = rules.iter();
            rules.any(|it| matches!(it, SubscribeRule::Pattern(it) if it.filter == filter))
        };
        let denies_some = rules.iter().any(|rule| match rule {
            SubscribeRule::Pattern(rule) | SubscribeRule::Literal(rule) => !rule.allow,
            SubscribeRule::DenyWildcards => true,
        });
        let allows_shared = rules.iter().any(|rule| match rule {
            SubscribeRule::Pattern(rule) | SubscribeRule::Literal(rule) => is_shared(rule),
            SubscribeRule::DenyWildcards => false,
        });
        if !denies_some && (by_default || allows("#") && allows(SHARED)) {
            return String::new();
        }
        if !denies_some && !allows_shared {
            // Shared subscriptions stay denied, because a client that joins one would take messages away from its other
            // members.
            return format!("subscribe deny {SHARED}\n");
        }
        let verb = |rule: &Rule| if rule.allow { "allow" } else { "deny" };
        let lines = rules.iter().map(|rule| match rule {
            SubscribeRule::Pattern(it) => format!("subscribe {} {}\n", verb(it), it.filter),
            SubscribeRule::Literal(it) => format!("subscribe {}-exact {}\n", verb(it), it.filter),
            SubscribeRule::DenyWildcards => "subscribe deny-wildcards\n".into(),
        });
        let others = self.all_topics().chain([SHARED]).filter(|_| !by_default);
        let others = others.map(|filter| format!("subscribe deny {filter}\n"));
        lines.chain(others).collect()
    }

    /// Adds notes for the rules and defaults that have no equivalent.
    fn note_unsupported(&mut self, may_read: bool) {
        let defaults = self.subject.defaults;
        let mut denies_unsubscribe = defaults.unsubscribe == Some(false);
        for acl in self.subject.roles.iter().flat_map(|role| &role.acls) {
            let converted = [SEND, RECEIVE, SUBSCRIBE_LITERAL, SUBSCRIBE_PATTERN];
            if UNSUBSCRIBE.iter().any(|acltype| acl.is(acltype)) {
                denies_unsubscribe |= !acl.allow;
            } else if !converted.iter().any(|acltype| acl.is(acltype)) {
                self.skip(acl, &format!("the type {:?} is unknown", acl.acltype));
            }
        }
        if denies_unsubscribe && may_read {
            let note = "may now unsubscribe from every topic filter";
            self.notes.insert(note.into());
        }
        if defaults.publish_client_send || defaults.subscribe && defaults.publish_client_receive {
            let note = "gets no default access to topics that start with $, except for $SYS and those in its rules";
            self.notes.insert(note.into());
        }
    }

    /// Returns filters that together match all topics.
    fn all_topics(&self) -> impl Iterator<Item = &str> {
        let others = self.dollar_filters.iter().map(String::as_str);
        ["#"].into_iter().chain(others)
    }

    /// Converts a rule and replaces its placeholders as far as their values are fixed. Returns `None` if it is skipped.
    fn rule(&mut self, acl: &Acl) -> Option<Rule> {
        if acl.topic.starts_with("$CONTROL") {
            let note =
                "rules for $CONTROL were skipped: use `dunlin passwd` and the ACL file instead";
            self.notes.insert(note.into());
            return None;
        }
        let client = self.subject.client;
        let has_placeholder = |text: &str| text.contains("%u") || text.contains(CLIENT_ID);
        let mut levels = Vec::new();
        for level in acl.topic.split('/') {
            let name = match level {
                _ if !has_placeholder(level) => {
                    levels.push(level);
                    continue;
                }
                _ if acl.is(SUBSCRIBE_LITERAL) => {
                    return self.skip(acl, "Mosquitto doesn't replace %c and %u in this type");
                }
                // The rule never applies to a client without a user name.
                "%u" => Some(&*client?.username),
                CLIENT_ID => client.and_then(Client::fixed_client_id),
                _ => return self.skip(acl, "Mosquitto replaces %c and %u only as whole levels"),
            };
            if name.is_some_and(|name| name.contains(['/', '+', '#']) || has_placeholder(name)) {
                return self.skip(acl, "the user name or client ID is not a topic level");
            }
            levels.push(name.unwrap_or(CLIENT_ID));
        }
        let filter = levels.join("/");
        if !fits_into_line(&filter) || TopicFilter::new(&filter).is_err() {
            return self.skip(acl, "it is not a valid topic filter");
        }
        if has_placeholder(&acl.topic) && !self.subject.is_from_version_2_1 {
            let note = "%c and %u in its rules are now replaced, which Mosquitto does only since version 2.1";
            self.notes.insert(note.into());
        }
        Some(Rule::new(&filter, acl.allow))
    }

    fn skip(&mut self, acl: &Acl, why: &str) -> Option<Rule> {
        let verb = if acl.allow { "allows" } else { "denies" };
        let topic = &acl.topic;
        self.notes
            .insert(format!("the rule that {verb} {topic:?} was skipped: {why}"));
        None
    }
}

/// Removes `$share/GROUP/` from a filter. Returns `None` if no topics are left.
fn without_share(filter: &str) -> Option<&str> {
    match filter.strip_prefix("$share/") {
        None => Some(filter),
        Some("#") => Some("#"),
        Some(rest) => Some(rest.split_once('/')?.1).filter(|filter| !filter.is_empty()),
    }
}

fn dollar_filters(roles: &[&Role]) -> BTreeSet<String> {
    let acls = roles.iter().flat_map(|role| &role.acls);
    let first_levels = acls.filter_map(|acl| without_share(&acl.topic)?.split('/').next());
    let levels = first_levels.chain(["$SYS"]).filter(|level| {
        level.starts_with('$') && !level.contains('%') && !["$CONTROL", "$share"].contains(level)
    });
    let filters = levels.map(|level| format!("{level}/#"));
    filters
        .filter(|filter| fits_into_line(filter) && TopicFilter::new(filter).is_ok())
        .collect()
}
