//! Properties that hold for any login answer. Checked by the fuzz target, and by a test with the seed corpus.

use std::time::Duration;

use dunlin_emqx_logins::Emqx;
use dunlin_sdk::{Grant, Permission, Request};
use serde_json::{Value, json};

/// Translates a JSON object. Checks that an `acl` always limits a client that is no superuser, that a list of denials
/// allows nothing, and that denials only occur among ordered rules, where they cover one direction.
pub fn fields(input: &[u8]) {
    let Ok(Value::Object(fields)) = serde_json::from_slice(input) else {
        return;
    };
    for no_match in ["deny", "allow"] {
        let settings = json!({ "no_match": no_match });
        let emqx: Emqx = serde_json::from_value(settings).expect("valid settings");
        assert_ne!(
            emqx.expires_in(&fields, Duration::from_secs(1)),
            Ok(Some(0))
        );
        let mut grant = Grant::to("u");
        if emqx.apply(&fields, &Request::new("c"), &mut grant).is_err() {
            continue;
        }
        let Some(rules) = grant.rules else {
            assert!(!fields.contains_key("acl") || fields.contains_key("is_superuser"));
            continue;
        };
        if rules.iter().any(|rule| rule.permission == Permission::Deny) {
            assert_eq!(rules[0].filter, "$ordered/write");
        }
        if let Value::Array(entries) = &fields["acl"]
            && no_match == "deny"
            && entries.iter().all(|entry| entry["permission"] == "deny")
        {
            assert_eq!(rules, []);
        }
    }
}
