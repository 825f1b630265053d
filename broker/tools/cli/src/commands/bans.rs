//! `dunlin bans`: lists, sets and lifts bans.

use dunlin_api::bans::{ADD, Ban, BanSet, Bans, LIFT, LIST, Request, Told};
use dunlin_text::timestamps::format_utc;

use super::api_client::calls::call_and_show;
use super::output::{cell, missing_nodes, name_cell, pending_nodes, warning_lines};
use super::table::{Column, format_items_or};
use crate::arguments::{BanTarget, BansCommand};
use crate::error::Result;

const COLUMNS: [Column<Ban>; 5] = [
    ("KIND", |it| cell(&it.kind)),
    ("VALUE", |it| name_cell(&it.value)),
    ("UNTIL (UTC)", |it| {
        it.until_at.map_or("permanent".into(), format_utc)
    }),
    ("BY", |it| cell(it.by.as_deref().unwrap_or("automatic"))),
    ("REASON", |it| cell(&it.reason)),
];

/// Runs `dunlin bans`.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn bans(command: BansCommand) -> Result<()> {
    match command {
        BansCommand::List(api) => call_and_show(&api, LIST, describe_list),
        BansCommand::Add {
            target: BanTarget { kind, value },
            seconds,
            reason,
            api,
        } => {
            let request = Request {
                kind,
                value,
                seconds,
                reason,
            };
            call_and_show(&api, ADD.request().body(&request), describe_added)
        }
        BansCommand::Delete {
            target: BanTarget { kind, value },
            api,
        } => {
            let request = LIFT.at(&kind).at(&value);
            call_and_show(&api, request, |Told { missing, warnings }| {
                format!(
                    "Unbanned {kind} {}.\n{}{}",
                    cell(value),
                    warning_lines(&warnings.unwrap_or_default()),
                    pending_nodes(&missing)
                )
            })
        }
    }
}

fn describe_list(Bans { bans, missing, .. }: Bans) -> String {
    let list = format_items_or(COLUMNS, &bans, "No bans.");
    list + &missing_nodes("response", &missing)
}

fn describe_added(
    BanSet {
        ban,
        missing,
        warnings,
    }: BanSet,
) -> String {
    let end = match ban.until_at {
        Some(until) => format!("until {} UTC", format_utc(until)),
        None => "permanently".into(),
    };
    let (kind, value) = (cell(ban.kind), cell(ban.value));
    format!(
        "Banned {kind} {value} {end}.\n{}{}",
        warning_lines(&warnings.unwrap_or_default()),
        pending_nodes(&missing)
    )
}
