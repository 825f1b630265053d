//! `dunlin tokens`: lists, creates and revokes the tokens of the API.

use dunlin_api::tokens::{
    ApiToken, ApiTokenCreated, ApiTokenDeleted, ApiTokens, CREATE, DELETE, LIST, NewApiToken,
};
use dunlin_text::timestamps::format_utc;

use super::api_client::calls::call_and_show;
use super::output::{cell, name_cell, names, pending_nodes, warning_lines};
use super::table::{Column, format_items_or};
use super::users::parse_expiry;
use crate::arguments::TokensCommand;
use crate::error::Result;

const COLUMNS: [Column<ApiToken>; 6] = [
    ("NAME", |token| name_cell(&token.name)),
    ("ROLE", |token| cell(&token.role)),
    ("TENANT", |token| {
        cell(token.tenant.as_deref().unwrap_or("-"))
    }),
    ("UNTIL (UTC)", |token| {
        token.expires_at.map_or_else(|| "-".into(), format_utc)
    }),
    ("CREATED BY", |token| {
        name_cell(token.created_by.as_deref().unwrap_or("(settings)"))
    }),
    ("TOPICS", |token| names(&token.topics)),
];

/// Runs `dunlin tokens`.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn tokens(command: TokensCommand) -> Result<()> {
    match command {
        TokensCommand::List(api) => call_and_show(&api, LIST, |ApiTokens { tokens, .. }| {
            format_items_or(COLUMNS, &tokens, "No tokens.")
        }),
        TokensCommand::Add {
            name,
            role,
            topics,
            tenant,
            expires,
            api,
        } => {
            let expires_at = expires.as_deref().map(parse_expiry).transpose()?.flatten();
            let token = NewApiToken {
                name,
                role,
                tenant,
                topics,
                expires_at,
            };
            call_and_show(&api, CREATE.request().body(&token), describe_created)
        }
        TokensCommand::Delete { name, api } => {
            call_and_show(&api, DELETE.at(&name), |ApiTokenDeleted { missing }| {
                format!("Revoked {}.\n{}", cell(&name), pending_nodes(&missing))
            })
        }
    }
}

/// Returns only the token, so that scripts can capture it. The rest goes to standard error.
fn describe_created(created: ApiTokenCreated) -> String {
    let end = created.expires_at.map_or_else(String::new, |end| {
        format!(", valid until {} UTC", format_utc(end))
    });
    eprint!(
        "Created {}{end}. Store the token now, because it can't be shown again.\n{}{}",
        cell(&created.name),
        warning_lines(&created.warnings.unwrap_or_default()),
        pending_nodes(&created.missing)
    );
    format!("{}\n", cell(&created.token))
}
