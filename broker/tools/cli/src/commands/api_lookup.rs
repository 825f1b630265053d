//! Finds the broker that a command is meant for, and the admin tokens to try.

use std::cell::LazyCell;
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::path::PathBuf;

use dunlin_config::{
    AdminConfig, Config, ConfigRequest, ConfigSource, Diagnostic, INSTALLED_CONFIG, InvalidConfig,
    StoreKind,
};
use dunlin_os::{directory, private};
use dunlin_process::local_token;

use crate::arguments::{ApiOptions, CONFIG_VARIABLE};
use crate::commands::api_endpoint::ApiEndpoint;
use crate::commands::api_liveness::find_responsive_local_admin_address;
use crate::commands::credentials::Credentials;
use crate::error::{Context, Result, format_err};

/// Rules for finding a broker without `--admin`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum BrokerLookup {
    OneNode,
    AnyNode,
    /// Ignores an invalid configuration file, and may fall back to another node on this machine.
    DespiteInvalidFile,
}

/// Returns the broker that `options` select, or else the local one.
///
/// # Errors
/// The configuration is invalid or disables the HTTP API.
pub fn find_broker(
    options: &ApiOptions,
    lookup: BrokerLookup,
) -> Result<(ApiEndpoint, Credentials)> {
    let token = options.admin_token.clone();
    let token = token.or_else(|| std::env::var("DUNLIN__ADMIN__TOKEN").ok());
    // A token from a file may have outer white space, which the broker ignores too.
    let token = token.map(|token| token.trim().to_owned());
    // Treats an empty environment variable like a missing one.
    let token = token.filter(|token| !token.is_empty());
    let cafile = options.admin_cafile.as_deref();
    if let Some(address) = &options.admin {
        let endpoint = ApiEndpoint::parse(address, cafile)?;
        // Unresolvable host names are ignored here, and cause an error when the request is sent.
        let name = endpoint.address.clone();
        let resolve = move || {
            name.to_socket_addrs()
                .map(Vec::from_iter)
                .unwrap_or_default()
        };
        let targets = LazyCell::new(resolve);
        let found = move || local_token::find(&targets, None);
        let credentials = Credentials::new(token, found);
        return Ok((endpoint, credentials));
    }
    let named = || std::env::var_os(CONFIG_VARIABLE).map(PathBuf::from);
    let source = options
        .config
        .clone()
        .or_else(named)
        .or_else(installed_config);
    let is_default = source.is_none() && std::env::var_os("DUNLIN__ADMIN__ADDRESS").is_none();
    let mut request = ConfigRequest {
        source: source.map_or(ConfigSource::Defaults, ConfigSource::Toml),
        variables: std::env::vars_os().collect(),
        ..ConfigRequest::default()
    };
    let mut loaded = load_admin_settings(&request);
    if lookup == BrokerLookup::DespiteInvalidFile
        && let ConfigSource::Toml(file) = &request.source
        && std::fs::File::open(file).is_ok()
        && let Err(invalid) = &loaded
    {
        eprintln!(
            "{invalid}\nIgnoring this file, and using admin.address from the environment or its default"
        );
        request.source = ConfigSource::Defaults;
        loaded = load_admin_settings(&request);
    }
    let config = loaded.map_err(|invalid| {
        format_err!(
            "{invalid}\nTo connect to a broker anyway, use sudo, or set its admin.address with \
             --admin"
        )
    })?;
    let address = config.admin.address.context(
        "the HTTP API is disabled (admin.address = \"off\"); select another broker with \
         --admin",
    )?;
    let mut address = reachable_address(address);
    if is_default && lookup != BrokerLookup::OneNode {
        address = find_responsive_local_admin_address(address);
    }
    let data_dir = (config.store == StoreKind::Disk).then(|| config.data_dir.clone());
    let configured = configured_token(&config.admin);
    let found = move || {
        let mut found = local_token::find(&[address], data_dir.as_deref());
        // The configured token is tried last, because a token created by the broker may have
        // more permissions.
        found.tokens.extend(configured.clone());
        found
    };
    let endpoint = ApiEndpoint::local(address, &config.admin, cafile)?;
    Ok((endpoint, Credentials::new(token, found)))
}

/// Returns the configuration file of the installed service, if it exists.
pub fn installed_config() -> Option<PathBuf> {
    let path = PathBuf::from(INSTALLED_CONFIG);
    // On Windows, any user could have created the directory.
    let is_trusted = || cfg!(unix) || private::check(directory::parent(&path)).is_ok();
    (path.exists() && is_trusted()).then_some(path)
}

/// Returns the first level of the path of a key.
fn section_of(key: &str) -> &str {
    key.split(['.', '[']).next().unwrap_or_default()
}

/// Loads a configuration to find its broker and admin token. Errors in unrelated keys are only printed, because a running
/// broker keeps its previous configuration.
fn load_admin_settings(request: &ConfigRequest) -> Result<Config, InvalidConfig> {
    let (config, errors) = dunlin_config::load_leniently(request);
    let is_known = |section: &str| {
        let rows = dunlin_config::reference::rows();
        rows.iter().any(|row| section_of(&row.key) == section)
    };
    let is_unrelated = |error: &Diagnostic| {
        // Errors without a key concern the whole file, and an unknown section could be a misspelt `admin`. Both may
        // affect the admin settings.
        let section = section_of(&error.key);
        !["", "admin", "data_dir", "store"].contains(&section) && is_known(section)
    };
    if !errors.iter().all(is_unrelated) {
        return Err(InvalidConfig(errors));
    }
    errors.iter().for_each(|error| eprintln!("{error}"));
    Ok(config)
}

/// Returns the configured admin token with the most permissions.
fn configured_token(admin: &AdminConfig) -> Option<String> {
    let tokens = admin.all_tokens();
    // `max_by_key` returns the last maximum. Reversing the list prefers `admin.token`.
    let usable = tokens.iter().rev().filter(|token| token.tenant.is_none());
    let best = usable
        .filter_map(|token| Some((token, token.secret()?)))
        .max_by_key(|(token, _)| (token.role, token.expires_at.is_none()));
    best.map(|(_, secret)| secret.reveal().to_owned())
}

/// Returns the address for connections to a local listener: the loopback address if it listens on
/// all addresses.
fn reachable_address(address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        (Ipv4Addr::LOCALHOST, address.port()).into()
    } else {
        address
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_read_from_configurations_with_inaccessible_files() {
        let file = tempfile::NamedTempFile::new().expect("write file");
        let text = "admin.address = \"127.0.0.1:7\"\naccess.password_file = \"not/here\"\n";
        std::fs::write(file.path(), text).expect("write file");
        let options = ApiOptions {
            admin: None,
            admin_cafile: None,
            admin_token: None,
            config: Some(file.path().into()),
            json: false,
        };
        let (endpoint, _) = find_broker(&options, BrokerLookup::AnyNode).expect("valid address");
        assert_eq!(endpoint.address, "127.0.0.1:7");
    }

    #[test]
    fn unspecified_addresses_are_reached_on_loopback() {
        for (listener, expected) in [
            ("0.0.0.0:1", "127.0.0.1:1"),
            ("[::]:1", "127.0.0.1:1"),
            ("10.0.0.1:1", "10.0.0.1:1"),
        ] {
            let address = reachable_address(listener.parse().expect("valid address"));
            assert_eq!(address.to_string(), expected);
        }
    }
}
