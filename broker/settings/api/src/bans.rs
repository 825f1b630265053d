//! Bans of clients, users and addresses, and of all clients that match a filter.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ErrorCode;
use crate::clients::{CONFIRM, FILTER, filter_and};
use crate::operation::Operation;
use crate::parameter::{NODE, Parameter};

pub const LIST: Operation<(), Bans> =
    Operation::get("list_bans", "bans", "Bans with their expiry and reason")
        .open_to_tenants()
        .parameters(&[NODE, ALL])
        .on_all_nodes();

pub const ADD: Operation<Request, BanSet> = Operation::post(
    "create_ban",
    "bans",
    "Ban a client ID, a user name, an address, or a client ID from an address",
)
.open_to_tenants()
.parameters(&[CONFIRM_BAN])
.or_question::<BanQuestion>()
.audit_request_fields(&["kind", "value", "pattern", "seconds", "reason"]);

pub const ADD_MATCHING: Operation<BanTerms, BanSet> = Operation::post(
    "ban_clients",
    "bans/matching",
    "Ban all clients that match a filter, now or later",
)
.open_to_tenants()
.parameters(ADD_MATCHING_PARAMETERS)
.or_question::<BanQuestion>()
.audit_request_fields(&["seconds", "reason"]);

pub const LIFT: Operation<(), BanLifted> =
    Operation::delete("delete_ban", "bans/{kind}/{value}", "Lift a ban")
        .open_to_tenants()
        .parameters(&[AUTOMATIC, PATTERN, IF_VERSION]);

pub const LIFT_MATCHING: Operation<(), BanLifted> = Operation::delete(
    "unban_clients",
    "bans/matching",
    "Lift the ban with exactly this filter",
)
.open_to_tenants()
.parameters(&FILTER);

const ADD_MATCHING_PARAMETERS: &[Parameter] = filter_and![CONFIRM];
const CONFIRM_BAN: Parameter = Parameter::flag(
    CONFIRM.name,
    "A pattern gets the status 428 unless this is true. Other bans get it if this is false and the target is already banned",
);
pub const ALL: Parameter = Parameter::flag(
    "all",
    "Include manual bans that have ended, but are not removed yet",
);
pub const AUTOMATIC: Parameter =
    Parameter::flag("automatic", "Lift the ban only if it is automatic");
pub const IF_VERSION: Parameter = Parameter::number(
    "if_version",
    "Fail with 409 if the ban is a manual one with another `version`, or without one, another `since_at`",
);
pub const PATTERN: Parameter = Parameter::flag(
    "pattern",
    "Lift the ban that was set with this kind, this value and `pattern: true`",
);

/// Maximum length of a target. The longest client ID of MQTT fits, with its tenant and address.
pub const MAX_VALUE_CHARACTERS: usize = 66_000;
pub const MAX_REASON_CHARACTERS: usize = 1_000;

/// Pattern of a client ID, `@` and an IPv4 address.
const DEVICE: &str = r"^.+@((25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])\.){3}(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])$";
/// Pattern of an IPv4 address or range.
const RANGE: &str = r"^((25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])\.){3}(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])(/(3[0-2]|[12]?[0-9]))?$";

/// Ban to set.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("allOf" = [
    { "if": { "properties": { "kind": { "const": "address" } } }, "then": { "properties": { "value": { "pattern": RANGE } } } },
    { "if": { "properties": { "kind": { "const": "address" }, "value": { "pattern": "/" } } }, "then": { "required": ["pattern"], "properties": { "pattern": { "const": true } } } },
    { "if": { "properties": { "kind": { "const": "device" } } }, "then": { "properties": { "value": { "pattern": DEVICE } } } },
    { "if": { "properties": { "value": { "pattern": "[*?]" } } }, "then": { "required": ["pattern"], "properties": { "pattern": { "enum": [true, false] } } } }
]))]
pub struct Request {
    /// What to ban. A device is a client ID from one address.
    #[schemars(extend("enum" = ["client", "user", "address", "device"]))]
    pub kind: String,
    /// Client ID, user name, IP address, or `CLIENT@ADDRESS` for a device.
    #[schemars(length(min = 1, max = MAX_VALUE_CHARACTERS))]
    pub value: String,
    /// Whether `value` is a pattern with `*` and `?`, or a range in CIDR notation. Such a ban has the kind `filter`, and
    /// needs the parameter `confirm`. A value with `*` or `?` is refused without this field, because it could mean either.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pattern: Option<bool>,
    /// Duration of the ban. Without it, the ban lasts until an operator lifts it.
    #[serde(default, deserialize_with = "crate::integer::read")]
    #[schemars(range(max = u32::MAX))]
    pub seconds: Option<u32>,
    /// Reason for the ban, which is shown in the list of bans.
    #[serde(default)]
    #[schemars(length(max = MAX_REASON_CHARACTERS))]
    pub reason: Option<String>,
}

/// Duration and reason of a ban by filter.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BanTerms {
    /// Duration of the ban. Without it, the ban lasts until an operator lifts it.
    #[serde(default, deserialize_with = "crate::integer::read")]
    #[schemars(range(max = u32::MAX))]
    pub seconds: Option<u32>,
    /// Reason for the ban, which is shown in the list of bans.
    #[serde(default)]
    #[schemars(length(max = MAX_REASON_CHARACTERS))]
    pub reason: Option<String>,
}

/// Ban of a client ID, a user name, an address, a device, or the clients that match a filter.
// This is also the format of `bans.json`, in which a missing field is an error.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Ban {
    /// `client`, `user`, `address`, `device` or `filter`.
    pub kind: String,
    /// Client ID, user name, IP address, `CLIENT@ADDRESS` for a device, or a filter as a query string. A tenant's
    /// filter starts with `tenant=NAME&`.
    pub value: String,
    /// End of the ban in milliseconds since 1970; null for a permanent ban.
    pub until_at: Option<u64>,
    /// Reason for the ban.
    pub reason: String,
    /// Operator who set the ban; null for an automatic ban.
    pub by: Option<String>,
    /// Tenant whose caller set the ban. Missing for other bans, which tenants cannot change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// Time of the last change of the ban, in milliseconds since 1970.
    #[serde(default)]
    pub since_at: u64,
    /// Number by which nodes order the changes of the ban. Missing if it equals `since_at`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// Reason why the ban doesn't keep clients out on some node. Missing if it works.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// Whether the caller's tenant may lift or replace the ban. Only in the lists of a tenant's caller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub can_change: Option<bool>,
}

responses! {
    /// Bans of all nodes.
    pub struct Bans {
        /// Bans, each target once.
        pub bans: Vec<Ban>,
        /// Nodes that didn't reply.
        pub missing: Vec<String>,
    }
    optional {
        /// Time of the node's system clock, in milliseconds since 1970. Only in replies to other nodes.
        pub now_at: Option<u64>,
    }

    /// Response with status 428 to a ban that needs `confirm=true`. Nothing was changed.
    pub struct BanQuestion {
        /// Error message.
        pub error: String,
    } optional {
        /// Always `confirmation_required`.
        pub code: Option<ErrorCode>,
        /// Number of clients that match a pattern or filter, connected or offline.
        pub matched: Option<usize>,
        /// Number of the clients in `matched` that are connected.
        pub connected: Option<usize>,
        /// Nodes whose clients are not counted.
        pub missing: Option<Vec<String>>,
        /// Reasons why the filter may match fewer clients than intended.
        pub warnings: Option<Vec<String>>,
        /// Current ban of the same target, whose end and reason would be replaced.
        pub replaces: Option<Ban>,
    }

    /// Ban that was set.
    pub struct BanSet {
        #[serde(flatten)]
        pub ban: Ban,
        /// Nodes that didn't reply. They fetch the ban later.
        pub missing: Vec<String>,
    } optional {
        /// Warnings that the banned user name may not match the intended users, or that the ban is not stored yet.
        pub warnings: Option<Vec<String>>,
    }

    /// Response to lifting a ban, which lists the nodes that have not been told of the change yet.
    pub struct BanLifted {
        /// Nodes that didn't reply. They fetch the change later.
        pub missing: Vec<String>,
    } optional {
        /// Warnings that the change is not stored yet.
        pub warnings: Option<Vec<String>>,
    }
}
