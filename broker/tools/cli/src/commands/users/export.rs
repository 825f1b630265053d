//! `dunlin users export`: writes the managed users in the format that `dunlin users import` reads.

use dunlin_api::access::{Access, STATUS, USERS, Users};
use dunlin_api::user_transfer::{EXPORT, ExportedUsers, UserRecord};
use dunlin_user_file::{csv, dates};
use serde_json::{Value, json};

use super::parts::{Part, for_each_part, table_piece};
use super::secrets::SecretOutput;
use crate::arguments::UserExportOptions;
use crate::commands::api_client::ApiClient;
use crate::commands::output::{count, parse, print};
use crate::commands::progress::{progress_bar, set_progress};
use crate::error::Result;

const HEADINGS: [&str; 6] = [
    "name",
    "password_hash",
    "attributes",
    "expires_at",
    "created_at",
    "changed_at",
];

/// Runs `dunlin users export`.
///
/// # Errors
/// The file cannot be written, or the broker cannot be reached or returned an error.
pub fn export(options: &UserExportOptions) -> Result<()> {
    let output = SecretOutput::new(options.file.as_deref())?;
    let api = ApiClient::new(&options.api)?;
    let Access { users: total, .. } = api.call(STATUS)?;
    let progress = progress_bar(&format!("Exporting {}", count(total, "user")));
    let exported = for_each_part(
        usize::MAX,
        |after, size| fetch(&api, options, after, size),
        |part| {
            let text = format_part(options, part)?;
            if output.file.is_some() {
                output.write(&text)?;
            } else {
                progress.suspend(|| print(&text))?;
            }
            set_progress(&progress, part.end() as u64, total as u64);
            Ok(())
        },
    );
    drop(progress);
    // An incomplete file would look like a complete one.
    let users = count(exported.inspect_err(|_| output.discard())?, "user");
    match output.file {
        Some(file) => print(&format!("{users} exported to {}.\n", file.display())),
        None => Ok(()),
    }
}

fn fetch(
    api: &ApiClient,
    options: &UserExportOptions,
    after: Option<&str>,
    size: usize,
) -> Result<Value> {
    if !options.no_hashes {
        let request = EXPORT
            .request()
            .with("limit", size)
            .with_optional("after", after);
        return Ok(api.ask(request)?.json);
    }
    let pages = api.pages_after(&USERS.request(), "users", size, after)?;
    let Users { mut users, page } = pages.parse()?;
    users.retain(|user| user.managed);
    let mut answer = json!({ "users": users });
    if let Some(next) = page.next {
        answer["next"] = next.into();
    }
    Ok(answer)
}

fn format_part(options: &UserExportOptions, part: &Part) -> Result<String> {
    if options.api.json {
        return Ok(part.json());
    }
    let table = if options.no_hashes {
        let Users { users, .. } = parse(&part.answer)?;
        csv::format(["name"], users.iter().map(|user| [&*user.name]))
    } else {
        let ExportedUsers { users, .. } = parse(&part.answer)?;
        let rows = Vec::from_iter(users.into_iter().map(row));
        csv::format(
            HEADINGS,
            rows.iter().map(|row| row.each_ref().map(String::as_str)),
        )
    };
    Ok(table_piece(&table, part.is_first).into())
}

/// Returns the cells for [`HEADINGS`]. The attributes share one cell, because their names are unknown when the header is
/// written.
fn row(user: UserRecord) -> [String; 6] {
    let date = |date: Option<u64>| date.map(dates::format).unwrap_or_default();
    let attributes = user.attributes.map(|all| json!(all).to_string());
    [
        user.name,
        user.password_hash.unwrap_or_default(),
        attributes.unwrap_or_default(),
        date(user.expires_at.flatten()),
        date(user.created_at),
        date(user.changed_at),
    ]
}
