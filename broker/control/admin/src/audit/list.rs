//! `GET audit`: lists the entries of all nodes.

use std::io;
use std::time::Duration;

use dunlin_api::audit::{AuditPage, KINDS};
use dunlin_audit::search::{Search, parse_cursor};
use dunlin_config::AdminRole;
use hyper::StatusCode;
use tokio::time::timeout;

use crate::call::Call;
use crate::exchange::audit as exchange;
use crate::http::parameter::{LIMIT, Parameter, ParameterType};
use crate::http::reply::{self, Answer};
use crate::route::Route;

/// Time limit for reading the files.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(20);

const PARAMETERS: &[Parameter] = &[
    LIMIT,
    Parameter::new(
        "before",
        ParameterType::Text,
        "Value of `next` on the previous page",
    )
    .allow_empty(),
    Parameter::new(
        "since",
        ParameterType::Number,
        "Earliest time, in milliseconds since 1970",
    ),
    Parameter::new(
        "until",
        ParameterType::Number,
        "Latest time, in milliseconds since 1970",
    ),
    Parameter::new("caller", ParameterType::Text, "Only this token or person").allow_empty(),
    Parameter::new(
        "tenant",
        ParameterType::Text,
        "Only callers that are limited to this tenant",
    )
    .allow_empty(),
    Parameter::new(
        "kind",
        ParameterType::OneOf(&KINDS),
        "Only entries of this kind",
    ),
    Parameter::new(
        "search",
        ParameterType::Text,
        "Text in the request, details, caller, address or node, ignoring case",
    )
    .allow_empty(),
];

pub fn route() -> Route {
    let about = "Changes, exports, sign-ins and refused requests of all nodes, newest first";
    Route::get("audit", about, list)
        .with_parameters(PARAMETERS)
        .with_role(AdminRole::Admin)
        .open_to_tenants()
}

async fn list(call: &Call) -> Answer<AuditPage> {
    let admin = &call.admin;
    let search = parse_search(call)?;
    let (is_written, mut missing) = tokio::join!(admin.audit.flush(), exchange::catch_up(admin));
    if !is_written {
        missing.push(admin.name.clone());
    }
    missing.sort();
    let page = admin.audit.search(search, call.caller.tenant.clone());
    let page = timeout(SEARCH_TIMEOUT, page).await;
    let page = page
        .map_err(io::Error::from)
        .flatten()
        .map_err(exchange::unreadable)?;
    Ok(AuditPage { missing, ..page })
}

fn parse_search(call: &Call) -> Answer<Search> {
    let text = |name: &str| call.text(name).map(str::to_owned);
    let time = |name: &str| call.text(name).and_then(|text| text.parse::<u64>().ok());
    if let Some(own) = call.caller.tenant.as_deref()
        && call.text("tenant").is_some_and(|tenant| tenant != own)
    {
        let what = format!("this token can only read the entries of the tenant {own}");
        return Err(reply::error(StatusCode::FORBIDDEN, &what));
    }
    let unknown = || {
        reply::not_found("no such page: `before` must be the value of `next` on the previous page")
    };
    let before = call
        .text("before")
        .map(|cursor| parse_cursor(cursor).ok_or_else(unknown));
    Ok(Search {
        limit: call.limit(),
        before: before.transpose()?,
        since: time("since"),
        until: time("until"),
        caller: text("caller"),
        tenant: call.caller.tenant.clone().or(text("tenant")),
        kind: text("kind"),
        text: call.text("search").map(str::to_lowercase),
    })
}
