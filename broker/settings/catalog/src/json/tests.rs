//! Compares each kind of record, in the file and in the metadata log, with the bytes of the release that introduced it.

use super::*;

const HEAD_TEXT: &str = r#"{"origin":"1f","requires_logins":true,"last_rule":2}"#;
const RULE_TEXT: &str = r#"{"clients":"user","user":"ada","access":"read","topic":"a/#"}"#;

fn file(format: u32, generations: &str, more: &str) -> String {
    format!(
        r#"{{"format":{format},"document":{{"version":3,"head":{HEAD_TEXT},"users":{{"ada":"HASH"}}{generations},"rules":{{"2":{RULE_TEXT}}}{more}}}}}"#
    )
}

/// Checks that `text` is the file of a catalog with one user, one rule and `more` entries.
fn expect(text: &str, more: &[(&str, &str)]) {
    let base = [
        ("head", HEAD_TEXT),
        ("rule/2", RULE_TEXT),
        ("user/ada", "HASH"),
    ];
    let catalog = read(&mut text.as_bytes()).expect("a valid file");
    let expected = BTreeMap::from_iter(base.iter().chain(more).copied());
    assert_eq!(BTreeMap::from_iter(catalog.entries.iter()), expected);
    assert_eq!(catalog.version, 3);

    let mut written = Vec::new();
    write(&catalog, &mut written).expect("there is room");
    written.retain(|byte| !byte.is_ascii_whitespace());
    assert_eq!(String::from_utf8_lossy(&written), text);
}

#[test]
fn users_and_rules_have_the_bytes_of_cluster_version_3() {
    expect(&file(1, "", ""), &[]);
}

#[test]
fn generations_queues_and_streams_have_the_bytes_of_cluster_version_4() {
    expect(
        &file(1, r#","generations":{"ada":3}"#, ""),
        &[("generation/ada", "3")],
    );
    let queue = r#"{"key":"topic","topics":["a/#"]}"#;
    let stream = r#"{"topics":["b"]}"#;
    let feeds = format!(r#","feeds":{{"queue/jobs":{queue},"stream/log":{stream}}}"#);
    expect(
        &file(1, "", &feeds),
        &[("queue/jobs", queue), ("stream/log", stream)],
    );
}

#[test]
fn tenants_deletions_and_sign_ins_have_the_bytes_of_cluster_version_5() {
    let tenants = r#","tenants":{"names":["acme"],"users":{"ada":"acme"}}"#;
    expect(
        &file(1, "", tenants),
        &[("tenant/acme", "{}"), ("tenant-user/ada", "acme")],
    );
    let deleted = r#","deleted_feeds":{"queue/jobs":3}"#;
    expect(&file(1, "", deleted), &[("deleted/queue/jobs", "3")]);
    let sign_in = r#"{"name":"ada","subject":"s","claims":"c","at":1,"expires_at":5001}"#;
    let sign_ins = format!(r#","sign_ins":{{"d":{sign_in}}}"#);
    expect(&file(1, "", &sign_ins), &[("sign-in/d", sign_in)]);
}

#[test]
fn profiles_have_the_bytes_of_cluster_version_7() {
    let dates = r#","profiles":{"profile/ada":"1,2,"}"#;
    expect(&file(1, dates, ""), &[("profile/ada", "1,2,")]);

    let all = r#","profiles":{"old-password/ada":"9\t9,OLD","profile/ada":",2,5\tsite=7","unused-password/ada":"1"}"#;
    let entries = [
        ("old-password/ada", "9\t9,OLD"),
        ("profile/ada", ",2,5\tsite=7"),
        ("unused-password/ada", "1"),
    ];
    let text = file(4, all, "");
    expect(&text, &entries);

    let mut written = Vec::new();
    write_stored(&read(&mut text.as_bytes()).unwrap(), true, &mut written).unwrap();
    assert!(String::from_utf8_lossy(&written).contains(r#""format": 5"#));
    let stored = read_stored(&mut &written[..], Selection::WithoutUsers).unwrap();
    assert!(stored.has_log);
    assert_eq!(stored.catalog.profile("ada").expires_at, None);
}

#[test]
fn settings_have_the_bytes_of_cluster_version_5() {
    let revision =
        r#"{"version":1,"at":2,"by":"ci","changes":["x"],"settings":{"limits":{"connections":5}}}"#;
    let settings = format!(r#","settings":[{revision}]"#);
    expect(
        &file(2, "", &settings),
        &[("settings/0000000000000001/0000", revision)],
    );
}

#[test]
fn bans_have_the_bytes_of_cluster_version_5() {
    let key = "ban/6359f444b365cd1bf8b006ea6dd6fda74865cc9ccb8ac897348596ecbb8ad6c6/0000";
    let ban = r#"{"version":7,"reason":"floods","by":"ada","tenant":"acme","since_at":5,"until_at":9,"left_ms":3}"#;
    let removals = r#"{"latest":{"1976130153":6},"earlier":0}"#;
    let bans = format!(r#","bans":{{"active":{{"client/pump":{ban}}},"removals":{removals}}}"#);
    let entry = format!(r#"["client/pump",{ban}]"#);
    expect(
        &file(2, "", &bans),
        &[(key, &entry), ("ban-removals", removals)],
    );

    let mut catalog = Catalog::default();
    catalog.remove_ban(&dunlin_connection::BanTarget::User("eve".into()), 6);
    assert_eq!(catalog.entries.get("ban-removals"), Some(removals));
}

#[test]
fn changes_of_objects_have_the_bytes_of_cluster_version_6() {
    let feeds = r#"{"queue/q":{"before":null,"after":{"topics":["b"]}}}"#;
    let objects = format!(r#"{{"feeds":{feeds},"added_rules":[{RULE_TEXT}],"removed_rules":[]}}"#);
    let revision = format!(
        r#"{{"version":1,"at":5,"by":null,"changes":[],"settings":{{}},"objects":{objects}}}"#
    );
    let text = file(2, "", &format!(r#","settings":[{revision}]"#));
    expect(
        &text,
        &[("settings/0000000000000001/0000", revision.as_str())],
    );
}

#[test]
fn bridge_ids_have_the_bytes_of_cluster_version_7() {
    let ids = r#","bridge_ids":{"cloud":"cloud.pi"}"#;
    expect(&file(1, "", ids), &[("bridge-id/cloud", r#""cloud.pi""#)]);
}

#[test]
fn entries_that_cannot_be_parsed_are_kept() {
    let other = r#","other":{"later/x":"1","rule/9":"{"}"#;
    expect(&file(1, "", other), &[("later/x", "1"), ("rule/9", "{")]);
}

#[test]
fn users_and_rules_that_were_added_by_hand_count_as_a_change_of_access() {
    let text = file(1, "", "").replace(r#""last_rule":2"#, r#""last_rule":2,"access_version":0"#);
    let catalog = read(&mut text.as_bytes()).expect("a valid file");
    assert_eq!(catalog.access_version(), 3);
}

#[test]
fn a_byte_order_mark_is_ignored() {
    let text = format!("\u{feff}{}", file(1, "", ""));
    let catalog = read_stored(&mut text.as_bytes(), Selection::WithoutUsers)
        .expect("a valid file")
        .catalog;
    assert_eq!((catalog.user_count(), catalog.rule_count()), (0, 1));
}

#[test]
fn invalid_and_newer_files_are_refused() {
    for (text, expected) in [
        ("", "line 1 is invalid"),
        (r#"{"format":1,"document":"HASH"}"#, "line 1 is invalid"),
        (&file(1, "", "").replace("HASH", ""), "line 1 is invalid"),
        (
            r#"{"format":6,"document":[]}"#,
            "format 6 needs a newer version of Dunlin",
        ),
    ] {
        let error = read(&mut text.as_bytes()).expect_err("an invalid file");
        assert_eq!(error.to_string(), expected);
    }
}
