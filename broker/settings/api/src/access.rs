//! Users and access rules.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::operation::{Operation, Role};
use crate::parameter::{AFTER, LIMIT, NODE, Parameter};

pub const STATUS: Operation<(), Access> = Operation::get(
    "access",
    "Version and number of managed users and rules, and the listeners to which they apply",
)
.open_to_tenants()
.parameters(&[NODE, AWAITED_VERSION]);

pub const USERS: Operation<(), Users> =
    Operation::get("users", "Managed users and the users of password files")
        .open_to_tenants()
        .parameters(LIST_PARAMETERS);

pub const CREATE_USER: Operation<NewUser, UserCreated> =
    Operation::post("users", "Create a managed user")
        .role(Role::Admin)
        .open_to_tenants()
        .parameters(&[VERSION])
        .audit_request_fields(&["name"]);

pub const SET_PASSWORD: Operation<NewPassword, AccessChanged> = Operation::post(
    "users/{name}",
    "Change the password of a managed user, and disconnect the clients that have used the old one",
)
.role(Role::Admin)
.open_to_tenants()
.parameters(&[VERSION]);

pub const DELETE_USER: Operation<(), UserDeleted> = Operation::delete(
    "users/{name}",
    "Delete a managed user with its connections, sessions and managed rules",
)
.role(Role::Admin)
.open_to_tenants()
.parameters(&[VERSION]);

pub const RULES: Operation<(), Rules> =
    Operation::get("acl", "Managed rules and the rules of ACL files")
        .open_to_tenants()
        .parameters(LIST_PARAMETERS);

pub const CREATE_RULE: Operation<RuleRecord, RuleCreated> =
    Operation::post("acl", "Create a managed rule")
        .role(Role::Admin)
        .open_to_tenants()
        .parameters(&[VERSION, CONFIRM])
        .audit_request_fields(&["user", "clients", "access", "topic"]);

pub const DELETE_RULE: Operation<(), AccessChanged> =
    Operation::delete("acl/{rule}", "Delete a managed rule")
        .role(Role::Admin)
        .open_to_tenants()
        .parameters(&[VERSION, CONFIRM]);

/// Query parameter with the version of the managed users and rules on which a change is based.
pub const VERSION: Parameter = Parameter::number(
    "version",
    "Fail with 409 unless users and rules have this version; without it, the change applies to the newest version",
);
const AWAITED_VERSION: Parameter = Parameter::number(
    "version",
    "Wait up to 1.5 seconds until this version is in effect",
);
pub const CONFIRM: Parameter = Parameter::flag(
    "confirm",
    "Required for the first and the last rule without an ACL file, which change the access to all other topics",
);
/// Query parameters for listing users or access rules.
const LIST_PARAMETERS: &[Parameter] = &[
    Parameter::text(
        "search",
        "Only entries with this text in their user name or topic, ignoring case",
    ),
    LIMIT,
    AFTER,
    NODE,
];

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
}

/// New password of a user.
#[derive(Serialize, Deserialize, JsonSchema)]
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
        /// Role of the token of this request: `read`, `operate` or `admin`.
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
    }

    /// Result of a change of users or rules.
    pub struct AccessChanged {
        /// Version of the managed users and rules after the change.
        pub version: u64,
        /// Nodes on which the change is not yet in effect.
        pub missing: Vec<String>,
    }

    /// Result of creating a user.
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

fn password(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "string", "minLength": 1, "maxLength": 1024, "writeOnly": true })
}

fn password_hash(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "string", "maxLength": 512, "writeOnly": true })
}
