//! Reads managed settings from arguments and files, and uploads the files that they name.

use std::io::{self, ErrorKind, IsTerminal};
use std::path::Path;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use dunlin_api::settings::{UPLOAD, Upload};
use dunlin_catalog::objects::Objects;
use dunlin_config::managed::{
    ManagedSettings, SettingKey, for_each_file, format_toml, parse_toml, parse_value,
};
use dunlin_config::schema::text_file::{read_secret_file, read_text_up_to};
use dunlin_managed::uploads::MAX_UPLOAD_BYTES;
use dunlin_os::file::STANDARD_INPUT;
use serde_json::{Map, Value};

use crate::commands::api_client::ApiClient;
use crate::error::{Context, Result, bail};

/// Beginning of a path that names a file on the operator's machine.
const LOCAL_PREFIX: &str = "upload:";

/// Parses words of the form `KEY=VALUE` or `KEY VALUE`. Each key gets `prefix`.
///
/// # Errors
/// A key or value is invalid, or a file cannot be uploaded.
pub fn parse_assignments(
    client: &ApiClient,
    prefix: &str,
    words: &[String],
) -> Result<Map<String, Value>> {
    let mut values = Map::new();
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let assignment = word
            .split_once('=')
            .or_else(|| Some((word.as_str(), words.next()?.as_str())));
        let (key, text) = assignment
            .context("the last key has no value; write KEY=VALUE, and quote values with spaces")?;
        let key: SettingKey = format!("{prefix}{key}").parse()?;
        let mut value = if text == "-" {
            read_secret(&key)?.into()
        } else {
            parse_value(&key, text)?
        };
        upload_local_files(client, &key.declared(), &mut value, Path::new(""))?;
        values.insert(key.to_string(), value);
    }
    Ok(values)
}

/// Returns the TOML of a file, in which uploaded files replace the local ones.
///
/// # Errors
/// The file is unreadable, invalid or empty, or a file that it names cannot be uploaded.
pub fn read_settings(client: &ApiClient, file: &Path) -> Result<String> {
    let source = if file == Path::new("-") {
        Path::new(STANDARD_INPUT)
    } else {
        file
    };
    let max_bytes = ManagedSettings::MAX_FILE_BYTES as u64;
    let text = read_text_up_to(source, max_bytes).context(file.display())?;
    let mut document = parse_toml(file, &text)?;
    let objects = Objects::take_from(&mut document).context(file.display())?;
    let settings = ManagedSettings::try_from(document).context(file.display())?;
    // With `--prune`, the output of a failed script would remove everything.
    if settings.is_empty() && objects.lists.is_empty() {
        bail!(
            "{}: contains no settings; to remove all managed settings, run `dunlin config rollback 0`",
            file.display()
        );
    }
    let mut values = settings.into();
    upload_local_files(
        client,
        "",
        &mut values,
        file.parent().unwrap_or(Path::new("")),
    )?;
    Ok(format_toml(&objects.added_to(values)))
}

/// Uploads a file, and returns the path by which settings name it.
///
/// # Errors
/// The file is unreadable or too large, or the broker refuses it.
pub fn upload(client: &ApiClient, file: &Path) -> Result<String> {
    let content = match dunlin_os::file::read(file, MAX_UPLOAD_BYTES as u64) {
        Err(error) if error.kind() == ErrorKind::FileTooLarge => {
            bail!(
                "{}: is {error}; copy it into a directory of `managed.directories` on each node",
                file.display()
            );
        }
        read => read.context(file.display())?,
    };
    let body = Upload {
        content_base64: BASE64_STANDARD.encode(content),
    };
    Ok(client.call(UPLOAD.request().body(&body))?.path)
}

fn upload_local_files(
    client: &ApiClient,
    declared: &str,
    value: &mut Value,
    directory: &Path,
) -> Result<()> {
    let mut outcome = Ok(());
    for_each_file(declared, value, |_, path| {
        if outcome.is_ok()
            && let Some(file) = path.strip_prefix(LOCAL_PREFIX)
        {
            let uploaded = upload(client, &directory.join(file));
            outcome = uploaded.map(|uploaded| *path = uploaded);
        }
    });
    outcome
}

fn read_secret(key: &SettingKey) -> Result<String> {
    let secret = if io::stdin().is_terminal() {
        rpassword::prompt_password(format!("{key}: "))?
    } else {
        read_secret_file(Path::new(STANDARD_INPUT))?
    };
    if secret.is_empty() {
        bail!("{key}: standard input has no value; only one key can read it");
    }
    Ok(secret)
}
