//! `dunlin config`: shows and changes managed settings.

pub(super) mod change;
mod show;
mod slow_check;
pub(super) mod values;

use dunlin_api::settings::{SettingsEdit, SettingsRollback};

use super::api_client::ApiClient;
use super::reference::reference;
use crate::arguments::{ConfigCommand, SettingsFile};
use crate::error::{Error, Result};

/// Exit code of `dunlin config diff --exit-code` if there are differences.
const DIFFERENCES_EXIT_CODE: u8 = 3;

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
            change::apply(&ApiClient::new(&options.api)?, &options, &edit)
        }
        ConfigCommand::Apply { source, options } => {
            let client = ApiClient::new(&options.api)?;
            let edit = read_edit(&client, &source)?;
            change::apply(&client, &options, &edit)
        }
        ConfigCommand::Diff {
            source,
            exit_code,
            api,
        } => {
            let client = ApiClient::new(&api)?;
            let has_differences = change::diff(&client, api, &read_edit(&client, &source)?)?;
            if exit_code && has_differences {
                return Err(Error::silent(DIFFERENCES_EXIT_CODE));
            }
            Ok(())
        }
        ConfigCommand::Rollback {
            to,
            key,
            force,
            options,
        } => change::roll_back(
            &ApiClient::new(&options.api)?,
            &options,
            &SettingsRollback {
                to,
                key,
                undo: None,
            },
            force,
        ),
    }
}

fn read_edit(client: &ApiClient, source: &SettingsFile) -> Result<SettingsEdit> {
    Ok(SettingsEdit {
        toml: Some(values::read_settings(client, &source.file)?),
        prune: source.prune,
        ..SettingsEdit::default()
    })
}
