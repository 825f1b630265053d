//! Callers of the API, and their sign-in with OpenID Connect.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Deserialize;

use crate::operation::{Audit, Operation, Role};

pub const ME: Operation<(), Me> =
    Operation::get("get_caller", "me", "Name and rights of the caller")
        .role(Role::Metrics)
        .open_to_tenants();

pub const SIGN_OUT: Operation<SignOut, SignedOut> =
    Operation::post("sign_out", "sign-out", "End the caller's sign-in")
        .role(Role::Metrics)
        .open_to_tenants()
        .audit(Audit::SignIn);

pub const LIST: Operation<(), SignIns> =
    Operation::get("list_sign_ins", "sign-ins", "People who are signed in").role(Role::Admin);

pub const END: Operation<(), SignInsEnded> = Operation::delete(
    "end_sign_ins",
    "sign-ins/{name}",
    "End all sign-ins of a person",
)
.role(Role::Admin);

responses! {
    /// Caller of a request.
    pub struct Me {
        /// Name of the person or token.
        pub name: Option<String>,
        /// `metrics`, `read`, `operate` or `admin`, or one of the scoped roles `publish`, `users` and `clients`.
        pub role: String,
        /// Tenant to which the caller is limited.
        pub tenant: Option<String>,
        /// Whether the token comes from a sign-in.
        pub can_sign_out: bool,
        /// Operations that the caller's role and tenant allow, by `operationId`. A request can still be refused for its object.
        pub operations: BTreeMap<String, Endpoint>,
    }

    /// Method and path of an operation.
    pub struct Endpoint {
        /// HTTP method, such as `GET`.
        pub method: String,
        /// Path below `/api/v1/`, with placeholders in braces.
        pub path: String,
    }

    /// People who are signed in.
    pub struct SignIns {
        /// One entry for each sign-in, newest first.
        pub sign_ins: Vec<SignIn>,
    }

    /// Sign-in of a person.
    pub struct SignIn {
        /// Name of the person.
        pub name: String,
        /// Current role. `null` if the settings no longer give the person one.
        pub role: Option<String>,
        /// Tenant to which the person is limited.
        pub tenant: Option<String>,
        /// Start in milliseconds since 1970.
        pub at: u64,
        /// End in milliseconds since 1970.
        pub expires_at: u64,
    }

    /// Result of signing out another person.
    pub struct SignInsEnded {
        /// Number of sign-ins that have ended.
        pub ended: usize,
        /// Nodes that have not confirmed the change yet.
        pub missing: Vec<String>,
    }

    /// Result of signing out.
    pub struct SignedOut {
        /// Page at which the person can also sign out of the provider.
        pub url: Option<String>,
        /// Nodes that have not confirmed the change yet.
        pub missing: Vec<String>,
    }
}

/// Values for the provider's sign-out page.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SignOut {
    /// URL to which the provider returns afterwards.
    pub redirect_url: Option<String>,
    /// ID token that the sign-in has returned.
    pub id_token: Option<String>,
}
