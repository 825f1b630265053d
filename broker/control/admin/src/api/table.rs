//! All routes of the API. Each module adds its routes to [`ROUTES`].

use std::sync::LazyLock;

use dunlin_api::Anything;
use serde_json::Value;

use super::openapi::document;
use crate::call::Call;
use crate::clients::{bans, details, list, purge, subscriptions};
use crate::cluster::{nodes, status};
use crate::exchange;
use crate::http::reply::Answer;
use crate::messages::{drops, publish, retained, topics, trace};
use crate::metrics::stats;
use crate::operations::{backup, bridges, listeners, plugins, reload, scrub, settings, tenants};
use crate::overview::{alarms, events, history, summary};
use crate::route::Route;
use crate::topics::{list as topic_list, values};
use crate::{access, audit, explain, feeds, rules, sign_in};

/// All routes of the API.
pub static ROUTES: LazyLock<Vec<Route>> = LazyLock::new(|| {
    let modules = [
        summary::routes(),
        events::routes(),
        history::routes(),
        exchange::history::routes(),
        alarms::routes(),
        nodes::routes(),
        list::routes(),
        details::routes(),
        purge::routes(),
        subscriptions::routes(),
        retained::routes(),
        publish::routes(),
        topics::routes(),
        topic_list::routes(),
        values::routes(),
        drops::routes(),
        feeds::routes(),
        explain::routes(),
        rules::routes(),
        trace::routes(),
        bans::routes(),
        access::status::routes(),
        access::users::routes(),
        access::transfer::routes(),
        access::rules::routes(),
        listeners::routes(),
        tenants::routes(),
        bridges::routes(),
        plugins::routes(),
        status::routes(),
        settings::routes(),
        reload::routes(),
        crate::settings::routes(),
        backup::routes(),
        scrub::routes(),
        stats::routes(),
        audit::routes(),
        sign_in::routes(),
        vec![Route::get("openapi.json", "This API, as OpenAPI 3.1", describe).open_to_tenants()],
    ];
    modules.into_iter().flatten().collect()
});

/// Returns the OpenAPI description of the API. `needs_token` is set if requests need an admin token.
pub fn openapi(needs_token: bool) -> Value {
    document(&ROUTES, needs_token)
}

async fn describe(call: &Call) -> Answer<Anything> {
    Ok(Anything(openapi(!call.admin.tokens.accepted().is_empty())))
}
