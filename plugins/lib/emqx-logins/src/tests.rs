use serde_json::json;

use super::*;

fn apply(settings: Value, fields: &Value, mut grant: Grant) -> Result<Grant, String> {
    let emqx: Emqx = serde_json::from_value(settings).unwrap();
    emqx.apply(fields.as_object().unwrap(), &Request::new("c"), &mut grant)?;
    Ok(grant)
}

fn attributes(settings: Value, fields: &Value, grant: Grant) -> Vec<String> {
    let attributes = apply(settings, fields, grant).unwrap().attributes;
    let pairs = attributes.iter();
    pairs
        .map(|(name, value)| format!("{name}={value}"))
        .collect()
}

#[test]
fn only_true_values_make_a_superuser() {
    for (values, is_superuser) in [
        (json!([true, "true", 1, "1", 2]), true),
        (
            json!([false, "false", 0, "0", -1, "", "yes", null, []]),
            false,
        ),
    ] {
        for value in values.as_array().unwrap() {
            let fields = json!({"is_superuser": value, "acl": []});
            let grant = apply(json!({}), &fields, Grant::to("u")).unwrap();
            assert_eq!(grant.rules.is_none(), is_superuser, "{value}");
        }
    }
}

#[test]
fn the_broker_knows_the_attributes() {
    assert_eq!(RELATIVE_RULES, dunlin_auth::RELATIVE_RULES_ATTRIBUTE);
    assert_eq!(SUPERUSER, dunlin_auth::SUPERUSER_ATTRIBUTE);
}

#[test]
fn a_setting_frees_superusers_from_all_rules() {
    let limited = Grant::to("u").rule("read", "a");
    let free = Grant::to("u").attribute(SUPERUSER, "true");
    for (is_superuser, expected) in [(true, free), (false, limited.clone())] {
        let fields = json!({"is_superuser": is_superuser, "client_attrs": {SUPERUSER: "true"}});
        let grant = apply(
            json!({"superusers": "all_topics"}),
            &fields,
            limited.clone(),
        );
        assert_eq!(grant, Ok(expected));
    }
}

#[test]
fn existing_rules_stay_as_they_are() {
    let grant = Grant::to("u").rule("read", "a");
    for fields in [
        json!({"is_superuser": true}),
        json!({"acl": {"all": ["#"]}}),
    ] {
        assert_eq!(apply(json!({}), &fields, grant.clone()), Ok(grant.clone()));
    }
}

#[test]
fn the_fields_can_be_renamed_or_turned_off() {
    let fields = json!({"acl": 7, "mqtt": {"sub": ["a"]}});
    let grant = apply(json!({"acl_name": "mqtt"}), &fields, Grant::to("u"));
    let mut expected = Grant::to("u").rule("read", "a");
    expected.attributes = vec![(RELATIVE_RULES.into(), String::new())];
    assert_eq!(grant, Ok(expected));
    let grant = apply(json!({"enabled": false}), &fields, Grant::to("u"));
    assert_eq!(grant, Ok(Grant::to("u")));
}

#[test]
fn anonymous_clients_have_no_value_for_the_user_name() {
    let rule = |permission| json!({"acl": [{"permission": permission, "action": "all", "topic": "${username}"}]});
    let grant = apply(json!({}), &rule("allow"), Grant::anonymous());
    assert_eq!(grant.unwrap().rules, Some(vec![]));
    assert!(apply(json!({}), &rule("deny"), Grant::anonymous()).is_err());
}

#[test]
fn reserved_attributes_need_a_setting() {
    let fields = json!({
        "client_attrs": {"$recheck": "1", "tenant": "a", "tns": "b", "n": 1, "list": ["x"], "a b": "c"},
        "client_attrs.role": "admin",
    });
    let plain = attributes(json!({}), &fields, Grant::to("u"));
    assert_eq!(plain, ["n=1", "role=admin", "tns=b"]);
    let mut grant = Grant::to("u");
    grant.attributes.push(("role".into(), "guest".into()));
    let with_tenant = attributes(json!({"tenant_attribute": "tns"}), &fields, grant);
    assert_eq!(with_tenant, ["role=guest", "n=1", "tns=b", "tenant=b"]);
}

#[test]
fn an_unusable_tenant_is_an_error() {
    let settings = || json!({"tenant_attribute": "tns"});
    for value in [json!(null), json!([]), json!([null]), json!({"id": "a"})] {
        for fields in [
            json!({"client_attrs": {"tns": value}}),
            json!({"client_attrs.tns": value}),
        ] {
            assert!(
                apply(settings(), &fields, Grant::to("u")).is_err(),
                "{fields}"
            );
        }
    }
    let list = json!({"client_attrs": {"tns": ["a"]}});
    assert!(apply(settings(), &list, Grant::to("u")).is_err());
    let without = json!({"client_attrs": {"site": null}});
    assert_eq!(
        apply(settings(), &without, Grant::to("u")),
        Ok(Grant::to("u"))
    );
}

#[test]
fn fields_without_a_counterpart_are_errors() {
    let many = Map::from_iter((0..65).map(|number| (number.to_string(), json!("x"))));
    for (name, value) in [
        ("clientid_override", json!("other")),
        ("zone_override", json!("z")),
        ("client_attrs", json!("a=b")),
        ("client_attrs", many.into()),
    ] {
        let error = apply(json!({}), &json!({name: value}), Grant::to("u")).unwrap_err();
        assert!(error.contains(name), "{error}");
    }
    for id in ["c", ""] {
        let grant = apply(json!({}), &json!({"clientid_override": id}), Grant::to("u"));
        assert_eq!(grant, Ok(Grant::to("u")));
    }
}

#[test]
fn expire_at_is_a_future_time_in_seconds() {
    let expires_in = |value: Value| {
        let fields = Map::from_iter([("expire_at".to_owned(), value)]);
        Emqx::default().expires_in(&fields, Duration::from_millis(1_800_000_000_500))
    };
    assert_eq!(expires_in(json!(1_800_000_060)), Ok(Some(59)));
    assert_eq!(expires_in(json!("1800000060")), Ok(Some(59)));
    assert_eq!(expires_in(Value::Null), Ok(None));
    for value in [
        json!(1_800_000_000),
        json!(0),
        json!(-1),
        json!(1_800_000_060_000_u64),
        json!("tomorrow"),
    ] {
        assert!(expires_in(value.clone()).is_err(), "{value}");
    }
}
