use dunlin_auth::{
    AccessRequest, AclFile, Action, Authorizer, Decision, Principal, RequestedSubscription,
};
use dunlin_codec::{Properties, Qos};
use dunlin_topic::{Subscription, TopicName};
use serde_json::{Value, json};

use super::*;

/// Imported rights of the user ada with the client ID pump.
struct Imported {
    acl: AclFile,
    notes: Vec<String>,
}

/// Returns a role of Mosquitto 2.1 with rules such as `+subscribePattern a/#`, highest priority first.
fn role(rules: &[&str]) -> Value {
    let acls = rules.iter().zip((0..100).rev()).map(|(rule, priority)| {
        let (acltype, topic) = rule[1..].split_once(' ').unwrap();
        let allow = rule.starts_with('+');
        json!({ "acltype": acltype, "topic": topic, "allow": allow, "priority": priority })
    });
    json!({ "allowwildcardsubs": true, "acls": acls.collect::<Vec<_>>() })
}

/// Imports a user with these roles, and with the default access of `mosquitto_ctrl dynsec init`.
fn import(mut roles: Vec<Value>) -> Imported {
    let mut names = Vec::new();
    for (number, role) in roles.iter_mut().enumerate() {
        role["rolename"] = number.to_string().into();
        names.push(json!({ "rolename": number.to_string() }));
    }
    let document = json!({
        "defaultACLAccess": { "publishClientReceive": true, "unsubscribe": true },
        "clients": [{ "username": "ada", "roles": names }],
        "roles": roles,
    });
    let files = translate(&document.to_string()).unwrap();
    let notes = files.notes.into_keys();
    Imported {
        acl: AclFile::parse(Path::new("acl"), &files.acl).unwrap(),
        notes: notes.filter(|it| !it.contains("no password")).collect(),
    }
}

impl Imported {
    /// Checks decisions such as `+read a/b` and `-subscribe a/#`, and that there are no notes.
    #[track_caller]
    fn assert_exactly(&self, decisions: &[&str]) {
        assert_eq!(self.notes, [""; 0]);
        let ada = Principal::new("pump", Some("ada".into()));
        for expected in decisions {
            let (verb, text) = expected[1..].split_once(' ').unwrap();
            let authorize = |action| {
                let request = AccessRequest::new(action, TopicName::new(text).unwrap());
                self.acl.authorize(&ada, &request).decision
            };
            let decision = match verb {
                "read" => authorize(Action::Receive),
                "write" => authorize(Action::Publish),
                _ => {
                    let Subscription { share, filter } = Subscription::new(text).unwrap();
                    let request = RequestedSubscription {
                        filter,
                        share,
                        qos: Qos::AtMostOnce,
                        properties: Properties::EMPTY,
                    };
                    self.acl.subscribe(&ada, &request)
                }
            };
            let is_allowed = decision == Decision::Allow;
            assert_eq!(is_allowed, expected.starts_with('+'), "{expected}");
        }
    }
}

#[test]
fn shared_subscriptions_keep_their_group() {
    let worker = role(&[
        "+subscribePattern $share/ingest/plant/#",
        "+publishClientReceive plant/#",
    ]);
    import(vec![worker]).assert_exactly(&[
        "+subscribe $share/ingest/plant/+",
        "+read plant/1",
        "-read other",
        "-subscribe plant/#",
        "-subscribe $share/billing/plant/#",
    ]);
    import(vec![role(&["+subscribePattern #"])]).assert_exactly(&[
        "+subscribe plant/#",
        "-subscribe $share/ingest/plant/#",
        "-read $SYS/broker/uptime",
    ]);
}

#[test]
fn wildcards_stay_denied_unless_an_earlier_role_allows_them() {
    let mut exact = role(&["+subscribePattern #"]);
    exact["allowwildcardsubs"] = false.into();
    import(vec![role(&["+subscribeLiteral news/+"]), exact]).assert_exactly(&[
        "+subscribe news/+",
        "+subscribe a/b",
        "+read a/b",
        "-subscribe #",
        "-subscribe a/+",
        "-subscribe news/#",
    ]);
}

#[test]
fn placeholders_apply_to_one_user() {
    let device = role(&[
        "-publishClientSend devices/%c/config",
        "+publishClientSend devices/%c/#",
        "+subscribePattern devices/%c/#",
        "+subscribePattern users/%u",
    ]);
    import(vec![device]).assert_exactly(&[
        "+write devices/pump/up",
        "-write devices/pump/config",
        "+read devices/pump/config",
        "-write devices/valve/up",
        "-read devices/valve/config",
        "+read users/ada",
    ]);
}

#[test]
fn a_denial_applies_to_its_direction_only() {
    let both = role(&[
        "-publishClientSend setpoint",
        "+publishClientSend #",
        "-publishClientReceive inbox",
        "-subscribeLiteral #",
        "+subscribePattern #",
        "+subscribePattern $aws/things/+",
    ]);
    import(vec![both]).assert_exactly(&[
        "+read setpoint",
        "-write setpoint",
        "-read inbox",
        "+write inbox",
        "-subscribe #",
        "+subscribe a/#",
        "+read $aws/things/1",
    ]);
}

#[test]
fn rules_without_an_equivalent_get_a_note() {
    for (rule, part) in [
        ("+publishClientSend dev-%c", "only as whole levels"),
        ("+subscribeLiteral a/%u", "doesn't replace"),
        (
            "-publishClientSend a/#/b",
            "that denies \"a/#/b\" was skipped",
        ),
        ("+publish a", "\"publish\" is unknown"),
        ("-unsubscribePattern #", "may now unsubscribe"),
    ] {
        let notes = import(vec![role(&[rule, "+subscribePattern a"])]).notes;
        assert!(notes.len() == 1 && notes[0].contains(part), "{notes:?}");
    }
}
