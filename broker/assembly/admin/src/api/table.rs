//! Binds each operation of `dunlin-api` to its handler, and to its merge if all nodes answer.

use std::sync::LazyLock;

use dunlin_api::feeds::{Queue, Stream};
use dunlin_api::sign_in::Me;
use dunlin_api::{self as api, Anything};
use serde_json::Value;

use super::openapi::document;
use crate::call::Call;
use crate::http::reply::Answer;
use crate::http::request_body::BodyLimits;
use crate::route::{Route, first_success, json, merged, plain, unparsed};

/// All routes of the API. Their order decides which of two schemas with the same name gets a number in `openapi.json`.
pub static ROUTES: LazyLock<Vec<Route>> = LazyLock::new(|| {
    let groups = [
        overview_and_nodes(),
        clients(),
        messages_and_topics(),
        queues_and_streams(),
        diagnosis(),
        access(),
        components(),
        cluster(),
        configuration(),
        data_and_callers(),
    ];
    groups.into_iter().flatten().collect()
});

/// Returns the OpenAPI description of the API.
pub fn openapi() -> Value {
    document(&ROUTES)
}

fn overview_and_nodes() -> Vec<Route> {
    use crate::cluster::nodes;
    use crate::exchange;
    use crate::overview::{alarms, events, history, merge, summary};
    vec![
        merged(
            api::overview::SHOW,
            summary::overview,
            merge::merge_overviews,
        ),
        plain(api::overview::EVENTS, events::stream_events),
        plain(api::history::SHOW, history::get),
        plain(api::history::RECORDS, exchange::history::export),
        plain(api::history::ALARMS, alarms::list),
        merged(api::cluster::NODES, nodes::list, nodes::merge_nodes),
        plain(api::cluster::DRAIN, nodes::drain),
        plain(api::cluster::SHED, nodes::shed),
        plain(api::cluster::RESUME, nodes::resume),
    ]
}

fn clients() -> Vec<Route> {
    use crate::clients::{bulk, details, list, merge, presence, purge, selection, subscriptions};
    vec![
        merged(api::clients::LIST, list::list, merge::merge_pages)
            .checked_by(selection::check_for_list),
        plain(api::clients::DISCONNECT_MATCHING, bulk::disconnect_matching),
        merged(
            api::clients::SHOW,
            details::details_of,
            details::merge_details,
        ),
        first_success(api::clients::DISCONNECT, details::disconnect),
        merged(
            api::clients::SHOW_BY_QUERY,
            details::details_of,
            details::merge_details,
        ),
        first_success(api::clients::DISCONNECT_BY_QUERY, details::disconnect),
        first_success(api::clients::PURGE, purge::purge_client_queue),
        merged(
            api::bridges::PURGE,
            purge::purge_bridge_queue,
            purge::add_up,
        ),
        merged(
            api::clients::SUBSCRIPTIONS,
            subscriptions::list,
            subscriptions::merge,
        ),
        merged(api::clients::PRESENCE, presence::list, presence::merge),
    ]
}

fn messages_and_topics() -> Vec<Route> {
    use crate::messages;
    use crate::messages::{drops, publish, retained};
    use crate::topics::{list, values};
    vec![
        plain(api::messages::LIST_RETAINED, retained::list),
        plain(api::messages::SHOW_RETAINED, retained::details),
        plain(api::messages::DELETE_RETAINED, retained::delete),
        json(api::messages::PUBLISH, publish::publish).limits(publish::BODY_LIMITS),
        plain(api::topics::WATCH, messages::topics::stream_topics),
        plain(api::topics::LIST, list::list),
        plain(api::topics::TREE, list::tree),
        merged(api::topics::VALUES, values::values, values::merge),
        plain(api::messages::DROPS, drops::list),
    ]
}

fn queues_and_streams() -> Vec<Route> {
    use crate::feeds::{dead_letters, declare, delete, list, messages};
    vec![
        merged(api::feeds::QUEUES, list::queues, list::merge_queues),
        merged(
            api::feeds::SHOW_QUEUE,
            list::queue,
            list::merge_one::<Queue>,
        ),
        merged(api::feeds::STREAMS, list::streams, list::merge_streams),
        merged(
            api::feeds::SHOW_STREAM,
            list::stream,
            list::merge_one::<Stream>,
        ),
        unparsed(api::feeds::DECLARE_QUEUE, declare::declare).limits(declare::BODY_LIMITS),
        unparsed(api::feeds::DECLARE_STREAM, declare::declare).limits(declare::BODY_LIMITS),
        unparsed(api::feeds::PATCH_QUEUE, declare::patch).limits(declare::BODY_LIMITS),
        unparsed(api::feeds::PATCH_STREAM, declare::patch).limits(declare::BODY_LIMITS),
        plain(api::feeds::PURGE_QUEUE, delete::purge),
        plain(api::feeds::DELETE_QUEUE, delete::delete),
        plain(api::feeds::DELETE_STREAM, delete::delete),
        plain(api::feeds::DEAD_LETTERS, dead_letters::list),
        json(api::feeds::RETRY, dead_letters::retry).limits(dead_letters::BODY_LIMITS),
        json(api::feeds::DISCARD, dead_letters::delete).limits(dead_letters::BODY_LIMITS),
        plain(api::feeds::MESSAGES, messages::messages),
        plain(api::topics::STORED_VALUES, messages::values::values),
    ]
}

fn diagnosis() -> Vec<Route> {
    use crate::explain::recipients;
    use crate::messages::{readers, trace};
    use crate::{explain, rules};
    vec![
        merged(api::explain::EXPLAIN, explain::explain, explain::best_reply),
        plain(api::explain::RECIPIENTS, recipients::list),
        json(api::explain::COUNT_READERS, readers::respond).limits(readers::BODY_LIMITS),
        json(api::rules::PREVIEW, rules::preview).limits(rules::BODY_LIMITS),
        plain(api::messages::TRACE, trace::trace),
    ]
}

fn access() -> Vec<Route> {
    use crate::access::{deletion, export, file, passwords, rules, status, transfer, users};
    use crate::clients::bans;
    vec![
        merged(api::bans::LIST, bans::list, bans::merge_bans),
        json(api::bans::ADD, bans::add).limits(BodyLimits::LARGE),
        json(api::bans::ADD_MATCHING, bans::add_matching),
        plain(api::bans::LIFT, bans::lift),
        plain(api::bans::LIFT_MATCHING, bans::lift_matching),
        plain(api::access::STATUS, status::status),
        plain(api::access::USERS, users::page),
        plain(api::access::SHOW_USER, users::show),
        json(api::access::CREATE_USER, users::create),
        json(api::access::SET_PASSWORD, users::set_password),
        json(api::access::CHANGE_USER, users::patch),
        plain(api::access::DELETE_USER, deletion::delete_one),
        json(api::user_transfer::IMPORT, transfer::import).limits(transfer::BODY_LIMITS),
        json(api::user_transfer::CHECK, transfer::check).limits(transfer::BODY_LIMITS),
        json(api::user_transfer::READ_FILE, file::read).limits(file::BODY_LIMITS),
        json(api::user_transfer::HASH, passwords::hash_many),
        plain(api::user_transfer::EXPORT, export::export),
        json(api::user_transfer::DELETE, deletion::delete_many).limits(transfer::BODY_LIMITS),
        plain(api::access::RULES, rules::page),
        json(api::access::CREATE_RULE, rules::create),
        plain(api::access::DELETE_RULE, rules::delete),
    ]
}

fn components() -> Vec<Route> {
    use crate::feeds::dead_letters;
    use crate::operations::plugins::shadows;
    use crate::operations::tenants::delete;
    use crate::operations::{bridges, listeners, plugins, tenants};
    vec![
        merged(
            api::operations::LISTENERS,
            listeners::list,
            listeners::merge,
        ),
        merged(api::tenants::LIST, tenants::list, tenants::merge),
        plain(api::tenants::DELETE, delete::delete),
        merged(api::bridges::LIST, bridges::list, bridges::merge),
        merged(
            api::bridges::RECONNECT,
            bridges::reconnect,
            bridges::merge_restarts,
        ),
        first_success(api::bridges::SKIP, bridges::skip_blocking_message),
        plain(api::bridges::DEAD_LETTERS, dead_letters::list),
        json(api::bridges::RETRY, dead_letters::retry).limits(dead_letters::BODY_LIMITS),
        json(api::bridges::DISCARD, dead_letters::delete).limits(dead_letters::BODY_LIMITS),
        merged(api::operations::PLUGINS, plugins::list, plugins::merge),
        merged(
            api::operations::shadows::LIST,
            shadows::list,
            shadows::merge,
        ),
        merged(
            api::operations::RELOAD_PLUGIN,
            plugins::reload,
            bridges::merge_restarts,
        ),
    ]
}

fn cluster() -> Vec<Route> {
    use crate::cluster::status;
    vec![
        plain(api::cluster::STATUS, status::status),
        plain(api::cluster::CREATE_TOKEN, status::token),
        plain(api::cluster::REMOVE, status::remove),
        plain(api::cluster::CANCEL_REMOVAL, status::cancel_removal),
        plain(api::cluster::PROMOTE, status::promote),
        plain(api::cluster::TRANSFER_LEADER, status::transfer_leader),
        plain(api::cluster::ROTATE_CA, status::rotate_authority),
        plain(api::cluster::SET_VOTERS, status::set_voters),
    ]
}

fn configuration() -> Vec<Route> {
    use crate::operations::reload;
    use crate::settings::{check, edits, listing, status, uploads};
    use crate::{operations, settings};
    vec![
        plain(api::operations::CONFIG, operations::settings::list),
        merged(api::operations::RELOAD, reload::reload, reload::merge),
        merged(api::operations::CHECK_RELOAD, reload::check, reload::merge),
        plain(api::settings::SHOW, listing::list),
        plain(api::settings::HISTORY, listing::history),
        plain(api::settings::STATUS, status::status),
        json(api::settings::EDIT, edits::edit).limits(settings::BODY_LIMITS),
        json(api::settings::ROLL_BACK, edits::roll_back),
        json(api::settings::UPLOAD, uploads::upload).limits(uploads::BODY_LIMITS),
        json(api::settings::CHECK, check::check_for_node).limits(settings::BODY_LIMITS),
    ]
}

fn data_and_callers() -> Vec<Route> {
    use crate::audit::list;
    use crate::exchange;
    use crate::metrics::stats;
    use crate::operations::{backup, scrub};
    use crate::sign_in::current;
    use crate::tokens;
    vec![
        plain(api::operations::BACKUP, backup::backup),
        merged(api::scrub::STATUS, scrub::status, scrub::merge),
        merged(api::scrub::START, scrub::start, scrub::merge),
        plain(api::operations::STATS, stats::get_counters_and_gauges),
        plain(api::audit::LIST, list::list),
        json(api::audit::EXCHANGE, exchange::audit::respond).limits(exchange::audit::BODY_LIMITS),
        plain(api::sign_in::ME, me),
        json(api::sign_in::SIGN_OUT, current::sign_out),
        plain(api::sign_in::LIST, current::list),
        plain(api::sign_in::END, current::end),
        plain(api::tokens::LIST, tokens::list),
        json(api::tokens::CREATE, tokens::create),
        plain(api::tokens::DELETE, tokens::delete),
        plain(api::operations::OPENAPI, describe),
    ]
}

async fn me(call: &Call) -> Answer<Me> {
    Ok(crate::sign_in::current::me(call, &ROUTES))
}

async fn describe(_: &Call) -> Answer<Anything> {
    Ok(Anything(openapi()))
}
