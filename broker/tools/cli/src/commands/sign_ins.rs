//! `dunlin sign-ins`: lists and ends the sign-ins of people.

use dunlin_api::sign_in::{END, LIST, SignIn, SignIns, SignInsEnded};
use dunlin_text::timestamps::format_utc;

use super::api_client::calls::call_and_show;
use super::output::{cell, missing_nodes, name_cell};
use super::table::{Column, format_items_or};
use crate::arguments::SignInsCommand;
use crate::error::Result;

const COLUMNS: [Column<SignIn>; 5] = [
    ("NAME", |sign_in| name_cell(&sign_in.name)),
    ("ROLE", |sign_in| {
        cell(sign_in.role.as_deref().unwrap_or("none"))
    }),
    ("TENANT", |sign_in| {
        cell(sign_in.tenant.as_deref().unwrap_or("-"))
    }),
    ("SINCE (UTC)", |sign_in| format_utc(sign_in.at)),
    ("UNTIL (UTC)", |sign_in| format_utc(sign_in.expires_at)),
];

/// Runs `dunlin sign-ins`.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn sign_ins(command: SignInsCommand) -> Result<()> {
    match command {
        SignInsCommand::List(api) => call_and_show(&api, LIST, describe_list),
        SignInsCommand::Delete { name, api } => {
            call_and_show(&api, END.at(&name), |SignInsEnded { missing, .. }| {
                format!(
                    "Signed out {}. To prevent a new sign-in, remove the person's access at the provider.\n{}",
                    cell(name),
                    missing_nodes("confirmation", &missing)
                )
            })
        }
    }
}

fn describe_list(SignIns { sign_ins }: SignIns) -> String {
    format_items_or(COLUMNS, &sign_ins, "Nobody is signed in.")
}
