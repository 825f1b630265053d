//! `dunlin users`: manages the users of a running broker.

mod algorithm;
mod batches;
mod delete;
mod export;
mod import;
mod list;
mod parts;
mod secrets;

use std::collections::BTreeMap;
use std::time::SystemTime;

use dunlin_api::ApiRequest;
use dunlin_api::access::{
    CHANGE_USER, CREATE_USER, DATES, NewPassword, NewUser, SET_PASSWORD, STATUS, UserChanges,
};
use dunlin_auth::generate_password;
use dunlin_text::durations::{self, format_millis};
use dunlin_text::printable::printable;
use dunlin_text::timestamps::unix_millis;
use dunlin_user_file::dates;

pub use self::algorithm::parse_users;
use self::secrets::SecretOutput;
use crate::arguments::{PasswordOptions, ProfileOptions, UserSetOptions, UsersCommand};
use crate::commands::api_client::ApiClient;
use crate::commands::operator::access::{describe_change, if_version, report};
use crate::commands::passwd::{prompt_for_password, read_password};
use crate::error::{Context, Result, bail};

/// Runs `dunlin users`.
///
/// # Errors
/// A password or file cannot be read or written, or the broker cannot be reached or returned an error.
pub fn users(command: &UsersCommand) -> Result<()> {
    match command {
        UsersCommand::List { filter, list } => list::list(filter, list),
        UsersCommand::Show { name, api } => list::show(name, api),
        UsersCommand::Add { password, profile } => add(password, profile),
        UsersCommand::Passwd { password, keep_old } => passwd(password, *keep_old),
        UsersCommand::Set(options) => set(options),
        UsersCommand::Delete(options) => delete::delete(options),
        UsersCommand::Import(options) => import::import(options),
        UsersCommand::Export(options) => export::export(options),
    }
}

fn add(options: &PasswordOptions, profile: &ProfileOptions) -> Result<()> {
    let expires_at = expiry(profile)?.flatten();
    let done = format!("User {} created", printable(&options.name));
    set_password(options, &done, |secret| {
        CREATE_USER.request().body(&NewUser {
            name: options.name.clone(),
            password: secret.password,
            password_hash: secret.password_hash,
            generate: false,
            attributes: profile.attribute.iter().cloned().collect(),
            expires_at,
        })
    })
}

fn passwd(options: &PasswordOptions, keep_old_seconds: Option<u32>) -> Result<()> {
    let mut done = format!("Password of {} changed", printable(&options.name));
    if let Some(seconds) = keep_old_seconds {
        let time = format_millis(u64::from(seconds) * 1_000);
        done += &format!(", and the old one is kept for {time}");
    }
    set_password(options, &done, |secret| {
        SET_PASSWORD.at(&options.name).body(&NewPassword {
            keep_old_seconds,
            ..secret
        })
    })
}

fn set(options: &UserSetOptions) -> Result<()> {
    let removed = options.remove_attribute.iter();
    let mut attributes = BTreeMap::from_iter(removed.map(|name| (name.clone(), None)));
    for (name, value) in &options.profile.attribute {
        attributes.insert(name.clone(), Some(value.clone()));
    }
    let changes = UserChanges {
        attributes,
        expires_at: expiry(&options.profile)?,
        end_old_password: options.end_old_password,
    };
    if changes.attributes.is_empty() && changes.expires_at.is_none() && !changes.end_old_password {
        bail!(
            "nothing to change; add --attribute, --remove-attribute, --expires or --end-old-password"
        );
    }
    let request = if_version(&options.change, CHANGE_USER.at(&options.name));
    let answer = ApiClient::new(&options.change.api)?.ask(request.body(&changes))?;
    let done = format!("User {} changed", printable(&options.name));
    report(&options.change, answer.json, &done)
}

/// Parses the value of `--expires`. Returns `None` for `never`.
///
/// # Errors
/// The text is no duration and no date.
pub(super) fn parse_expiry(text: &str) -> Result<Option<u64>> {
    if text == "never" {
        return Ok(None);
    }
    let later = durations::parse(text).and_then(|time| SystemTime::now().checked_add(time));
    let date = later.map(unix_millis).or_else(|| dates::parse(text));
    date.filter(|date| DATES.contains(date)).map(Some).context(
        "--expires: expected a duration such as 90d, a time such as 2030-01-01 or 2030-01-01T12:00:00Z, or never",
    )
}

/// Returns the value of `--expires` as requests have it: `None` without the option, and `Some(None)` for `never`.
fn expiry(profile: &ProfileOptions) -> Result<Option<Option<u64>>> {
    profile.expires.as_deref().map(parse_expiry).transpose()
}

/// Reads or generates a password, and sends the `request` for it.
fn set_password<R>(
    options: &PasswordOptions,
    done: &str,
    request: impl Fn(NewPassword) -> ApiRequest<(), R>,
) -> Result<()> {
    let change = &options.change;
    if !options.generation.generate {
        let request = if_version(change, request(credentials(options)?));
        let answer = ApiClient::new(&change.api)?.ask(request)?;
        return report(change, answer.json, done);
    }
    let output = SecretOutput::new(options.generation.secrets_file.as_deref())?;
    let api = ApiClient::new(&change.api)?;
    // This request detects a wrong address or token before the generated password is written.
    api.ask(STATUS)?;
    // Unlike a password that the broker generates, this one is known even if the response is lost.
    let generated = generate_password()?;
    let request = request(NewPassword {
        password_hash: Some(generated.hash.into()),
        ..NewPassword::default()
    });
    let commit = || api.change(if_version(change, request));
    let answer = output.set_one_password(&format!("{}\n", generated.password), commit)?;
    output.report(&describe_change(change, answer.json, done)?)
}

fn credentials(options: &PasswordOptions) -> Result<NewPassword> {
    let (password, password_hash) = if options.hash_stdin {
        (None, Some(read_password()?.trim().into()))
    } else if options.password_stdin {
        (Some(read_password()?.into()), None)
    } else {
        (Some(prompt_for_password(&options.name)?.into()), None)
    };
    Ok(NewPassword {
        password,
        password_hash,
        ..NewPassword::default()
    })
}
