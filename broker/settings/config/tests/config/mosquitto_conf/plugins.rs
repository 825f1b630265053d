//! Plugins that come with Mosquitto 2.1.

use super::*;

const GLOBAL_ACL: &str = "global_plugin /usr/lib/mosquitto_acl_file.so\nplugin_opt_acl_file a\n";

#[test]
fn the_sqlite_plugin_and_its_options_advise_persistence() {
    for text in [
        "plugin /usr/lib/mosquitto_persist_sqlite.so\nplugin_opt_db_file x",
        "global_plugin mosquitto_persist_sqlite.dll\nplugin_opt_cache_size 1",
        "plugin_load store /usr/lib/mosquitto_persist_sqlite.so\nplugin_opt_sync off",
        "plugin_opt_flush_period 5\nplugin_opt_page_size 4096",
    ] {
        let errors = load_errors(text);
        assert_eq!(errors.matches("`persistence true`").count(), 2, "{errors}");
        assert!(errors.contains("mosquitto.md#versions"), "{errors}");
    }
}

#[test]
fn options_of_other_plugins_do_not_advise_persistence() {
    let errors =
        load_errors("plugin mosquitto_persist_sqlite.so\nplugin x.so\nplugin_opt_db_file x");
    assert_eq!(errors.matches("`persistence true`").count(), 1, "{errors}");
}

#[test]
fn the_sparkplug_plugin_names_its_replacement() {
    assert_eq!(
        load_errors("plugin /usr/lib/mosquitto_sparkplug_aware.so"),
        "m.conf:1: plugin: Mosquitto's Sparkplug plugin is not supported; remove it and use the \
         plugin sparkplug, see guides/sparkplug.md in the manual"
    );
}

#[test]
fn global_file_plugins_apply_to_all_listeners() {
    let config = load_valid(&format!(
        "listener 1\n{GLOBAL_ACL}listener 2\n\
         global_plugin /usr/lib/mosquitto_password_file.so\nplugin_opt_password_file p"
    ))
    .config;
    assert_eq!(config.listeners.len(), 2);
    for listener in &config.listeners {
        let access = config.access.for_listener(&listener.access);
        assert_eq!(access.password_file, Some("p".into()));
        assert_eq!(access.acl_file, Some("a".into()));
    }
}

#[test]
fn a_global_plugin_is_refused_if_its_file_would_not_apply_everywhere() {
    let named =
        "plugin_load own mosquitto_acl_file.so\nplugin_opt_acl_file b\nlistener 1\nplugin_use own";
    let cases = [
        (
            format!("per_listener_settings true\nlistener 1\n{GLOBAL_ACL}listener 2"),
            "give each listener one acl_file",
        ),
        (
            format!("{GLOBAL_ACL}per_listener_settings true"),
            "must come before plugin_opt_acl_file",
        ),
        (format!("{GLOBAL_ACL}acl_file b"), "another acl_file"),
        (format!("{GLOBAL_ACL}{named}"), "another acl_file"),
        ("global_plugin mosquitto_acl_file.so".into(), "has no file"),
        (
            "global_plugin mosquitto_acl_file.so\nplugin_opt_password_file p".into(),
            "has no file",
        ),
    ];
    for (text, advice) in cases {
        let errors = load_errors(&text);
        assert!(errors.contains(advice), "{text}\n{errors}");
    }
}

#[test]
fn a_listener_cannot_have_a_plugin_and_a_second_file_of_its_kind() {
    let plugin = "plugin mosquitto_acl_file.so\nplugin_opt_acl_file a\n";
    let named = "plugin_load own mosquitto_acl_file.so\nplugin_opt_acl_file a\n";
    let per_listener = "per_listener_settings true\nlistener 1\n";
    for text in [
        format!("{plugin}acl_file b"),
        format!("acl_file b\n{plugin}"),
        format!("acl_file b\n{named}listener 1\nplugin_use own"),
        format!("{per_listener}{plugin}acl_file b"),
        format!("per_listener_settings true\nacl_file b\nport 1883\n{plugin}"),
    ] {
        let errors = load_errors(&text);
        assert!(errors.contains("another acl_file"), "{text}\n{errors}");
    }
    load_valid(&format!("{plugin}acl_file a"));
    load_valid(&format!("{per_listener}{plugin}listener 2\nacl_file b"));
}
