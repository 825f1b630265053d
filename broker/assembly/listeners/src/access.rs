//! Access policies of listeners.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dunlin_auth::{
    AccessPolicy, AclFile, AllowAnonymous, CertificateUsername, HashingPool, PasswordAuthenticator,
    Tenancy,
};
use dunlin_config::{CertificateIdentity, Config, ListenerConfig};
use dunlin_plugin_loader::plugins::Plugins;

use crate::access_files::AccessFiles;
use crate::error::ListenerError;
use crate::sockets::{load_transport, socket_settings};

/// Checks all files of the listeners without opening a socket. Returns the access policy of each listener.
///
/// # Errors
/// A file is invalid or cannot be read. The error has one line for each problem.
pub fn check_listeners(
    config: &Config,
    plugins: &Plugins,
    files: &AccessFiles,
) -> Result<Vec<AccessPolicy>, ListenerError> {
    let logins = LoginState::default();
    let check = |listener: &ListenerConfig| {
        for settings in socket_settings(config, listener)? {
            load_transport(listener, &settings)?;
        }
        load_access_policy(config, listener, plugins, files, &logins, 0)
    };
    let (mut rules, mut errors) = (Vec::new(), Vec::new());
    for checked in config.listeners.iter().map(check) {
        match checked {
            Ok(access) => rules.push(access),
            Err(error) => errors.push(error.to_string()),
        }
    }
    // Remove repeated errors, because listeners usually share their password and ACL files.
    errors.dedup();
    if errors.is_empty() {
        Ok(rules)
    } else {
        Err(ListenerError::Several(errors))
    }
}

/// Whether clients of a listener with this policy can authenticate, or have to.
pub fn has_logins(rules: &AccessPolicy) -> bool {
    rules.supports_login() || rules.anonymous() == AllowAnonymous::No
}

/// State of password checks that is kept when the configuration is reloaded.
#[derive(Default)]
pub struct LoginState {
    /// Thread pool for slow password hashes.
    pub pool: Arc<HashingPool>,
    /// Password files that have contained a user since the broker started. If such a file is empty later, saving it may
    /// have failed on a full disk. So logins still count as configured, and `allow_anonymous = "auto"` refuses
    /// anonymous clients.
    files_with_users: RefCell<BTreeSet<PathBuf>>,
}

/// Builds the access policy of a listener from its password file, ACL file and plugins. `generation` is the number of
/// configurations applied since the start, including this one.
///
/// # Errors
/// A file cannot be read, or is invalid in the line that the error names.
pub fn load_access_policy(
    config: &Config,
    listener: &ListenerConfig,
    plugins: &Plugins,
    files: &AccessFiles,
    logins: &LoginState,
    generation: u32,
) -> Result<AccessPolicy, ListenerError> {
    let settings = config.access.for_listener(&listener.access);
    // The rule for anonymous clients is replaced below, because its default depends on whether clients can log in.
    let mut access = AccessPolicy::new(AllowAnonymous::No)
        .with_generation(generation)
        .with_tenancy(tenancy(config, listener));
    let part = match listener.access.use_identity_as_username {
        _ if listener.access.use_subject_as_username => Some(CertificateUsername::Subject),
        CertificateIdentity::None => None,
        CertificateIdentity::CommonName => Some(CertificateUsername::CommonName),
        CertificateIdentity::Dns => Some(CertificateUsername::Dns),
        CertificateIdentity::Email => Some(CertificateUsername::Email),
        CertificateIdentity::Uri => Some(CertificateUsername::Uri),
        CertificateIdentity::Spiffe => Some(CertificateUsername::Spiffe),
        CertificateIdentity::Ip => Some(CertificateUsername::Ip),
    };
    if let Some(part) = part {
        access = access.with_certificate_username(part);
    }
    let mut users_to_check = None;
    if let Some(file) = &settings.password_file {
        let users = files.passwords(file)?;
        let has_it = |other: &&ListenerConfig| {
            config.access.for_listener(&other.access).password_file == settings.password_file
        };
        // Log the problems of a password file once, even if several listeners share it.
        if config
            .listeners
            .iter()
            .find(has_it)
            .map(ListenerConfig::label)
            == Some(listener.label())
        {
            for problem in users.problems() {
                tracing::warn!("{problem}");
            }
            if users.looks_truncated_with_users_missing() {
                tracing::warn!(
                    file = %file.display(),
                    "the password file is empty or cut off, judging by how it ends, and lacks users that it had \
                     before; disconnecting these users, but keeping their sessions until a complete file is loaded"
                );
            }
            users_to_check = Some(users.clone());
        }
        let mut with_users = logins.files_with_users.borrow_mut();
        if users.users().next().is_some() {
            with_users.insert(file.clone());
        }
        let passwords = PasswordAuthenticator::new(users, logins.pool.clone())?;
        let passwords = passwords.with_had_users_before_reload(with_users.contains(file));
        access = access.with_password_file(file.clone(), passwords);
    }
    let mut acl_file = None;
    if let Some(file) = &settings.acl_file {
        let rules = files.rules(file)?;
        acl_file = Some(rules.clone());
        let names = users_to_check.iter().flat_map(|users| users.users());
        let lost = rules.users_with_names_invalid_in_patterns(names);
        if let Some(first) = lost.first() {
            tracing::warn!(
                file = %file.display(),
                user = first,
                users = lost.len(),
                "ACL patterns with %u do not apply to users whose names contain \"/\", \"+\" or \"#\"; write \
                 topic rules for these users"
            );
        }
        access = access.with_acl_file(rules);
    }
    // Managed users and rules extend the files of `[access]`. They must not give access to a listener with its own files.
    if settings.password_file == config.access.password_file {
        let is_automatic = settings.allow_anonymous == dunlin_config::AnonymousAccess::Auto;
        access = access.with_managed_users_enabled(is_automatic);
    }
    if settings.acl_file == config.access.acl_file {
        access = access.accepting_managed_rules();
    }
    if !settings.check_retain_source {
        access = access.without_retained_publisher_check();
    }
    let access = plugins.extend_policy(access, listener);
    let anonymous = match settings.allow_anonymous {
        dunlin_config::AnonymousAccess::Auto if access.supports_login() => AllowAnonymous::No,
        dunlin_config::AnonymousAccess::Auto | dunlin_config::AnonymousAccess::Loopback => {
            AllowAnonymous::LoopbackOnly
        }
        dunlin_config::AnonymousAccess::No => AllowAnonymous::No,
        dunlin_config::AnonymousAccess::Yes => AllowAnonymous::Yes,
    };
    if let Some(rules) = &acl_file {
        warn_of_acl_file(config, listener, rules, anonymous);
    }
    Ok(access.with_anonymous(anonymous))
}

/// Returns the listeners to which the rules of an ACL file apply. The managed rules extend the file of `[access]`.
pub fn listeners_with_acl_file<'c>(
    config: &'c Config,
    file: Option<&Path>,
) -> Vec<&'c ListenerConfig> {
    let has_file = |listener: &&ListenerConfig| {
        config
            .access
            .for_listener(&listener.access)
            .acl_file
            .as_deref()
            == file
    };
    config.listeners.iter().filter(has_file).collect()
}

/// Logs the lines of a listener's ACL file that can't work. Does nothing if an earlier listener has the same file.
fn warn_of_acl_file(
    config: &Config,
    listener: &ListenerConfig,
    rules: &AclFile,
    anonymous: AllowAnonymous,
) {
    let listeners = listeners_with_acl_file(config, rules.path());
    if listeners.first().map(|first| first.label()) != Some(listener.label()) {
        return;
    }
    let admits_anonymous = anonymous != AllowAnonymous::No
        || listeners.iter().any(|other| {
            matches!(
                config.access.for_listener(&other.access).allow_anonymous,
                dunlin_config::AnonymousAccess::Yes | dunlin_config::AnonymousAccess::Loopback
            )
        });
    let mount_points: Vec<_> = listeners.iter().map(|other| &*other.mount_point).collect();
    for warning in rules.warnings(&mount_points, admits_anonymous) {
        tracing::warn!("{warning}");
    }
}

/// Returns the tenants of a configuration, without the settings of a listener.
pub fn configured_tenants(config: &Config) -> Tenancy {
    let mut tenancy = Tenancy::default();
    for tenant in &config.tenants {
        tenancy.tenants.insert(tenant.name.clone());
        for user in &tenant.users {
            tenancy.users.insert(user.clone(), tenant.name.clone());
        }
    }
    tenancy
}

fn tenancy(config: &Config, listener: &ListenerConfig) -> Tenancy {
    Tenancy {
        listener: Some(listener.tenant.clone()).filter(|name| !name.is_empty()),
        has_own_users: config.access.for_listener(&listener.access).password_file
            != config.access.password_file,
        ..configured_tenants(config)
    }
}
