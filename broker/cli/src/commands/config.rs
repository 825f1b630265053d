//! `dunlin config`: shows and changes managed settings.

pub(super) mod change;
mod show;
pub(super) mod values;

use dunlin_api::settings::{SettingsEdit, SettingsRollback};

use super::api_client::ApiClient;
use super::reference::reference;
use crate::arguments::{ConfigCommand, SettingsFile, SettingsOptions};
use crate::error::Result;

/// Runs `dunlin config`.
///
/// # Errors
/// The input is invalid, or the broker cannot be reached or returned an error.
pub fn config(command: ConfigCommand) -> Result<()> {
    match command {
        ConfigCommand::Reference { words, format } => reference(&words, format),
        ConfigCommand::Get { key, api } => show::get(&api, key.as_deref()),
        ConfigCommand::History(api) => show::history(&api),
        ConfigCommand::Status(api) => show::status(&api),
        ConfigCommand::Set {
            assignments,
            options,
        } => {
            let client = ApiClient::new(&options.api)?;
            let set = values::parse_assignments(&client, "", &assignments)?;
            change::edit(
                &client,
                &options,
                &SettingsEdit {
                    set,
                    ..SettingsEdit::default()
                },
            )
        }
        ConfigCommand::Unset { keys, options } => {
            let edit = SettingsEdit {
                unset: keys,
                ..SettingsEdit::default()
            };
            change::edit(&ApiClient::new(&options.api)?, &options, &edit)
        }
        ConfigCommand::Apply { source, options } => apply(&source, &options),
        ConfigCommand::Diff { source, api } => apply(
            &source,
            &SettingsOptions {
                dry_run: true,
                if_version: None,
                api,
            },
        ),
        ConfigCommand::Rollback {
            to,
            key,
            confirmation,
            options,
        } => change::roll_back(
            &ApiClient::new(&options.api)?,
            &options,
            &SettingsRollback { to, key },
            confirmation,
        ),
    }
}

fn apply(source: &SettingsFile, options: &SettingsOptions) -> Result<()> {
    let client = ApiClient::new(&options.api)?;
    let edit = SettingsEdit {
        toml: Some(values::read_settings(&client, &source.file)?),
        prune: source.prune,
        ..SettingsEdit::default()
    };
    change::edit(&client, options, &edit)
}
