//! Checks that involve several keys or the file system: contradicting values and missing files.

pub mod admin;
mod feeds;
mod listeners;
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
    // Only plugins that a remote system names in its `map` key have templates in their settings.
    for (index, plugin) in config.plugins.iter().enumerate() {
        let mut systems = config.remote_systems.iter();
        if systems.any(|(_, system)| system.map() == Some(&plugin.name)) {
            let key = format!("plugins[{index}].config");
            foreign_placeholders::check_table(&plugin.config, &key, checker);
        }
    }
    if let Err(problem) = config.opentelemetry.traces_url() {
        checker.report_error("opentelemetry.endpoint", problem);
    }
}
