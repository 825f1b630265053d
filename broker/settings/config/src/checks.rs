//! Checks that involve several keys or the file system: contradicting values and missing files.

pub mod admin;
mod feeds;
mod listeners;
mod mounts;
mod plugins;
mod process;
mod rate_limits;
mod tenants;

use crate::broker::Config;
use crate::remote_systems::foreign_placeholders;
use crate::schema::checker::Checker;

/// Checks a configuration whose individual values are valid. Errors and warnings are reported to
/// `checker`.
pub fn check(config: &Config, checker: &mut Checker<'_>) {
    process::check(config, checker);
    mounts::check(config, checker);
    admin::check(&config.admin, checker);
    let access = &config.access;
    checker.check_file("access.password_file", access.password_file.as_deref());
    checker.check_file("access.acl_file", access.acl_file.as_deref());
    listeners::check(config, checker);
    feeds::check(config, checker);
    tenants::check(config, checker);
    rate_limits::check(config, checker);
    plugins::check(config, checker);
    config.remote_systems.check(checker);
    config.outbound_proxy.check(checker);
    // Only plugins that a remote system names in its `map` key have templates in their settings.
    for (index, plugin) in config.plugins.iter().enumerate() {
        let mut systems = config.remote_systems.iter();
        if systems.any(|(_, system)| system.map() == Some(&plugin.name)) {
            let key = format!("plugins[{index}].config");
            foreign_placeholders::check_table(&plugin.config, &key, checker);
        }
    }
    if let Err(problem) = config.opentelemetry.traces_url() {
        checker.report_error("opentelemetry.endpoint", &problem.to_string());
    }
}

#[cfg(test)]
mod tests {
    use crate::load::from_toml;
    use crate::{Config, referenced_files};

    const PROXY: &str = "[outbound_proxy]\naddress = 'http://proxy.test:3128'\n";

    #[test]
    fn errors_of_the_outbound_proxy_name_the_key_but_no_password() {
        for (keys, key) in [
            (
                "outbound_proxy.address = 'http://ada:hunter2@proxy.test:1'".to_owned(),
                "address",
            ),
            (format!("{PROXY}password = 'hunter2'"), "password"),
            (format!("{PROXY}username = 'ada:hunter2'"), "username"),
            (
                format!("{PROXY}username = 'ada'\npassword.text = 'hunter2'"),
                "password",
            ),
            (format!("{PROXY}no_proxy = ['db.test:5432']"), "no_proxy[0]"),
        ] {
            let error = from_toml(&keys).map(drop).expect_err(&keys).to_string();
            assert!(error.contains(&format!("outbound_proxy.{key}")), "{error}");
            assert!(!error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn the_password_of_the_outbound_proxy_is_text_or_a_reference() {
        let load = |password: &str| {
            let text = format!("{PROXY}username = 'ada'\npassword = {password}");
            from_toml(&text).expect("valid configuration").config
        };
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("password");
        std::fs::write(&file, "hunter2\n").unwrap();
        let written = load("'hunter2'");
        let referenced = load(&format!("{{ from_file = {file:?} }}"));
        assert_eq!(
            written.outbound_proxy.resolve().unwrap(),
            referenced.outbound_proxy.resolve().unwrap()
        );
        assert_eq!(referenced_files(&referenced), [file]);

        let changes = Config::diff(&Config::default(), &written);
        assert!(changes.restart.is_empty());
        assert!(!format!("{changes:?} {written:?}").contains("hunter2"));

        let missing = load("{ from_env = 'MISSING_PROXY_PASSWORD' }");
        let error = missing.outbound_proxy.resolve().unwrap_err().to_string();
        assert!(
            error.starts_with("outbound_proxy.password: environment variable"),
            "{error}"
        );
    }
}
