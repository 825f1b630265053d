//! `dunlin bans`: lists, sets and lifts bans.

use dunlin_api::bans::{
    ADD, ADD_MATCHING, Ban, BanLifted, BanSet, BanTerms, Bans, LIFT, LIST, PATTERN, Request,
};
use dunlin_api::clients::CONFIRM;
use dunlin_connection::ClientFilter;
use dunlin_text::timestamps::format_utc;

use super::api_client::ApiClient;
use super::api_client::calls::call_and_show;
use super::clients;
use super::output::{cell, missing_nodes, name_cell, pending_nodes, warning_lines};
use super::table::{Column, format_items_or};
use crate::arguments::{ApiOptions, BanTarget, BansCommand, Confirmation};
use crate::error::{Context, Result, format_err};

const COLUMNS: [Column<Ban>; 5] = [
    ("KIND", |it| cell(&it.kind)),
    // Deleting the ban of a filter takes its whole text.
    ("VALUE", |it| match &*it.kind {
        "filter" => cell(&it.value),
        _ => name_cell(&it.value),
    }),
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
            target,
            seconds,
            reason,
            confirmation,
            api,
        } => add(&api, &target, BanTerms { seconds, reason }, confirmation),
        BansCommand::Delete { target, api } => delete(&api, &target),
    }
}

fn add(
    options: &ApiOptions,
    target: &BanTarget,
    terms: BanTerms,
    confirmation: Confirmation,
) -> Result<()> {
    let is_filter = target.kind == "filter";
    let value = value_of(target)?;
    let request = if is_filter {
        let filter = value.parse::<ClientFilter>().context("invalid filter")?;
        let request = ADD_MATCHING.request().with_all(filter.parameters());
        request.body(&terms)
    } else {
        if value.contains(['*', '?']) && !target.pattern && !target.literal {
            return Err(format_err!(
                "the value contains * or ?: add --pattern to ban all that match it, or --literal to ban exactly this name"
            ));
        }
        ADD.request().body(&Request {
            kind: target.kind.clone(),
            value,
            pattern: (target.pattern || target.literal).then_some(target.pattern),
            seconds: terms.seconds,
            reason: terms.reason,
        })
    };
    if !is_filter && !target.pattern {
        return call_and_show(options, request, describe_added);
    }
    let api = ApiClient::new(options)?;
    let question = "Ban them, and all that match later?";
    clients::preview(&api, options, request.clone(), confirmation, question)?;
    let answer = api.ask(request.with(CONFIRM.name, true))?;
    answer.show(options, describe_added)
}

fn delete(options: &ApiOptions, target: &BanTarget) -> Result<()> {
    let value = value_of(target)?;
    let request = LIFT.at(&target.kind).at(&value);
    let request = request.with_flag(PATTERN.name, target.pattern && target.kind != "filter");
    call_and_show(options, request, |BanLifted { missing, warnings }| {
        format!(
            "Unbanned {} {}.\n{}{}",
            target.kind,
            cell(value),
            warning_lines(&warnings.unwrap_or_default()),
            pending_nodes(&missing)
        )
    })
}

/// Returns the value of a ban. That of a filter can also be given as options.
fn value_of(target: &BanTarget) -> Result<String> {
    let parameters = target.conditions.parameters();
    let filter = ClientFilter::new(parameters.map(|(name, value)| (name, value.as_str())));
    let filter = filter.context("invalid filter")?;
    match (&*target.kind, &target.value, filter.is_empty()) {
        (_, Some(value), true) => Ok(value.clone()),
        ("filter", None, false) => Ok(filter.to_string()),
        ("filter", ..) => Err(format_err!(
            "give the filter either as a value or as options, such as --property fw=1.2"
        )),
        (kind, _, true) => Err(format_err!("the {kind} to ban or unban is missing")),
        (_, _, false) => Err(format_err!(
            "options such as --property need the kind `filter`, and no value"
        )),
    }
}

fn describe_list(Bans { bans, missing, .. }: Bans) -> String {
    let list = format_items_or(COLUMNS, &bans, "No bans.");
    let warning = |ban: &Ban| Some(format!("{}: {}", ban.value, ban.warning.as_ref()?));
    let warnings = Vec::from_iter(bans.iter().filter_map(warning));
    list + &warning_lines(&warnings) + &missing_nodes("response", &missing)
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
