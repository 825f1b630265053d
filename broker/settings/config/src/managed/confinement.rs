//! Keeps managed settings away from the files, environment variables and hosts that a node has not allowed.

use std::collections::BTreeSet;
use std::path::{Component, Path};

use hyper::Uri;
use serde_json::Value as Json;

use super::files::{for_each_file, for_each_text, is_file_key, is_value_in_file, upload_digest};
use super::key::SettingKey;
use crate::plugin_path::BUILTIN_PREFIX;
use crate::schema::diagnostic::Diagnostic;
use crate::schema::links::without_links;
use crate::sections::managed::ManagedConfig;

/// Keys whose values are URLs or addresses to which the broker connects.
const HOST_KEYS: [&str; 8] = [
    "admin.oidc.issuer",
    "bridges[].addresses",
    "connectors[].grants.http",
    "connectors[].grants.tcp",
    "plugins[].grants.http",
    "plugins[].grants.tcp",
    "plugins[].key_sets[].url",
    "webhooks[].url",
];

/// Checks the object `key`. Replaces the digests of uploaded files with their paths in the directory `uploads`.
pub fn confine(
    key: &SettingKey,
    object: &mut Json,
    allowed: &ManagedConfig,
    uploads: &Path,
) -> Vec<Diagnostic> {
    let mut errors = Vec::new();
    let around = key.declared();
    for_each_text(&around, object, &mut |declared, text| {
        let checked = if is_file_key(declared) {
            resolve_file(declared, text, allowed, uploads)
        } else if HOST_KEYS.contains(&declared) {
            check_host(host_of(text, is_url_key(declared)), &allowed.hosts)
        } else if declared.ends_with(".from_env") && !allowed.variables.contains(text) {
            Err("names a variable that is not in the node's `managed.variables`; set the value itself".into())
        } else {
            Ok(())
        };
        if let Err(problem) = checked {
            errors.push(Diagnostic::managed(
                format!("{key}{}", &declared[around.len()..]),
                problem,
            ));
        }
    });
    errors
}

/// Returns whether the host of a URL matches one of the `patterns` of `managed.hosts`.
pub fn is_url_allowed(url: &str, patterns: &[String]) -> bool {
    check_host(host_of(url, true), patterns).is_ok()
}

/// Returns the hosts to which the object `key` lets the broker connect. A host with unencrypted HTTP also counts as a second
/// one, because others can read what it gets.
pub(super) fn hosts_of(key: &SettingKey, object: &Json) -> BTreeSet<String> {
    let mut hosts = BTreeSet::new();
    for_each_text(
        &key.declared(),
        &mut object.clone(),
        &mut |declared, text| {
            if HOST_KEYS.contains(&declared) {
                let host = host_of(text, is_url_key(declared));
                let is_plain = text
                    .to_ascii_lowercase()
                    .trim_start_matches("private:")
                    .starts_with("http:");
                hosts.extend(
                    host.iter()
                        .filter(|_| is_plain)
                        .map(|host| format!("{host} without TLS")),
                );
                hosts.extend(host);
            }
        },
    );
    hosts
}

/// Checks that no path of the object `key` leaves the allowed directories through a symbolic link. Reads the file system.
pub(super) fn check_links(
    key: &SettingKey,
    object: &Json,
    allowed: &ManagedConfig,
) -> Result<(), Diagnostic> {
    let mut result = Ok(());
    for_each_file(&key.declared(), &mut object.clone(), |_, text| {
        let path = Path::new(text);
        let directories = || allowed.directories.iter();
        if !directories().any(|directory| path.starts_with(directory)) {
            return;
        }
        let mut resolved = directories().filter_map(|directory| without_links(directory));
        if let Some(target) = without_links(path)
            && !resolved.any(|directory| target.starts_with(directory))
        {
            let text = format!(
                "names {text}, which is a link to a place outside the node's `managed.directories`; add the directory of its target there"
            );
            result = Err(Diagnostic::managed(key, text));
        }
    });
    result
}

fn is_url_key(declared: &str) -> bool {
    [".url", ".http", ".issuer"]
        .iter()
        .any(|name| declared.ends_with(name))
}

fn resolve_file(
    declared: &str,
    text: &mut String,
    allowed: &ManagedConfig,
    uploads: &Path,
) -> Result<(), String> {
    let path = Path::new(text);
    let is_builtin = declared.ends_with("[].path") && text.starts_with(BUILTIN_PREFIX);
    let leads_up = path.components().any(|step| step == Component::ParentDir);
    // Every path starts with the empty one.
    let contains =
        |directory: &Path| !directory.as_os_str().is_empty() && path.starts_with(directory);
    if text.is_empty()
        || is_builtin
        || !leads_up
            && allowed
                .directories
                .iter()
                .any(|directory| contains(directory))
    {
        return Ok(());
    }
    let advice = if is_value_in_file(declared) {
        // The digest of an upload is public, so it would allow guessing a password.
        "set the value itself"
    } else if declared.ends_with("directory") {
        "add it there"
    } else if let Some(digest) = upload_digest(text) {
        *text = uploads.join(digest.to_string()).display().to_string();
        return Ok(());
    } else {
        "write \"upload:FILE\" in `dunlin config` to copy a file to all nodes"
    };
    Err(format!(
        "names a path outside the node's `managed.directories`; {advice}"
    ))
}

fn check_host(host: Option<String>, patterns: &[String]) -> Result<(), String> {
    let matches = |pattern: &String| match (pattern.strip_prefix('*'), &host) {
        (Some(""), _) => true,
        (Some(suffix), Some(host)) => {
            suffix.starts_with('.')
                && !host.contains(['/', ':'])
                && host.ends_with(&suffix.to_ascii_lowercase())
        }
        (None, Some(host)) => pattern.trim_matches(['[', ']']).eq_ignore_ascii_case(host),
        (_, None) => false,
    };
    if patterns.iter().any(matches) {
        return Ok(());
    }
    Err(format!(
        "names a host that is not in the node's `managed.hosts` {patterns:?}; add it there, or use another host"
    ))
}

/// Returns the host of a URL or of `HOST:PORT` in lower case, or `None` if that is ambiguous.
fn host_of(address: &str, is_url: bool) -> Option<String> {
    let host = if is_url {
        let url: Uri = address.trim_prefix("private:").parse().ok()?;
        let authority = url
            .authority()
            .filter(|authority| !authority.as_str().contains('@'))?;
        authority.host().to_owned()
    } else {
        match address.rsplit_once(':') {
            Some((host, _)) if host.contains(']') || !host.contains(':') => host.to_owned(),
            _ => address.to_owned(),
        }
    };
    Some(host.replace(['[', ']'], "").to_ascii_lowercase())
}
