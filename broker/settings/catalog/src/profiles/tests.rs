//! Tests of the edits that change profiles and rotate passwords.

use std::time::Duration;

use super::*;
use crate::edit::{Edit, EditError, RuleRemoval};

fn attributes(pairs: &[(&str, Option<&str>)]) -> ProfileChange {
    let pairs = pairs.iter();
    let owned = pairs.map(|&(name, value)| (name.to_owned(), value.map(String::from)));
    ProfileChange {
        attributes: owned.collect(),
        ..ProfileChange::default()
    }
}

/// Returns a catalog with the user `ada`, created at the date 1 with the hash `A`.
fn with_ada() -> Catalog {
    let create = Edit::CreateUser {
        name: "ada".into(),
        hash: "A".into(),
        profile: attributes(&[("site", Some("a=7")), ("model", Some(""))]),
        now_ms: 1,
    };
    create.apply(&Catalog::default()).unwrap()
}

fn change(base: &Catalog, profile: ProfileChange) -> Result<Catalog, EditError> {
    let edit = Edit::ChangeUser {
        name: "ada".into(),
        profile,
        ends_overlap: false,
        now_ms: 2,
    };
    edit.apply(base)
}

fn rotate(base: &Catalog, hash: &str, keep_ms: u64, now_ms: u64) -> Catalog {
    let edit = Edit::SetPassword {
        name: "ada".into(),
        hash: hash.into(),
        keep_old: Some(Duration::from_millis(keep_ms)),
        now_ms,
    };
    edit.apply(base).unwrap()
}

fn import(base: &Catalog, hash: &str, site: &str, may_replace: bool) -> Result<Catalog, EditError> {
    let edit = Edit::ImportUsers {
        users: [("ada".into(), Some(hash.into()))].into(),
        profiles: [("ada".into(), attributes(&[("site", Some(site))]))].into(),
        may_replace,
        keep_old: Some(Duration::from_millis(100)),
        superusers: Default::default(),
        now_ms: 5,
    };
    edit.apply(base)
}

fn old(catalog: &Catalog) -> Option<&str> {
    catalog.entries.get("old-password/ada")
}

#[test]
fn edits_write_the_bytes_of_cluster_version_7() {
    let expiring = ProfileChange {
        expiry: Expiry::At(900),
        ..ProfileChange::default()
    };
    let catalog = rotate(&change(&with_ada(), expiring).unwrap(), "B", 100, 3);
    let entries = catalog.entries.iter();
    let expected = [
        ("generation/ada", "1"),
        ("old-password/ada", "103\t103,A"),
        ("profile/ada", "1,3,900\tmodel=\tsite=a=7"),
        ("unused-password/ada", "1"),
        ("user/ada", "B"),
    ];
    assert_eq!(
        Vec::from_iter(entries.filter(|row| row.0 != "head")),
        expected
    );
    assert_eq!(catalog.profile("ada").attributes.get("site"), Some("a=7"));
}

#[test]
fn a_change_keeps_the_attributes_that_it_does_not_name() {
    let patch = attributes(&[("model", None), ("zone", Some("1"))]);
    let merged = change(&with_ada(), patch).unwrap();
    assert_eq!(merged.profile("ada").encode(), "1,2,\tsite=a=7\tzone=1");
}

#[test]
fn attributes_are_bounded_together_with_the_stored_ones() {
    let long = "x".repeat(MAX_ATTRIBUTE_VALUE_BYTES + 1);
    for (name, value) in [
        ("", "x"),
        ("$tenant", "x"),
        ("a=b", "x"),
        ("a b", "x"),
        (long.as_str(), "x"),
        ("a", "x\ty=z"),
        ("a", long.as_str()),
    ] {
        assert!(attributes(&[(name, Some(value))]).check().is_err());
    }
    let many = |count: usize, value: &str| ProfileChange {
        attributes: (0..count)
            .map(|number| (number.to_string(), Some(value.into())))
            .collect(),
        ..ProfileChange::default()
    };
    assert_eq!(many(4, &long[1..]).check(), Err(AttributeError::TooLarge));
    assert_eq!(many(MAX_ATTRIBUTES, "x").check(), Ok(()));
    let changed = change(&with_ada(), many(MAX_ATTRIBUTES, "x"));
    assert!(matches!(changed, Err(EditError::Invalid(_))));
}

#[test]
fn a_further_rotation_keeps_the_passwords_that_work() {
    let first = rotate(&with_ada(), "B", 100, 10);
    let second = rotate(&first, "C", 100, 20);
    assert_eq!(old(&second), Some("120\t120,A\t120,B"));
    assert_eq!(old(&rotate(&first, "B", 100, 20)), Some("120\t120,A"));
    assert_eq!(old(&rotate(&first, "A", 100, 20)), Some("120\t120,B"));
    // An ended password never returns.
    assert_eq!(old(&rotate(&first, "C", 100, 110)), Some("210\t210,B"));

    let third = rotate(&second, "D", 100, 30);
    assert_eq!(old(&third), Some("130\t130,A\t130,C\t120,B"));
    let fourth = rotate(&third, "E", 100, 40);
    assert_eq!(old(&fourth), Some("140\t140,A\t140,D\t130,C"));

    let mut used = first.clone();
    used.entries.set("unused-password/ada", "");
    assert_eq!(old(&rotate(&used, "C", 100, 20)), Some("120\t120,B\t110,A"));
    assert_eq!(old(&rotate(&used, "C", 5, 20)), Some("25\t25,B\t25,A"));

    let abrupt = rotate(&first, "C", 0, 20);
    assert!(old(&abrupt).is_none() && !abrupt.uses_old_password("ada"));
}

#[test]
fn only_a_lost_password_ends_logins() {
    let ends = |next: &Catalog, base: &Catalog| next.logins_ended_since(base, 20).count() == 1;
    let expiry = |date| ProfileChange {
        expiry: Expiry::At(date),
        ..ProfileChange::default()
    };
    let base = with_ada();
    let first = rotate(&base, "B", 100, 10);
    assert!(!ends(&first, &base));
    assert!(!ends(&change(&base, expiry(21)).unwrap(), &base));
    assert!(ends(&change(&base, expiry(20)).unwrap(), &base));
    assert!(ends(&rotate(&base, "B", 0, 10), &base));
    assert!(!ends(&rotate(&first, "C", 100, 10), &first));
    let full = rotate(&rotate(&first, "C", 100, 10), "D", 100, 10);
    assert!(ends(&rotate(&full, "E", 100, 10), &full));

    let end = Edit::ChangeUser {
        name: "ada".into(),
        profile: ProfileChange::default(),
        ends_overlap: true,
        now_ms: 20,
    };
    let ended = end.apply(&first).unwrap();
    assert!(ends(&ended, &first) && ended.uses_old_password("ada"));
    assert_eq!(old(&ended), Some("20\t0,A"));
    assert_eq!(old(&rotate(&ended, "C", 100, 10)), Some("110\t110,B"));
}

#[test]
fn a_repeated_import_changes_nothing() {
    let base = with_ada();
    let is_refused =
        |result: Result<Catalog, EditError>| matches!(result, Err(EditError::Conflict(_)));
    assert!(is_refused(import(&base, "B", "a=7", false)));
    assert!(is_refused(import(&base, "A", "8", false)));

    let rotated = import(&base, "B", "8", true).unwrap();
    assert_eq!(old(&rotated), Some("105\t105,A"));
    let repeated = import(&rotated, "B", "8", false).unwrap();
    assert_eq!(repeated.entries, rotated.entries);
    let moved = import(&rotated, "B", "9", true).unwrap();
    assert_eq!(old(&moved), Some("105\t105,A"));
    assert_eq!(moved.profile("ada").attributes.get("site"), Some("9"));
}

#[test]
fn an_import_without_a_password_changes_only_the_profile_of_an_existing_user() {
    let edit = |may_replace| Edit::ImportUsers {
        users: [("ada".into(), None)].into(),
        profiles: [("ada".into(), attributes(&[("site", Some("9"))]))].into(),
        may_replace,
        keep_old: None,
        superusers: Default::default(),
        now_ms: 5,
    };
    let base = rotate(&with_ada(), "B", 100, 3);
    let moved = edit(true).apply(&base).unwrap();
    assert_eq!(moved.password_hash("ada"), Some("B"));
    assert_eq!(old(&moved), old(&base));
    assert_eq!(moved.profile("ada").attributes.get("site"), Some("9"));
    let kept = edit(false).apply(&base);
    assert!(matches!(kept, Err(EditError::Conflict(_))));
    let new = edit(true).apply(&Catalog::default());
    assert!(matches!(new, Err(EditError::Invalid(_))));
}

#[test]
fn a_user_inherits_nothing_from_a_deleted_one() {
    let mut catalog = rotate(&with_ada(), "B", 100, 10);
    let delete = Edit::DeleteUsers {
        names: ["ada".into(), "nobody".into()].into(),
        rules: RuleRemoval {
            users: BTreeSet::new(),
            tenant: None,
            needs_a_rule: false,
        },
    };
    let deleted = delete.apply(&catalog).unwrap();
    assert!(deleted.entries.iter().all(|(key, _)| key == "head"));

    // An operator has deleted the user from the file.
    catalog.entries.set("user/ada", "");
    let created = import(&catalog, "C", "8", false).unwrap();
    assert!(old(&created).is_none() && !created.uses_old_password("ada"));
    assert_eq!(created.profile("ada").encode(), "5,5,\tsite=8");
}

#[test]
fn a_scan_finds_the_same_as_single_lookups() {
    let mut catalog = rotate(&with_ada(), "B", 100, 10);
    catalog.entries.extend([
        ("profile/aaa", ",,\tleft=behind"),
        ("user/abe", "H"),
        ("user/bob", "H"),
        ("user/eve", "H"),
        ("profile/eve", "malformed"),
    ]);
    for (first, count) in [("", 4), ("ada", 3), ("b", 2), ("z", 0)] {
        assert_eq!(catalog.scan_users(first).count(), count);
        for user in catalog.scan_users(first) {
            assert_eq!(user.profile(), catalog.profile(user.name));
            assert_eq!(user.attributes(), user.profile().attributes);
            assert_eq!(user.uses_old_password, user.name == "ada");
        }
    }
    assert!(catalog.profile("eve").is_expired(0));
}
