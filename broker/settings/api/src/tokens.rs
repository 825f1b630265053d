//! Tokens for this API.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::access::{date, read_date};
use crate::operation::{Operation, Role};
use crate::parameter::Parameter;

pub const LIST: Operation<(), ApiTokens> = Operation::get(
    "list_tokens",
    "tokens",
    "Managed tokens and those of the settings, without their secrets",
)
.role(Role::Admin)
.open_to_tenants();

pub const CREATE: Operation<NewApiToken, ApiTokenCreated> = Operation::post(
    "create_token",
    "tokens",
    "Create a token for all nodes, and show it once",
)
.role(Role::Admin)
.open_to_tenants()
.audit_request_fields(&["name", "role", "tenant", "topics"])
.audit_response_fields(&["expires_at"]);

pub const DELETE: Operation<(), ApiTokenDeleted> = Operation::delete(
    "delete_token",
    "tokens/{name}",
    "Revoke a managed token, and end its open requests",
)
.role(Role::Admin)
.open_to_tenants()
.parameters(&[IF_CREATED_AT]);

pub const IF_CREATED_AT: Parameter = Parameter::number(
    "if_created_at",
    "Fail with 409 unless `created_at` of the token has this value",
);

/// Names of all roles.
pub const ROLES: [&str; 7] = [
    "metrics", "read", "operate", "admin", "publish", "users", "clients",
];
/// Maximum length of a name, without its tenant.
pub const MAX_NAME_BYTES: usize = 64;

/// Token to create.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewApiToken {
    /// Name for lists, the log and the audit trail. The broker appends `@TENANT` to that of a tenant's token.
    #[schemars(length(min = 1, max = MAX_NAME_BYTES), extend("pattern" = "^[A-Za-z0-9][A-Za-z0-9._-]*$"))]
    pub name: String,
    /// Permissions of the token.
    #[schemars(extend("enum" = ROLES))]
    pub role: String,
    /// Tenant to which the token is limited. The default is that of the caller.
    #[serde(default)]
    pub tenant: Option<String>,
    /// Up to 32 topic filters on which the role `publish` may publish, or for which the role `users` may grant access.
    /// Other roles have none. With a tenant, they are that tenant's topics.
    #[serde(default)]
    pub topics: Vec<String>,
    /// End in milliseconds since 1970. It can't be later than that of the caller's token, which is the default.
    /// The end of a person's sign-in is no limit.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "read_date"
    )]
    #[schemars(schema_with = "date")]
    pub expires_at: Option<u64>,
}

responses! {
    /// Tokens for the API.
    pub struct ApiTokens {
        /// Tokens by name, including expired ones.
        pub tokens: Vec<ApiToken>,
        /// Reason why tokens cannot be created.
        pub cannot_create: Option<String>,
    }

    /// Token for the API, without its secret.
    pub struct ApiToken {
        /// Name of the token.
        pub name: String,
        /// `metrics`, `read`, `operate`, `admin`, `publish`, `users` or `clients`.
        pub role: String,
        /// Tenant to which the token is limited.
        pub tenant: Option<String>,
        /// Topic filters of the roles `publish` and `users`, with the prefix of the tenant.
        pub topics: Vec<String>,
        /// End in milliseconds since 1970.
        pub expires_at: Option<u64>,
        /// Whether the end has passed.
        pub expired: bool,
        /// Whether the token was created through the API. All others are from the settings of the node that answers.
        pub managed: bool,
        /// Creation of a managed token, in milliseconds since 1970.
        pub created_at: Option<u64>,
        /// Name of the token or person that has created a managed token. Tenants see `operator` for those outside
        /// their tenant.
        pub created_by: Option<String>,
    }

    /// Result of creating a token.
    pub struct ApiTokenCreated {
        /// Name by which the token can be revoked.
        pub name: String,
        /// The token, which starts with `dunlin_`. The broker stores only its hash, and can't show it again.
        pub token: String,
        /// End in milliseconds since 1970.
        pub expires_at: Option<u64>,
        /// Nodes that have not confirmed the change yet.
        pub missing: Vec<String>,
    } optional {
        /// Notes about topic filters that look like typing errors.
        pub warnings: Option<Vec<String>>,
    }

    /// Result of revoking a token.
    pub struct ApiTokenDeleted {
        /// Nodes that have not confirmed the change yet, and may accept the token until they get it.
        pub missing: Vec<String>,
    }
}
