//! `dunlin users delete`: deletes one user, or many in batches after a preview.

use std::collections::BTreeSet;
use std::path::Path;

use dunlin_api::access::DELETE_USER;
use dunlin_api::user_transfer::{DELETE, DRY_RUN, MAX_USERS_PER_IMPORT, UserNames, UsersDeleted};
use dunlin_text::printable::printable;
use dunlin_user_file::Sheet;
use serde_json::json;

use super::import::read;
use crate::arguments::UserDeleteOptions;
use crate::commands::api_client::ApiClient;
use crate::commands::operator::access::{if_version, report};
use crate::commands::output::{count, names, print};
use crate::commands::progress::{progress_bar, set_progress};
use crate::error::{Context, Result, bail, format_err};

/// Number of unknown names that the output shows without `--json`.
const MAX_SHOWN_NAMES: usize = 20;

/// Runs `dunlin users delete`.
///
/// # Errors
/// The file is invalid, the user has not confirmed, or the broker cannot be reached or returned an error.
pub fn delete(options: &UserDeleteOptions) -> Result<()> {
    let listed = match (&options.file, &options.names[..]) {
        (None, [name]) if !options.dry_run => return delete_one(options, name),
        (None, listed) => BTreeSet::from_iter(listed.iter().cloned()),
        (Some(file), _) => read_names(options, file)?,
    };
    let api = ApiClient::new(&options.change.api)?;
    let preview = send(&api, options, &listed, true)?;
    let unknown = describe_unknown(&preview.unknown);
    if options.dry_run || preview.deleted == 0 {
        if options.change.api.json {
            return print(&format!("{}\n", json!(preview)));
        }
        let verb = if options.dry_run {
            "would be deleted"
        } else {
            "deleted"
        };
        let done = describe(&preview, verb);
        return print(&format!("{done}. Nothing was changed.\n{unknown}"));
    }
    eprint!("{unknown}");
    confirm(options, &preview)?;

    // Users that are created after the preview are not part of the confirmation.
    let mut existing = listed;
    for name in &preview.unknown {
        existing.remove(name);
    }
    let mut result = send(&api, options, &existing, false)?;
    result.unknown.extend(preview.unknown);
    report(
        &options.change,
        json!(result),
        &describe(&result, "deleted"),
    )
}

fn delete_one(options: &UserDeleteOptions, name: &str) -> Result<()> {
    let change = &options.change;
    options.confirmation.ask(&format!(
        "Delete user {} with its sessions and their queued messages?",
        printable(name)
    ))?;
    let request = if_version(change, DELETE_USER.at(name));
    let answer = ApiClient::new(&change.api)?.ask(request)?;
    let rules = match answer.parse()?.deleted_rules.len() {
        0 => String::new(),
        1 => " with its rule".into(),
        count => format!(" with its {count} rules"),
    };
    let done = format!("User {} deleted{rules}", printable(name));
    report(change, answer.json, &done)
}

fn read_names(options: &UserDeleteOptions, file: &Path) -> Result<BTreeSet<String>> {
    let text = read(file, options.encoding).context(file.display())?;
    let sheet = Sheet::parse_names(&text).context(file.display())?;
    for warning in sheet.notes.iter().chain(&sheet.warnings.messages()) {
        eprintln!("Warning: {}: {warning}", file.display());
    }
    let errors = sheet.errors.messages().into_iter();
    let errors = Vec::from_iter(errors.map(|text| format!("{}: {text}", file.display())));
    if !errors.is_empty() {
        bail!("{}\nNo user was deleted.", errors.join("\n"));
    }
    Ok(sheet.rows.into_iter().map(|row| row.name).collect())
}

fn confirm(options: &UserDeleteOptions, preview: &UsersDeleted) -> Result<()> {
    let confirmation = options.confirmation;
    let users = count(preview.deleted, "user");
    // A pipe into `--file -` also hides the terminal, and must not skip the question.
    if preview.deleted > 1 && !confirmation.yes && !confirmation.should_prompt_user() {
        bail!(
            "{users} would be deleted with their sessions and queued messages; to continue, add --yes"
        );
    }
    confirmation.ask(&format!(
        "Delete {users} with their sessions and queued messages?"
    ))
}

/// Sends the names in batches, and returns the sum of the responses.
fn send(
    api: &ApiClient,
    options: &UserDeleteOptions,
    listed: &BTreeSet<String>,
    is_preview: bool,
) -> Result<UsersDeleted> {
    let verb = if is_preview { "Checking" } else { "Deleting" };
    let progress = progress_bar(&format!("{verb} {}", count(listed.len(), "user")));
    let mut rest = listed.iter().cloned();
    let mut sum = UsersDeleted::default();
    // An empty list gets one request too, for the version.
    for done in (0..listed.len().max(1)).step_by(MAX_USERS_PER_IMPORT) {
        set_progress(&progress, done as u64, listed.len() as u64);
        let body = UserNames {
            names: rest.by_ref().take(MAX_USERS_PER_IMPORT).collect(),
        };
        // The first batch changes the version itself.
        let version = options.change.if_version.filter(|_| done == 0);
        let request = DELETE.request().with_optional("version", version);
        let request = request.with_flag(DRY_RUN.name, is_preview).body(&body);
        let batch = api.call(request).map_err(|error| {
            if is_preview || done == 0 {
                return error;
            }
            format_err!(
                "{error}\nAt least {} of {} users were deleted. Run the command again, without --if-version, to continue.",
                sum.deleted,
                listed.len()
            )
        })?;
        sum.change = batch.change;
        sum.deleted += batch.deleted;
        sum.unknown.extend(batch.unknown);
        sum.deleted_rules.extend(batch.deleted_rules);
        for warning in batch.warnings.into_iter().flatten() {
            let warnings = sum.warnings.get_or_insert_default();
            if !warnings.contains(&warning) {
                warnings.push(warning);
            }
        }
    }
    Ok(sum)
}

fn describe(result: &UsersDeleted, verb: &str) -> String {
    let mut text = format!("{} {verb}", count(result.deleted, "user"));
    if !result.deleted_rules.is_empty() {
        text += &format!(" with {}", count(result.deleted_rules.len(), "rule"));
    }
    if !result.unknown.is_empty() {
        text += &format!(", {} unknown", result.unknown.len());
    }
    text
}

/// Returns a line with the first unknown names, or nothing if there are none.
fn describe_unknown(unknown: &[String]) -> String {
    let Some(first) = unknown.chunks(MAX_SHOWN_NAMES).next() else {
        return String::new();
    };
    let more = match unknown.len() - first.len() {
        0 => String::new(),
        more => format!(", and {more} more that --json lists"),
    };
    format!("No managed user is named {}{more}.\n", names(first))
}
