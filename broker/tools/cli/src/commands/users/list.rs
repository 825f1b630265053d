//! `dunlin users list` and `dunlin users show`.

use dunlin_api::access::{ATTRIBUTE, SHOW_USER, USERS, USES_OLD_PASSWORD, User, Users};
use dunlin_text::timestamps::format_utc;

use super::parts::{for_each_part, table_piece};
use crate::arguments::{ApiOptions, ListOptions, UserFilter};
use crate::commands::api_client::ApiClient;
use crate::commands::operator::access::footer;
use crate::commands::output::{cell, name_cell, parse, print};
use crate::commands::table::{Column, format_fields, format_items, shorten};
use crate::error::Result;

/// Maximum number of characters in the column of the attributes.
const ATTRIBUTES_WIDTH: usize = 60;

const COLUMNS: [Column<User>; 6] = [
    ("USER", |user| name_cell(&user.name)),
    ("CHANGED (UTC)", |user| date(user.changed_at)),
    ("EXPIRES (UTC)", expiry),
    ("OLD PASSWORD", old_password),
    ("ATTRIBUTES", attribute_cell),
    ("SOURCE", source),
];

/// Prints the users while it fetches them.
pub fn list(filter: &UserFilter, options: &ListOptions) -> Result<()> {
    let api = ApiClient::new(&options.api)?;
    let request = USERS
        .request()
        .with_optional("search", options.search.as_ref())
        .with_each(ATTRIBUTE.name, &filter.attribute)
        .with_flag(USES_OLD_PASSWORD.name, filter.uses_old_password);
    for_each_part(
        options.max_entries(),
        |after, size| Ok(api.pages_after(&request, "users", size, after)?.json),
        |part| {
            if options.api.json {
                return print(&part.json());
            }
            let Users { users, page } = parse(&part.answer)?;
            print(table_piece(&format_items(COLUMNS, &users), part.is_first))?;
            if part.is_last {
                print(&footer(part.end(), &page))?;
            }
            Ok(())
        },
    )?;
    Ok(())
}

pub fn show(name: &str, options: &ApiOptions) -> Result<()> {
    let answer = ApiClient::new(options)?.ask(SHOW_USER.at(name))?;
    answer.show(options, |user: User| {
        let fields = [
            ("User", cell(&user.name)),
            ("Source", source(&user)),
            ("Created (UTC)", date(user.created_at)),
            ("Changed (UTC)", date(user.changed_at)),
            ("Expires (UTC)", expiry(&user)),
            ("Old password", old_password(&user)),
        ];
        let attributes = Vec::from_iter(attributes(&user).map(|text| ("Attribute", text)));
        format_fields(&[&fields[..], &attributes[..]])
    })
}

fn date(date: Option<u64>) -> String {
    cell(date.map(format_utc))
}

fn expiry(user: &User) -> String {
    match user.expired {
        Some(true) => format!("{} (expired)", date(user.expires_at)),
        _ => date(user.expires_at),
    }
}

fn old_password(user: &User) -> String {
    let is_used = user.uses_old_password == Some(true);
    match user.old_password_ends_at.map(format_utc) {
        Some(end) if is_used => format!("in use, ends {end}"),
        Some(end) => format!("replaced, ends {end}"),
        None if is_used => "ended, but the new one is unused".into(),
        None => "-".into(),
    }
}

fn attributes(user: &User) -> impl Iterator<Item = String> {
    let pairs = user.attributes.iter().flatten();
    pairs.map(|(name, value)| cell(format!("{name}={value}")))
}

fn attribute_cell(user: &User) -> String {
    let text = Vec::from_iter(attributes(user)).join(", ");
    if text.is_empty() {
        return "-".into();
    }
    shorten(text, ATTRIBUTES_WIDTH)
}

fn source(user: &User) -> String {
    match (&user.file, &user.overridden_by) {
        (None, None) => "managed".into(),
        (None, file) => format!("managed, overridden by {}", cell(file)),
        (file, _) => format!("{} (read-only)", cell(file)),
    }
}
