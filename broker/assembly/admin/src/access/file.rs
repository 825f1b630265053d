//! `access/users/read`: reads a file of users with the code of `dunlin users import`, and previews its import.

use std::mem;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use dunlin_api::user_transfer::{
    ChosenPassword, GENERATE, ImportPlan, MAX_FILE_BYTES, REPLACE, SKIP_EXISTING, UserFile,
    UserFileRead, UserRecord, UserRecords,
};
use dunlin_os::blocking::in_background;
use dunlin_text::decode::decode;
use dunlin_user_file::{Remedies, Secret, Sheet, to_records};
use tokio::sync::Semaphore;

use super::{passwords, token_checks, transfer};
use crate::call::Call;
use crate::http::reply::{self, Answer};
use crate::http::request_body::BodyLimits;
use crate::http::stream::Json;
use crate::tenant_scope::OwnUsers;

/// Limits that fit the largest file in Base64, with room for the JSON around it.
pub const BODY_LIMITS: BodyLimits = BodyLimits {
    bytes: MAX_FILE_BYTES / 3 * 4 + 1024,
    tenant_bytes: transfer::BODY_LIMITS.tenant_bytes,
    ..BodyLimits::SMALL
};

const REMEDIES: Remedies = Remedies {
    skip: "skip existing users",
    replace_or_skip: "skip or replace existing users",
    generate: "have one generated",
};
const BYTE_ORDER_MARK: char = '\u{FEFF}';

/// Allows only one file at a time, because its rows take several times its size.
static READING: Semaphore = Semaphore::const_new(1);

pub async fn read(call: &Call, file: UserFile) -> Answer<Json<UserFileRead>> {
    let _permit = READING.acquire().await;
    let content = in_background(move || BASE64_STANDARD.decode(file.content_base64)).await;
    let content = content.map_err(|_| reply::bad_request("content_base64: must be Base64"))?;
    let read = match in_background(move || parse(&content)).await {
        Ok(sheet) => preview(call, sheet).await?,
        Err(problem) => UserFileRead {
            errors: vec![problem],
            ..UserFileRead::default()
        },
    };
    Ok(Json::complete(&read))
}

fn parse(content: &[u8]) -> Result<Sheet, String> {
    let text = decode(content).map_err(|error| error.to_string())?;
    Sheet::parse_request(&text).map_err(|error| error.to_string())
}

async fn preview(call: &Call, mut sheet: Sheet) -> Answer<UserFileRead> {
    check_rows(call, &mut sheet);
    let listed = sheet.rows.len();
    let plan = match compare(call, &mut sheet).await {
        Ok(plan) => plan,
        Err(refusal) if sheet.errors.messages().is_empty() => return Err(refusal),
        // The check refuses invalid rows too, but doesn't know their lines.
        Err(_) => ImportPlan::default(),
    };
    let may_replace = call.flag(REPLACE.name) == Some(true);
    let obstacle = sheet.check_plan(&plan, may_replace, &REMEDIES);
    let mut errors = sheet.errors.messages();
    if errors.iter().any(|error| error.contains(" --")) {
        errors.push("options that start with `--` are those of `dunlin users import`".into());
    }
    errors.extend(obstacle.map(String::from));

    let mut warnings = mem::take(&mut sheet.notes);
    warnings.extend(sheet.warnings.messages());
    warnings.extend(sheet.warning_about_namespaces(plan.tenants_with_listener.as_ref()));
    warnings.extend(plan.warnings);
    let mut read = UserFileRead {
        errors,
        warnings,
        effects: plan.effects,
        counts: plan.counts,
        skipped: listed - sheet.rows.len(),
        existing: plan.existing,
        ..UserFileRead::default()
    };
    if read.errors.is_empty() && read.counts.has_changes() {
        add_records(call, sheet, &mut read).await?;
    }
    Ok(read)
}

/// Adds an error to the sheet for each row that the caller may not import.
fn check_rows(call: &Call, sheet: &mut Sheet) {
    let own = call.caller.tenant.as_ref();
    // The role `users` must not learn the names of tenants.
    if !token_checks::applies_to(&call.caller) {
        let running = call.admin.config.running();
        let tenants = running.current.config.tenants.iter();
        let names = tenants.map(|tenant| tenant.name.clone());
        let known = names.filter(|name| own.is_none_or(|own| own == name));
        sheet.check_tenants(&known.collect());
    }
    let users = OwnUsers::of(call);
    let problem_of_name = |name: &str| {
        let tenant = own.filter(|_| !users.contains(name))?;
        Some(format!(
            "the user is outside your tenant; its names end in @{tenant}"
        ))
    };
    let problem_of_hash = |hash: &str| passwords::check_given_hash(&call.caller, hash).err();
    sheet.refuse_rows(problem_of_name, problem_of_hash);
}

/// Returns what the import would do, after renaming the users that tenants list, and skipping existing ones.
async fn compare(call: &Call, sheet: &mut Sheet) -> Answer<ImportPlan> {
    let mut plan = check(call, sheet).await?;
    if let Some(listed_in) = &plan.listed_in
        && sheet.use_listed_names(listed_in)
    {
        plan = check(call, sheet).await?;
    }
    if call.flag(SKIP_EXISTING.name) == Some(true) && sheet.skip_existing(&plan) {
        plan = check(call, sheet).await?;
    }
    Ok(plan)
}

async fn check(call: &Call, sheet: &mut Sheet) -> Answer<ImportPlan> {
    let (users, _) = records(call, sheet).await?;
    let records = UserRecords {
        users,
        keep_old_seconds: None,
        replace_only: None,
    };
    transfer::check(call, records).await
}

/// Adds the records and the passwords of a valid file to the response.
async fn add_records(call: &Call, mut sheet: Sheet, read: &mut UserFileRead) -> Answer<()> {
    let (mut users, table) = records(call, &mut sheet).await?;
    for (index, row) in sheet.rows.into_iter().enumerate() {
        match row.secret {
            Secret::Password(password) => {
                users[index].password_hash = None;
                read.chosen_passwords
                    .push(ChosenPassword { index, password });
            }
            Secret::Missing if table.is_some() => read.generated += 1,
            _ => {}
        }
    }
    read.users = users;
    // Unlike the output of the command, this file is mostly opened in spreadsheets, so it always gets the mark.
    read.passwords_csv = table.map(|table| {
        let text = table.trim_start_matches(BYTE_ORDER_MARK);
        format!("{BYTE_ORDER_MARK}{text}")
    });
    Ok(())
}

/// Runs [`to_records`] on another thread.
async fn records(call: &Call, sheet: &mut Sheet) -> Answer<(Vec<UserRecord>, Option<String>)> {
    let generates = call.flag(GENERATE.name) == Some(true);
    let rows = mem::take(&mut sheet.rows);
    let (records, rows) = in_background(move || (to_records(rows.iter(), generates), rows)).await;
    sheet.rows = rows;
    records.map_err(|error| passwords::hashing_failure(&error.to_string()))
}
