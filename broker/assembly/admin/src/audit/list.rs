//! `GET audit`: lists the entries of all nodes.

use std::io;
use std::time::Duration;

use dunlin_api::ErrorCode;
use dunlin_api::audit::AuditPage;
use dunlin_audit::search::{Search, parse_cursor};
use tokio::time::timeout;

use crate::call::Call;
use crate::exchange::audit as exchange;
use crate::http::reply::{self, Answer};

/// Time limit for reading the files.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(20);

pub async fn list(call: &Call) -> Answer<AuditPage> {
    let admin = &call.admin;
    let search = parse_search(call)?;
    let (is_written, mut missing) = tokio::join!(admin.audit.flush(), exchange::catch_up(admin));
    if !is_written {
        missing.push(admin.name.clone());
    }
    missing.sort();
    let page = timeout(SEARCH_TIMEOUT, admin.audit.search(search)).await;
    let page = page
        .map_err(io::Error::from)
        .flatten()
        .map_err(exchange::unreadable)?;
    Ok(AuditPage { missing, ..page })
}

fn parse_search(call: &Call) -> Answer<Search> {
    let lower_case = |name: &str| call.text(name).map(str::to_lowercase);
    if let Some(own) = call.caller.tenant.as_deref()
        && call.text("tenant").is_some_and(|tenant| tenant != own)
    {
        let what = format!("this token can only read the entries of the tenant {own}");
        return Err(reply::error(ErrorCode::Forbidden, &what));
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
        since: call.number("since"),
        until: call.number("until"),
        caller: lower_case("caller"),
        tenant: lower_case("tenant"),
        own_tenant: call.caller.tenant.clone(),
        kind: call.text("kind").map(str::to_owned),
        text: lower_case("search"),
    })
}
