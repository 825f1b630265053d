//! Import and export of managed users.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::access::{User, UserCreated, VERSION};
use crate::operation::{Audit, Operation, Role};
use crate::parameter::{AFTER, Parameter, ParameterType};

pub const IMPORT: Operation<UserRecords, UsersImported> = Operation::post(
    "access/users/import",
    "Create or change many managed users in one change",
)
.role(Role::Admin)
.open_to_tenants()
.parameters(&[VERSION, REPLACE]);

pub const CHECK: Operation<UserRecords, ImportPlan> = Operation::post(
    "access/users/check",
    "Preview an import of users, without changing anything",
)
.role(Role::Admin)
.open_to_tenants()
.parameters(&[VERSION, TOTAL])
.audit(Audit::Unrecorded);

pub const EXPORT: Operation<(), ExportedUsers> = Operation::post(
    "access/users/export",
    "All managed users with their password hashes",
)
.role(Role::Admin)
.open_to_tenants()
.parameters(&[LIMIT, AFTER])
.audit(Audit::Export);

/// Maximum number of managed users. Each takes two of the 4,194,304 entries that the metadata log allows.
pub const MAX_USERS: usize = 2_000_000;
/// Number of users that one request may import. They are one change, which blocks all others meanwhile.
pub const MAX_USERS_PER_IMPORT: usize = 25_000;
pub const LIMIT: Parameter = Parameter::new(
    "limit",
    ParameterType::Count(MAX_USERS_PER_IMPORT as u64),
    "Maximum number of users; without it, the response has all",
);
pub const REPLACE: Parameter = Parameter::flag(
    "replace",
    "Change the passwords of existing users, instead of failing with 409",
);
pub const TOTAL: Parameter = Parameter::new(
    "total",
    ParameterType::Count(MAX_USERS as u64),
    "Check the limits for this number of new users, of which the request has a sample",
);

// The types with password hashes have no `Debug`, so that these cannot end up in the log.

/// Managed users with their password hashes.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UserRecords {
    /// Users, each with a different name.
    pub users: Vec<UserRecord>,
}

/// Exported users, or a page of them.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ExportedUsers {
    /// Users, sorted by name.
    pub users: Vec<UserRecord>,
    /// Value of `after` for the next page; missing on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// Managed user with its password hash.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub struct UserRecord {
    /// User name.
    #[schemars(length(min = 1, max = 256))]
    pub name: String,
    /// Hash as in a password file.
    #[schemars(length(max = 512))]
    pub password_hash: String,
    /// Whether an import gives the user rules for all topics. Exports omit it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_superuser: bool,
}

responses! {
    /// Numbers of users in an import.
    pub struct ImportCounts {
        /// Number of new users.
        pub created: usize,
        /// Number of existing users that get another hash.
        pub replaced: usize,
        /// Number of existing users that have the same hash.
        pub unchanged: usize,
    } optional {
        /// Number of new rules for superusers.
        pub rules: Option<usize>,
    }

    /// Preview of an import of users.
    pub struct ImportPlan {
        #[serde(flatten)]
        pub counts: ImportCounts,
        /// Names of the existing managed users whose hash differs from the imported one. They make the import fail
        /// unless `replace` is set.
        pub existing: Vec<String>,
        /// Users of password files with the name of a new user. The import fails because of them.
        pub in_files: Vec<User>,
        /// Reason why the import would fail other than conflicting users, such as a limit.
        pub obstacle: Option<String>,
        /// Effects of the new users on other clients and on operators.
        pub effects: Vec<String>,
        /// Notes about rules that exist already for the imported names, and about unknown tenants.
        pub warnings: Vec<String>,
    } optional {
        /// Tenant that has a name in its `users`, for the imported names with and without `@TENANT`.
        pub listed_in: Option<BTreeMap<String, String>>,
        /// Tenants that have their own listener on this node, where their users log in without `@TENANT`.
        pub tenants_with_listener: Option<BTreeSet<String>>,
    }

    /// Result of an import of users.
    pub struct UsersImported {
        #[serde(flatten)]
        pub counts: ImportCounts,
        #[serde(flatten)]
        pub outcome: UserCreated,
    }
}
