//! Clients with their sessions and subscriptions.

use std::collections::BTreeMap;

use crate::ErrorCode;
use crate::operation::Operation;
use crate::parameter::{AFTER, LIMIT, NODE, Parameter, ParameterType};

/// Returns the [`FILTER`] of clients, followed by further parameters, as a `&[Parameter]`.
macro_rules! filter_and {
    ($($parameter:expr),* $(,)?) => {{
        use $crate::clients::FILTER;
        &[FILTER[0], FILTER[1], FILTER[2], FILTER[3], FILTER[4], FILTER[5], FILTER[6], $($parameter),*]
    }};
}
pub(crate) use filter_and;

pub const LIST: Operation<(), Clients> =
    Operation::get("list_clients", "clients", "Clients with their rates")
        .open_to_tenants()
        .parameters(LIST_PARAMETERS)
        .on_all_stores();

pub const DISCONNECT_MATCHING: Operation<(), Disconnected> = Operation::delete(
    "disconnect_clients",
    "clients",
    "Disconnect all clients that match a filter (0x98)",
)
.open_to_tenants()
.parameters(DISCONNECT_MATCHING_PARAMETERS)
.or_question::<Preview>()
.audit_response_fields(&["disconnected", "deleted", "failed", "missing"]);

pub const SHOW: Operation<(), ClientDetails> =
    Operation::get("get_client", "clients/{id}", "One client and its session")
        .open_to_tenants()
        .parameters(&[NODE])
        .on_all_stores();

pub const DISCONNECT: Operation<(), ()> = Operation::delete(
    "disconnect_client",
    "clients/{id}",
    "Disconnect a client (0x98)",
)
.open_to_tenants()
.parameters(&[SESSION, NODE])
.on_all_stores();

pub const SHOW_BY_QUERY: Operation<(), ClientDetails> = Operation::get(
    "get_client_by_query",
    "client",
    "One client, with its ID as a parameter",
)
.open_to_tenants()
.parameters(&[ID, NODE])
.on_all_stores();

pub const DISCONNECT_BY_QUERY: Operation<(), ()> = Operation::delete(
    "disconnect_client_by_query",
    "client",
    "Disconnect a client, with its ID as a parameter",
)
.open_to_tenants()
.parameters(&[ID, SESSION, NODE])
.on_all_stores();

pub const PURGE: Operation<(), Purged> = Operation::post(
    "purge_client",
    "client/purge",
    "Delete the queued messages of a client",
)
.open_to_tenants()
.parameters(&[ID, NODE])
.on_all_stores();

pub const SUBSCRIPTIONS: Operation<(), Subscriptions> = Operation::get(
    "list_subscriptions",
    "subscriptions",
    "Subscriptions by filter",
)
.open_to_tenants()
.parameters(SUBSCRIPTION_PARAMETERS)
.on_all_stores();

pub const PRESENCE: Operation<(), Presence> = Operation::get(
    "list_presence",
    "presence",
    "Connected clients, and the last disconnects of the others",
)
.open_to_tenants()
.parameters(PRESENCE_PARAMETERS)
.on_all_stores();

/// Fields by which clients can be sorted.
pub const SORT_FIELDS: &[&str] = &[
    "client_id",
    "user",
    "node",
    "version",
    "since_at",
    "subscription_count",
    "queued_messages",
    "queued_bytes",
    "received_per_second",
    "received_bytes_per_second",
    "sent_per_second",
    "sent_bytes_per_second",
    "received",
    "received_bytes",
    "sent",
    "sent_bytes",
];

/// Parameters that select clients for lists, bulk actions and bans.
pub const FILTER: [Parameter; 7] = [
    Parameter::text("search", "Part of the client ID or user name"),
    Parameter::text("client_id", "Pattern of the client ID, with `*` and `?`"),
    Parameter::text("user", "Only this user name"),
    Parameter::text("user_pattern", "Pattern of the user name, with `*` and `?`"),
    Parameter::text(
        "address",
        "IP address, its beginning up to a dot or colon, or a range in CIDR notation",
    ),
    Parameter::text(
        "attribute",
        "Attribute of the managed user, or one of the login that `presence.attributes` names: `NAME=PATTERN`, or `NAME` for any value",
    )
    .repeatable(),
    Parameter::text(
        "property",
        "CONNECT property that `presence.properties` names: `NAME=PATTERN`, or `NAME` for any value",
    )
    .repeatable(),
];
/// Parameter that makes a bulk action take effect.
pub const CONFIRM: Parameter = Parameter::flag(
    "confirm",
    "Apply the action; otherwise, the response has the status 428 and the number of clients that match",
);
pub const STATE: Parameter = Parameter::new(
    "state",
    ParameterType::OneOf(&["connected", "away", "queued"]),
    "Only clients in this state",
);
pub const USES_OLD_PASSWORD: Parameter = Parameter::flag(
    "uses_old_password",
    "Only clients whose last login used, or didn't use, the old password of a managed user",
);
const DISCONNECT_MATCHING_PARAMETERS: &[Parameter] =
    filter_and![STATE, USES_OLD_PASSWORD, SESSION, CONFIRM, NODE];
const LIST_PARAMETERS: &[Parameter] = filter_and![
    STATE,
    USES_OLD_PASSWORD,
    Parameter::new(
        "sort",
        ParameterType::OneOf(SORT_FIELDS),
        "Field to sort by; default client_id",
    ),
    Parameter::new(
        "order",
        ParameterType::OneOf(&["asc", "desc"]),
        "Direction of sorting; default asc for text and desc for numbers",
    ),
    LIMIT,
    AFTER,
    NODE,
];
/// Client ID in the query string. Browsers remove the IDs `.` and `..` from a path, even if they are percent-encoded.
const ID: Parameter = Parameter::text("id", "Client ID").required();
const SESSION: Parameter = Parameter::flag(
    "session",
    "Also delete the session, even if the client is offline",
);
const SUBSCRIPTION_PARAMETERS: &[Parameter] = &[
    Parameter::text("filter", "Only this topic filter, exactly as subscribed"),
    Parameter::text("client", "Only this client ID"),
    LIMIT,
    AFTER,
    NODE,
];
const PRESENCE_PARAMETERS: &[Parameter] = &[
    Parameter::text("search", "Part of the client ID, in upper or lower case"),
    LIMIT,
    AFTER,
];

responses! {
    /// Page of clients.
    pub struct Clients {
        /// Clients in the requested order.
        pub clients: Vec<Client>,
        /// Number of matching clients on all pages.
        pub total: usize,
        /// Number of the clients in `total` that are connected.
        pub connected: usize,
        /// Field by which the clients are sorted.
        pub sort: String,
        /// `asc` or `desc`.
        pub order: String,
        /// Value of `after` for the next page; null on the last page.
        pub next: Option<String>,
        /// Nodes whose clients are not included.
        pub missing: Vec<String>,
        /// Always empty.
        pub cannot_sort: Vec<String>,
    } optional {
        /// Warnings that the filter may miss clients.
        pub warnings: Option<Vec<String>>,
    }

    /// Response with status 428 to a bulk action without `confirm=true`. Nothing was changed.
    pub struct Preview {
        /// Error message with the counts.
        pub error: String,
        /// Number of clients that match, connected or offline.
        pub matched: usize,
        /// Number of the clients in `matched` that are connected.
        pub connected: usize,
        /// Nodes whose clients are not counted.
        pub missing: Vec<String>,
    } optional {
        /// Always `confirmation_required`.
        pub code: Option<ErrorCode>,
        /// Warnings that the filter may miss clients.
        pub warnings: Option<Vec<String>>,
    }

    /// Result of disconnecting the clients that match a filter.
    pub struct Disconnected {
        /// Number of clients that matched, connected or offline.
        pub matched: usize => sum,
        /// Number of connections that were closed.
        pub disconnected: usize => sum,
        /// Number of sessions that were deleted.
        pub deleted: usize => sum,
        /// Number of sessions that could not be deleted now. Repeat the request unless it is 0.
        pub failed: usize => sum,
        /// Nodes that didn't reply, and may still have clients that match.
        pub missing: Vec<String>,
    } optional {
        /// Warnings that the filter may miss clients.
        pub warnings: Option<Vec<String>>,
    }

    /// Connected or offline client.
    pub struct Client {
        /// Client ID.
        pub client_id: String,
        /// Node that has the session.
        pub node: String,
        /// `connected`, or `away` if the client is offline.
        pub state: String,
        /// Whether `state` is `connected`.
        pub connected: bool,
        /// Time since which the client is in this state, in milliseconds since 1970; 0 if it is unknown.
        pub since_at: u64,
        /// User name.
        pub user: Option<String>,
        /// IP address and port of the last connection.
        pub address: Option<String>,
        /// Listener of the last connection.
        pub listener: Option<String>,
        /// MQTT version: `3.1`, `3.1.1` or `5`.
        pub version: Option<String>,
        /// Number of queued messages, including those in flight if the client is offline.
        pub queued_messages: usize,
        /// Size of the queued messages, without those in flight.
        pub queued_bytes: usize,
        /// Whether the session outlasts the connection.
        pub persistent: bool,
        /// Number of subscriptions.
        pub subscription_count: usize,
        /// Number of messages from the client on this connection; null if the client is offline.
        pub received: Option<u64>,
        /// Size of the payloads in `received`.
        pub received_bytes: Option<u64>,
        /// Number of messages to the client on this connection; null if the client is offline.
        pub sent: Option<u64>,
        /// Size of the payloads in `sent`.
        pub sent_bytes: Option<u64>,
    } optional {
        /// Attributes of the client's managed user, and those of its login that `presence.attributes` names.
        pub attributes: Option<BTreeMap<String, String>>,
        /// Properties of the client's CONNECT that `presence.properties` names.
        pub properties: Option<BTreeMap<String, String>>,
        /// Whether the client has logged in with the old password of a managed user.
        pub uses_old_password: Option<bool>,
        /// Messages per second from the client.
        pub received_per_second: Option<f64>,
        /// Bytes per second from the client.
        pub received_bytes_per_second: Option<f64>,
        /// Messages per second to the client.
        pub sent_per_second: Option<f64>,
        /// Bytes per second to the client.
        pub sent_bytes_per_second: Option<f64>,
        /// Whether a bridge, webhook or connector reaches its remote system; null for other clients.
        pub remote_connected: Option<Option<bool>>,
    }

    /// Client with its connection and queue.
    pub struct ClientSession {
        #[serde(flatten)]
        pub client: Client,
        /// Keep Alive of the connection.
        pub keep_alive_seconds: Option<u16>,
        /// Session Expiry Interval; null if the session never expires or the client is offline.
        pub session_expiry_seconds: Option<u32>,
        /// Number of messages that the client hasn't acknowledged yet.
        pub inflight: Option<usize>,
        /// Maximum for `inflight`.
        pub inflight_limit: Option<u16>,
        /// Maximum number of queued messages; 4294967295 if only `limits.disk` applies, and null if it is unlimited.
        pub queue_limit: Option<u64>,
        /// Will message of the connection.
        pub will: Option<Will>,
        /// Recent ends of the client's connections.
        pub disconnects: Vec<Disconnect>,
    } optional {
        /// Maximum size of the queued messages; null if there is none besides `limits.disk`.
        pub queue_limit_bytes: Option<Option<u64>>,
        /// Whether the queue is full, or was full a moment ago.
        pub queue_full: Option<bool>,
        /// Number of messages that didn't fit into the queue.
        pub queue_dropped: Option<u64>,
        /// Time at which the queue last dropped a message, in milliseconds since 1970.
        pub queue_dropped_at: Option<Option<u64>>,
        /// Behaviour of the full queue: `drop_new`, `drop_oldest`, `refuse`, or for a clean session `disconnect`.
        pub when_full: Option<String>,
        /// Age of the oldest queued message; null if there is none.
        pub queue_age_seconds: Option<Option<u64>>,
        /// Estimated time until the queue is full; null unless it grows or is full.
        pub queue_full_in_seconds: Option<Option<u64>>,
        /// Estimated time until the queue is empty; null unless it shrinks and the client is connected.
        pub queue_drained_in_seconds: Option<Option<u64>>,
    }

    /// Result of purging a queue.
    pub struct Purged {
        /// Number of deleted messages.
        pub purged: u64,
    } optional {
        /// Partitions of a webhook or connector that are on other nodes. Only in the replies between nodes.
        pub other_partitions: Option<Vec<u16>>,
    }

    /// Client with its connection, queue and subscriptions.
    pub struct ClientDetails {
        #[serde(flatten)]
        pub session: ClientSession,
        /// Topic filters as the client has subscribed to them.
        pub subscriptions: Vec<String>,
        /// Subscriptions with their options.
        pub subscription_details: Vec<SubscriptionDetails>,
    } optional {
        /// Nodes that didn't reply, if the client seems offline. It may be connected to one of them.
        pub missing: Option<Vec<String>>,
    }

    /// Details of a client as nodes send them to each other.
    pub struct NodeClientDetails {
        #[serde(flatten)]
        pub session: ClientSession,
        /// Subscriptions with their options.
        pub subscriptions: Vec<SubscriptionDetails>,
    }

    /// Subscription of one client.
    pub struct SubscriptionDetails {
        /// Topic filter, without `$share/` and the group.
        pub filter: String,
        /// Group of a shared subscription.
        pub shared: Option<String>,
        /// Maximum QoS.
        pub qos: u8,
        /// No Local option of the subscription.
        pub no_local: bool,
        /// Retain As Published option of the subscription.
        pub retain_as_published: bool,
    }

    /// Will message.
    pub struct Will {
        /// Topic of the message.
        pub topic: String,
        /// Will Delay Interval.
        pub delay_seconds: u64,
    }

    /// End of a connection.
    pub struct Disconnect {
        /// Reason why the connection ended.
        pub cause: String,
        /// Time in milliseconds since 1970.
        pub at: u64,
    }

    /// Page of the subscriptions of all clients.
    pub struct Subscriptions {
        /// Subscriptions, sorted by filter and client ID.
        pub subscriptions: Vec<Subscription>,
        /// Value of `after` for the next page; null on the last page.
        pub next: Option<String>,
        /// Nodes that didn't reply.
        pub missing: Vec<String>,
    }

    /// Subscription with its client.
    pub struct Subscription {
        /// Topic filter as the client has subscribed to it.
        pub filter: String,
        /// Client ID.
        pub client_id: String,
        /// Node that has the session.
        pub node: String,
        /// Maximum QoS; null if the subscription has just ended.
        pub qos: Option<u8>,
    }

    /// Page of the clients that are connected, or have a retained state.
    pub struct Presence {
        /// Clients, sorted by client ID.
        pub clients: Vec<ClientPresence>,
        /// Number of matching clients on all pages that are connected.
        pub connected: usize,
        /// Whether disconnects are recorded, which `presence.enabled` sets.
        pub enabled: bool,
        /// Value of `after` for the next page; null on the last page.
        pub next: Option<String>,
        /// Nodes whose connections are not included.
        pub missing: Vec<String>,
    }

    /// Current or last connection of a client.
    pub struct ClientPresence {
        /// Client ID.
        pub client_id: String,
        /// `online`, `offline`, or `unknown` if the client may still be connected to a node in `missing`.
        pub state: String,
        /// Time since which the client is in this state, in milliseconds since 1970; null if it is unknown.
        pub since_at: Option<u64>,
        /// Reason of the disconnect, as in client events.
        pub reason: Option<String>,
        /// User name.
        pub user: Option<String>,
        /// IP address.
        pub address: Option<String>,
        /// Node that had the session.
        pub node: String,
    }
}

impl From<NodeClientDetails> for ClientDetails {
    fn from(details: NodeClientDetails) -> Self {
        let as_subscribed = |details: &SubscriptionDetails| match &details.shared {
            Some(group) => format!("$share/{group}/{}", details.filter),
            None => details.filter.clone(),
        };
        ClientDetails {
            session: details.session,
            subscriptions: details.subscriptions.iter().map(as_subscribed).collect(),
            subscription_details: details.subscriptions,
            missing: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn descriptions_from_nodes_get_the_public_fields() {
        let details = json!([
            { "filter": "x/#", "shared": null, "qos": 1, "no_local": true, "retain_as_published": false },
            { "filter": "y", "shared": "g", "qos": 0, "no_local": false, "retain_as_published": true },
        ]);
        for (state, connected) in [("connected", true), ("away", false)] {
            let given = json!({ "client_id": "a", "state": state, "connected": connected, "subscriptions": details });
            let given: NodeClientDetails = serde_json::from_value(given).expect("details");
            let public = json!(ClientDetails::from(given));
            assert_eq!(public["client_id"], "a");
            assert_eq!(public["state"], state);
            assert_eq!(public["connected"], connected);
            assert_eq!(public["subscriptions"], json!(["x/#", "$share/g/y"]));
            assert_eq!(public["subscription_details"], details);
            assert_eq!(public.get("remote_connected"), None);
        }
    }
}
