use std::path::Path;

use serde_json::json;

use super::*;
use crate::load::from_toml;
use crate::{LoadedConfig, PluginSchemas};

const SECRETS: &str = r#"
admin.tokens = [{ name = "ci", token = "hidden-0123456789" }]
bridges = [{ name = "a.b", addresses = ["h"], remote_username = "u", remote_password = "hidden-1" }]
webhooks = [{ name = "w", url = "https://h/hidden-2", topics = ["t"], headers.Key = "hidden-3" }]
connectors = [{ name = "c", path = "builtin:kafka", config.password = "hidden-4" }]
[[plugins]]
name = "p"
path = "builtin:rules"
config = { above = 30.5, keys = ["hidden-5", "hidden-6"] }
key_sets = [{ name = "old", secret = "hidden-7" }, { name = "new", secret = "hidden-8" }]
"#;

fn settings(text: &str) -> ManagedSettings {
    parse_toml(Path::new("test"), text)
        .and_then(TryInto::try_into)
        .expect("valid settings")
}

fn key(text: &str) -> SettingKey {
    text.parse().expect("a key")
}

fn set(base: &ManagedSettings, name: &str, text: &str) -> Result<ManagedSettings, String> {
    let value = parse_value(&key(name), text);
    value
        .and_then(|value| base.edited([(key(name), Some(value))]))
        .map_err(|error| error.to_string())
}

fn merge(file: &str, managed: &str) -> Result<LoadedConfig, String> {
    let local = from_toml(file).expect("a valid file");
    local
        .with_managed(&settings(managed), Path::new("/uploads"))
        .map_err(|error| error.to_string())
}

#[test]
fn values_from_the_command_line_get_the_type_of_their_key() {
    for (name, text, expected) in [
        ("tenants.7.max_connections", "5", json!(5)),
        ("tenants.7.users", "a, b", json!(["a", "b"])),
        ("tenants.7", "{}", json!({ "name": "7" })),
        (
            "admin.tokens.ci.token",
            "1234567890123456",
            json!("1234567890123456"),
        ),
        (
            "webhooks.\"a.b\".body_template",
            "{{ payload }}",
            json!("{{ payload }}"),
        ),
        ("plugins.p.config.password", "12#34", json!("12#34")),
        ("plugins.p.config.password", "\"12\"", json!("12")),
        (
            "plugins.p.config.rules.0",
            r#"{"above": 1.5}"#,
            json!({ "above": 1.5 }),
        ),
    ] {
        let changed = set(&ManagedSettings::default(), name, text).expect(name);
        assert_eq!(changed.get(&key(name)), Some(&expected));
    }
}

#[test]
fn only_reloadable_objects_can_be_managed() {
    for (name, expected) in [
        ("limits.sessions", "needs a restart"),
        ("managed.hosts", "cannot be managed"),
        ("admin.token", "cannot be managed"),
        ("admin.token", "queues, streams and acl"),
        ("queues.q.key", "dunlin queues"),
        ("tenants.a", "must be a table"),
        ("rate_limits.3.user", "from 0 to 0"),
    ] {
        let error = set(&ManagedSettings::default(), name, "1").expect_err(name);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn the_file_owns_its_objects() {
    let file = "limits.topic_levels = 128\n[[tenants]]\nname = 'a'";
    let managed = "limits = { topic_levels = 5, topic_length = 9 }\ntenants = [{ name = 'a', users = ['x'] }, { name = 'b' }]";
    let merged = merge(file, managed).expect("valid");
    let expected = from_toml("limits.topic_length = 9\ntenants = [{ name = 'a' }, { name = 'b' }]")
        .expect("valid");
    assert_eq!(merged.config, expected.config);
    assert_eq!(merged.warnings.len(), 2);
    let error = merged
        .check_ownership(&ManagedSettings::default(), &merged.managed)
        .expect_err("read-only");
    assert!(error.text.contains("dunlin.toml:1"), "{error}");
    assert_eq!(
        merged.check_ownership(&merged.managed, &merged.managed),
        Ok(())
    );
    let error = merge(file, "tenants = [{ name = 'b', user = 1 }]").expect_err("a typo");
    assert!(error.starts_with("tenants.b.user: unknown key"), "{error}");
    assert!(merge(file, "limits = { 0 = 1, a = 2 }").is_err());
    assert!(
        merge("managed.enabled = false", managed)
            .expect("valid")
            .config
            .tenants
            .is_empty()
    );
}

#[test]
fn files_variables_and_hosts_need_the_permission_of_the_node() {
    let file = "managed = { directories = ['/secrets', ''], variables = ['KEY'], hosts = ['*.example.org', '::1'] }";
    let digest = "ab".repeat(32);
    let plugin = |keys: &str| {
        merge(
            file,
            &format!("[[plugins]]\nname = 'p'\npath = 'sha256:{digest}'\n{keys}"),
        )
    };
    for allowed in [
        "config.a.from_file = '/secrets/a'",
        "config.a.from_env = 'KEY'",
        "grants.http = ['private:a.example.org']",
        "grants.http = ['private:https://A.example.org:1']",
        "grants.tcp = ['[::1]:5', '*.db.example.org:*']",
    ] {
        assert_eq!(
            plugin(allowed).expect(allowed).config.plugins[0].path,
            Path::new("/uploads").join(&digest)
        );
    }
    for refused in [
        "cases = '/secrets/../other'",
        "cases = '/secrets2/a'",
        "cases = 'sha256:../a'",
        "cases = 'builtin:/../a'",
        "tls.authorities = ['/other']",
        "config.from_file = '/other'",
        "config.a = [{ b.from_env = 'HOME' }]",
        &format!("key_sets = [{{ name = 'k', secret_file = 'sha256:{digest}' }}]"),
        "key_sets = [{ name = 'k', url = 'https://other.test/a.example.org' }]",
        "grants.http = ['https://a.example.org@other.test']",
        "grants.tcp = ['badexample.org:1']",
        "grants.tcp = ['*:1']",
        "grants.tcp = ['x://a.example.org/.other.test:1']",
    ] {
        let error = plugin(refused).expect_err(refused);
        assert!(error.contains("the node's `managed."), "{error}");
    }
}

#[test]
fn secrets_are_hidden_and_survive_a_round_trip() {
    let stored = settings(SECRETS);
    let schemas = PluginSchemas::from([(
        "p".into(),
        json!({ "properties": { "above": { "writeOnly": false } } }),
    )]);
    let text = format_toml(stored.masked(&schemas).values());
    let changes = format!(
        "{:?}",
        stored.changes_to(&ManagedSettings::default(), [&schemas; 2])
    );
    for shown in [&text, &changes] {
        assert!(
            !shown.contains("hidden") && shown.contains("30.5"),
            "{shown}"
        );
    }
    assert_eq!(settings(&text).unmasked(&stored), Ok(stored));
    let unknown = settings("tenants = [{ name = 'a', later_key = 'hidden' }]").masked(&schemas);
    assert!(!format_toml(unknown.values()).contains("hidden"));
}

#[test]
fn the_differences_name_the_entry_that_was_removed_or_added() {
    let all = settings(
        "plugins = [{ name = 'p', config.rules = [{ to = 'a' }, { to = 'b' }, { to = 'c' }, { to = 'd' }] }]",
    );
    let fewer = all.edited([(key("plugins.p.config.rules.1"), None)]);
    let fewer = fewer.expect("an entry");
    let schemas = PluginSchemas::from([("p".into(), json!({ "writeOnly": false }))]);
    for (old, new, values) in [
        (&all, &fewer, "\"b\" -> not set"),
        (&fewer, &all, "not set -> \"b\""),
    ] {
        let changes = old.changes_to(new, [&schemas; 2]);
        let texts = Vec::from_iter(changes.iter().map(ToString::to_string));
        assert_eq!(texts, [format!("plugins.p.config.rules.1.to: {values}")]);
    }
}

#[test]
fn integers_are_stored_exactly_or_refused() {
    let parse = |number: &str| parse_toml(Path::new("test"), &format!("a = [{number}]"));
    assert_eq!(
        parse("18446744073709551615"),
        Ok(json!({ "a": [u64::MAX] }))
    );
    for number in ["89014103211118510720", "-9223372036854775809"] {
        let error = parse(number).expect_err(number);
        assert!(error.text.contains("put it in quotes"), "{error}");
    }
}

#[test]
fn a_mask_never_gets_the_secret_of_another_entry() {
    let stored = settings(SECRETS);
    let shown = stored.masked(&PluginSchemas::new());
    let without = |name| {
        shown
            .edited([(key(name), None)])
            .expect(name)
            .unmasked(&stored)
    };
    let next = without("plugins.p.key_sets.old").expect("entries have names");
    assert_eq!(
        next.get(&key("plugins.p.key_sets.new.secret")),
        Some(&json!("hidden-8"))
    );
    assert!(without("plugins.p.config.keys.0").is_err());
    let moved = set(&shown, "webhooks.w.url", "https://other/(secret)").expect("a text");
    assert!(moved.unmasked(&stored).is_err());

    let users = |list: &str| {
        settings(&format!(
            "plugins = [{{ name = 'p', config.users = [{list}] }}]"
        ))
    };
    let stored = users("{ user = 'a', key = '1' }, { user = 'b', key = '2' }");
    let shifted = users("{ user = 'b', key = '(secret)' }, { user = 'c', key = '3' }");
    assert_eq!(
        shifted.unmasked(&stored),
        Ok(users(
            "{ user = 'b', key = '2' }, { user = 'c', key = '3' }"
        ))
    );
}

#[test]
fn a_new_host_gets_only_secrets_that_are_set_again() {
    let referenced = "[[plugins]]\nname = 'r'\npath = 'builtin:auth-http'\ngrants.http = ['https://h']\n\
                      key_sets = [{ name = 'k', secret = 'hidden' }]\nconfig.key = { from_env = 'KEY' }";
    let stored = settings(&format!("{SECRETS}{referenced}"));
    let check = |changes: &[(&str, &str)]| {
        let apply = |base: ManagedSettings| {
            let change = |base, (name, text): &(&str, &str)| set(&base, name, text).expect(name);
            changes.iter().fold(base, change)
        };
        let kept = apply(stored.without_secrets(&PluginSchemas::new()));
        let checked = apply(stored.clone()).check_new_hosts(&stored, || kept);
        checked.map_err(|error| error.to_string())
    };
    for (host, secret) in [
        (
            ("webhooks.w.url", "https://other/"),
            "webhooks.w.headers.Key",
        ),
        (
            ("bridges.\"a.b\".addresses", "h, other:1883"),
            "bridges.\"a.b\".remote_password",
        ),
        (
            ("plugins.r.grants.http", "https://other"),
            "plugins.r.config.key.from_env",
        ),
    ] {
        let error = check(&[host]).expect_err(secret);
        assert!(
            error.contains("host other") && error.ends_with(secret),
            "{error}"
        );
        assert_eq!(check(&[host, (secret, "again")]), Ok(()));
    }
    assert_eq!(check(&[("webhooks.w.url", "https://H:8443/new")]), Ok(()));
    assert!(check(&[("webhooks.w.url", "http://h/")]).is_err());
    assert!(check(&[("webhooks.w.url", "HTTP://h/")]).is_err());
    assert!(check(&[("connectors.c.grants.tcp", "first:9092")]).is_err());
}

#[test]
fn the_query_of_a_key_set_is_masked() {
    let stored = settings(
        "[[plugins]]\nname = 'p'\npath = 'builtin:auth-jwt'\nkey_sets = [{ name = 'k', url = 'https://h/keys?key=hidden' }]",
    );
    let text = format_toml(stored.masked(&PluginSchemas::new()).values());
    assert!(text.contains("https://h/keys?(secret)"), "{text}");
    let moved = settings(&text.replace("/keys?", "/other?")).unmasked(&stored);
    assert!(moved.is_err_and(|error| error.to_string().contains("key_sets.k.url")));
    assert_eq!(settings(&text).unmasked(&stored), Ok(stored));
}

#[test]
fn a_rollback_names_the_secrets_that_return() {
    let earlier = settings(SECRETS);
    let newer = set(&earlier, "plugins.p.key_sets.new.secret", "rotated").expect("a key");
    let removals = ["plugins.p.key_sets.old", "webhooks.w"].map(|name| (key(name), None));
    let newer = newer.edited(removals).expect("existing keys");
    assert_eq!(
        earlier.restored_secrets(&newer, &PluginSchemas::new()),
        [
            "plugins.p.key_sets.new.secret",
            "plugins.p.key_sets.old.secret"
        ]
    );
}

#[cfg(unix)]
#[test]
fn a_change_cannot_leave_the_directories_through_a_link() {
    let root = tempfile::tempdir().expect("a directory");
    let allowed = root.path().join("allowed");
    std::fs::create_dir_all(allowed.join("..data")).expect("a directory");
    std::os::unix::fs::symlink("..data", allowed.join("inside")).expect("a link");
    std::os::unix::fs::symlink(root.path(), allowed.join("outside")).expect("a link");
    let local = from_toml(&format!("managed.directories = ['/missing', {allowed:?}]"))
        .expect("a valid file");
    let with = |name| settings(&format!("backup.directory = {:?}", allowed.join(name)));
    let empty = ManagedSettings::default();
    assert!(local.check_links(&empty, &with("inside/new")).is_ok());
    assert!(local.check_links(&empty, &with("outside/new")).is_err());
    assert!(
        local
            .check_links(&with("outside"), &with("outside"))
            .is_ok()
    );
}

fn tenants(count: usize) -> serde_json::Value {
    (0..count)
        .map(|number| json!({ "name": format!("t{number}") }))
        .collect()
}

#[test]
fn too_many_tenants_are_refused_with_the_limit() {
    let full = ManagedSettings::try_from(json!({ "tenants": tenants(1024) })).expect("the limit");
    let errors = [
        set(&full, "tenants.more", "{}").map(drop),
        merge("[[tenants]]\nname = 'own'", &format_toml(full.values())).map(drop),
    ];
    let expected = "tenants: would have 1025 entries, but the limit is 1024; remove some";
    assert_eq!(errors, [Err(expected.to_owned()), Err(expected.to_owned())]);
}

#[test]
fn oversized_settings_are_refused_before_they_are_built() {
    for text in ["a.b.c = 1\n".repeat(30_000), "\n".repeat(600_000)] {
        let error = parse_toml(Path::new("test"), &text).expect_err("too large");
        assert!(error.text.contains("limited to 256 KiB"), "{error}");
    }
    // These edits never end.
    let long = json!("x".repeat(1000));
    for (prefix, value, expected) in [
        ("tenants.t", json!({}), "the limit is 1024"),
        ("plugins.p.config.k", long, "limited to 256 KiB"),
    ] {
        let edit = |number: u32| (key(&format!("{prefix}{number}")), Some(value.clone()));
        let error = ManagedSettings::default()
            .edited((0..).map(edit))
            .expect_err("too large");
        assert!(error.text.contains(expected), "{error}");
    }
}

/// With a search for each value, this takes minutes.
#[test]
fn long_lists_take_linear_time() {
    let numbers = "1,\n".repeat(20_000);
    let stored = settings(&format!(
        "[[plugins]]\nname = 'p'\nconfig.list = [{numbers}]"
    ));
    let shown = stored.masked(&PluginSchemas::new());
    assert_eq!(shown.unmasked(&stored).as_ref(), Ok(&stored));
}

#[test]
fn the_index_finds_what_a_search_finds() {
    let settings = settings(&format!("limits.connections = 5\n{SECRETS}"));
    let others = [
        "webhooks.other",
        "tenants.a",
        "webhooks.w.url",
        "admin.tokens",
    ]
    .map(key);
    for key in settings
        .objects()
        .into_iter()
        .map(|(key, _)| key)
        .chain(others)
    {
        assert_eq!(settings.index().get(&key), settings.get(&key), "{key}");
    }
}

#[test]
fn errors_name_fractions() {
    for (line, end) in [
        ("limits.memory = '1.5GiB'", "must be whole: write 1536 MiB"),
        ("backup.interval = '1.5h'", "must be whole: write 90m"),
        ("backup.interval = '.25 d'", "must be whole: write 6h"),
        ("limits.connections = 5.0", "must be whole: write 5"),
        ("limits.memory = '0.1 GiB'", "must be whole"),
        ("limits.memory = '1,500 MB'", "must be whole"),
        ("backup.interval = '1h1.5m'", "must be whole"),
        ("backup.interval = '1.5h1s'", "must be whole"),
        ("limits.memory = '1.5 pints'", "not \"1.5 pints\""),
    ] {
        let error = merge("", line).expect_err(line);
        assert!(error.ends_with(end), "{error}");
    }
}

#[test]
fn errors_name_invisible_characters() {
    let check = |settings: ManagedSettings| merge("", &format_toml(settings.values())).map(drop);
    let assign = |name, text| set(&ManagedSettings::default(), name, text).and_then(check);
    let file = parse_toml(Path::new("test"), "[limits]\nconnections =\u{A0}5");
    for outcome in [
        file.map(drop).map_err(|error| error.to_string()),
        assign("limits.connections", "5\u{A0}000"),
        assign("limits.connections\u{A0}", "5"),
        assign("\u{A0}limits.connections", "5"),
        assign("tenants.a.users", "[\u{A0}'ada']"),
    ] {
        let error = outcome.expect_err("invalid");
        assert!(error.contains("U+00A0 (no-break space)"), "{error}");
    }
}

#[test]
fn only_shadows_and_test_cases_can_do_without_their_uploads() {
    let digest = |byte: u8| crate::Sha256Digest([byte; 32]);
    let [active, cases, shadow] = [1, 2, 3].map(digest);
    let managed = format!(
        "[[plugins]]\nname = 'a'\npath = 'sha256:{active}'\ncases = 'sha256:{cases}'\n\
         [[plugins]]\nname = 'b'\npath = 'sha256:{shadow}'\ncases = 'sha256:{cases}'\nshadows = 'a'"
    );
    let mut merged = merge("", &managed).expect("valid settings");
    assert!(merged.skip_lost_upload(shadow));
    assert_eq!(merged.config.plugins.len(), 1);
    assert!(merged.config.plugins[0].cases.is_some());
    assert!(merged.skip_lost_upload(cases));
    assert!(merged.config.plugins[0].cases.is_none());
    assert_eq!(merged.managed.uploads().len(), 3);
    assert!(!merged.skip_lost_upload(active));
}
