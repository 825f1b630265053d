//! `dunlin check`: validates a configuration without starting the broker.

mod awaited;
mod nodes;
mod queues;
mod report;

use std::fs::File;
use std::io::ErrorKind;
use std::path::Path;

use dunlin_auth::AccessPolicy;
use dunlin_config::schema::text_file::read_text;
use dunlin_config::{ConfigRequest, ConfigSource, LoadedConfig, machine};
use dunlin_managed::catalog;
use dunlin_preflight::check_referenced_files;
use dunlin_process::logging::log_warnings_to_stderr;

use crate::arguments::ServeOptions;
use crate::commands::api_lookup::installed_config;
use crate::commands::output::{print, print_and_continue};
use crate::commands::owner::become_owner;
use crate::error::{Context, Result, bail, format_err};

pub use report::{Findings, describe_limits, report};

/// An upload is named after its digest, so a conversion in place would damage it.
const UPLOAD_ADVICE: &str = "If this is an uploaded file, don't edit it. Upload a corrected copy with \
    `dunlin config set KEY=upload:NEW`; `dunlin config get` shows the key with its digest.";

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
    let local = dunlin_config::load(&request)?;
    let loaded = catalog::file::with_stored_settings(&local).context("managed settings")?;
    let findings = read_files(&loaded).map_err(|error| {
        if loaded.managed.uploads().is_empty() {
            return error;
        }
        format_err!("{error}\n{UPLOAD_ADVICE}")
    })?;
    print(&report(&loaded, &findings, &machine::detect()))
}

/// Reads the files that a configuration refers to, and the managed users and rules.
fn read_files(loaded: &LoadedConfig) -> Result<Findings> {
    let (plugins, rules) = check_referenced_files(&loaded.config)?;
    // If these are managed, nothing else reads them before somebody signs in.
    let oidc = loaded.config.admin.oidc.as_ref();
    for file in oidc.iter().flat_map(|oidc| &oidc.authorities) {
        read_text(file).context(file.display())?;
    }
    let managed = catalog::file::check(&loaded.config)?;
    let rules: Vec<_> = rules.iter().map(|it| it.with_managed(&managed)).collect();
    Ok(Findings {
        plugins: plugins.describe(),
        schemas: plugins.schemas(),
        anonymous: rules.iter().map(AccessPolicy::anonymous).collect(),
        has_managed_users: managed.has_users(),
    })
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
