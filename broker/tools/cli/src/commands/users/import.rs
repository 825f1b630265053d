//! `dunlin users import`: checks a file, compares it with the users of the broker, and imports it.

use std::io::ErrorKind;
use std::path::Path;

use dunlin_api::access::{Access, STATUS};
use dunlin_api::tenants::{LIST, Tenants};
use dunlin_api::user_transfer::{ImportCounts, ImportPlan};
use dunlin_auth::PasswordHash;
use dunlin_os::file::{open, read_open, standard_input};
use dunlin_text::decode::{Encoding, decode_as};
use dunlin_user_file::{Remedies, Row, Secret, Sheet};
use serde_json::json;

use super::algorithm;
use super::batches::{Batches, describe_hashing_time};
use super::secrets::SecretOutput;
use crate::arguments::UserImportOptions;
use crate::commands::api_client::ApiClient;
use crate::commands::operator::access::describe_change;
use crate::commands::output::{cell, count, parse, print};
use crate::commands::passwd::{prompt_for_password, read_password};
use crate::error::{Context, Result, bail, format_err};

const MAX_FILE_BYTES: u64 = 1 << 30;
const REMEDIES: Remedies = Remedies {
    skip: "add --skip-existing",
    replace_or_skip: "add --replace to change it, or --skip-existing",
    generate: "add --generate",
};

/// Runs `dunlin users import`.
///
/// # Errors
/// The file is invalid, or the broker cannot be reached or returned an error. The error lists all problems of the file.
pub fn import(options: &UserImportOptions) -> Result<()> {
    let (file, change) = (&*options.file, &options.change);
    let output = SecretOutput::new(options.generation.secrets_file.as_deref())?;
    let algorithm = algorithm::from_options(&options.hashes)?;
    if options.password_stdin && file == Path::new("-") {
        bail!("standard input cannot have both the users and the password; name a file");
    }
    let text = read(file, options.encoding).context(file.display())?;
    let mut sheet = Sheet::parse(&text, algorithm).context(file.display())?;
    drop(text);
    for warning in sheet.notes.iter().chain(&sheet.warnings.messages()) {
        eprintln!("Warning: {}: {warning}", file.display());
    }
    // An invalid row may be that of the user, so the errors in the file come first.
    if let Some(name) = &options.check_password
        && sheet.errors.messages().is_empty()
    {
        check_password(options, &sheet.rows, name)?;
    }
    let listed = sheet.rows.len();
    let mut batches = Batches::new(ApiClient::new(&change.api)?, options, listed);
    let plan = check(&mut batches, options, &mut sheet)?;
    let skipped = listed - sheet.rows.len();
    if let Some(warning) = sheet.warning_about_namespaces(plan.tenants_with_listener.as_ref()) {
        eprintln!("Warning: {}: {warning}", file.display());
    }
    // Standard output is reserved for the generated passwords, even if there are none.
    let report = |text: &str| {
        if options.generation.generate && !options.dry_run {
            output.report(text)
        } else {
            print(text)
        }
    };
    if let Some(note) = describe_hashing_time(&sheet.rows) {
        eprintln!("{note}");
    }
    if options.dry_run || !plan.counts.has_changes() {
        return report(&describe_plan(options, &plan, skipped));
    }
    let mut answer = batches.import(&mut sheet.rows, &output)?;
    let done = describe_counts(&parse(&answer)?, skipped, "created");
    answer["skipped"] = skipped.into();
    report(&describe_change(change, answer, &done)?)
}

/// Reads a file of users, or standard input for `-`. All line breaks become `\n`.
///
/// # Errors
/// The file cannot be read, is too large, or has another encoding.
pub fn read(path: &Path, encoding: &'static Encoding) -> Result<String> {
    let input = if path == Path::new("-") {
        standard_input()?
    } else {
        open(path)?
    };
    let bytes = match read_open(input, MAX_FILE_BYTES) {
        Err(error) if error.kind() == ErrorKind::FileTooLarge => {
            bail!("is {error}; delete the columns that the import ignores");
        }
        read => read?,
    };
    decode_as(&bytes, encoding).map_err(|error| {
        format_err!(
            "{error}\nIn a spreadsheet, save it as \"CSV UTF-8\". If all of it has one encoding, name that with --encoding."
        )
    })
}

/// Checks a known password against the file. Only this can show that the options name the right algorithm.
fn check_password(options: &UserImportOptions, rows: &[Row], name: &str) -> Result<()> {
    let Some(row) = rows.iter().find(|row| row.name == name) else {
        bail!(
            "--check-password: the file has no user {name:?}; name a user in a namespace as NAME@NAMESPACE"
        );
    };
    let password = if options.password_stdin {
        read_password()?
    } else {
        prompt_for_password(name)?
    };
    let matches = match &row.secret {
        Secret::Hash(hash) => PasswordHash::parse(hash)?.verify(password.as_bytes())?,
        Secret::Password(expected) => *expected == password,
        Secret::Missing | Secret::Invalid => false,
    };
    if !matches {
        bail!(
            "the password of {name:?} doesn't match the file; check it, and compare the options with EMQX's \
             password_hash_algorithm\nNo user was imported."
        );
    }
    eprintln!("The password of {name:?} matches.");
    Ok(())
}

/// Returns what the import will do, or all reasons why it would fail.
fn check(
    batches: &mut Batches<'_>,
    options: &UserImportOptions,
    sheet: &mut Sheet,
) -> Result<ImportPlan> {
    let plan = compare_with_broker(batches, options, sheet);
    let messages = sheet.errors.messages().into_iter();
    let file = options.file.display();
    let mut errors: Vec<_> = messages.map(|text| format!("{file}: {text}")).collect();
    match plan {
        Ok(plan) if errors.is_empty() => return Ok(plan),
        Ok(_) => {}
        Err(error) => errors.push(error.to_string()),
    }
    bail!("{}\nNo user was imported.", errors.join("\n"))
}

/// Adds an error to the sheet for each unknown tenant, existing user, and new user without a password.
/// `--skip-existing` removes existing users instead.
fn compare_with_broker(
    batches: &mut Batches<'_>,
    options: &UserImportOptions,
    sheet: &mut Sheet,
) -> Result<ImportPlan> {
    // Checks the token with a small request first. The broker refuses a wrong token without reading the body, so a
    // large request would fail with a broken connection instead of a clear error.
    let Access { role, .. } = batches.api.call(STATUS)?;
    if role != "admin" && role != "users" {
        bail!(
            "an import needs a token with the role admin or users, but this one has the role {role}"
        );
    }
    // The role `users` can't list tenants. The broker refuses users outside the tenant of such a token.
    if role == "admin" && sheet.rows.iter().any(|row| row.tenant.is_some()) {
        let Tenants { mut tenants, .. } = batches.api.call(LIST)?;
        tenants.retain(|tenant| tenant.configured);
        sheet.check_tenants(&tenants.into_iter().map(|tenant| tenant.name).collect());
    }
    let mut plan = batches.preview(&mut sheet.rows)?;
    if let Some(listed_in) = &plan.listed_in
        && sheet.use_listed_names(listed_in)
    {
        plan = batches.preview(&mut sheet.rows)?;
    }
    if options.skip_existing && sheet.skip_existing(&plan) {
        plan = batches.preview(&mut sheet.rows)?;
    }
    if let Some(obstacle) = sheet.check_plan(&plan, options.replace, &REMEDIES) {
        bail!("{obstacle}");
    }
    Ok(plan)
}

fn describe_plan(options: &UserImportOptions, plan: &ImportPlan, skipped: usize) -> String {
    if options.change.api.json {
        let mut answer = json!(plan);
        answer["skipped"] = skipped.into();
        return format!("{answer}\n");
    }
    let verb = if options.dry_run {
        "would be created"
    } else {
        "created"
    };
    let counts = describe_counts(&plan.counts, skipped, verb);
    let mut lines = vec![format!("{counts}. Nothing was changed.")];
    lines.extend(plan.effects.iter().map(cell));
    lines.extend(
        plan.warnings
            .iter()
            .map(|it| format!("Warning: {}", cell(it))),
    );
    lines.join("\n") + "\n"
}

fn describe_counts(counts: &ImportCounts, skipped: usize, verb: &str) -> String {
    let mut text = format!("{} {verb}", count(counts.created, "user"));
    for (number, what) in [
        (counts.replaced, "given a new password"),
        (
            counts.updated.unwrap_or(0),
            "given other attributes or another expiry",
        ),
        (counts.unchanged, "unchanged"),
        (skipped, "skipped"),
    ] {
        if number > 0 {
            text += &format!(", {number} {what}");
        }
    }
    text
}
