//! Users and rules.

use dunlin_testkit::managed::{expect_refusal, rule};
use serde_json::{Value, json};

use super::{ACME, ACME2, OPERATOR, expect_only, start};
use crate::user_import::{is_accepted, user_file};

const HASH: &str = "$6$MpbEIEOufzknae+h$Kl3J5VgtJ/LPX3AJn+T5/+pABtLuhPYueQ/IfhMbTQqQn+nNUQsb7vSq5W+5FdVm3lsvoD28cGUEq66BofYiwQ==";
const IMPORT: &str = "POST access/users/import";

fn user(name: &str) -> Value {
    json!({ "name": name, "password_hash": HASH })
}

#[test]
fn a_tenant_manages_only_its_users() {
    let broker = start(
        ", users = ['legacy']",
        Some("user ada@acme\ntopic private\n"),
    );
    // The first user would lock out the anonymous clients.
    ACME.expect(&broker, 403, "POST users", &user("ada@acme"));
    ACME.expect(
        &broker,
        403,
        IMPORT,
        &json!({ "users": [user("ada@acme")] }),
    );
    OPERATOR.expect(&broker, 200, "POST users", &user("private"));
    ACME2.expect(
        &broker,
        200,
        IMPORT,
        &json!({ "users": [user("ada@acme2"), user("lent@acme")] }),
    );
    expect_only(
        &ACME.expect(&broker, 200, "POST users", &user("ada@acme")),
        "Rules for this name",
    );
    ACME.expect(&broker, 200, "POST users", &user("legacy"));

    for name in [
        "private",
        "none",
        "ada@acme2",
        "ada@acme@acme2",
        "lent@acme",
    ] {
        ACME.expect(&broker, 403, "POST users", &user(name));
        ACME.expect(&broker, 403, "POST acl", &rule(name, "read", "t"));
        for method in ["POST", "GET", "DELETE"] {
            ACME.expect(
                &broker,
                403,
                &format!("{method} users/{name}"),
                &json!({ "password": "x" }),
            );
        }
        ACME.expect(&broker, 403, &format!("PATCH users/{name}"), &json!({}));
        let names = json!({ "names": ["ada@acme", name] });
        ACME.expect(&broker, 403, "POST access/users/delete", &names);
        for request in [IMPORT, "POST access/users/check"] {
            ACME.expect(&broker, 403, request, &json!({ "users": [user(name)] }));
        }
    }
    assert_eq!(ACME.get(&broker, "users")["total"], 2);
    assert_eq!(ACME.get(&broker, "access")["users"], 2);
    assert_eq!(ACME.get(&broker, "acl")["total"], 0);
    let exported = ACME.expect(&broker, 200, "POST access/users/export", &Value::Null);
    let exported = exported["users"].as_array().expect("a list").iter();
    let exported = exported.map(|user| json!([user["name"], user["password_hash"]]));
    assert_eq!(
        Vec::from_iter(exported),
        [json!(["ada@acme", HASH]), json!(["legacy", HASH])]
    );
    for name in ["private", "ada@acme2", "ada@acme"] {
        expect_refusal(&broker, name);
    }
    expect_only(&ACME.get(&broker, "drops"), "ada@acme");
    expect_only(
        &ACME.expect(&broker, 200, "DELETE users/ada@acme", &Value::Null),
        "still has rules",
    );
}

#[test]
fn a_tenant_gets_neither_expensive_hashes_nor_all_users() {
    let broker = start("", None);
    let slow = json!({ "name": "slow@acme", "password_hash": HASH.replace("$6$", "$7$2000000$") });
    OPERATOR.expect(&broker, 200, "POST users", &slow);
    ACME.expect(&broker, 400, "POST users", &slow);
    ACME.expect(&broker, 400, IMPORT, &json!({ "users": [slow] }));
    let sample = json!({ "users": [user("new@acme")] });
    for (total, is_refused) in [(199_999, false), (200_000, true)] {
        let request = format!("POST access/users/check?total={total}");
        let plan = ACME.expect(&broker, 200, &request, &sample);
        assert_eq!(plan["obstacle"].is_string(), is_refused, "{plan}");
    }
    ACME2.expect(&broker, 200, "POST users", &user("ada@acme2"));
}

#[test]
fn the_rules_of_a_tenant_affect_only_its_users() {
    let broker = start("", None);
    let own = rule("ada@acme", "readwrite", "hall/#");
    let for_all = json!({ "clients": "all", "access": "deny", "topic": "private/%c" });
    ACME.expect(&broker, 403, "POST acl?confirm=true", &own);
    OPERATOR.expect(&broker, 200, "POST acl?confirm=true", &for_all);
    OPERATOR.expect(
        &broker,
        200,
        "POST acl",
        &rule("ada@acme", "deny", "$queue/private"),
    );
    ACME2.expect(&broker, 200, "POST acl", &rule("ada@acme2", "read", "t"));
    ACME.expect(&broker, 200, "POST acl", &own);
    ACME.expect(
        &broker,
        200,
        "POST acl",
        &rule("ada@acme", "read", "$queue/acme.jobs"),
    );
    ACME.expect(&broker, 403, "POST acl", &for_all);
    for topic in ["#", "+/pump", "$tenant/#", "$queue/#", "$stream/acme2.log"] {
        expect_only(
            &ACME.expect(&broker, 403, "POST acl", &rule("ada@acme", "read", topic)),
            "acme",
        );
    }
    expect_only(&ACME.get(&broker, "acl"), "hall/#");
    for id in 1..=3 {
        let request = format!("DELETE acl/{id}");
        ACME.expect(&broker, 404, &request, &Value::Null);
        OPERATOR.expect(&broker, 200, &request, &Value::Null);
    }
    ACME.expect(&broker, 200, "DELETE acl/4", &Value::Null);
    ACME.expect(&broker, 403, "DELETE acl/5?confirm=true", &Value::Null);
}

#[test]
fn a_tenant_cannot_allow_what_the_acl_file_denies_to_all() {
    let broker = start("", Some("pattern deny-write firmware/#\n"));
    ACME.expect(&broker, 403, "POST acl", &rule("ada@acme", "write", "#"));
    ACME.expect(&broker, 200, "POST acl", &rule("ada@acme", "read", "#"));
}

#[test]
fn a_tenant_imports_a_file_with_chosen_passwords() {
    let broker = start("", None);
    OPERATOR.expect(&broker, 200, "POST users", &user("ada@acme2"));
    let read = |text: &str| ACME.expect(&broker, 200, "POST access/users/read", &user_file(text));
    let slow = HASH.replace("$6$", "$7$210000$");
    let refused = read(&format!(
        "name,hash,tenant\nada,{HASH},acme2\nada,{HASH},none\nbob,{slow},acme\n"
    ));
    let errors = refused["errors"].as_array().expect("a list");
    let expected = [
        "lines 2-3, column 1 (name): the user is outside your tenant",
        "lines 2-3, column 3 (tenant): the broker has no such tenant",
        "line 4, column 2 (password_hash): is too expensive",
    ];
    assert_eq!(errors.len(), expected.len(), "{refused}");
    for (error, start) in errors.iter().zip(expected) {
        assert!(
            error.as_str().is_some_and(|text| text.starts_with(start)),
            "{error}"
        );
    }

    let mut users = read("name,password\nada@acme,chosen\n")["users"].take();
    let chosen = json!({ "passwords": ["chosen"] });
    users[0]["password_hash"] =
        ACME.expect(&broker, 200, "POST access/users/hash", &chosen)["hashes"][0].take();
    ACME.expect(&broker, 200, IMPORT, &json!({ "users": users }));
    assert!(is_accepted(&broker, "ada@acme", "chosen"));
}
