//! Audit trail of changes, exports, sign-ins and refused requests.

use crate::operation::{Audit, Operation, Role};
use crate::parameter::{LIMIT, Parameter, ParameterType};
use crate::response::Anything;

pub const LIST: Operation<(), AuditPage> = Operation::get(
    "list_audit_entries",
    "audit",
    "Changes, exports, sign-ins and refused requests of all nodes, newest first",
)
.role(Role::Admin)
.open_to_tenants()
.parameters(PARAMETERS);

pub const EXCHANGE: Operation<Anything, Anything> = Operation::post(
    "exchange_audit_entries",
    "audit/exchange",
    "Audit entries that another node lacks; only for nodes",
)
.role(Role::Admin)
.audit(Audit::Unrecorded);

const PARAMETERS: &[Parameter] = &[
    LIMIT,
    Parameter::text("before", "Value of `next` on the previous page").allow_empty(),
    Parameter::number("since", "Earliest time, in milliseconds since 1970"),
    Parameter::number("until", "Latest time, in milliseconds since 1970"),
    Parameter::text("caller", "Only this token or person, ignoring case").allow_empty(),
    Parameter::text(
        "tenant",
        "Only callers that are limited to this tenant, ignoring case",
    )
    .allow_empty(),
    Parameter::new(
        "kind",
        ParameterType::OneOf(&KINDS),
        "Only entries of this kind",
    ),
    Parameter::text(
        "search",
        "Text in the request, details, caller, address or node, ignoring case",
    )
    .allow_empty(),
];

/// Values of [`AuditEntry::kind`].
pub const KINDS: [&str; 4] = ["change", "export", "refused", "sign-in"];

responses! {
    /// Page of the audit trail.
    pub struct AuditPage {
        /// Entries, newest first.
        pub entries: Vec<AuditEntry>,
        /// Value of `before` for the next page; null on the last page.
        pub next: Option<String>,
        /// Nodes that didn't reply, so that their latest entries may be missing.
        pub missing: Vec<String>,
    }

    /// Request in the audit trail.
    pub struct AuditEntry {
        /// ID of the entry, which is the same on all nodes.
        pub id: String,
        /// Time by the clock of `node`, in milliseconds since 1970.
        pub at: u64,
        /// Node that received the request.
        pub node: String,
        /// `change`, `export`, `refused` or `sign-in`.
        pub kind: String,
        /// Name of the token or person; null without a valid token.
        pub caller: Option<String>,
        /// Role of the caller.
        pub role: Option<String>,
        /// Tenant to which the caller is limited.
        pub tenant: Option<String>,
        /// IP address from which the request came.
        pub address: Option<String>,
        /// Method, path and parameters, such as `DELETE users/ada`.
        pub request: String,
        /// HTTP status of the response.
        pub status: u16,
        /// Description of the change, or the reason for the failure.
        pub details: Option<String>,
        /// Number of requests that the entry stands for.
        pub count: u64,
    }
}
