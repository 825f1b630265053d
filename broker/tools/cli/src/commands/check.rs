//! `dunlin check`: validates a configuration without starting the broker.

mod awaited;
mod nodes;
mod queues;
mod report;

use std::fs::File;
use std::io::ErrorKind;
use std::path::Path;

use dunlin_auth::AccessPolicy;
use dunlin_config::{ConfigRequest, ConfigSource, machine};
use dunlin_managed::catalog;
use dunlin_preflight::check_referenced_files;
use dunlin_process::logging::log_warnings_to_stderr;
use dunlin_process::node_identity::is_clustered;

use crate::arguments::ServeOptions;
use crate::commands::api_lookup::installed_config;
use crate::commands::output::{print, print_and_continue};
use crate::commands::owner::become_owner;
use crate::error::{Context, Result, bail};

pub use report::{Findings, describe_limits, report};

/// Runs `dunlin check`. Without options, it checks the configuration of the installed service, if
/// there is one.
///
/// # Errors
/// The reason why the broker would not start, or why the running nodes must not restart.
pub fn check(options: ServeOptions) -> Result<()> {
    log_warnings_to_stderr();
    check_configuration(options)?;
    nodes::check()
}

fn check_configuration(options: ServeOptions) -> Result<()> {
    let mut request = options.into_request(std::env::vars_os());
    if let Some(path) = installed_config().filter(|_| has_no_options(&request)) {
        request.source = ConfigSource::Toml(path.clone());
        print_and_continue(&format!(
            "Checking {}, which the installed service uses.\n",
            path.display()
        ))?;
        run_like_service(&path, &request)?;
    } else {
        print_and_continue(&heading(&request.source))?;
    }
    if let Some(directory) = awaited::first_empty_directory()? {
        dunlin_config::load_without_file_checks(&request)?;
        return print(&format!(
            "warning: {} is still empty, so files, plugins and bridges were not checked\n\
             The values of the configuration are valid.\n",
            directory.display()
        ));
    }
    let mut loaded = dunlin_config::load(&request)?;
    // A node's copy of the managed settings may be outdated, and doesn't prevent its start.
    if !is_clustered(&loaded.config) {
        loaded = catalog::file::with_stored_settings(&loaded).context("managed settings")?;
    }
    let (plugins, rules) = check_referenced_files(&loaded.config)?;
    let managed = catalog::file::check(&loaded.config)?;
    let rules: Vec<_> = rules.iter().map(|it| it.with_managed(&managed)).collect();
    let findings = Findings {
        plugins: plugins.describe(),
        schemas: plugins.schemas(),
        anonymous: rules.iter().map(AccessPolicy::anonymous).collect(),
        has_managed_users: managed.has_users(),
    };
    print(&report(&loaded, &findings, &machine::detect()))
}

/// Whether the command line contains no options that select or change the configuration.
fn has_no_options(request: &ConfigRequest) -> bool {
    request.source == ConfigSource::Defaults
        && request.key_options.is_empty()
        && request.ports.is_empty()
}

fn heading(source: &ConfigSource) -> String {
    match source.path() {
        None => "No configuration file was given. Checking only defaults and environment \
             variables.\n"
            .into(),
        Some(path) => format!("Checking {}.\n", path.display()),
    }
}

/// Makes the process access files like the installed service: relative to the directory of its
/// configuration file, and with the permissions of its user.
fn run_like_service(file: &Path, request: &ConfigRequest) -> Result<()> {
    if let Err(error) = File::open(file)
        && error.kind() == ErrorKind::PermissionDenied
    {
        let file = file.display();
        bail!("{file}: permission denied; run the command with sudo");
    }
    let directory = file.parent().unwrap_or(Path::new("/"));
    std::env::set_current_dir(directory).context(directory.display())?;
    // Errors in the configuration are ignored here, because `check` reports them afterwards.
    match dunlin_config::load_without_file_checks(request) {
        Ok(loaded) => become_owner(&loaded.config.data_dir),
        Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_select_the_configuration() {
        assert!(has_no_options(&ConfigRequest::default()));
        let request = |change: fn(&mut ConfigRequest)| {
            let mut request = ConfigRequest::default();
            change(&mut request);
            request
        };
        for request in [
            request(|request| request.source = ConfigSource::Toml("a.toml".into())),
            request(|request| request.ports = vec![1884]),
            request(|request| request.key_options = vec![("--data-dir", "data_dir", "x".into())]),
        ] {
            assert!(!has_no_options(&request), "{request:?}");
        }
        let output = heading(&ConfigSource::Defaults);
        assert!(output.contains("only defaults"), "{output}");
        let output = heading(&ConfigSource::Toml("a.toml".into()));
        assert_eq!(output, "Checking a.toml.\n");
    }
}
