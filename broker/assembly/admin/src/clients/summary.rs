//! Descriptions of clients in lists.

use dunlin_api::clients::Client;
use dunlin_codec::Version;
use dunlin_connection::BRIDGE_CLIENT_ID_PREFIX;
use dunlin_router::{Session, TrafficRates, TrafficTotals};
use dunlin_time::Monotonic;

use super::order::SortValue;
use super::users::Users;
use crate::bridge_state::queued_messages;
use crate::context::Admin;

/// Describes a client whose session is on this node.
pub fn summary(admin: &Admin, session: &Session, now: Monotonic) -> Client {
    let info = session.client_info();
    let rates = traffic_rates(admin, session, now);
    let connected = session.is_connected();
    let user = admin.listeners.borrow().user_of(session);
    let totals = session.traffic_totals();
    let users = Users::of(admin);
    let (attributes, uses_old_password) =
        session.read_client(|client| (users.attributes(client), users.uses_old_password(client)));
    let properties = info.labels.properties();
    let properties = properties.map(|(name, value)| (name.to_owned(), value.to_owned()));
    Client {
        client_id: session.client_id.to_string(),
        node: admin.name.clone(),
        state: state(connected).into(),
        connected,
        since_at: admin.router.read_clock().date_ms(info.since),
        user: user.as_deref().map(Into::into),
        address: info.address().map(|address| address.to_string()),
        listener: info.shown_listener().map(Into::into),
        version: info.version.map(|version| version_name(version).into()),
        queued_messages: queued_messages(admin, session),
        queued_bytes: session.queued_bytes(),
        persistent: session.is_persistent(),
        subscription_count: admin.router.subscription_count(session),
        received: totals.map(|totals| totals.received),
        received_bytes: totals.map(|totals| totals.received_bytes),
        sent: totals.map(|totals| totals.sent),
        sent_bytes: totals.map(|totals| totals.sent_bytes),
        attributes: Some(attributes),
        properties: Some(properties.collect()),
        uses_old_password: Some(uses_old_password),
        received_per_second: Some(round_rate(rates.received)),
        received_bytes_per_second: Some(round_rate(rates.received_bytes)),
        sent_per_second: Some(round_rate(rates.sent)),
        sent_bytes_per_second: Some(round_rate(rates.sent_bytes)),
        remote_connected: Some(is_remote_connected(admin, session)),
    }
}

/// Returns one of the sortable fields of [`summary`] for the session of a client, without computing the others. A scan
/// finds `user`, `since_at` and `queued_messages` itself.
pub fn field<'v>(
    admin: &'v Admin,
    session: &'v Session,
    now: Monotonic,
    name: &str,
) -> SortValue<'v> {
    let count = |count: usize| SortValue::Count(Some(count as u64));
    let rate =
        |of: fn(TrafficRates) -> f64| SortValue::Rate(round_rate(of(session.traffic_rates(now))));
    let total = |of: fn(TrafficTotals) -> u64| SortValue::Count(session.traffic_totals().map(of));
    match name {
        "node" => SortValue::Text(Some(admin.name.as_str())),
        "version" => SortValue::Text(session.read_client(|it| it.version).map(version_name)),
        "subscription_count" => count(admin.router.subscription_count(session)),
        "queued_bytes" => count(session.queued_bytes()),
        "received_per_second" => rate(|rates| rates.received),
        "received_bytes_per_second" => rate(|rates| rates.received_bytes),
        "sent_per_second" => rate(|rates| rates.sent),
        "sent_bytes_per_second" => rate(|rates| rates.sent_bytes),
        "received" => total(|totals| totals.received),
        "received_bytes" => total(|totals| totals.received_bytes),
        "sent" => total(|totals| totals.sent),
        "sent_bytes" => total(|totals| totals.sent_bytes),
        _ => {
            debug_assert_eq!(name, "client_id", "every sortable field has a value");
            SortValue::Text(Some(&*session.client_id))
        }
    }
}

/// Returns the value of the field `state`.
pub fn state(is_connected: bool) -> &'static str {
    if is_connected { "connected" } else { "away" }
}

/// Rounds a rate to one decimal place.
pub fn round_rate(per_second: f64) -> f64 {
    (per_second * 10.0).round() / 10.0
}

fn traffic_rates(admin: &Admin, session: &Session, now: Monotonic) -> TrafficRates {
    let mut rates = session.traffic_rates(now);
    // A bridge, webhook or connector keeps taking messages from its session while it can deliver none.
    if is_remote_connected(admin, session) == Some(false) {
        rates.sent = 0.0;
        rates.sent_bytes = 0.0;
    }
    rates
}

fn version_name(version: Version) -> &'static str {
    match version {
        Version::Mqtt5 => "5",
        Version::Mqtt311 => "3.1.1",
        Version::Mqtt31 => "3.1",
    }
}

/// Returns whether the bridge or webhook with this session reaches its remote system. Returns `None` for other clients,
/// and for bridges that don't run on this node.
fn is_remote_connected(admin: &Admin, session: &Session) -> Option<bool> {
    let name = session.client_id.strip_prefix(BRIDGE_CLIENT_ID_PREFIX)?;
    let bridge = admin.bridges.borrow().stats_of(name)?;
    // A webhook has no connection, so it is only down while an error lasts.
    let has_error = bridge.status.last_error.is_some() && !bridge.status.is_error_over;
    let is_idle = bridge.kind == "webhook" && !has_error;
    Some(bridge.status.connected || is_idle)
}
