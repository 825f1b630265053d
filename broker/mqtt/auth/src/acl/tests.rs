mod model;

use std::{path::Path, sync::Arc};

use dunlin_topic::TopicName;
use proptest::prelude::*;

use super::*;
use crate::{Decision, RequestedSubscription};

fn acl(text: &str) -> AclFile {
    AclFile::parse(Path::new("acl"), text).expect("a valid ACL file")
}

fn error(text: &str) -> String {
    AclFile::parse(Path::new("acl"), text)
        .expect_err("an error")
        .to_string()
}

fn client(client_id: &str, username: Option<&str>) -> Principal {
    Principal::new(client_id, username.map(Arc::from))
}

fn filter(text: &str) -> TopicFilter<'_> {
    TopicFilter::new(text).expect("a valid filter")
}

impl AclFile {
    fn allows(&self, principal: &Principal, action: Action, topic: &str) -> bool {
        let topic = TopicName::new(topic).expect("a valid name");
        self.authorize(principal, &AccessRequest::new(action, topic))
            .decision
            == Decision::Allow
    }
}

const PLANT: &str = "\
# Anonymous clients may look at the news.
topic read news/#
topic write news/letters

user bob
topic readwrite a/#
topic deny a/secret
topic write out box/+

user eve
topic deny #

pattern deny a/%u/x
pattern readwrite p/%u/#
pattern readwrite q/%c/#
pattern read $dev/clients/%c

user bob
topic read later
";

/// User, topic, and whether the user may publish and receive. Mosquitto 2.0.11 returns the same decisions.
const DECISIONS: &[(Option<&str>, &str, bool, bool)] = &[
    // Rules before the first `user` line apply to anonymous clients only.
    (None, "news/today", false, true),
    (None, "news", false, true),
    (None, "news/letters", true, true),
    (Some("bob"), "news/today", false, false),
    (Some("carl"), "news/today", false, false),
    (None, "a/b", false, false),
    // Rules in the section of a user apply to that user.
    (Some("bob"), "a/b", true, true),
    (Some("bob"), "a", true, true),
    (Some("bob"), "ab", false, false),
    (Some("bob"), "a/secret", false, false),
    (Some("bob"), "a/secret/deeper", true, true),
    (Some("bob"), "out box/1", true, false),
    (Some("bob"), "out box/1/2", false, false),
    (Some("bob"), "later", false, true),
    (Some("carl"), "a/b", false, false),
    // An allow rule of the user overrides a pattern that denies.
    (Some("bob"), "a/bob/x", true, true),
    // A deny rule of the user overrides a pattern that allows.
    (Some("eve"), "p/eve/1", false, false),
    (Some("eve"), "$dev/clients/cid", false, true),
    // Patterns apply to all clients, and `%u` and `%c` stand for their user name and client ID.
    (Some("bob"), "p/bob/1", true, true),
    (Some("carl"), "p/carl/1", true, true),
    (Some("carl"), "p/bob/1", false, false),
    (Some("carl"), "q/cid/1", true, true),
    (None, "q/cid/1", true, true),
    (None, "p//1", false, false),
    (None, "p/%u/1", false, false),
    (None, "$dev/clients/cid", false, true),
    (None, "$dev/clients/other", false, false),
    (None, "elsewhere", false, false),
];

#[test]
fn decisions_match_mosquitto() {
    let acl = acl(PLANT);
    for &(username, topic, publish, receive) in DECISIONS {
        let principal = client("cid", username);
        assert_eq!(
            acl.allows(&principal, Action::Publish, topic),
            publish,
            "{username:?} publishes {topic}"
        );
        assert_eq!(
            acl.allows(&principal, Action::Receive, topic),
            receive,
            "{username:?} receives {topic}"
        );
    }
}

#[test]
fn denial_names_the_line_of_its_rule() {
    let acl = acl(PLANT);
    let explain = |username, action, topic| {
        let topic = TopicName::new(topic).expect("a valid name");
        let reason = acl.explain(&client("cid", username), &AccessRequest::new(action, topic));
        reason.to_string()
    };
    let bob = Some("bob");
    for (username, action, topic, expected) in [
        (bob, Action::Publish, "a/secret", "acl:7: "),
        (Some("eve"), Action::Receive, "a/b", "acl:11: "),
        (Some("carl"), Action::Publish, "a/carl/x", "acl:13: "),
        (
            bob,
            Action::Publish,
            "later",
            "acl: no rule allows this user to write it",
        ),
        (
            None,
            Action::Receive,
            "a",
            "acl: no rule allows clients without a user name to read it",
        ),
        (bob, Action::Receive, "a/b", "acl:6: this rule allows it"),
    ] {
        let message = explain(username, action, topic);
        assert!(
            message.starts_with(expected),
            "{username:?} {topic}: {message}"
        );
    }
}

#[test]
fn denial_names_the_inapplicable_pattern() {
    let acl = acl(PLANT);
    for (client_id, username, topic, expected) in [
        ("c", "x/y", "p/x/y/z", "acl:14: this pattern does not apply"),
        ("c", "x+y", "p/1/z", "acl:14: this pattern does not apply"),
        (
            "site/7",
            "x",
            "q/site/7",
            "acl:15: this pattern does not apply",
        ),
        (
            "site/7",
            "x",
            "q/site/8",
            "acl: no rule allows this user to write it",
        ),
        ("c", "x", "p/y", "acl: no rule allows this user to write it"),
    ] {
        let principal = client(client_id, Some(username));
        assert!(!acl.allows(&principal, Action::Publish, topic), "{topic}");
        let topic = TopicName::new(topic).expect("a valid name");
        let message = acl.explain(&principal, &AccessRequest::new(Action::Publish, topic));
        let message = message.to_string();
        assert!(
            message.starts_with(expected),
            "{username} {topic}: {message}"
        );
    }
}

#[test]
fn finds_users_excluded_from_patterns() {
    let users = ["ann", "a/b", "c#"];
    let without = |text| {
        acl(text)
            .users_with_names_invalid_in_patterns(users.into_iter())
            .len()
    };
    assert_eq!(without("pattern read home/%u/#"), 2);
    assert_eq!(without("pattern read home/x%u/#"), 2);
    for text in [
        "pattern deny home/%u/#",
        "pattern read home/%c/#",
        "topic read #",
    ] {
        assert_eq!(without(text), 0, "{text}");
    }
}

#[test]
fn empty_file_allows_only_subscribing() {
    let acl = acl("# nothing\n\n");
    let principal = client("cid", None);
    assert!(!acl.allows(&principal, Action::Publish, "a"));
    let subscription = RequestedSubscription {
        filter: filter("a/#"),
        share: None,
        qos: dunlin_codec::Qos::AtMostOnce,
        properties: dunlin_codec::Properties::EMPTY,
    };
    assert_eq!(acl.subscribe(&principal, &subscription), Decision::Allow);
    assert_eq!(
        acl.topic_filter_coverage(&principal, filter("#")),
        Coverage::None
    );
}

#[test]
fn leading_wildcards_exclude_system_topics() {
    let acl = acl("topic #\ntopic +/b\nuser sys\ntopic read $SYS/#\n");
    assert!(acl.allows(&client("c", None), Action::Receive, "a/b"));
    assert!(!acl.allows(&client("c", None), Action::Receive, "$SYS/b"));
    assert!(!acl.allows(&client("c", None), Action::Receive, "$SYS"));
    assert!(acl.allows(&client("c", Some("sys")), Action::Receive, "$SYS/b"));
    assert!(!acl.allows(&client("c", Some("sys")), Action::Receive, "a/b"));
}

#[test]
fn invalid_level_name_grants_nothing() {
    let acl = acl("pattern home/%u/#\npattern status/%c\npattern %c/inbox\n");
    for name in ["+", "#", "a/b", "a/#", "/", "a+", "bob/#"] {
        let principal = client(name, Some(name));
        for topic in [
            "home/bob/1",
            "home/a/b",
            "home/a/b/1",
            "home//",
            "status/bob",
            "status/a/b",
            "a/b/inbox",
            "x/inbox",
        ] {
            assert!(
                !acl.allows(&principal, Action::Receive, topic),
                "{name:?} receives {topic}"
            );
            assert_eq!(
                acl.topic_filter_coverage(&principal, filter(topic)),
                Coverage::None,
                "{name:?} {topic}"
            );
        }
        assert_eq!(
            acl.topic_filter_coverage(&principal, filter("#")),
            Coverage::None
        );
    }
    let principal = client("bob", Some("bob"));
    assert!(acl.allows(&principal, Action::Receive, "home/bob/1"));
    assert!(acl.allows(&principal, Action::Receive, "bob/inbox"));
}

#[test]
fn substituted_name_excludes_system_topics() {
    let acl = acl("pattern %c/#\npattern a/%c\n");
    let principal = client("$SYS", None);
    assert!(!acl.allows(&principal, Action::Receive, "$SYS/broker"));
    assert_eq!(
        acl.topic_filter_coverage(&principal, filter("$SYS/#")),
        Coverage::None
    );
    assert!(acl.allows(&principal, Action::Receive, "a/$SYS"));
}

#[test]
fn empty_name_is_an_empty_level() {
    let acl = acl("pattern %c\npattern a/%c/b\n");
    let principal = client("", None);
    assert_eq!(
        acl.topic_filter_coverage(&principal, filter("a")),
        Coverage::None
    );
    assert_eq!(
        acl.topic_filter_coverage(&principal, filter("a//b")),
        Coverage::All
    );
    assert!(acl.allows(&principal, Action::Receive, "a//b"));
    assert!(!acl.allows(&principal, Action::Receive, "a/x/b"));
}

#[test]
fn invalid_level_name_keeps_denials() {
    let acl = acl("pattern deny home/%u/secret\npattern home/#\n");
    for name in ["a/b", "+", "#"] {
        let principal = client("c", Some(name));
        let is_open = acl.allows(&principal, Action::Receive, "home/x/open");
        assert_eq!(is_open, name == "a/b", "{name}");
        assert!(
            !acl.allows(&principal, Action::Receive, "home/x/secret"),
            "{name}"
        );
        assert_eq!(
            acl.topic_filter_coverage(&principal, filter("home/x/secret")),
            Coverage::None
        );
    }
    assert!(acl.allows(&client("c", Some("x")), Action::Receive, "home/y/secret"));
}

#[test]
fn special_names_get_no_more_than_in_mosquitto() {
    let acl = acl("pattern readwrite dev/#\npattern deny dev/%c/config\n");
    let allows = |id, topic| acl.allows(&client(id, None), Action::Publish, topic);
    assert!(allows("site/pump", "dev/site/pump/state"));
    assert!(!allows("site/pump", "dev/site/pump/config"));
    assert!(!allows("a+b", "dev/x"));
    let topic_filter_coverage =
        acl.topic_filter_coverage(&client("site/pump", None), filter("dev/site/pump/+"));
    assert_eq!(topic_filter_coverage, Coverage::Mixed);
    let request = AccessRequest::new(Action::Publish, TopicName::new("dev/x").expect("a name"));
    let explained = acl.explain(&client("a+b", None), &request).to_string();
    assert!(
        explained.starts_with("acl:1: this pattern does not apply"),
        "{explained}"
    );
}

#[test]
fn placeholders_are_literal_in_topic_lines() {
    let acl = acl("topic read a/%c/b%u\n");
    assert!(acl.allows(&client("x", None), Action::Receive, "a/%c/b%u"));
    assert!(!acl.allows(&client("x", None), Action::Receive, "a/x/b%u"));
}

#[test]
fn errors_name_file_line_and_solution() {
    for (text, expected) in [
        (
            "topic a\n\n# c\ntopic reed b\n",
            "acl:4: \"reed\" is not an access type; put read, write,",
        ),
        (
            "topic read a/#/b",
            "acl:1: \"a/#/b\" is not a topic filter: # must be the entire last level",
        ),
        (
            "topic a+",
            "acl:1: \"a+\" is not a topic filter: + must be an entire level",
        ),
        (
            "user\n",
            "acl:1: the user name is missing; put rules for anonymous",
        ),
        (
            "allow a",
            "acl:1: \"allow\" is unknown; a line must begin with",
        ),
        ("pattern deny", "acl:1: the topic is missing after `deny`"),
    ] {
        let error = error(text);
        assert!(error.starts_with(expected), "{text:?}: {error}");
    }
    assert!(acl("pattern a/100%/%x").allows(&client("c", None), Action::Publish, "a/100%/%x"));
}

/// Mosquitto's manual requires placeholders to be whole levels, but Mosquitto accepts them within a level, and existing
/// files use that.
#[test]
fn placeholders_may_have_adjacent_text() {
    let acl = acl("pattern x/in-%u%c%/z\npattern deny x/no-%u/#\npattern x/#\n");
    let allows = |principal: &Principal, topic| acl.allows(principal, Action::Publish, topic);
    let bob = client("%u", Some("bob"));
    assert!(allows(&bob, "x/in-bob%u%/z"));
    assert!(!allows(&bob, "x/no-bob/z") && allows(&bob, "x/no-eve/z"));
    let several_levels = client("c", Some("a/b"));
    assert!(!allows(&several_levels, "x/no-eve/z"), "denied any");

    let acl = self::acl("pattern in-%u/z\n");
    for (username, topic, expected) in [
        (Some("bob"), "in-bob/z", true),
        (Some("bob"), "in-eve/z", false),
        (Some("a/b"), "in-a/b/z", false),
        (None, "in-/z", false),
    ] {
        let principal = client("c", username);
        assert_eq!(
            acl.allows(&principal, Action::Publish, topic),
            expected,
            "{topic}"
        );
    }
}

#[test]
fn coverage_is_exact_or_mixed() {
    let acl = acl(PLANT);
    for (username, text, expected) in [
        (None, "news/#", Coverage::All),
        (None, "news/+/x", Coverage::All),
        (None, "#", Coverage::Mixed),
        (None, "+/today", Coverage::Mixed),
        (None, "a/#", Coverage::None),
        (None, "$dev/clients/cid", Coverage::All),
        (None, "$dev/#", Coverage::Mixed),
        (Some("bob"), "a/b/#", Coverage::All),
        (Some("bob"), "a/#", Coverage::Mixed),
        (Some("bob"), "a/+", Coverage::Mixed),
        (Some("bob"), "a/secret", Coverage::None),
        (Some("bob"), "a/secret/#", Coverage::Mixed),
        // Bob may publish to these topics, but not receive from them.
        (Some("bob"), "out box/+", Coverage::None),
        (Some("bob"), "p/bob/x/#", Coverage::All),
        (Some("bob"), "p/+/x", Coverage::Mixed),
        (Some("bob"), "p/carl/#", Coverage::None),
        (Some("eve"), "#", Coverage::None),
        (Some("eve"), "p/eve/#", Coverage::None),
        (Some("carl"), "a/carl/x", Coverage::None),
    ] {
        let principal = client("cid", username);
        assert_eq!(
            acl.topic_filter_coverage(&principal, filter(text)),
            expected,
            "{username:?} {text}"
        );
    }
}

#[test]
fn denying_pattern_keeps_user_grants() {
    let acl = acl("user bob\ntopic read a/x\npattern deny a/#\n");
    let bob = client("c", Some("bob"));
    assert_eq!(
        acl.topic_filter_coverage(&bob, filter("a/#")),
        Coverage::Mixed
    );
    assert!(acl.allows(&bob, Action::Receive, "a/x"));
    assert!(!acl.allows(&bob, Action::Receive, "a/y"));
}

#[test]
fn load_error_names_the_file() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let file = folder.path().join("acl");
    let missing = AclFile::load(&file).expect_err("no such file").to_string();
    assert!(missing.contains(&*file.to_string_lossy()), "{missing}");
    std::fs::write(&file, "topic read a\n").expect("the file is written");
    let acl = AclFile::load(&file).expect("a valid ACL file");
    assert!(acl.allows(&client("c", None), Action::Receive, "a"));
    assert!(!acl.allows(&client("c", None), Action::Publish, "a"));
}

#[test]
fn lines_for_all_clients_apply_whatever_their_names() {
    let file = acl(
        "all write /will\nall read news/#\npattern deny news/secret\nall up/%c\n\
                    all subscribe deny-exact #\nuser app\nsubscribe allow-exact #",
    );
    let everything = RequestedSubscription {
        filter: filter("#"),
        share: None,
        qos: dunlin_codec::Qos::AtMostOnce,
        properties: dunlin_codec::Properties::EMPTY,
    };
    for (client_id, user) in [("a", None), ("a", Some("ada")), ("sensor#2", Some("a+b"))] {
        let client = client(client_id, user);
        assert!(file.allows(&client, Action::Publish, "/will"));
        assert!(!file.allows(&client, Action::Receive, "/will"));
        assert!(!file.allows(&client, Action::Receive, "news/secret"));
        let coverage = file.topic_filter_coverage(&client, filter("news/sport/#"));
        assert_eq!(coverage, Coverage::All);
        assert_eq!(file.subscribe(&client, &everything), Decision::Deny);
    }
    assert!(!file.allows(&client("+", None), Action::Publish, "up/a"));
    let app = client("a", Some("app"));
    assert_eq!(file.subscribe(&app, &everything), Decision::Allow);
}
