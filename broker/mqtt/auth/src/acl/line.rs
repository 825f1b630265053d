//! Parser for single lines of an ACL file.

use crate::file::quote;
use crate::rules::RuleAccess;

/// Parsed line of an ACL file.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Directive<'a> {
    /// `user` line, which starts the section of a user. The following `topic` lines apply to this user.
    User(&'a str),
    /// `topic` line: a rule for the user of the current section.
    Topic(RuleAccess, &'a str),
    /// `pattern` line: a rule for all clients, with `%c` and `%u` as placeholders.
    Pattern(RuleAccess, &'a str),
    /// `topic-pattern` line: a rule for the user of the current section, with `%c` and `%u` as placeholders.
    TopicPattern(RuleAccess, &'a str),
    /// `subscribe` line for the user of the current section: its first word and the rest, for `SubscribeRule::parse`.
    Subscribe(&'a str, &'a str),
    /// `all` line: like `pattern`, but also for clients with `+` or `#` in a name.
    All(RuleAccess, &'a str),
    /// `all subscribe` line: like `subscribe`, but for all clients.
    AllSubscribe(&'a str, &'a str),
}

/// Parses a trimmed line that is neither empty nor a comment.
///
/// Errors describe the problem, and in most cases the solution.
pub(super) fn parse_line(line: &str) -> Result<Directive<'_>, String> {
    let (keyword, rest) = split_word(line);
    match keyword {
        "user" if rest.is_empty() => Err(
            "the user name is missing; put rules for anonymous clients before the first `user`"
                .into(),
        ),
        "user" => Ok(Directive::User(rest)),
        "topic" => parse_rule(rest, Directive::Topic),
        "pattern" => parse_rule(rest, Directive::Pattern),
        "topic-pattern" => parse_rule(rest, Directive::TopicPattern),
        "subscribe" => {
            let (word, filter) = split_word(rest);
            Ok(Directive::Subscribe(word, filter))
        }
        "all" => match split_word(rest) {
            ("subscribe", rest) => {
                let (word, filter) = split_word(rest);
                Ok(Directive::AllSubscribe(word, filter))
            }
            _ => parse_rule(rest, Directive::All),
        },
        _ if line.starts_with(['{', '%']) => Err(
            "this is the format of EMQX's acl.conf; translate the rules as the manual's page \"Migrate from EMQX\" shows"
                .into(),
        ),
        _ => Err(format!(
            "{} is unknown; a line must begin with `user`, `topic`, `pattern`, `topic-pattern`, `subscribe` or `all`",
            quote(keyword)
        )),
    }
}

/// Parses `[read|write|readwrite|deny|deny-read|deny-write] <topic>`. The topic may contain spaces if the access type is given.
fn parse_rule<'a>(
    rest: &'a str,
    directive: fn(RuleAccess, &'a str) -> Directive<'a>,
) -> Result<Directive<'a>, String> {
    let (word, topic) = split_word(rest);
    match (word.parse::<RuleAccess>().ok(), topic) {
        (_, "") if word.is_empty() => Err("the topic is missing".into()),
        (None, "") => Ok(directive(RuleAccess::ReadWrite, word)),
        // Mosquitto interprets `topic deny` as access to a topic named "deny". Dunlin reports an error instead.
        (Some(_), "") => Err(format!(
            "the topic is missing after `{word}`; for a topic named `{word}`, write `readwrite {word}`"
        )),
        (Some(access), topic) => Ok(directive(access, topic)),
        (None, _) => Err(format!(
            "{} is not an access type; put read, write, readwrite or deny before the topic \
             (required if the topic contains spaces)",
            quote(word)
        )),
    }
}

/// Splits `text` into the first word and the rest after the whitespace.
fn split_word(text: &str) -> (&str, &str) {
    match text.split_once([' ', '\t']) {
        Some((word, rest)) => (word, rest.trim_start()),
        None => (text, ""),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_lines() {
        use Directive::*;
        for (line, expected) in [
            ("user bob", User("bob")),
            ("user bob of the shed", User("bob of the shed")),
            ("topic a/b", Topic(RuleAccess::ReadWrite, "a/b")),
            ("topic read a/b", Topic(RuleAccess::Read, "a/b")),
            ("topic\tread\ta/b", Topic(RuleAccess::Read, "a/b")),
            ("topic write   a b/ c", Topic(RuleAccess::Write, "a b/ c")),
            ("topic readwrite deny", Topic(RuleAccess::ReadWrite, "deny")),
            ("topic deny #", Topic(RuleAccess::Deny, "#")),
            ("pattern %u/#", Pattern(RuleAccess::ReadWrite, "%u/#")),
            ("pattern deny x/%c", Pattern(RuleAccess::Deny, "x/%c")),
            ("all write /will", All(RuleAccess::Write, "/will")),
            (
                "all subscribe deny-exact #",
                AllSubscribe("deny-exact", "#"),
            ),
        ] {
            assert_eq!(parse_line(line), Ok(expected), "{line:?}");
        }
    }

    #[test]
    fn invalid_lines() {
        for (line, part) in [
            ("user", "user name is missing"),
            ("topic", "the topic is missing"),
            ("topic deny", "missing after `deny`"),
            ("pattern read", "missing after `read`"),
            ("topic reed a", "\"reed\" is not an access type"),
            ("topic two words", "\"two\" is not an access type"),
            ("Topic a", "\"Topic\" is unknown"),
            ("acl_file x", "\"acl_file\" is unknown"),
            ("all", "the topic is missing"),
            ("{allow, all}.", "Migrate from EMQX"),
            ("%% -type(ipaddr() :: {ipaddr, string()}).", "acl.conf"),
        ] {
            let error = parse_line(line).unwrap_err();
            assert!(error.contains(part), "{line:?}: {error}");
        }
    }
}
