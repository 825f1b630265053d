//! Converts the configuration of a plugin into the settings of the plugin host.

use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use dunlin_config::schema::text_file::read_secret_file;
use dunlin_config::{ByteSize, FreeformTable};
use dunlin_plugins::{
    Grants, KeySetSettings, KeySource, LimitSettings, OnFailure, PluginSettings, TlsFiles,
};

use super::builtin;
use super::error::PluginError;

/// Converts the configuration of a plugin into [`PluginSettings`].
///
/// # Errors
/// A value of the plugin's configuration comes from a file or variable that is missing, or a key set has no source.
pub fn plugin_settings(
    wanted: &dunlin_config::PluginConfig,
) -> Result<PluginSettings, PluginError> {
    let limits = &wanted.limits;
    Ok(PluginSettings {
        builtin: builtin::resolve(&wanted.path)?,
        sha256: wanted.sha256.map(|digest| digest.0),
        config: wanted.config.resolve("config")?,
        grants: Grants {
            random: wanted.grants.random,
            crypto: wanted.grants.crypto,
            broker: wanted.grants.broker,
            http: wanted.grants.http.clone(),
            tcp: wanted.grants.tcp.clone(),
        },
        tls: tls_files(&wanted.tls),
        key_sets: wanted
            .key_sets
            .iter()
            .map(key_set)
            .collect::<Result<_, _>>()?,
        limits: LimitSettings {
            memory_bytes: limits.memory.map(memory_bytes),
            deadline: *limits.deadline,
            instances: limits.instances.map(|instances| instances as usize),
            ..LimitSettings::default()
        },
        on_failure: match wanted.on_failure {
            dunlin_config::OnFailure::Auto => OnFailure::Auto,
            dunlin_config::OnFailure::Refuse => OnFailure::Refuse,
            dunlin_config::OnFailure::Pass => OnFailure::Pass,
        },
        is_shadow: wanted.shadows.is_some(),
        cases: wanted.cases.clone(),
        ..PluginSettings::new(&wanted.path)
    })
}

fn memory_bytes(size: ByteSize) -> usize {
    usize::try_from(size.0).unwrap_or(usize::MAX)
}

/// Converts the configuration of a connector into [`PluginSettings`].
///
/// # Errors
/// A value of the plugin's configuration comes from a file or variable that is missing.
pub fn connector_settings(
    wanted: &dunlin_config::ConnectorConfig,
) -> Result<PluginSettings, PluginError> {
    Ok(PluginSettings {
        builtin: builtin::resolve(&wanted.path)?,
        sha256: wanted.sha256.map(|digest| digest.0),
        config: wanted.config.resolve("config")?,
        grants: Grants {
            random: wanted.grants.random,
            crypto: wanted.grants.crypto,
            broker: false,
            http: wanted.grants.http.clone(),
            tcp: wanted.grants.tcp.clone(),
        },
        tls: tls_files(&wanted.tls),
        limits: LimitSettings {
            memory_bytes: Some(memory_bytes(wanted.limits.memory)),
            deadline: Some(wanted.limits.deadline),
            ..LimitSettings::default()
        },
        on_failure: OnFailure::Refuse,
        cases: wanted.cases.clone(),
        ..PluginSettings::new(&wanted.path)
    })
}

/// Adds the name of the file to an error about a key with `from_file`. The plugin only knows the file's content.
pub fn with_source_file(error: PluginError, config: &FreeformTable) -> PluginError {
    let message = error.to_string();
    let is_named = |key: &str| {
        message.contains(&format!(" {key}: ")) || message.contains(&format!(" config.{key}: "))
    };
    let mut files = config.files_by_key().into_iter();
    match files.find(|(key, _)| is_named(key)) {
        Some((key, file)) => PluginError::ValueFromFile(Box::new(error), key, file),
        None => error,
    }
}

fn tls_files(wanted: &dunlin_config::PluginTls) -> TlsFiles {
    TlsFiles {
        authorities: wanted.authorities.first().cloned(),
        certificate: wanted.certificate.clone(),
        key: wanted.key.clone(),
        pinned_certificates: wanted.pinned_certificates.clone(),
        server_name: wanted.server_name.clone(),
    }
}

fn key_set(wanted: &dunlin_config::KeySetConfig) -> Result<KeySetSettings, PluginError> {
    let secret = |text: &str| {
        if !wanted.base64 {
            return Ok(KeySource::Secret(text.as_bytes().to_vec()));
        }
        // Tools wrap long lines, and some omit the padding.
        let text: String = text.split_ascii_whitespace().collect();
        let bytes = BASE64_STANDARD_NO_PAD.decode(text.trim_end_matches('='));
        bytes
            .map(KeySource::Secret)
            .map_err(|_| PluginError::SecretNotBase64(wanted.name.clone()))
    };
    let source = if let Some(url) = &wanted.url {
        KeySource::Url(url.clone())
    } else if let Some(file) = &wanted.file {
        KeySource::File(file.clone())
    } else if let Some(text) = &wanted.secret {
        secret(text.reveal())?
    } else if let Some(file) = &wanted.secret_file {
        secret(&read_secret_file(file)?)?
    } else {
        return Err(PluginError::NoKeySource(wanted.name.clone()));
    };
    Ok(KeySetSettings {
        name: wanted.name.clone(),
        source,
        issuers: wanted.issuers.clone(),
        audiences: wanted.audiences.clone(),
        algorithms: wanted.algorithms.clone(),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use dunlin_config::reference::rows;
    use dunlin_config::schema::scalar::Scalar;
    use dunlin_config::{ByteSize, PluginConfig};
    use dunlin_plugins::Limits;

    use super::plugin_settings;

    /// The configuration repeats the ranges, because it is also built without the host.
    #[test]
    fn configuration_has_the_ranges_of_the_host() {
        let rows = rows();
        let bounds = |key: &str| {
            let row = rows.iter().find(|row| row.key == key).expect(key);
            row.bounds.clone().expect("a range")
        };
        let (min, max) = Limits::INSTANCES_RANGE;
        assert_eq!(
            bounds("plugins[].limits.instances"),
            format!("from {min} to {max}")
        );
        for section in ["plugins", "connectors"] {
            let (min, max) = Limits::MEMORY_BYTES_RANGE;
            let [min, max] = [min, max].map(|bytes| ByteSize::format_amount(bytes as u64));
            assert_eq!(
                bounds(&format!("{section}[].limits.memory")),
                format!("from {min} to {max}")
            );
            let (min, max) = Limits::DEADLINE_RANGE;
            let [min, max] =
                [min, max].map(|time| Duration::format_amount(time.as_millis() as u64));
            assert_eq!(
                bounds(&format!("{section}[].limits.deadline")),
                format!("from {min} to {max}")
            );
        }
    }

    #[test]
    fn only_an_unset_memory_limit_is_left_to_the_manifest() {
        let limit = |config: &PluginConfig| {
            let settings = plugin_settings(config).expect("valid settings");
            settings.limits.memory_bytes
        };
        let mut config = PluginConfig::default();
        assert_eq!(limit(&config), None);
        config.limits.memory.0 = Some(ByteSize(16 << 20));
        assert_eq!(limit(&config), Some(16 << 20));
    }
}
