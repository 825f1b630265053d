//! Import, export and deletion of many managed users.

use std::collections::{BTreeMap, BTreeSet};

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::access::{AccessChanged, User, UserCreated, VERSION, date, read_date, read_new_date};
use crate::operation::{Audit, Operation, Role};
use crate::parameter::{AFTER, Parameter, ParameterType};

pub const IMPORT: Operation<UserRecords, UsersImported> = Operation::post(
    "import_users",
    "access/users/import",
    "Create or change many managed users in one change",
)
.role(Role::Admin)
.open_to_tenants()
.parameters(&[VERSION, REPLACE]);

pub const CHECK: Operation<UserRecords, ImportPlan> = Operation::post(
    "check_user_import",
    "access/users/check",
    "Preview an import of users, without changing anything",
)
.role(Role::Admin)
.open_to_tenants()
.parameters(&[VERSION, TOTAL])
.audit(Audit::Unrecorded);

pub const READ_FILE: Operation<UserFile, UserFileRead> = Operation::post(
    "read_user_file",
    "access/users/read",
    "Read a file as `dunlin users import` does, and preview its import, without changing anything",
)
.role(Role::Admin)
.open_to_tenants()
.parameters(&[REPLACE, SKIP_EXISTING, GENERATE])
.audit(Audit::Unrecorded);

pub const HASH: Operation<ChosenPasswords, PasswordHashes> = Operation::post(
    "hash_passwords",
    "access/users/hash",
    "Hash chosen passwords for an import, without changing anything",
)
.role(Role::Admin)
.open_to_tenants()
.audit(Audit::Unrecorded);

pub const EXPORT: Operation<(), ExportedUsers> = Operation::post(
    "export_users",
    "access/users/export",
    "All managed users with their password hashes, attributes and dates",
)
.role(Role::Admin)
.open_to_tenants()
.parameters(&[LIMIT, AFTER])
.audit(Audit::Export);

pub const DELETE: Operation<UserNames, UsersDeleted> = Operation::post(
    "delete_users",
    "access/users/delete",
    "Delete many managed users in one change, with their connections, sessions and managed rules",
)
.role(Role::Admin)
.open_to_tenants()
.parameters(&[VERSION, DRY_RUN]);

/// Maximum number of managed users. Each takes up to five of the 16,777,216 entries that the metadata log allows.
pub const MAX_USERS: usize = 2_000_000;
/// Number of users that one request may import or delete. They are one change, which blocks all others meanwhile.
pub const MAX_USERS_PER_IMPORT: usize = 25_000;
/// Maximum size of a file of users in a request.
pub const MAX_FILE_BYTES: usize = 8 << 20;
/// Number of passwords that one request may hash, which takes about a second.
pub const MAX_PASSWORDS_PER_REQUEST: usize = 20;
pub const LIMIT: Parameter = Parameter::new(
    "limit",
    ParameterType::Count(MAX_USERS_PER_IMPORT as u64),
    "Maximum number of users; without it, the response has all",
);
pub const REPLACE: Parameter = Parameter::flag(
    "replace",
    "Change the passwords, attributes and expiries of existing users, instead of failing with 409",
);
pub const SKIP_EXISTING: Parameter = Parameter::flag(
    "skip_existing",
    "Leave out the users that exist already, even with `replace`",
);
pub const GENERATE: Parameter = Parameter::flag(
    "generate",
    "Generate a password for each row without one, also for an existing user",
);
pub const DRY_RUN: Parameter =
    Parameter::flag("dry_run", "Only count the users, and change nothing");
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
    /// Time for which the passwords that the import replaces keep working too.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "crate::integer::read"
    )]
    #[schemars(range(max = u32::MAX))]
    pub keep_old_seconds: Option<u32>,
    /// `existing` of a preview. The import fails with 409 if it would change another existing user, or create one of these.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replace_only: Option<Vec<String>>,
}

/// CSV or JSON file of users.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UserFile {
    /// Content in Base64, at most 8 MiB before encoding, with up to 25,000 users.
    pub content_base64: String,
}

/// Preview of the import of a file, with the records to send to `access/users/import`. Repeating that request with the
/// same records is harmless, so the generated passwords stay right if a response is lost.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct UserFileRead {
    /// Reasons why the file cannot be imported, with their lines and columns.
    pub errors: Vec<String>,
    /// Notes about the file, about rules that exist already for its names, and about unknown tenants.
    pub warnings: Vec<String>,
    /// Effects of the new users on other clients and on operators.
    pub effects: Vec<String>,
    #[serde(flatten)]
    pub counts: ImportCounts,
    /// Number of existing users that were left out.
    pub skipped: usize,
    /// Names of the existing users that the import would change, for its field `replace_only`.
    pub existing: Vec<String>,
    /// Records to import. Empty if there are errors, or if the import would change nothing.
    pub users: Vec<UserRecord>,
    /// Passwords of the file. Their records need a `password_hash` from `access/users/hash` before the import.
    pub chosen_passwords: Vec<ChosenPassword>,
    /// Number of generated passwords.
    pub generated: usize,
    /// Names and generated passwords as CSV for spreadsheets, with a byte order mark. The broker keeps no copy.
    pub passwords_csv: Option<String>,
}

/// Password of a row in a file of users.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ChosenPassword {
    /// Position of the record in `users`, from 0.
    pub index: usize,
    /// Password in plain text.
    pub password: String,
}

/// Passwords to hash.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ChosenPasswords {
    /// Up to 20 passwords in plain text.
    // Read as any values, because the error for a value of the wrong type would quote it.
    #[schemars(schema_with = "passwords")]
    pub passwords: Vec<Value>,
}

/// Hashes of chosen passwords.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct PasswordHashes {
    /// Hash of each password, in the order of the request.
    pub hashes: Vec<String>,
}

/// Users to delete.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UserNames {
    /// User names. Unknown ones are no error, so the request can be repeated.
    #[schemars(length(max = MAX_USERS_PER_IMPORT))]
    pub names: Vec<String>,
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
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UserRecord {
    /// User name.
    #[schemars(length(min = 1, max = 256))]
    pub name: String,
    /// Hash as in a password file. Exports always have it. Without this field and `generate`, the user must exist, and
    /// keeps its password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    pub password_hash: Option<String>,
    /// Whether an import generates a password, instead of `password_hash`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub generate: bool,
    /// Attributes to set. Null removes one, and an existing user keeps those that are missing here. Exports have all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(title = "Attributes")]
    pub attributes: Option<BTreeMap<String, Option<String>>>,
    /// Time from which the user can't log in, in milliseconds since 1970; null for never. Without this field, an
    /// existing user keeps its expiry.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "read_new_date"
    )]
    #[schemars(schema_with = "date")]
    pub expires_at: Option<Option<u64>>,
    /// Time of the creation, in milliseconds since 1970. An import uses it only for a new user.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "read_date"
    )]
    #[schemars(schema_with = "date")]
    pub created_at: Option<u64>,
    /// Time of the last change, in milliseconds since 1970. An import uses it only for a new user.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "read_date"
    )]
    #[schemars(schema_with = "date")]
    pub changed_at: Option<u64>,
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
        /// Number of existing users that stay as they are.
        pub unchanged: usize,
    } optional {
        /// Number of existing users that keep their hash, but get other attributes or another expiry.
        pub updated: Option<usize>,
        /// Number of new rules for superusers.
        pub rules: Option<usize>,
    }

    /// Preview of an import of users.
    pub struct ImportPlan {
        #[serde(flatten)]
        pub counts: ImportCounts,
        /// Names of the existing managed users that the import would change. They make it fail unless
        /// `replace` is set.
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
        /// Names of the new users that have no password. The import fails because of them.
        pub without_password: Option<Vec<String>>,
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
    } optional {
        /// Generated passwords by user name. The broker keeps only their hashes.
        pub passwords: Option<BTreeMap<String, String>>,
    }

    /// Result or preview of deleting users.
    pub struct UsersDeleted {
        #[serde(flatten)]
        pub change: AccessChanged,
        /// Number of deleted users.
        pub deleted: usize,
        /// Names that no managed user has.
        pub unknown: Vec<String>,
        /// IDs of the managed rules that were deleted with the users.
        pub deleted_rules: Vec<u32>,
    } optional {
        /// Warnings about ACL files that still have rules for the names, or about a `deny` rule that was added because
        /// the rules of the users were the last ones.
        pub warnings: Option<Vec<String>>,
    }
}

impl ImportCounts {
    /// Returns whether the import changes any user or rule.
    pub fn has_changes(&self) -> bool {
        self.created + self.replaced + self.updated.unwrap_or(0) + self.rules.unwrap_or(0) > 0
    }
}

fn passwords(_: &mut SchemaGenerator) -> Schema {
    let password = json_schema!({ "type": "string", "minLength": 1, "maxLength": 1024 });
    json_schema!({ "type": "array", "items": password, "maxItems": MAX_PASSWORDS_PER_REQUEST, "writeOnly": true })
}
