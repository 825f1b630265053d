//! Users and access rules.

use std::collections::BTreeMap;
use std::ops::{Not, RangeInclusive};

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::operation::{Operation, Role};
use crate::parameter::{AFTER, LIMIT, NODE, Parameter};

pub const STATUS: Operation<(), Access> = Operation::get(
    "get_access",
    "access",
    "Version and number of managed users and rules, and the listeners to which they apply",
)
.open_to_tenants()
.parameters(&[NODE, AWAITED_VERSION]);

pub const USERS: Operation<(), Users> = Operation::get(
    "list_users",
    "users",
    "Managed users and the users of password files",
)
.open_to_tenants()
.parameters(&[SEARCH, ATTRIBUTE, USES_OLD_PASSWORD, LIMIT, AFTER, NODE]);

pub const SHOW_USER: Operation<(), User> = Operation::get(
    "get_user",
    "users/{name}",
    "User with its attributes, its dates and the state of its passwords",
)
.open_to_tenants();

pub const CREATE_USER: Operation<NewUser, UserAdded> =
    Operation::post("create_user", "users", "Create a managed user")
        .role(Role::Admin)
        .open_to_tenants()
        .parameters(&[VERSION])
        .audit_request_fields(&["name"]);

pub const SET_PASSWORD: Operation<NewPassword, PasswordChanged> = Operation::post("set_password", "users/{name}",
    "Change the password of a managed user. Clients with the old one are disconnected when it stops working",
)
.role(Role::Admin)
.open_to_tenants()
.parameters(&[VERSION, IF_CHANGED_AT]);

pub const CHANGE_USER: Operation<UserChanges, AccessChanged> = Operation::patch(
    "update_user",
    "users/{name}",
    "Change the attributes or the expiry of a managed user, or end its old password",
)
.role(Role::Admin)
.open_to_tenants()
.parameters(&[VERSION, IF_CHANGED_AT]);

pub const DELETE_USER: Operation<(), UserDeleted> = Operation::delete(
    "delete_user",
    "users/{name}",
    "Delete a managed user with its connections, sessions and managed rules",
)
.role(Role::Admin)
.open_to_tenants()
.parameters(&[VERSION, IF_CHANGED_AT]);

pub const RULES: Operation<(), Rules> = Operation::get(
    "list_rules",
    "acl",
    "Managed rules and the rules of ACL files",
)
.open_to_tenants()
.parameters(&[SEARCH, APPLIES_TO, LIMIT, AFTER, NODE]);

pub const CREATE_RULE: Operation<RuleRecord, RuleCreated> =
    Operation::post("create_rule", "acl", "Create a managed rule")
        .role(Role::Admin)
        .open_to_tenants()
        .parameters(&[VERSION, CONFIRM])
        .audit_request_fields(&["user", "clients", "access", "topic"]);

pub const DELETE_RULE: Operation<(), AccessChanged> =
    Operation::delete("delete_rule", "acl/{rule}", "Delete a managed rule")
        .role(Role::Admin)
        .open_to_tenants()
        .parameters(&[VERSION, CONFIRM]);

/// Query parameter with the version of the managed users and rules on which a change is based.
pub const VERSION: Parameter = Parameter::number(
    "version",
    "Fail with 409 unless users and rules have this version; without it, the change applies to the newest version",
);
pub const IF_CHANGED_AT: Parameter = Parameter::number(
    "if_changed_at",
    "Fail with 409 unless `changed_at` of the user has this value, or is missing and this is 0",
);
const AWAITED_VERSION: Parameter = Parameter::number(
    "version",
    "Wait up to 1.5 seconds until this version is in effect",
);
pub const CONFIRM: Parameter = Parameter::flag(
    "confirm",
    "Required for the first and the last rule without an ACL file, which change the access to all other topics",
);
const SEARCH: Parameter = Parameter::text(
    "search",
    "Only entries with this text in their user name or topic, ignoring case",
);
pub const APPLIES_TO: Parameter = Parameter::text(
    "applies_to",
    "Only the rules for this user and for all clients, on the listeners where the user can log in",
);
pub const ATTRIBUTE: Parameter = Parameter::text(
    "attribute",
    "Only managed users with this attribute: `NAME`, or `NAME=PATTERN` with `*` and `?`. All must match",
)
.repeatable();
pub const USES_OLD_PASSWORD: Parameter = Parameter::flag(
    "uses_old_password",
    "Only managed users whose field `uses_old_password` has this value",
);

/// Dates that requests may have, in milliseconds since 1970. A lower number is most likely in seconds.
pub const DATES: RangeInclusive<u64> = 100_000_000_000..=253_402_300_799_999;

// Passwords are read as any value, because the error for a value of the wrong type would quote it. These types have no
// `Debug`, so that passwords cannot end up in the log.

/// User to create.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewUser {
    /// User name.
    #[schemars(length(min = 1, max = 256))]
    pub name: String,
    /// Password in plain text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(default, schema_with = "password")]
    pub password: Option<Value>,
    /// Hash as in a password file, instead of `password`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(default, schema_with = "password_hash")]
    pub password_hash: Option<Value>,
    /// Whether the broker generates the password, instead of `password`. Such a password has a hash that is fast to verify.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub generate: bool,
    /// Texts by name that describe the user. Access rules and plugins don't see them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(title = "Attributes")]
    pub attributes: BTreeMap<String, String>,
    /// Time from which the user can't log in, in milliseconds since 1970.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "read_date"
    )]
    #[schemars(schema_with = "date")]
    pub expires_at: Option<u64>,
}

/// New password of a user.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewPassword {
    /// Password in plain text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(default, schema_with = "password")]
    pub password: Option<Value>,
    /// Hash as in a password file, instead of `password`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(default, schema_with = "password_hash")]
    pub password_hash: Option<Value>,
    /// Whether the broker generates the password, instead of `password`. Such a password has a hash that is fast to verify.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub generate: bool,
    /// Time for which the password that is in use keeps working too. Without it, all earlier passwords end at once.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "crate::integer::read"
    )]
    #[schemars(range(max = u32::MAX))]
    pub keep_old_seconds: Option<u32>,
}

/// Changes of a user. Whatever the request doesn't name stays as it is.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UserChanges {
    /// Attributes to set. Null removes one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(title = "Attributes")]
    pub attributes: BTreeMap<String, Option<String>>,
    /// Time from which the user can't log in, in milliseconds since 1970; null for never.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "read_new_date"
    )]
    #[schemars(schema_with = "date")]
    pub expires_at: Option<Option<u64>>,
    /// Whether the old password stops working now, which disconnects the clients that have used it.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub end_old_password: bool,
}

/// Managed access rule.
// The broker also stores rules in this format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RuleRecord {
    /// Clients to which the rule applies.
    #[schemars(extend("enum" = ["user", "anonymous", "all"]))]
    pub clients: String,
    /// User name, if `clients` is `user`.
    #[serde(default)]
    #[schemars(length(min = 1, max = 256))]
    pub user: Option<String>,
    /// What the clients may do.
    #[schemars(extend("enum" = ["read", "write", "readwrite", "deny"]))]
    pub access: String,
    /// Topic filter.
    #[schemars(length(min = 1, max = 1024))]
    pub topic: String,
}

responses! {
    /// Overview of the users and access rules that are managed through the API. Also warns of the side effects of
    /// creating the first user or rule, and of deleting the last rule.
    pub struct Access {
        /// Number of changes so far.
        pub version: u64,
        /// Number of managed users.
        pub users: usize,
        /// Number of managed rules.
        pub rules: usize,
        /// Listeners that accept managed users.
        pub user_listeners: Vec<String>,
        /// Listeners that apply managed rules.
        pub rule_listeners: Vec<String>,
        /// Reason why users cannot be created.
        pub cannot_create_users: Option<String>,
        /// Reason why rules cannot be created.
        pub cannot_create_rules: Option<String>,
        /// How creating the first managed user would restrict anonymous clients and the access of operators.
        pub first_user_effects: Vec<String>,
        /// How creating the first managed rule would change the access to topics that the rule doesn't match.
        pub first_rule_effect: Option<String>,
        /// Warning that deleting the last managed access rule would let clients use all topics; null unless exactly one
        /// rule is left and a listener has no ACL file.
        pub last_rule_effect: Option<String>,
        /// Role of the token of this request: `users`, `read`, `operate` or `admin`.
        pub role: String,
    }

    /// Position of a page in the list of users or rules.
    pub struct AccessPage {
        /// Version of the managed users and rules.
        pub version: u64,
        /// Number of matching entries on all pages.
        pub total: usize,
        /// Value of `after` for the next page; null on the last page.
        pub next: Option<String>,
    }

    /// Page of users.
    pub struct Users {
        /// Users, sorted by name.
        pub users: Vec<User>,
        #[serde(flatten)]
        pub page: AccessPage,
    }

    /// Managed user, or user of a password file.
    pub struct User {
        /// User name.
        pub name: String,
        /// Whether the API can change the user.
        pub managed: bool,
        /// Password file that contains the user.
        pub file: Option<String>,
        /// Password file whose user of the same name takes precedence over this managed one.
        pub overridden_by: Option<String>,
    } optional {
        /// `NAME@TENANT` for a user in the password file of a tenant's listener. Rules and bans need this name.
        pub full_name: Option<String>,
        /// Attributes of a managed user.
        pub attributes: Option<BTreeMap<String, String>>,
        /// Time of the creation, in milliseconds since 1970. Unknown for users from before release 0.6.0.
        pub created_at: Option<u64>,
        /// Time of the last change of the password, the attributes or the expiry, in milliseconds since 1970.
        pub changed_at: Option<u64>,
        /// Time from which the user can't log in, in milliseconds since 1970.
        pub expires_at: Option<u64>,
        /// Whether a managed user has expired.
        pub expired: Option<bool>,
        /// Time until which the old password works too, in milliseconds since 1970.
        pub old_password_ends_at: Option<u64>,
        /// Whether a managed user has got a password with `keep_old_seconds`, and has not logged in with it yet. Stays
        /// true after the old password has ended.
        pub uses_old_password: Option<bool>,
    }

    /// Page of access rules.
    pub struct Rules {
        /// Managed rules, followed by those of ACL files.
        pub rules: Vec<Rule>,
        #[serde(flatten)]
        pub page: AccessPage,
    }

    /// Managed rule, or rule of an ACL file.
    pub struct Rule {
        /// ID of a managed rule.
        pub id: Option<u32>,
        /// Whether the API can delete the rule.
        pub managed: bool,
        /// ACL file that contains the rule.
        pub file: Option<String>,
        /// Line of the rule in `file`.
        pub line: Option<u32>,
        /// Clients to which the rule applies: `user`, `anonymous` or `all`.
        pub clients: String,
        /// User name, if `clients` is `user`.
        pub user: Option<String>,
        /// `read`, `write`, `readwrite` or `deny`.
        pub access: String,
        /// Topic filter.
        pub topic: String,
    } optional {
        /// True for the last rule if the caller is not the broker's operator, who alone may delete it.
        pub locked: Option<bool>,
    }

    /// Result of a change of users or rules.
    pub struct AccessChanged {
        /// Version of the managed users and rules after the change.
        pub version: u64,
        /// Nodes on which the change is not yet in effect.
        pub missing: Vec<String>,
    }

    /// Result of changing a password.
    pub struct PasswordChanged {
        #[serde(flatten)]
        pub change: AccessChanged,
    } optional {
        /// Generated password. The broker keeps only its hash.
        pub password: Option<String>,
        /// Time until which the old password works too, in milliseconds since 1970.
        pub old_password_ends_at: Option<u64>,
    }

    /// Result of creating one user.
    pub struct UserAdded {
        #[serde(flatten)]
        pub outcome: UserCreated,
    } optional {
        /// Generated password. The broker keeps only its hash.
        pub password: Option<String>,
    }

    /// Result of creating users.
    pub struct UserCreated {
        #[serde(flatten)]
        pub change: AccessChanged,
        /// Effects of the new user on other clients and on operators.
        pub effects: Vec<String>,
    } optional {
        /// Notes about rules that exist already for this name, or about an unknown tenant.
        pub warnings: Option<Vec<String>>,
    }

    /// Result of deleting a user.
    pub struct UserDeleted {
        #[serde(flatten)]
        pub change: AccessChanged,
        /// IDs of the managed rules that were deleted with the user.
        pub deleted_rules: Vec<u32>,
    } optional {
        /// Warnings after deleting the user: ACL files that still have rules for the user's name, or a `deny` rule that
        /// was added because the user's rules were the last ones.
        pub warnings: Option<Vec<String>>,
    }

    /// Result of creating a rule.
    pub struct RuleCreated {
        #[serde(flatten)]
        pub change: AccessChanged,
        /// ID of the new rule.
        pub id: u32,
    } optional {
        /// Notes about the rule, such as that its user doesn't exist.
        pub warnings: Option<Vec<String>>,
    }
}

/// Reads one of the [`DATES`], or null. JSON Schema counts `2e12` as an integer, but serde doesn't.
pub(crate) fn read_date<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    match Option::<f64>::deserialize(from)? {
        None => Ok(None),
        Some(date) if date.fract() == 0.0 && DATES.contains(&(date as u64)) => {
            Ok(Some(date as u64))
        }
        Some(_) => Err(D::Error::custom(
            "a time must be whole milliseconds since 1970, from 1973 to 9999",
        )),
    }
}

/// Like [`read_date`], for a field in which null differs from a missing value.
pub(crate) fn read_new_date<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<Option<u64>>, D::Error> {
    read_date(from).map(Some)
}

pub(crate) fn date(_: &mut SchemaGenerator) -> Schema {
    let minimum = *DATES.start();
    let maximum = *DATES.end();
    json_schema!({ "type": ["integer", "null"], "minimum": minimum, "maximum": maximum })
}

fn password(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": ["string", "null"], "minLength": 1, "maxLength": 1024, "writeOnly": true })
}

fn password_hash(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": ["string", "null"], "maxLength": 512, "writeOnly": true })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_expiry_is_missing_null_or_in_milliseconds() {
        let read = |body: Value| {
            UserChanges::deserialize(body)
                .map(|user| user.expires_at)
                .ok()
        };
        assert_eq!(read(json!({})), Some(None));
        assert_eq!(read(json!({ "expires_at": null })), Some(Some(None)));
        for date in [json!(2_000_000_000_000_u64), json!(2e12)] {
            let expected = Some(Some(Some(2_000_000_000_000)));
            assert_eq!(read(json!({ "expires_at": date })), expected);
        }
        for date in [
            json!(2_000_000_000),
            json!(-2e12),
            json!(2e12 + 0.5),
            json!(2e15),
        ] {
            assert_eq!(read(json!({ "expires_at": date })), None, "{date}");
        }
    }
}
