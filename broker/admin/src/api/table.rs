//! All routes of the API. Each module adds its routes to [`TABLES`].

use hyper::StatusCode;

use super::openapi;
use crate::clients::{bans, details, list, subscriptions};
use crate::cluster::{nodes, status};
use crate::http::reply;
use crate::messages::{drops, publish, retained, topics, trace};
use crate::metrics::stats;
use crate::operations::{bridges, listeners, plugins, settings};
use crate::overview::{alarms, events, exchange, history, summary};
use crate::route::Route;
use crate::topics::{list as topic_list, values};
use crate::{access, explain};

/// Route tables of all API modules.
const TABLES: &[&[Route]] = &[
    summary::ROUTES,
    events::ROUTES,
    history::ROUTES,
    exchange::ROUTES,
    alarms::ROUTES,
    nodes::ROUTES,
    list::ROUTES,
    details::ROUTES,
    subscriptions::ROUTES,
    retained::ROUTES,
    publish::ROUTES,
    topics::ROUTES,
    topic_list::ROUTES,
    values::ROUTES,
    drops::ROUTES,
    explain::ROUTES,
    trace::ROUTES,
    bans::ROUTES,
    access::status::ROUTES,
    access::users::ROUTES,
    access::rules::ROUTES,
    listeners::ROUTES,
    bridges::ROUTES,
    plugins::ROUTES,
    status::ROUTES,
    settings::ROUTES,
    stats::ROUTES,
    OPENAPI,
];

/// Describes all routes, including itself.
const OPENAPI: &[Route] = &[Route::get(
    "openapi.json",
    "This API, as OpenAPI 3.1",
    |call| {
        Box::pin(async move {
            let needs_token = !call.admin.tokens.accepted().is_empty();
            match openapi::document(routes(), needs_token) {
                Ok(document) => reply::json(&document),
                Err(error) => reply::error(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
            }
        })
    },
)];

/// Returns all routes of the API.
pub fn routes() -> impl Iterator<Item = &'static Route> {
    TABLES.iter().copied().flatten()
}
